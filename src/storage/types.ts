/**
 * Store is the interface between the driver and the disk: one `Store` per node, with a `LogStore`
 * and a `StateStore`. `EngineStore` (store.ts) implements it on disk (level-store.ts) and in memory
 * (memory-store.ts). For tests, the store in memory can also lose unsynced data, fail and stall.
 *
 * It uses callbacks instead of promises. So the replica loop runs unchanged in the simulator, where
 * a write ends when the simulator decides.
 */
import type { DamagedRecord } from './record.ts';
import type { KvorumError } from '../errors.ts';
import type { Entry, HardState, IndexedConfiguration, LogReader, SnapshotMeta } from '../raft/types.ts';

export interface Store extends ReplicaStore {
  /** Data format that the store has since it was opened. */
  readonly format: number;
  /** Small node-wide records (identity, boot epoch, member map …), read into memory at open. */
  readonly node: NodeRecords;
  /**
   * Writes everything that `log` and `node` have staged since the last commit as one batch. Calls
   * back when the batch is written; with `sync: true`, when it is on disk. The staged `state` goes
   * into a batch of its own engine: see `commitAll`.
   *
   * Each engine has one batch in flight. Commits that arrive meanwhile are merged into the next
   * batch, which is synced if any of them is. Their callbacks run in order, after the batch.
   *
   * After a failure nothing more is written. The callback of that commit and those of all waiting
   * and later commits get the same ERR_STORE_POISONED.
   */
  commit(sync: boolean, callback: (error: Error | null) => void): void;
  /**
   * As a synced `commit`, but also waits until the staged state is on disk. `commit` waits for it
   * only in data format 2.
   */
  commitAll(callback: (error: Error | null) => void): void;
  /** The error of the first failed write, or null. */
  readonly poisoned: Error | null;
  /** True while a batch is in flight or waits. */
  readonly busy: boolean;
  /**
   * Waits for the batch in flight, then closes. Data that was staged but not committed is dropped.
   */
  close(): Promise<void>;
  stats(): StoreStats;
  /**
   * Reads all files, part by part, and verifies the checksums of their records. The store can be in
   * use meanwhile. Absent if there are no files.
   */
  checkFiles?(): AsyncGenerator<CheckedPart, void, undefined>;
  /** Reads the space on the disk of the files. Absent if there are no files. */
  diskSpace?(): Promise<DiskSpace>;
}

export interface DiskSpace {
  /** Space that the node can still use. */
  readonly freeBytes: number;
  readonly sizeBytes: number;
}

/** A part of the files that was read. */
export interface CheckedPart {
  readonly bytes: number;
  readonly records: number;
  /** Size of all files, as far as known. */
  readonly totalBytes: number;
  /** The file, the offset and the reason; null if the part is intact. */
  readonly damage: string | null;
  /** The damaged file has a part of the log, which no other member can replace. */
  readonly isOfLog?: boolean;
  readonly record?: DamagedRecord | undefined;
}

export interface StoreStats {
  readonly batches: number;
  readonly syncedBatches: number;
  readonly bytesWritten: number;
  /** Duration in milliseconds of the last and of the slowest synced batch. */
  readonly lastSyncMs: number;
  readonly maxSyncMs: number;
  /** Milliseconds since the oldest unfinished write began; 0 if there is none. */
  readonly pendingWriteMs: number;
}

export interface NodeRecords {
  get(name: string): unknown;
  /**
   * Stages a value until the next `commit`. `value` is plain data that msgpack can encode;
   * undefined deletes the record.
   */
  set(name: string, value: unknown): void;
}

/** The parts of a store that a replica uses. */
export interface ReplicaStore {
  readonly log: LogStore;
  readonly state: StateStore;
}

/**
 * The Raft log. Reads include staged data at once. Staged data becomes durable with a
 * synced `Store.commit`.
 */
