/**
 * StateDatabase is the database of the state in a store whose log has an engine of its own. Damage
 * ends this database only: the log goes on, and a repair replaces the database by a spare one. The
 * first snapshot of a member arrives in a spare database too, because that takes less work.
 *
 * The batch of the log that names the generation of a spare database decides for it. The files are
 * exchanged after that batch, or by the next start.
 */
import { KvorumError, invariant, messageOf } from '../errors.ts';
import { decodeLink } from './chain.ts';
import type { BatchEngine, Engine } from './engine.ts';
import { CHAIN_KEY } from './keys.ts';
import { corrupt } from './record.ts';
import { closePart, makePart, makeSparePart, type StorePart } from './store-part.ts';
import type { StoreStats } from './types.ts';
import { addStats, type WriteQueue } from './write-queue.ts';

/** The files of spare databases. There is at most one, and it is named after its generation. */
export interface SpareFiles {
  /** Opens an empty database beside the one in use. */
  create(generation: number): Promise<Engine>;
  /** Generation of the spare database that an earlier process has left, and the start has kept. */
  readonly leftGeneration?: number | undefined;
  /** Opens that database. It may have lost its last batches, but none before another. */
  resume(generation: number): Promise<Engine>;
  /** Rejects if the next records, or a whole copy, would take the space that the log needs. */
  checkRoom?(need: 'records' | 'copy'): Promise<void>;
  /** Deletes the spare database, which is closed. */
  remove(): Promise<void>;
  /** Replaces the database in use by the spare one, and opens that. Both are closed. */
  promote(generation: number): Promise<Engine>;
}

/** `first`: the database in use is blank, so there is no second copy to make room for. */
export type SparePurpose = 'repair' | 'first';

export class StateDatabase {
  readonly #files: SpareFiles;
  readonly #logQueue: WriteQueue;
  #part: StorePart;
  #spare: StorePart | null = null;
  /** Sum of the counters of the databases that are closed. */
  #earlierStats: StoreStats | null = null;
  #leftGeneration: number | undefined;
  #failure: KvorumError | null = null;
  #isClosed = false;
  /** The last action on the files. Actions run one after the other. */
  #work: Promise<unknown> = Promise.resolve();

  constructor(part: StorePart, logQueue: WriteQueue, files: SpareFiles) {
    this.#part = part;
    this.#logQueue = logQueue;
    this.#files = files;
    this.#leftGeneration = files.leftGeneration;
    this.#watch(part);
    logQueue.whenPoisoned((cause) => this.#part.queue.poison(cause));
  }

  get part(): StorePart {
    return this.#part;
  }

  /** See `StateStore.failure`. */
  get failure(): KvorumError | null {
    return this.#failure;
  }

  /** Includes the writes of spare databases. */
  stats(): StoreStats {
    const others = [this.#spare?.queue.stats(), this.#earlierStats];
    return others.reduce<StoreStats>((sum, each) => (each ? addStats(sum, each) : sum), this.#part.queue.stats());
  }

  #keepStats({ queue }: StorePart): void {
    const stats = { ...queue.stats(), pendingWriteMs: 0 };
    this.#earlierStats = this.#earlierStats === null ? stats : addStats(this.#earlierStats, stats);
  }

  /** Its last write may hang, so the database stays in `stats` until it is closed. */
  async #closeSpare(): Promise<void> {
    const spare = this.#spare;
    if (spare === null) return;
    await closePart(spare).finally(() => {
      this.#spare = null;
      this.#keepStats(spare);
    });
  }

  /** A write that fails for another reason than damage, such as a full disk, stops the log too. */
  #watch(part: StorePart): void {
    part.queue.whenPoisoned((cause) => {
      if (KvorumError.is(cause, 'ERR_CORRUPT')) this.#failure = cause;
      else if (isMissingFile(cause)) this.#failure = corrupt(`a file of the state is gone: ${messageOf(cause)}`, cause);
      else this.#logQueue.poison(cause);
    });
  }

