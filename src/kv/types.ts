/**
 * Vocabulary of the key-value core: etcd's data model (one revision counter, MVCC
 * history) in plain data.
 */
import type { ErrorCode } from '../errors.ts';

/**
 * Key inside the core: a **byte string**, which is a JavaScript string whose character codes are
 * the bytes of the key (0–255, "latin1"). V8 stores it with one byte for each character and
 * compares it as unsigned bytes, in a fraction of the memory of a Uint8Array.
 */
export type ByteKey = string;

/** Metadata of the latest version of a key. Kept in memory for every key. */
export interface KeyMeta {
  /** Revision of the put that created the key, after its last deletion. */
  readonly createRevision: number;
  /**
   * Revision of the last put, and the position of the operation in that revision. Together they are
   * the key of its history record.
   */
  readonly modRevision: number;
  readonly subOperation: number;
  /** Number of puts since the key was created, the first included. */
  readonly version: number;
  /** Decimal lease id, null for none. */
  readonly lease: string | null;
  /** Length of the value in bytes. */
  readonly size: number;
}

/** A key with its value as bytes, its revisions and its lease. */
export interface KvEntry {
  readonly key: ByteKey;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | null;
  /** Media type given with the put; null: application/octet-stream. */
  readonly contentType: string | null;
}

/**
 * `If-Match: "N"`, `If-Match: *`, `If-None-Match: *`. `modRevision` and `exists` fail if the key is
 * missing.
 */
export type Condition =
  | { readonly type: 'modRevision'; readonly revision: number }
  | { readonly type: 'exists' }
  | { readonly type: 'absent' };

export interface PutOperation {
  readonly key: ByteKey;
  readonly value: Uint8Array;
  readonly contentType: string | null;
  readonly lease: string | null;
  /** Whether to return the replaced entry. */
  readonly prev: boolean;
  readonly condition: Condition | null;
}

export interface DeleteOperation {
  readonly key: ByteKey;
  readonly prev: boolean;
  readonly condition: Condition | null;
}

/** Keys in [start, end); end null: no upper bound. */
export interface KeyRange {
  readonly start: ByteKey;
  readonly end: ByteKey | null;
}

/** Values that a write may read. */
export interface ValueRead extends KeyRange {
  /** Absent or 0: the current revision. */
  readonly revision?: number;
  /** Only the first keys of the range. Absent or 0: all. */
  readonly limit?: number;
}

export interface RangeQuery extends KeyRange {
  /** Maximum number of entries to return. */
  readonly limit: number;
  /** Continue after this key (exclusive). */
  readonly after: ByteKey | null;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /**
   * Stop before the returned keys and values exceed this many bytes; at least one entry is
   * returned. Default: no limit.
   */
  readonly maxBytes?: number;
  /** Return the size of each value with `keysOnly`. Default false. */
  readonly sizes?: boolean;
  /** Values may be views of the cache, to which the caller never writes. Default false. */
  readonly lendsValues?: boolean;
  /** Return not even one entry beyond `maxBytes`. Default false. */
  readonly strict?: boolean;
  /**
   * `count` of an earlier page of the same range at the same revision (a cursor can carry it). It
   * is returned instead of being counted again.
   */
  readonly knownCount?: number | null;
}

/** Entry without its value, for `keysOnly`. */
export interface KeyEntry extends Omit<KvEntry, 'value' | 'contentType'> {
  /** Bytes of the value, if they were asked for. */
  readonly size?: number;
}

export interface RangeResult {
  /** Revision of this result. */
  readonly revision: number;
  readonly entries: readonly (KvEntry | KeyEntry)[];
  /** Number of all keys in the range, including those beyond the limit and before `after`. */
  readonly count: number;
  /** Whether there are more keys after the last returned entry. */
  readonly more: boolean;
}

/** One version of a key, without its value. A deletion has version 0. */
export interface VersionEntry extends Pick<KeyMeta, 'createRevision' | 'modRevision' | 'version' | 'lease' | 'size'> {
  /** Principal that wrote it; null if unknown. */
  readonly author: string | null;
}

/**
 * Storage interface that the store needs; `StateView` of storage/ implements it. Synchronous; a
 * record can be read right after it was put.
 */
export interface RecordView {
  get(key: Uint8Array): Uint8Array | undefined;
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
  /**
   * Like `put`, for a record that is never overwritten. Its key must be greater than all keys that
   * were appended before. Key and value are copied. `tail`: the bytes of which the end of `value`
   * is a copy. If they lie in a log entry, its checksum saves a pass over them.
   */
  append(key: Uint8Array, value: Uint8Array, tail?: Uint8Array): void;
  /** Deletes an appended record. Its key must not be used again, not even by `get`. */
  erase(key: Uint8Array): void;
  /**
   * Like `put`, but the value is created only when it is needed. So a record that is soon
   * overwritten or deleted is never created.
   *
   * `bytes`: approximate memory that the value takes until then. `fresh`: no record is stored under
   * the key, so an early deletion need not reach the disk either. Views that gain nothing from it
   * leave this method out.
   */
  putLater?(key: Uint8Array, bytes: number, make: () => Uint8Array, fresh: boolean): void;
  /**
   * Takes the report that the record under `key` is damaged or missing, before the reader throws
   * `error`. `owner`: the key of a user to which the record belongs, if that is known.
   */
  damaged?(key: Uint8Array, error: Error, owner?: ByteKey): void;
}

/**
 * State of the store that does not follow from its history records. Stored in the machine's meta
 * record.
 */
