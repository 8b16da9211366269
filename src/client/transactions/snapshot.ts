/**
 * Snapshot reads keys and ranges at one revision, and each of them once.
 *
 * Its first request chooses the revision. That request waits for the end of the turn of the event
 * loop, so that one request serves all transactions that begin together. Later requests name the
 * revision, so any member that has reached it may respond.
 *
 * The first request is linearizable, or else a local read of the member's own state, which needs no
 * round trip to the leader. A local snapshot may lack the newest writes, so no outcome may rest on
 * it until a commit or `isCurrentIn` has confirmed what was read.
 */
import { MAX_PAGE, MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import { bytesOfByteKey, keyAfter, tidyKey } from '../bytes.ts';
import type { Calls, Send } from '../calls/caller.ts';
import type { Consistency, RawEntry, TxnAnswer } from '../transport/api.ts';
import { realImmediate } from '../transport/builtin.ts';
import { spanOf, type ListedRange } from './listed-range.ts';

/** A list that has values of this size reads no further. */
const MAX_LIST_BYTES = 8 * 2 ** 20;

interface AtRevision {
  readonly revision?: number;
  readonly consistency?: Consistency;
}

/** First entries of a range. */
interface Page {
  readonly entries: RawEntry[];
  /** Number of the keys in the range. Null until the first response. */
  count: number | null;
  reading: Promise<void> | null;
}

/** Whether a read has failed because the revision of its snapshot cannot be read any more. */
export function isObsolete(error: unknown): boolean {
  return KvorumError.is(error, 'ERR_COMPACTED') || KvorumError.is(error, 'ERR_FUTURE_REVISION');
}

export class Snapshot {
  /** Null until the first response. */
  revision: number | null = null;
  /** A member has chosen the revision from its own state. */
  isLocal = false;
  readonly #caller: Calls;
  readonly #mayBeLocal: boolean;
  /** Latest deadline of the transactions that read here. */
  #deadline = 0;
  readonly #entries = new Map<string, RawEntry | null>();
  readonly #gets = new Map<string, Promise<RawEntry | null>>();
  readonly #pages = new Map<string, Page>();
  /** Keys of the first request. Null once it is too late to add one. */
  #firstKeys: string[] | null = [];
  #first: Promise<unknown> | null = null;
  /** Request that is choosing the revision. Never rejects. */
  #choosing: Promise<unknown> | null = null;

  constructor(caller: Calls, mayBeLocal = false) {
    this.#caller = caller;
    this.#mayBeLocal = mayBeLocal;
  }

  /** No request was sent yet, so the revision will be recent enough for a new transaction. */
  get isOpen(): boolean {
    return this.#firstKeys !== null && this.#firstKeys.length < MAX_TXN_OPERATIONS;
  }

  extendTo(deadline: number): void {
    this.#deadline = Math.max(this.#deadline, deadline);
  }

  /** Takes the revision and the entries from the response to a `txn` that has read `keys`. */
  take(keys: readonly string[], { revision, responses, isLocal }: TxnAnswer): this {
    this.revision = revision;
    this.isLocal = isLocal === true;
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

  /** A read that has failed is made again for the next caller, which may have more time. */
  get(key: string): Promise<RawEntry | null> {
    return this.#gets.getOrInsertComputed(key, () => this.#get(key));
  }

  /**
   * Resolves with the entries for a page of `limit` keys, even if `deletions` of them are left out.
   * Rejects with ERR_TOO_LARGE if the page is too large, or without `limit` has too many keys.
   */
  async list(range: ListedRange, limit: number | undefined, deletions: number): Promise<readonly RawEntry[]> {
    const page = this.#pages.getOrInsert(range.name, { entries: [], count: null, reading: null });
    const count = limit === undefined ? MAX_PAGE : limit + deletions;
    for (;;) {
      const { entries } = page;
      const hasTooMany = limit === undefined && (page.count ?? 0) > MAX_PAGE;
      if (!hasTooMany && entries.length >= Math.min(count, page.count ?? count)) return entries.slice(0, count);
      if (hasTooMany || entries.slice(deletions).reduce((sum, { value }) => sum + value.length, 0) > MAX_LIST_BYTES) {
        const message =
          `the prefix ${JSON.stringify(range.prefix)} has ${page.count} keys, but a transaction can list at most ` +
          `${MAX_PAGE} keys and 8 MiB: list a part of them, with a smaller limit or a longer prefix`;
        throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_PAGE } });
      }
      await (page.reading ??= this.#readOn(page, range, count).finally(() => (page.reading = null)));
    }
  }

  /** Whether `later` has the same entries as were read here for these keys and ranges. */
  async isCurrentIn(later: Snapshot, keys: Iterable<string>, ranges: Iterable<ListedRange>): Promise<boolean> {
    const comparisons: Promise<boolean>[] = [];
    for (const key of keys) {
      const entry = this.peek(key);
      if (entry !== undefined) comparisons.push(later.get(key).then((now) => now?.modRevision === entry?.modRevision));
    }
    for (const range of ranges) comparisons.push(later.#hasPage(range, this.#pages.get(range.name)!));
    return (await Promise.all(comparisons)).every(Boolean);
  }

  /** A page that has all keys of its range also tells that there are no others. */
  async #hasPage(range: ListedRange, { entries, count }: Page): Promise<boolean> {
    const { length } = entries;
    const own = await this.list(range, 1, count === length ? length : length - 1);
    const isSame = ({ key, modRevision }: RawEntry, at: number): boolean =>
      key === entries[at]!.key && modRevision === entries[at]!.modRevision;
    return own.length === length && own.every(isSame);
  }

  async #get(key: string): Promise<RawEntry | null> {
    if (this.isOpen) this.#firstKeys!.push(key);
    if (this.revision === null) await (this.#first ??= this.#readFirstKeys());
    if (!this.#entries.has(key)) {
      await this.#read(async (at) => {
        if (at.revision === undefined) return await this.#readTogether([key]);
        const { entry } = await this.#send((transport, attempt) => transport.get({ key, ...at }, attempt));
        this.#entries.set(key, entry);
      }).catch((error: unknown) => {
        this.#gets.delete(key);
        throw error;
      });
    }
    return this.#entries.get(key) ?? null;
  }

  /** Doubles a page at least, since each pop of a shared commit needs one more entry. */
  async #readOn(page: Page, range: ListedRange, count: number): Promise<void> {
    if (this.revision === null) await (this.#first ??= this.#readFirstKeys());
    const { length } = page.entries;
    const limit = Math.min(MAX_PAGE, Math.max(count - length, length));
    let span: object = range.prefix === '' && range.after === null ? {} : spanOf({ ...range, last: null });
    if (length > 0) {
      const start = tidyKey(keyAfter(bytesOfByteKey(page.entries.at(-1)!.key)));
      span = { ...spanOf({ ...range, after: '', last: null }), start };
    }
    const answer = await this.#read(async (at) => {
      const listed = await this.#send((transport, attempt) => transport.list({ ...span, limit, ...at }, attempt));
      this.revision ??= listed.revision;
      this.isLocal ||= listed.isLocal === true;
      return listed;
    });
    page.entries.push(...(answer.entries as readonly RawEntry[]));
    page.count = answer.nextCursor === null ? page.entries.length : length + answer.count;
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

  /** A shared read lasts as long as its most patient caller, which may come during the read. */
  async #send<T>(send: Send<T>): Promise<T> {
    const minRevision = this.#mayBeLocal && this.revision === null ? 0 : undefined;
    for (;;) {
      const deadline = this.#deadline;
      const timeoutMs = Math.max(1, deadline - this.#caller.environment.now());
      try {
        return await this.#caller.run('read', { timeoutMs, minRevision }, send);
      } catch (error) {
        if (this.#deadline === deadline || !KvorumError.is(error) || !isTransient(error)) throw error;
      }
    }
  }
}

/** In a browser and on simulated time, it waits only for a microtask. */
function endOfTurn(environment: ClientEnvironment): Promise<void> {
  if (realImmediate === undefined || environment.realTimeout === undefined) return Promise.resolve();
  return new Promise((resolve) => void realImmediate!(resolve));
}
