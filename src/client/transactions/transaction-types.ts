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
   * Reads all keys with a prefix, at most 1000, ordered by their bytes. A key that another writer
   * adds there or deletes is a conflict too. A transaction that lists and writes needs feature
   * level 8.
   */
  // oxlint-disable-next-line typescript/no-unnecessary-type-parameters -- as for `get`
  list<V = unknown>(this: void, range: { readonly prefix: string }): Promise<{ key: string; value: V }[]>;
  /**
   * Writes a key at the commit. An existing key keeps its lease. Throws ERR_INVALID_ARGUMENT for a
   * value that JSON would change, such as a `Map` or `NaN`. A `Date` is stored as text.
   */
  put(this: void, key: string, value: unknown): void;
  /** Deletes a key at the commit. A missing key is no error. */
  delete(this: void, key: string): void;
}

/** Options of `transact`. */
export interface TransactOptions {
  /**
   * Idempotency key. The transaction takes effect once, and a repetition from any process gets the
   * first result, which must be JSON. The requests are not compared, so put the id of the customer
   * into the key. The record lasts for `ttl`: from `'1s'` to the default of `'24h'`. A transaction
   * that throws leaves no record, and its repetition may succeed, so return a final refusal.
   */
  readonly once?: string | { readonly key: string; readonly ttl?: Duration | undefined } | undefined;
  /** Time limit, including all attempts. Default: `timeout` of the client. */
  readonly timeout?: Duration | undefined;
  /** Ends the transaction without effect. If its commit has begun, the call waits for that. */
  readonly signal?: AbortSignal | undefined;
}

/** @internal Further calls of an attempt, with which the kit starts runs and sends messages. */
export interface KitAttempt {
  /**
   * Revision of the writes, once this attempt is committed. Null if the function has written
   * nothing. For a repetition, it is the revision of the first call, whatever that has written.
   */
  readonly writtenAt: number | null;
  /**
   * Resolves with the text of a key, or null. Only its creation or deletion is a conflict. If
   * `isUnlikely`, a key that was not read yet is taken as missing, which the commit then checks.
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
