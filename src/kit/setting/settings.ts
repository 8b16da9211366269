/** Settings that a service uses: its own, and those of other services. */
import type { SchemaInput, SchemaOutput, StandardSchema } from '../../client/index.ts';
import { checkPart, ServiceKeys } from '../keys.ts';
import type { KitContext, ServicePart } from '../types.ts';
import { Setting } from './setting.ts';
import { SettingStore } from './setting-store.ts';

export class Settings implements ServicePart {
  readonly #context: KitContext;
  /** By service. All settings of a service share one watch. */
  readonly #stores = new Map<string, SettingStore>();
  /** Settings that `start` has to check. */
  readonly #unchecked: Pick<Setting<unknown>, 'replaceInvalid'>[] = [];
  #isStarted = false;

  constructor(context: KitContext) {
    this.#context = context;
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
    );
    if (!store.hasStarted) this.#unchecked.push(setting);
    return setting;
  }

  /** Rejects with ERR_CONFIG if a stored value is invalid, and the last valid one is lost. */
  async start(): Promise<void> {
    this.#isStarted = true;
    const stores = [...this.#stores.values()];
    await Promise.all(stores.map((store) => store.start()));
    // From now on, each setting follows later changes by itself.
    for (const store of stores) store.hasStarted = true;
    await Promise.all(this.#unchecked.map((setting) => setting.replaceInvalid()));
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#stores.values()].map((store) => store.stop()));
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
