/**
 * Snapshot reads keys and ranges at one revision, and each of them once.
 *
 * Its first request is linearizable, and chooses the revision. That request waits for the end of
 * the turn of the event loop, so that one request serves all transactions that begin together.
 * Later requests name the revision, so any member that has reached it may respond.
 */
import { MAX_PAGE, MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { Calls, Send } from '../calls/caller.ts';
import type { Consistency, RawEntry, TxnAnswer } from '../transport/api.ts';
import { builtin } from '../transport/builtin.ts';
import { hasFakeTimers } from '../transport/surroundings.ts';

const timers = builtin('node:timers');

interface AtRevision {
  readonly revision?: number;
  readonly consistency?: Consistency;
}

export class Snapshot {
  /** Null until the first response. */
  revision: number | null = null;
  readonly #caller: Calls;
  /** Latest deadline of the transactions that read here. */
  #deadline = 0;
  readonly #entries = new Map<string, RawEntry | null>();
  readonly #gets = new Map<string, Promise<RawEntry | null>>();
  readonly #lists = new Map<string, Promise<readonly RawEntry[]>>();
  /** Keys of the first request. Null once it is too late to add one. */
  #firstKeys: string[] | null = [];
  #first: Promise<unknown> | null = null;
  /** Request that is choosing the revision. Never rejects. */
  #choosing: Promise<unknown> | null = null;

  constructor(caller: Calls) {
    this.#caller = caller;
  }

  /** No request was sent yet, so the revision will be recent enough for a new transaction. */
  get isOpen(): boolean {
    return this.#firstKeys !== null && this.#firstKeys.length < MAX_TXN_OPERATIONS;
  }

  extendTo(deadline: number): void {
    this.#deadline = Math.max(this.#deadline, deadline);
  }

  /** Takes the revision and the entries from the response to a `txn` that has read `keys`. */
  take(keys: readonly string[], { revision, responses }: TxnAnswer): this {
    this.revision = revision;
    this.#firstKeys = null;
    for (const [at, key] of keys.entries()) {
      this.#entries.set(key, (responses[at] as { readonly get: RawEntry | null }).get);
    }
    return this;
  }

  /** Returns undefined for a key that was not read. */
  peek(key: string): RawEntry | null | undefined {
    return this.#entries.get(key);
  }

  get(key: string): Promise<RawEntry | null> {
    let entry = this.#gets.get(key);
    if (entry === undefined) this.#gets.set(key, (entry = this.#get(key)));
    return entry;
  }

  /** Rejects with ERR_TOO_LARGE if the entries exceed one page. */
  list(prefix: string): Promise<readonly RawEntry[]> {
    let entries = this.#lists.get(prefix);
    if (entries === undefined) this.#lists.set(prefix, (entries = this.#list(prefix)));
    return entries;
  }

  async #get(key: string): Promise<RawEntry | null> {
    if (this.isOpen) this.#firstKeys!.push(key);
    if (this.revision === null) await (this.#first ??= this.#readFirstKeys());
    if (!this.#entries.has(key)) {
      await this.#read(async (at) => {
        if (at.revision === undefined) return await this.#readTogether([key]);
        const { entry } = await this.#send((transport, attempt) => transport.get({ key, ...at }, attempt));
        this.#entries.set(key, entry);
      });
    }
    return this.#entries.get(key) ?? null;
  }

  async #list(prefix: string): Promise<readonly RawEntry[]> {
    if (this.revision === null) await (this.#first ??= this.#readFirstKeys());
    const { entries, count, nextCursor } = await this.#read(async (at) => {
      const request = { prefix: prefix === '' ? undefined : prefix, limit: MAX_PAGE, ...at };
      const page = await this.#send((transport, attempt) => transport.list(request, attempt));
      this.revision ??= page.revision;
      return page;
    });
    if (nextCursor === null) return entries as readonly RawEntry[];
    const message =
      `the prefix ${JSON.stringify(prefix)} has ${count} keys, but a transaction can list at most ` +
      `${MAX_PAGE} keys and 8 MiB: use a longer prefix, or client.entries() outside the transaction`;
    throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_PAGE } });
  }

  /** Never rejects: one forbidden key fails the request, so each key is then read separately. */
  async #readFirstKeys(): Promise<void> {
    await endOfTurn(this.#caller.environment);
    const keys = this.#firstKeys ?? [];
    this.#firstKeys = null;
    if (keys.length > 1) await Promise.allSettled([this.#readTogether(keys)]);
  }

  async #readTogether(keys: readonly string[]): Promise<void> {
    const request = { if: [], then: keys.map((key) => ({ get: { key } })), else: [] };
    this.take(keys, await this.#send((transport, attempt) => transport.txn(request, attempt)));
  }

  /** Reads at the revision. If there is none yet, `read` gets none, and must choose it. */
  async #read<T>(read: (at: AtRevision) => Promise<T>): Promise<T> {
    while (this.#choosing !== null) await this.#choosing;
    const { revision } = this;
    if (revision === null) {
      const reading = read({});
      this.#choosing = Promise.allSettled([reading]).then(() => (this.#choosing = null));
      return await reading;
    }
    try {
      return await read({ revision, consistency: 'stale' });
    } catch (error) {
      // The member lags. A linearizable read waits until it has caught up.
      if (KvorumError.is(error, 'ERR_FUTURE_REVISION')) return await read({ revision });
      throw error;
    }
  }

  #send<T>(send: Send<T>): Promise<T> {
    const timeoutMs = Math.max(1, this.#deadline - this.#caller.environment.now());
    return this.#caller.run('read', { timeoutMs, prefersBatch: true }, send);
  }
}

/** In a browser, on simulated time and under fake timers, it waits only for a microtask. */
function endOfTurn(environment: ClientEnvironment): Promise<void> {
  if (timers === undefined || environment.realTimeout === undefined || hasFakeTimers()) return Promise.resolve();
  return new Promise((resolve) => void timers.setImmediate(resolve));
}