export interface LogStore extends LogReader {
  /** Hard state found at open; {term: 0, vote: null, commit: 0} for a new store. */
  readonly hardState: HardState;
  readonly configurations: readonly IndexedConfiguration[];
  /**
   * Stages contiguous entries. The first index is at most lastIndex + 1; existing entries from
   * there on are removed first.
   */
  append(entries: readonly Entry[]): void;
  setHardState(hardState: HardState): void;
  setConfigurations(configurations: readonly IndexedConfiguration[]): void;
  /**
   * Removes entries up to and including `index` (≤ lastIndex), but keeps the term of `index`.
   * Deletion may continue in the background.
   */
  compact(index: number): void;
  /**
   * Removes the whole log and continues after a snapshot: firstIndex becomes index + 1, lastIndex
   * becomes index.
   */
  reset(index: number, term: number): void;
  /** Data bytes of the stored entries, for compaction by size. */
  readonly bytes: number;
}

export interface AppliedPosition {
  readonly index: number;
  readonly term: number;
  /** Sum of the records, by the state machine. Absent if an earlier release wrote the position. */
  readonly sum?: number | undefined;
}

/**
 * A record of the replicated state. Keys are chosen by the state machine and ordered as unsigned
 * bytes.
 */
export interface StateRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/**
 * The state machine's synchronous view of the store: reads pass through the overlay, writes go into
 * it.
 */
export interface StateView {
  get(key: Uint8Array): Uint8Array | undefined;
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
  /**
   * As `put`, but the value is created when it is read or flushed, or never if it is overwritten or
   * deleted before. `bytes`: its approximate memory until then. `fresh`: nothing is stored under
   * the key, so an early deletion is not written either.
   */
  putLater?(key: Uint8Array, bytes: number, make: () => Uint8Array, fresh: boolean): void;
  /**
   * As `put`, for a record that is never overwritten. Its key must be greater than all keys that
   * were appended before. Key and value are copied. `tail`: the bytes of which the end of `value`
   * is a copy. If they lie in a log entry, its checksum saves a pass over them.
   */
  append(key: Uint8Array, value: Uint8Array, tail?: Uint8Array): void;
  /** Deletes an appended record. Its key must not be used again, not even by `get`. */
  erase(key: Uint8Array): void;
}

export interface ScanOptions {
  /** Limits the scan to the keys [from, to). */
  readonly from?: Uint8Array | undefined;
  readonly to?: Uint8Array | undefined;
  /** True if the visitor verifies a checksum of key and value, so the scan may skip its own. */
  readonly hasOwnChecksum?: ((key: Uint8Array) => boolean) | undefined;
  /** Passes such records on unverified, also from a block of LevelDB that fails its checksum. */
  readonly isLenient?: boolean | undefined;
}

/**
 * The applied state: an in-memory overlay (applied, not flushed yet) over the
 * database. The writes between two `seal` calls form a unit. A flush writes whole units, and each
 * batch contains the position of its last unit. So a restart applies each entry exactly once.
 */