export interface KvState {
  /** Revision of the last write. Before the first it is 1, or 0 below feature level 5. */
  readonly revision: number;
  /** Oldest revision that can be read. */
  readonly compactedRevision: number;
  /** Number of revisions for which a superseded version is kept. */
  readonly keepRevisions: number;
  /** Running hash of everything that was ever written and dropped: two unsigned 32-bit words. */
  readonly digest: readonly [number, number];
}

/**
 * Result of a command that was applied without any effect. `revision` is the current one; `details`
 * is plain data for the error.
 *
 * `message` is replicated state: results are stored for retries, and replicas of different versions
 * must store the same bytes. So never change the text of a released message.
 */
export interface CommandRefusal {
  readonly ok: false;
  readonly code: ErrorCode;
  readonly revision: number;
  readonly message: string;
  readonly details?: Readonly<Record<string, unknown>>;
}

export type CompareOperator = '=' | '!=' | '<' | '>';

/**
 * One condition of a transaction.
 *
 * For a missing key, numeric targets are 0 and the lease is null. Its value equals no other value
 * and is neither less nor greater, so only `!=` holds. Leases are compared as numbers, null as 0. A
 * lock without a holder has token 0.
 */
export type Compare =
  | {
      readonly target: 'version' | 'createRevision' | 'modRevision';
      readonly key: ByteKey;
      readonly operator: CompareOperator;
      readonly value: number;
    }
  | {
      readonly target: 'lease';
      readonly key: ByteKey;
      readonly operator: CompareOperator;
      readonly value: string | null;
    }
  | {
      readonly target: 'value';
      readonly key: ByteKey;
      readonly operator: CompareOperator;
      readonly value: Uint8Array;
    }
  | {
      readonly target: 'token';
      readonly lock: string;
      readonly operator: CompareOperator;
      readonly value: number;
    }
  /** No key of the range was written or deleted after `revision`: see `StoreReader.isUnchanged`. */
  | ({ readonly target: 'range'; readonly revision: number } & KeyRange)
  /** The key holds an integer from `min` to `max`: see `storedInteger`. */
  | { readonly target: 'number'; readonly key: ByteKey; readonly min: number; readonly max: number };

/** One step of a transaction. Reads see the writes of earlier steps. */
export type TxnStep =
  | {
      readonly type: 'put';
      readonly key: ByteKey;
      readonly value: Uint8Array;
      readonly contentType: string | null;
      readonly lease: string | null;
      readonly prev: boolean;
    }
  | { readonly type: 'delete'; readonly key: ByteKey; readonly prev: boolean }
  /** Puts the sum of `amount` and the integer of the key, which keeps its lease. */
  | { readonly type: 'add'; readonly key: ByteKey; readonly amount: number }
  | ({ readonly type: 'deleteRange' } & KeyRange)
  | { readonly type: 'get'; readonly key: ByteKey }
  | ({ readonly type: 'range'; readonly limit: number; readonly keysOnly: boolean } & KeyRange);

/** Runs `then` if all conditions hold, else `otherwise`. All writes get one revision. */
export interface TxnOperation {
  readonly compare: readonly Compare[];
  readonly then: readonly TxnStep[];
  readonly otherwise: readonly TxnStep[];
}

/** State outside the store that a transaction depends on. */
export interface TxnContext {
  leaseExists(id: string): boolean;
  /** Fencing token of the lock's holder; 0 if the lock is free. */
  lockToken(name: string): number;
}

/** Results in the order of the steps. */
export type TxnResponse =
  | { readonly type: 'put'; readonly created: boolean; readonly prev?: KvEntry | null }
  | { readonly type: 'delete'; readonly deleted: number; readonly prev?: KvEntry | null }
  | { readonly type: 'get'; readonly entry: KvEntry | null }
  | { readonly type: 'range'; readonly entries: readonly (KvEntry | KeyEntry)[]; readonly count: number };

export interface TxnResult {
  readonly ok: true;
  readonly type: 'txn';
  /** Revision of its writes; the current revision if it wrote nothing. */
  readonly revision: number;
  readonly succeeded: boolean;
  readonly responses: readonly TxnResponse[];
}

/**
 * One key that a revision changed. A deletion has version and createRevision 0, no lease, and an
 * empty value.
 */
export interface Change {
  readonly type: 'put' | 'delete';
  readonly entry: KvEntry;
  /** Position in the revision, by which `prevOf` finds the version. */
  readonly subOperation: number;
}

/**
 * Sees one change of a revision, and its position there. `read` is valid until the visitor returns.
 * Returns false to stop at this change.
 */
export type ChangeVisitor = (type: Change['type'], key: ByteKey, position: number, read: () => Change) => boolean;

export type PutResult =
  | { readonly ok: true; readonly revision: number; readonly created: boolean; readonly prev?: KvEntry | null }
  | {
      readonly ok: false;
      readonly code: 'ERR_CAS_FAILED';
      readonly revision: number;
      readonly current: KvEntry | null;
    };

export type DeleteResult =
  | { readonly ok: true; readonly revision: number; readonly deleted: number; readonly prev?: KvEntry | null }
  | {
      readonly ok: false;
      readonly code: 'ERR_CAS_FAILED';
      readonly revision: number;
      readonly current: KvEntry | null;
    };

/** Table of named records. Writes can be read at once. `entries` are in no particular order. */
export interface RecordsOf<T> {
  get(name: string): T | undefined;
  set(name: string, record: T): void;
  delete(name: string): void;
  entries(): Iterable<readonly [string, T]>;
}
