/** Settings that a service uses: its own, and those of other services. */
import { textOf, utf8 } from '../../base/utf8.ts';
import type { SchemaInput, SchemaOutput, StandardSchema } from '../../client/index.ts';
import { checkPart, joined, ServiceKeys } from '../keys.ts';
import { jsonSchemaOf } from '../schema/event-schema.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { DeclarationWriter } from './declaration-writer.ts';
import { proposalKey, type DeclaredSetting, type LiveSetting, type Proposal } from './declarations.ts';
import { Setting } from './setting.ts';
import { SettingStore } from './setting-store.ts';

/** A setting that this instance reads. Parts of a program may each declare it, with own schemas. */
interface Declaration extends Omit<DeclaredSetting, 'initial'> {
  readonly uses: Pick<Setting<unknown>, 'state' | 'problemOf' | 'inUse'>[];
  proposal: Proposal | null;
}

export class Settings implements ServicePart {
  readonly #context: KitContext;
  /** By service. All settings of a service share one watch. */
  readonly #stores = new Map<string, SettingStore>();
  /** Settings that `start` has to check. */
  readonly #unchecked: Pick<Setting<unknown>, 'replaceInvalid'>[] = [];
  /** By the key of the setting. */
  readonly #declarations = new Map<string, Declaration>();
  readonly #flows = new Set<string>();
  readonly #writer: DeclarationWriter;
  #version: string | null = null;
  #isStarted = false;

  constructor(context: KitContext) {
    this.#context = context;
    this.#writer = new DeclarationWriter(context, () => ({
      version: this.#version,
      flows: [...this.#flows],
      settings: [...this.#declarations.values()].map(liveSettingOf),
    }));
  }

  /** Adds a flow to the declaration of the service. */
  declareFlow(name: string): void {
    this.#flows.add(name);
    this.#writer.update();
  }

  /** `name` is that of an own setting, or `SERVICE/NAME`. */
  get<S extends StandardSchema>(
    name: string,
    schema: S,
    initial: SchemaInput<S>,
  ): Setting<SchemaOutput<S>, SchemaInput<S>> {
    const [first, ...rest] = checkPart('name', name).split('/');
    const service = rest.length === 0 ? this.#context.service : checkPart('name', first);
    const own = rest.length === 0 ? name : checkPart('name', rest.join('/'));
    const keys = new ServiceKeys(service);
    const store = this.#storeOf(service, keys);
    const setting = new Setting<SchemaOutput<S>, SchemaInput<S>>(
      this.#context,
      store,
      { name, key: keys.setting(own), fallbackKey: this.#context.keys.fallback(service, own) },
      schema,
      initial,
      () => this.#writer.update(),
    );
    this.#declarationOf(store, { service, name: own }, schema).uses.push(setting);
    this.#writer.update();
    if (!store.hasStarted) this.#unchecked.push(setting);
    return setting;
  }

  /** Rejects with ERR_CONFIG if a stored value is invalid, and the last valid one is lost. */
  async start(version?: string): Promise<void> {
    this.#version = version ?? null;
    this.#isStarted = true;
    const stores = [...this.#stores.values()];
    await Promise.all(stores.map((store) => store.start()));
    // From now on, each setting follows later changes by itself.
    for (const store of stores) store.hasStarted = true;
    await Promise.all(this.#unchecked.map((setting) => setting.replaceInvalid()));
  }

  /** JSON of each value in use, by SERVICE/NAME. The text is empty for an initial value. */
  get copies(): ReadonlyMap<string, string> {
    return new Map(
      Array.from(this.#declarations.values(), ({ service, name, uses }) => [
        joined(service, name),
        uses[0]!.inUse ?? '',
      ]),
    );
  }

  /**
   * Uses the `copies` of another instance until the stored values are known. Returns false, and
   * changes nothing, if a setting has no valid copy.
   */
  useCopies(copies: ReadonlyMap<string, string>): boolean {
    const found = Array.from(this.#declarations, ([key, { service, name, uses }]) => {
      const json = copies.get(joined(service, name));
      const isValid = json === '' || (json !== undefined && uses.every((use) => use.problemOf(json) === null));
      return { key, service, json, isValid };
    });
    if (!found.every(({ isValid }) => isValid)) return false;
    for (const { key, service, json } of found) if (json) this.#stores.get(service)!.useCopy(key, utf8(json));
    return true;
  }

  async joined(): Promise<void> {
    await this.#writer.begin();
  }

  /** Declares the settings again if the instance has a new lease. */
  checkLease(): void {
    this.#writer.checkLease();
  }

  /** An instance with a new lease gets its shards anew. */
  acquire(): Promise<ShardWork> {
    this.checkLease();
    return Promise.resolve({ stop: () => Promise.resolve() });
  }

  async stop(): Promise<void> {
    await this.#writer.stop();
    await Promise.all([...this.#stores.values()].map((store) => store.stop()));
  }

  #declarationOf(
    store: SettingStore,
    { service, name }: Pick<DeclaredSetting, 'service' | 'name'>,
    schema: StandardSchema,
  ): Declaration {
    const keys = new ServiceKeys(service);
    const known = this.#declarations.get(keys.setting(name));
    if (known !== undefined) return known;
    const declaration: Declaration = { service, name, schema: jsonSchemaOf(schema), uses: [], proposal: null };
    this.#declarations.set(keys.setting(name), declaration);
    store.subscribe(proposalKey(keys, name), (stored) => {
      declaration.proposal = stored === null ? null : proposalOf(stored);
      this.#writer.update();
    });
    return declaration;
  }

  #storeOf(service: string, keys: ServiceKeys): SettingStore {
    const known = this.#stores.get(service);
    if (known !== undefined) return known;
    const store = new SettingStore(this.#context, keys.settings);
    this.#stores.set(service, store);
    store.hasStarted = this.#isStarted;
    if (this.#isStarted) store.start().catch((error: unknown) => this.#context.report(error, { part: 'settings' }));
    return store;
  }
}

function liveSettingOf({ uses, proposal, ...declared }: Declaration): LiveSetting {
  const states = uses.map(({ state }) => state);
  const problems = proposal === null ? [] : uses.map((setting) => setting.problemOf(proposal.json));
  return {
    ...declared,
    initial: states[0]!.initial,
    outdated: states.find(({ outdated }) => outdated !== undefined)?.outdated,
    answer: proposal === null ? undefined : { id: proposal.id, problem: problems.find((one) => one !== null) ?? null },
  };
}

/** Returns null for a value that `changeSetting` has not written. */
function proposalOf(stored: Uint8Array): Proposal | null {
  try {
    const { id, json } = JSON.parse(textOf(stored) ?? '') as Partial<Proposal>;
    return typeof id === 'string' && typeof json === 'string' ? { id, json } : null;
  } catch {
    return null;
  }
}