  /** Opens an empty spare database. A failure of its writes concerns nothing else. */
  openSpare(generation: number, purpose: SparePurpose): Promise<StorePart> {
    return this.#inTurn(async () => {
      await this.#removeSpare();
      if (purpose === 'repair') await this.#files.checkRoom?.('copy');
      return (this.#spare = makeSparePart(await this.#files.create(generation)));
    });
  }

  get hasLeftSpare(): boolean {
    return this.#leftGeneration !== undefined;
  }

  /**
   * Opens the spare database of an earlier process, and returns what `read` finds in it. If either
   * fails, deletes the database and returns null: its snapshot is then received from the beginning.
   */
  resumeSpare<T>(read: (spare: StorePart) => T | null): Promise<T | null> {
    return this.#inTurn(async () => {
      const found = await this.#files
        .resume(this.#leftGeneration!)
        .then((engine) => read((this.#spare = makeSparePart(engine))))
        .catch(() => null);
      if (found === null) await this.#removeSpare();
      this.#leftGeneration = undefined;
      return found;
    });
  }

  /** Rejects if the spare database must take no more records, and must not be installed. */
  async checkSpare(purpose: SparePurpose): Promise<void> {
    if (purpose === 'repair') return await this.#files.checkRoom?.('records');
    // The installation would delete these writes, and close the database under their readers.
    if (!this.#part.queue.isBlank)
      throw new KvorumError('ERR_OVERLOADED', 'the state was written while its first snapshot arrived; retry');
  }

  dropSpare(spare: StorePart): void {
    // If the files stay, the next repair or the next start deletes them, and reports its failure.
    this.#inTurn(async () => (this.#spare === spare ? this.#removeSpare() : undefined)).catch(() => undefined);
  }

  async #removeSpare(): Promise<void> {
    await this.#closeSpare();
    await this.#files.remove();
  }

  /** Deletes the database in use, and continues with the spare one. A failure poisons the store. */
  promote(spare: StorePart, generation: number): Promise<void> {
    return this.#inTurn(async () => {
      try {
        invariant(this.#spare === spare, 'the spare database to promote was dropped');
        await this.#closeSpare();
        await closePart(this.#part);
        const engine = await this.#files.promote(generation);
        const link = engine.get(CHAIN_KEY);
        const part = makePart(engine, link === undefined ? null : decodeLink(link), true);
        this.#keepStats(this.#part);
        this.#part = part;
      } catch (error) {
        this.#logQueue.poison(error);
        throw this.#logQueue.poisoned ?? error;
      }
      this.#failure = null;
      this.#watch(this.#part);
    });
  }

  close(): Promise<void> {
    const closed = this.#inTurn(async () => {
      // The files stay, since the log may have decided for them.
      await this.#closeSpare();
      await closePart(this.#part);
    });
    this.#isClosed = true;
    return closed;
  }

  #inTurn<T>(action: () => Promise<T>): Promise<T> {
    if (this.#isClosed) return Promise.reject(new KvorumError('ERR_CLOSED', 'the store is closed'));
    const result = this.#work.then(action);
    // The caller gets the error.
    this.#work = result.catch(() => undefined);
    return result;
  }
}

/**
 * True if no batch was ever written to the database in use. Only then does a start keep a spare
 * database, so that a new member resumes its first snapshot.
 */
export function isBlank(state: Engine | KvorumError): boolean {
  try {
    return !KvorumError.is(state) && state.get(CHAIN_KEY) === undefined;
  } catch {
    // The start reads the record again, and reports the damage.
    return false;
  }
}

/** LevelDB's errors have only the text of the system. */
function isMissingFile(error: unknown): boolean {
  return /no such file or directory/iu.test(messageOf(error));
}

/** Returns the part for a database that could not be opened. Each use of it throws `failure`. */
export function failedPart(failure: KvorumError, log: BatchEngine): StorePart {
  const fail = (): never => {
    throw failure;
  };
  const engine: Engine = {
    get: fail,
    iterate: fail,
    batch: fail,
    withSnapshot: fail,
    schedule: (task) => log.schedule(task),
    now: () => log.now(),
    nonce: 0,
    close: () => Promise.resolve(),
  };
  return makePart(engine, null, true);
}
