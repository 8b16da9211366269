/** A value with a schema that all instances share and see changes of. */
import { Backoff } from '../../base/backoff.ts';
import { pause } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { textOf, utf8 } from '../../base/utf8.ts';
import { put, text, type StandardSchema } from '../../client/index.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { inBackground } from '../background-context.ts';
import { namingRun, withRoom } from '../calls/room-wait.ts';
import { ownCopy } from '../own-copy.ts';
import type { KitContext } from '../types.ts';
import type { LiveSetting } from './declarations.ts';
import { lastValidValue } from './last-valid-value.ts';
import { Percentage } from './percent.ts';
import type { SettingStore } from './setting-store.ts';

/** Limit on the reason of a refusal, which the instance stores in the cluster. */
const MAX_PROBLEM_LENGTH = 2000;

interface Parsed<Value> {
  readonly json: string;
  readonly value: Value;
}

/**
 * A setting of a service.
 *
 * @example
 * const rules = orders.setting('checkout', z.object({ vat: z.number() }), { vat: 19 });
 * rules.value.vat; // 19
 * await rules.set({ vat: 21 }); // for all instances
 */
export class Setting<Value, Input = Value> {
  readonly name: string;
  readonly #context: KitContext;
  readonly #schema: StandardSchema<Input, Value>;
  readonly #store: SettingStore;
  readonly #key: string;
  readonly #fallbackKey: string;
  readonly #initial: Parsed<Value>;
  readonly #listeners = new Set<(value: Value) => void>();
  #current: Parsed<Value>;
  /** The current value follows from a valid state of the key. */
  #isKnown = false;
  /** Stored value that does not match the schema, until its replacement is found. */
  #invalidValue: Uint8Array | null = null;
  /** Reason for which the stored value is refused; null if it is valid. */
  #problem: string | null = null;
  #isSearching = false;
  readonly #onState: () => void;

