/**
 * Reclaimer deletes unreachable data in the background: compacted entries and old generations of
 * the state.
 *
 * LevelDB's own range delete (`clear`) bypasses the queue and runs concurrently with its batches. A
 * failed write there would damage the file under later synced batches before the failure is
 * reported. So all deletions go through the queue, a limited number with each batch. When the queue
 * is idle, they form batches of their own, one after the other.
 */
import type { BatchEngine, EngineIterator, EngineReader, EngineRecord } from './engine.ts';
import { extentKey, stateKey, type Extent } from './keys.ts';
import { isShortage } from './shortage.ts';
import type { BackgroundWork, WriteQueue } from './write-queue.ts';

/**
 * Minimum number of deletions per batch: about 0.3 ms of work, and more than the entries that most
 * batches add.
 */
const DELETES_PER_BATCH = 512;
/**
 * Minimum number of deletions per operation of the batch, so that deleting keeps pace with writing
 * under constant load.
 */
const DELETES_PER_OPERATION = 2;

interface DeadExtents {
  readonly extents: readonly Extent[];
  /** Position of the next extent to delete. */
  next: number;
}

interface Generation {
  readonly reader: EngineReader;
  readonly generation: number;
}

export class Reclaimer implements BackgroundWork {
  readonly #engine: BatchEngine;
  readonly #queue: WriteQueue;
  #extents: DeadExtents[] = [];
  #generations: Generation[] = [];
  /**
   * Iterates over the keys of a generation. Iterators are asynchronous, so a limited number of keys
   * is fetched in advance.
   */
  #iterator: EngineIterator | null = null;
  #fetched: readonly EngineRecord[] = [];
  #fetching = false;
  #closed = false;

  constructor(engine: BatchEngine, queue: WriteQueue) {
    this.#engine = engine;
    this.#queue = queue;
  }

  get idle(): boolean {
    return this.#extents.length === 0 && this.#generations.length === 0 && this.#engine.wantsBatch !== true;
  }

  /** Deletes extents that are never written to again. */
  addExtents(extents: readonly Extent[]): void {
    if (extents.length > 0) this.#extents.push({ extents, next: 0 });
  }

  /** Deletes all records of a generation, whose number is never used again. */
  addGeneration(reader: EngineReader, generation: number): void {
    this.#generations.push({ reader, generation });
    this.#fetch();
  }

  stageSome(operations: number): boolean {
    const allowed = Math.max(DELETES_PER_BATCH, DELETES_PER_OPERATION * operations);
    let budget = allowed;
    while (budget > 0) {
      const dead = this.#extents[0];
      if (dead === undefined) break;
      const { extents } = dead;
      const until = Math.min(extents.length, dead.next + budget);
      for (const extent of extents.slice(dead.next, until)) this.#queue.delete(extentKey(extent));
      budget -= until - dead.next;
      dead.next = until;
      if (until === extents.length) this.#extents.shift();
    }
    if (budget > 0 && this.#fetched.length > 0) {
      for (const [key] of this.#fetched) this.#queue.delete(key);
      budget = 0;
      this.#fetched = [];
    }
    // Also repeats a fetch that has met a shortage.
    this.#fetch();
    if (budget < allowed) return true;
    if (this.#engine.wantsBatch !== true) return false;
    this.#queue.stageEmpty();
    return true;
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#iterator?.close();
  }

  #fetch(): void {
    if (this.#fetching || this.#closed || this.#fetched.length > 0 || this.#generations.length === 0) return;
    this.#fetching = true;
    this.#fetchSome().then(
      () => {
        this.#fetching = false;
        this.#queue.wake();
        // A generation may have been added just when the previous one was finished.
        this.#fetch();
      },
      (error: unknown) => {
        this.#fetching = false;
        if (!this.#closed && !isShortage(error)) this.#queue.poison(error);
      },
    );
  }

  async #fetchSome(): Promise<void> {
    for (;;) {
      const job = this.#generations[0];
      if (job === undefined || this.#closed) return;
      this.#iterator ??= job.reader.iterate({
        from: stateKey(job.generation),
        to: stateKey(job.generation + 1),
        keysOnly: true,
      });
      try {
        this.#fetched = await this.#iterator.next(DELETES_PER_BATCH);
        if (this.#fetched.length > 0) return;
      } finally {
        // An iterator that has failed stays failed.
        if (this.#fetched.length === 0) {
          await this.#iterator.close();
          this.#iterator = null;
        }
      }
      this.#generations.shift();
    }
  }
}
