/**
 * WriteQueue is the only path to one engine: `LogEngine` for the log, LevelDB for the state.
 * Concurrent batches could be written in any order, so exactly one batch is in flight. Operations
 * staged meanwhile form the next batch (group commit).
 *
 * After a failed write LevelDB still accepts synced writes. But they are gone after a crash,
 * because the write-ahead file has a torn record in front of them. So the first failure poisons the
 * queue for good.
 */
import { KvorumError, messageOf } from '../errors.ts';
import { nextLink, type ChainLink } from './chain.ts';
import type { BatchEngine, EngineBatch } from './engine.ts';
import { CHAIN_KEY } from './keys.ts';
import type { StoreStats } from './types.ts';

export type CommitCallback = (error: Error | null) => void;

/**
 * A part of the store that has staged operations. It calls `join` once per batch, and is called
 * before the batch is written and afterwards.
 */
export interface BatchWriter {
  /** Called just before the batch is written: the last chance to stage a summary. */
  beforeWrite(): void;
  /**
   * Called when batch `number` and all earlier ones are written, and synced if a commit asked for
   * it.
   */
  written(number: number): void;
}

/** Work that is done in small steps within batches, such as deleting compacted entries. */
export interface BackgroundWork {
  /**
   * Stages the next step, of limited size, into a batch that has `operations` so far. Returns false
   * if there is nothing to stage now.
   */
  stageSome(operations: number): boolean;
}

export interface WriteQueueOptions {
  /** Every batch is synced, whatever its commits ask for. Default: false. */
  readonly syncsAll?: boolean;
  /** Every batch begins with the chain record. Default: true. See `makeSparePart`. */
  readonly writesChain?: boolean;
}

/** Adds the counters of `other`. The times of syncs are those of `main`. */
export function addStats(main: StoreStats, other: StoreStats): StoreStats {
  return {
    ...main,
    batches: main.batches + other.batches,
    syncedBatches: main.syncedBatches + other.syncedBatches,
    bytesWritten: main.bytesWritten + other.bytesWritten,
    pendingWriteMs: Math.max(main.pendingWriteMs, other.pendingWriteMs),
  };
}

export class WriteQueue {
  readonly #engine: BatchEngine;
  readonly #syncsAll: boolean;
  readonly #writesChain: boolean;
  #link: ChainLink | null;
  #batch: EngineBatch | null = null;
  /** Batch from `prepare`, with its link and the link that must precede it. */
  #prepared: { readonly batch: EngineBatch; readonly link: ChainLink; readonly after: ChainLink | null } | null = null;
  #batchBytes = 0;
  #batchOperations = 0;
  #participants: BatchWriter[] = [];
  #waiting: CommitCallback[] = [];
  #waitingSync = false;
  #isBatchRequested = false;
  #inFlight = false;
  /** The last written batch was not synced. */
  #unsynced = false;
  #poisoned: Error | null = null;
  #closing = false;
  #whenIdle: (() => void) | null = null;
  #background: BackgroundWork | null = null;
  #whenPoisoned: ((cause: unknown) => void) | null = null;
  #batches = 0;
  #syncedBatches = 0;
  #bytesWritten = 0;
  #lastSyncMs = 0;
  #maxSyncMs = 0;
  #writingSinceMs: number | null = null;

  constructor(
    engine: BatchEngine,
    link: ChainLink | null,
    { syncsAll = false, writesChain = true }: WriteQueueOptions = {},
  ) {
    this.#engine = engine;
    this.#link = link;
    this.#syncsAll = syncsAll;
    this.#writesChain = writesChain;
  }

  /** No batch was ever staged for the engine, by this process or an earlier one. */
  get isBlank(): boolean {
    return this.#link === null;
  }

  get poisoned(): Error | null {
    return this.#poisoned;
  }

  get busy(): boolean {
    return this.#inFlight || this.#isBatchRequested;
  }

