/** Arguments of `client.transact`. */
import type { Duration } from '../../base/duration-option.ts';

/**
 * Reads and writes of one transaction. Values are JSON. All reads see one revision, together with
 * the earlier writes of this transaction. If a call fails, the transaction fails with that error,
 * even if its function catches it.
 */
export interface KeyTransaction {
  /** Reads a key. Resolves with null if it does not exist. `V` is not validated. */
  get<V = unknown>(this: void, key: string): Promise<V | null>;
  /**
   * Reads keys with a prefix, ordered by their bytes: all of them, which must be at most 1000, or a
   * page of `limit` keys. A key that another writer adds there or deletes is a conflict too, unless
   * it follows a full page. A transaction that lists and writes needs feature level 8.
   */
  // oxlint-disable-next-line typescript/no-unnecessary-type-parameters -- as for `get`
  list<V = unknown>(this: void, range: TransactionListOptions): Promise<{ key: string; value: V }[]>;
  /**
   * Writes a key at the commit. An existing key keeps its lease, unless `ttl` gives it a new time
   * to live, from `'1s'` to `'24h'`. A `ttl` of `Infinity`, 0 or `NaN` keeps the lease too, and
   * causes one process warning: to make a key permanent, call `delete` before `put`. Throws
   * ERR_INVALID_ARGUMENT for a value that JSON would change, such as a `Map` or `NaN`. A `Date` is
   * stored as text.
   */
  put(this: void, key: string, value: unknown, options?: { readonly ttl?: Duration | undefined }): void;
  /**
   * Adds to the integer of a key, unless the sum would be outside `bounds`. Resolves with whether
   * it has added. A missing key is 0, and an existing key keeps its lease. Unlike a `get` and a
   * `put`, it conflicts with other writers only if they change that answer. Any other value than a
   * safe integer, or an overflow, fails the transaction with ERR_INVALID_ARGUMENT.
   *
   * @example
   * const isSold = await client.transact((tx) => tx.add('stock/cup', -1, { min: 0 }));
   */
  add(this: void, key: string, amount: number, bounds?: AddBounds): Promise<boolean>;
  /** Deletes a key at the commit. A missing key is no error. */
  delete(this: void, key: string): void;
}

/** Keys of `tx.list`. */
export interface TransactionListOptions {
  readonly prefix: string;
  /** Largest number of keys, from 1 to 1000. A shorter page is the last one. */
  readonly limit?: number | undefined;
  /** The page begins after this key, which has the prefix: usually the last key of a page. */
  readonly after?: string | undefined;
}

/** Bounds of `tx.add`. The sum may equal them. */
export interface AddBounds {
  readonly min?: number;
  readonly max?: number;
}

/** Options of `transact`. */
export interface TransactOptions {
  /**
   * Idempotency key. The transaction takes effect once, and a repetition from any process gets the
   * first result, which must be JSON. Put the id of the customer into the key. With `request`, any
   * JSON, a repetition with another request rejects with ERR_IDEMPOTENCY_MISMATCH. The record lasts
   * for `ttl`: from `'1s'` to the default of `'24h'`. A transaction that throws leaves no record,
   * and its repetition may succeed, so return a final refusal.
   */
  readonly once?:
    | string
    | { readonly key: string; readonly ttl?: Duration | undefined; readonly request?: unknown }
    | undefined;
  /** Time limit, including all attempts. Default: `timeout` of the client. */
  readonly timeout?: Duration | undefined;
  /** Ends the transaction without effect. If its commit has begun, the call waits for that. */
  readonly signal?: AbortSignal | undefined;
}

/** @internal `keys`: the function has changed keys. `items`: it has made a start or a message. */
export type KitEffect = 'none' | 'keys' | 'items' | 'keys and items';

/** @internal Further calls of an attempt, with which the kit starts runs and sends messages. */
export interface KitAttempt {
  /** Revision of the commit, once there is one. For a repetition, it is that of the first call. */
  readonly writtenAt: number | null;
  /** The function has changed a key itself, and not only through the kit. */
  readonly hasOwnWrite: boolean;
  /** Stored in the record of `once`. When a repetition has ended, it has that of the first call. */
  effect: KitEffect | undefined;
  /** Gives the commit the share of an open run in the reserve of a full store. */
  writeFor(run: string): void;
  /** Whether so many further keys and written bytes stay within the limits of a transaction. */
  hasRoom(keys: number, bytes: number): boolean;
  /** Whether a key exists. Only its creation or deletion is a conflict. */
  has(key: string): Promise<boolean>;
  /**
   * Resolves with the text of a key, or null. If `isUnlikely`, a key that was not read yet is taken
   * as missing, which the commit then checks.
   */
  find(key: string, isUnlikely?: boolean): Promise<string | null>;
  putText(key: string, text: string): void;
  /** Calls `task` if this attempt is committed. */
  onCommit(task: () => void): void;
  /** Makes the attempt wait for `work` after its function, and fail with it. */
  beforeEnd(work: () => Promise<void>): void;
  /** Calls `call`, and makes the attempt fail if it throws or if the function has ended. */
  guarded<T>(call: () => T): T;
}

/** @internal */
export type KitWork<T> = (tx: KeyTransaction, attempt: KitAttempt) => T | Promise<T>;