  /** @internal Use `service.setting`. `onState` is called when `state` may have changed. */
  constructor(
    context: KitContext,
    store: SettingStore,
    names: { readonly name: string; readonly key: string; readonly fallbackKey: string },
    schema: StandardSchema<Input, Value>,
    initial: Input,
    onState: () => void,
  ) {
    this.#onState = onState;
    this.#context = context;
    this.#schema = schema;
    this.#store = store;
    this.name = names.name;
    this.#key = names.key;
    this.#fallbackKey = names.fallbackKey;
    this.#initial = this.#parse(jsonOf(this.name, initial));
    this.#current = this.#initial;
    store.subscribe(this.#key, (stored) => this.#update(stored));
  }

  /**
   * Current value. The initial one before the service has started, and while no value is stored. If
   * a stored value does not match the schema, all instances use the last valid one, and `onError`
   * of the service reports the problem. Each read returns a copy, unless the value is frozen.
   */
  get value(): Value {
    return ownCopy(this.#current.value);
  }

  /**
   * Stores a new value for all instances. Rejects with ERR_INVALID_ARGUMENT if it does not match
   * the schema.
   */
  async set(value: Input): Promise<void> {
    const { json } = this.#parse(jsonOf(this.name, value));
    const client = this.#context.client.with(text);
    const then = [put(this.#key, json, { contentType: 'application/json' })];
    const { revision } = await withRoom(this.#context, (run) => client.txn({ if: namingRun(run), then }));
    this.#store.apply(this.#key, utf8(json), revision);
  }

  /** Calls `listener` after each change. Returns a function that ends this. */
  onChange(listener: (value: Value) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** @internal */
  get state(): Pick<LiveSetting, 'initial' | 'outdated'> {
    const initial: unknown = JSON.parse(this.#initial.json);
    if (this.#problem === null) return { initial };
    return { initial, outdated: { inUse: JSON.parse(this.#current.json), reason: this.#problem } };
  }

  /** @internal JSON of the value in use; null for the initial value. */
  get inUse(): string | null {
    return this.#current === this.#initial ? null : this.#current.json;
  }

  /** @internal Returns the reason for which the schema refuses JSON text; null if it is valid. */
  problemOf(text: string): string | null {
    try {
      this.#parse(text);
      return null;
    } catch (error) {
      return problemOf(error);
    }
  }

  /**
   * @internal Replaces an invalid stored value by the last valid one. Rejects with ERR_CONFIG if
   * that is lost.
   */
  async replaceInvalid(): Promise<void> {
    for (let invalid = this.#invalidValue; invalid !== null; invalid = this.#invalidValue) {
      const json = await lastValidValue(this.#context, {
        key: this.#key,
        fallbackKey: this.#fallbackKey,
        isValid: (text) => this.problemOf(text) === null,
        inUse: this.#isKnown ? { json: this.inUse } : undefined,
      });
      // The key may have changed meanwhile.
      if (this.#invalidValue === invalid) this.#use(json === null ? this.#initial : this.#parse(json));
    }
  }

  #update(stored: Uint8Array | null): void {
    let parsed: Parsed<Value>;
    try {
      parsed = stored === null ? this.#initial : this.#parse(textOf(stored) ?? '');
    } catch (error) {
      this.#report(error);
      this.#invalidValue = stored;
      this.#problem = problemOf(error);
      this.#onState();
      // During the start, `Settings` waits for the replacement.
      if (this.#store.hasStarted) void inBackground(() => this.#searchValid());
      return;
    }
    this.#problem = null;
    this.#use(parsed);
  }

  /** Repeats `replaceInvalid` while the cluster does not answer. Never rejects. */
  async #searchValid(): Promise<void> {
    if (this.#isSearching) return;
    this.#isSearching = true;
    const { environment } = this.#context;
    const { stopped } = this.#store;
    const backoff = new Backoff(environment);
    while (this.#invalidValue !== null && !stopped.aborted) {
      try {
        await this.replaceInvalid();
      } catch (error) {
        if (stopped.aborted) break;
        if (!KvorumError.is(error) || !isTransient(error)) {
          this.#report(error);
          break;
        }
        await pause(environment, backoff.next(), stopped);
      }
    }
    this.#isSearching = false;
  }

  #use(parsed: Parsed<Value>): void {
    const { json: before } = this.#current;
    this.#current = parsed;
    this.#isKnown = true;
    this.#invalidValue = null;
    this.#onState();
    if (parsed.json === before) return;
    for (const listener of this.#listeners) {
      try {
        listener(this.value);
      } catch (error) {
        this.#report(error);
      }
    }
  }

  #report(error: unknown): void {
    this.#context.report(error, { part: `setting ${this.name}` });
  }

  /** Validates JSON text. Throws ERR_INVALID_ARGUMENT. */
  #parse(text: string): Parsed<Value> {
    let input: unknown;
    try {
      input = JSON.parse(text);
    } catch (error) {
      throw this.#invalid('is not JSON', error);
    }
    const result = this.#schema['~standard'].validate(input);
    if (result instanceof Promise) {
      result.catch(() => undefined);
      throw this.#invalid('needs a schema without asynchronous checks');
    }
    if (result.issues !== undefined) {
      const reasons = result.issues.map(({ message, path = [] }) => {
        const names = path.map((part) => String(typeof part === 'object' ? part.key : part));
        return names.length === 0 ? message : `${names.join('.')}: ${message}`;
      });
      throw this.#invalid(`does not match its schema: ${reasons.join('; ')}`);
    }
    Percentage.name(result.value, this.#key);
    return { json: JSON.stringify(input), value: result.value };
  }

  #invalid(problem: string, cause?: unknown): KvorumError {
    return invalidSetting(this.name, problem, cause);
  }
}

function problemOf(error: unknown): string {
  return messageOf(error).slice(0, MAX_PROBLEM_LENGTH).toWellFormed();
}

function jsonOf(name: string, value: unknown): string {
  let json: string | undefined;
  try {
    json = JSON.stringify(value);
  } catch (error) {
    throw invalidSetting(name, 'cannot be written as JSON', error);
  }
  if (json === undefined) throw invalidSetting(name, 'cannot be written as JSON');
  return json;
}

function invalidSetting(name: string, problem: string, cause?: unknown): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `setting ${JSON.stringify(name)} ${problem}`, {
    cause,
    details: { option: 'value', setting: name },
  });
}