  /** Something is staged that no commit has asked to write yet. */
  get hasStaged(): boolean {
    return !this.#isBatchRequested && (this.#batch !== null || this.#participants.length > 0);
  }

  /** Sets the listener that learns why this queue stops writing. */
  whenPoisoned(listener: (cause: unknown) => void): void {
    this.#whenPoisoned = listener;
  }

  /** Number of the batch that is being staged, or of the next one. */
  get stagingNumber(): number {
    return (this.#link?.number ?? 0) + (this.#batch === null ? 1 : 0);
  }

  stats(): StoreStats {
    return {
      batches: this.#batches,
      syncedBatches: this.#syncedBatches,
      bytesWritten: this.#bytesWritten,
      lastSyncMs: this.#lastSyncMs,
      maxSyncMs: this.#maxSyncMs,
      pendingWriteMs: this.#writingSinceMs === null ? 0 : this.#engine.now() - this.#writingSinceMs,
    };
  }

  setBackground(work: BackgroundWork): void {
    this.#background = work;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    if (this.#poisoned !== null) return;
    this.#staging().put(key, value);
    this.#batchOperations++;
    this.#batchBytes += key.length + value.length;
  }

  delete(key: Uint8Array): void {
    if (this.#poisoned !== null) return;
    this.#staging().delete(key);
    this.#batchOperations++;
    this.#batchBytes += key.length;
  }

  /** Begins a batch even if nothing else is staged. */
  stageEmpty(): void {
    if (this.#poisoned === null) this.#staging();
  }

  /**
   * Begins a batch that is filled outside of the queue, over several turns. Like every batch it
   * begins with its link of the chain, so it must be the next one. Background work waits for it.
   */
  prepare(): EngineBatch {
    const batch = this.#engine.batch();
    const link = nextLink(this.#link, this.#engine.nonce);
    batch.put(CHAIN_KEY, link.bytes);
    this.#prepared = { batch, link, after: this.#link };
    return batch;
  }

  /**
   * Continues the prepared batch, which has `bytes` so far. If another batch has taken its place,
   * drops the prepared batch and returns false.
   */
  adopt(bytes: number): boolean {
    const prepared = this.#prepared;
    if (prepared === null || prepared.after !== this.#link || this.#batch !== null || this.#poisoned !== null) {
      this.dropPrepared();
      return false;
    }
    this.#prepared = null;
    this.#begin(prepared.batch, prepared.link, bytes);
    return true;
  }

  dropPrepared(): void {
    this.#prepared?.batch.discard?.();
    this.#prepared = null;
  }

  /** Registers a participant of the current batch. Must be called once per batch. */
  join(participant: BatchWriter): void {
    this.#participants.push(participant);
  }

  commit(sync: boolean, callback: CommitCallback): void {
    const refused = this.#refusal();
    if (refused !== null) {
      this.#engine.schedule(() => callback(refused));
      return;
    }
    this.#waiting.push(callback);
    this.#requestBatch(sync);
  }

  /** Calls `Engine.flush` while no batch is in flight. It counts as a pending write. */
  async flush(): Promise<boolean> {
    this.#writingSinceMs = this.#engine.now();
    const isFlushed = (await this.#engine.flush?.(true)) !== false;
    this.#writingSinceMs = null;
    return isFlushed;
  }

  /** Called when background work has something to stage. */
  wake(): void {
    if (this.#refusal() === null && !this.busy) this.#stageBackground();
  }

  /**
   * Stops all writing after a failed write, or after a failed read that makes the data below
   * untrustworthy.
   */
  poison(cause: unknown): void {
    if (this.#poisoned !== null) return;
    const reason = messageOf(cause);
    this.#poisoned = new KvorumError(
      'ERR_STORE_POISONED',
      `a disk access failed, so this store accepts no more writes: ${reason}`,
      { outcome: 'unknown', cause },
    );
    this.#batch = null;
    this.#participants = [];
    this.#whenPoisoned?.(cause);
  }

  /** Writes all committed batches, refuses later commits, and resolves when the disk is idle. */
  async close(): Promise<void> {
    this.#closing = true;
    if (this.#inFlight) await new Promise<void>((resolve) => (this.#whenIdle = resolve));
  }

  #refusal(): Error | null {
    if (this.#poisoned !== null) return this.#poisoned;
    return this.#closing ? new KvorumError('ERR_CLOSED', 'the store is closed') : null;
  }

  #staging(): EngineBatch {
    if (this.#batch !== null) return this.#batch;
    const batch = this.#engine.batch();
    const link = nextLink(this.#link, this.#engine.nonce);
    if (this.#writesChain) batch.put(CHAIN_KEY, link.bytes);
    this.#begin(batch, link, 0);
    return batch;
  }

  #begin(batch: EngineBatch, link: ChainLink, bytes: number): void {
    this.#link = link;
    this.#batch = batch;
    this.#batchBytes = bytes;
    this.#batchOperations = 0;
  }

  #requestBatch(sync: boolean): void {
    this.#isBatchRequested = true;
    this.#waitingSync ||= sync || this.#syncsAll;
    if (!this.#inFlight) this.#start();
  }

  #start(): void {
    const callbacks = this.#waiting;
    const sync = this.#waitingSync;
    this.#waiting = [];
    this.#waitingSync = false;
    this.#isBatchRequested = false;
    this.#inFlight = true;

    // Nothing is staged. A write is needed only if an earlier batch has to be synced.
    if (this.#batch === null && this.#participants.length === 0 && !(sync && this.#unsynced)) {
      this.#engine.schedule(() => this.#finish(callbacks, this.#poisoned));
      return;
    }
    const batch = this.#staging();
    const participants = this.#participants;
    this.#participants = [];
    // A participant may stage more operations here, but must not join again.
    for (const participant of participants) participant.beforeWrite();
    const bytes = this.#batchBytes;
    const number = this.stagingNumber;
    this.#batch = null;
    const startedMs = this.#engine.now();
    this.#writingSinceMs = startedMs;
    batch.write(sync, (error) => {
      this.#writingSinceMs = null;
      if (error !== null) {
        this.poison(error);
        this.#finish(callbacks, this.#poisoned);
        return;
      }
      this.#batches++;
      this.#bytesWritten += bytes;
      this.#unsynced = !sync;
      if (sync) {
        this.#syncedBatches++;
        this.#lastSyncMs = this.#engine.now() - startedMs;
        this.#maxSyncMs = Math.max(this.#maxSyncMs, this.#lastSyncMs);
      }
      for (const participant of participants) participant.written(number);
      this.#finish(callbacks, null);
    });
  }

  /**
   * Adds background work to a committed batch that waits, or creates a batch for it. Never writes a
   * batch of operations that are staged but not committed.
   */
  #stageBackground(): void {
    if (this.#prepared !== null || (this.#batch !== null && !this.#isBatchRequested)) return;
    const operations = this.#batch === null ? 0 : this.#batchOperations;
    if (this.#background?.stageSome(operations) === true) this.#requestBatch(false);
  }

  #finish(callbacks: CommitCallback[], error: Error | null): void {
    this.#inFlight = false;
    let orphans: CommitCallback[] = [];
    if (this.#poisoned !== null) {
      orphans = this.#waiting;
      this.#waiting = [];
      this.#isBatchRequested = false;
    } else {
      if (!this.#closing) this.#stageBackground();
      // The disk writes the next batch while the callbacks of this one run.
      if (this.#isBatchRequested && !this.#inFlight) this.#start();
    }
    if (!this.#inFlight && this.#whenIdle !== null) this.#whenIdle();
    for (const callback of callbacks) callback(error);
    for (const callback of orphans) callback(this.#poisoned);
  }
}