export interface StateStore extends StateView {
  /**
   * Position of the last flushed unit, from which a restart would continue; {0, 0} if the state is
   * empty.
   */
  readonly flushed: AppliedPosition;
  /**
   * The damage for which the database of the state could not be opened, or takes no more writes.
   * Null while it works. The log is not affected, and `receiveRepair` replaces the database.
   */
  readonly failure: KvorumError | null;
  /** Takes the record of the entry whose writes follow: see `tail` of `append`. */
  beginEntry(record: Uint8Array | undefined): void;
  /** Reads a record from its file. Resolves with the file and the offset if it is damaged there. */
  locateDamage(key: Uint8Array): Promise<string | null>;
  /**
   * Ends a unit: the writes since the last seal belong to entries up to `position`. If the previous
   * unit is not staged and has fewer than `mergeBelowBytes`, the writes join it. Then the values
   * that they overwrite in it are dropped at once.
   */
  seal(position: AppliedPosition, mergeBelowBytes?: number): void;
  /**
   * Bytes of sealed and unsealed units that are not flushed yet. The replica loop limits them by
   * refusing proposals.
   */
  readonly overlayBytes: number;
  /**
   * Stages the oldest sealed units for the next `Store.commit`: whole units, up to about
   * `maxBytes`, at least one. Returns the bytes staged, 0 if there is nothing to flush. When the
   * batch of that commit is written, the units leave the overlay and `flushed` advances.
   */
  stageFlush(maxBytes: number): number;
  /**
   * Copies about `stepBytes` of the oldest unit into the batch of its flush, if the unit is many
   * times as large. Returns true while more is left. Nothing is written before `stageFlush`, so the
   * unit stays atomic. Does nothing unless `isApart`, since the log would have to wait.
   */
  prepareFlush(stepBytes: number): boolean;
  /** True if the state has an engine of its own, so that a flush does not delay the log. */
  readonly isApart: boolean;
  /** True while staged units are not on disk. */
  readonly isFlushing: boolean;
  /**
   * Visits all flushed records in key order. For rebuilding the index at start; not allowed while
   * units are unflushed. `visit` must not keep the arrays of a record, which may be overwritten.
   */
  scan(visit: (record: StateRecord) => void, options?: ScanOptions): Promise<void>;
  /** Opens a consistent view of the flushed state, unaffected by later writes. Must be closed. */
  openSnapshot(): StateSnapshot;
  /**
   * Receives a snapshot as a new generation, beside the state in use. Resumes an earlier reception
   * of the same `id`; data of any other one is deleted.
   */
  receiveSnapshot(id: SnapshotId): Promise<SnapshotReceiver>;
  /**
   * As `receiveSnapshot`, but with less work if no state was ever written and `isApart`: then the
   * snapshot goes into a spare database, whose installation replaces all files of the state. If
   * the state is written meanwhile, the receiver rejects with ERR_OVERLOADED.
   */
  receiveFirst(id: SnapshotId): Promise<SnapshotReceiver>;
  /**
   * As `receiveSnapshot`, but into a spare database, since LevelDB can neither compact nor delete
   * the records of a damaged table. Its installation replaces all files of the state. Without
   * `isApart` the log is in those files, so this is the same as `receiveSnapshot`.
   */
  receiveRepair(id: SnapshotId): Promise<SnapshotReceiver>;
}

/** Identifies a snapshot on its sender, so that an interrupted transfer can be resumed. */
export interface SnapshotId extends AppliedPosition {
  /** Member id of the sender and a number that is unique there, for example `"5:17"`. */
  readonly source: string;
}

export interface StateSnapshot {
  readonly position: AppliedPosition;
  /**
   * Returns records after `after` (exclusive; null for the start) in key order, up to about
   * `maxBytes`. `done`: there are no more records after these.
   */
  read(after: Uint8Array | null, maxBytes: number): Promise<{ records: StateRecord[]; done: boolean }>;
  close(): void;
}

export interface SnapshotReceiver {
  readonly id: SnapshotId;
  /** Key of the last stored record, after which the sender continues. Null for the start. */
  readonly after: Uint8Array | null;
  /** Stores records in key order. Resolves when they are written (not synced). */
  write(records: readonly StateRecord[]): Promise<void>;
  /**
   * Prepares the installation, after the last write. A spare database needs this. Rejects with
   * ERR_OVERLOADED if the snapshot has to be received again.
   */
  finish(): Promise<void>;
  /** Opens the stored records, to verify them before the installation. Must be closed. */
  open(): StateSnapshot;
  /**
   * Stages the switch to the snapshot for the next synced `Store.commit`. Unless the log has the
   * snapshot's entry, that commit must include its `reset` and `configurations`. From now on `scan`
   * and `flushed` refer to the snapshot, and the overlay is empty; `get` follows when a scan has
   * begun. The old generation is deleted in the background.
   */
  stageInstall(meta: SnapshotMeta): void;
  /** Aborts the reception and deletes the received data in the background. */
  discard(): void;
}

export interface OpenOptions {
  /** Data directory; created if it does not exist. */
  readonly directory: string;
  /**
   * Called with one-line messages about recovery, such as a torn write that was dropped. Default:
   * no log.
   */
  readonly log?: (message: string) => void;
  /** Opens the log even if the state is damaged: see `StateStore.failure`. Default: false. */
  readonly outlivesState?: boolean;
  /** With `outlivesState`: leaves the files of the state alone, as if they were damaged. */
  readonly skipsState?: boolean;
}
