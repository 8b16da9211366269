/**
 * StateDatabase is the database of the state in a store whose log has an engine of its own. Damage
 * ends this database only: the log goes on, and a repair replaces the database by a spare one.
 *
 * The batch of the log that names the generation of a spare database decides for it. The files are
 * exchanged after that batch, or by the next start.
 */
import { KvorumError, invariant, messageOf } from '../errors.ts';
import { decodeLink } from './chain.ts';
import type { Engine } from './engine.ts';
import { CHAIN_KEY } from './keys.ts';
import { corrupt } from './record.ts';
import { closePart, makePart, type StorePart } from './store-part.ts';
import type { WriteQueue } from './write-queue.ts';

/** The files of spare databases. There is at most one, and it is named after its generation. */
export interface SpareFiles {
  /** Opens an empty database beside the one in use. */
  create(generation: number): Promise<Engine>;
  /** Rejects if the next records, or a whole copy, would take the space that the log needs. */
  checkRoom?(need: 'records' | 'copy'): Promise<void>;
  /** Deletes the spare database, which is closed. */
  remove(): Promise<void>;
  /** Replaces the database in use by the spare one, and opens that. Both are closed. */
  promote(generation: number): Promise<Engine>;
}

export class StateDatabase {
  readonly #files: SpareFiles;
  readonly #logQueue: WriteQueue;
  #part: StorePart;
  #spare: StorePart | null = null;
  #failure: KvorumError | null = null;
  #isClosed = false;
  /** The last action on the files. Actions run one after the other. */
  #work: Promise<unknown> = Promise.resolve();

  constructor(part: StorePart, logQueue: WriteQueue, files: SpareFiles) {
    this.#part = part;
    this.#logQueue = logQueue;
    this.#files = files;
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

  /** A write that fails for another reason than damage, such as a full disk, stops the log too. */
  #watch(part: StorePart): void {
    part.queue.whenPoisoned((cause) => {
      if (KvorumError.is(cause, 'ERR_CORRUPT')) this.#failure = cause;
      else if (isMissingFile(cause)) this.#failure = corrupt(`a file of the state is gone: ${messageOf(cause)}`, cause);
      else this.#logQueue.poison(cause);
    });
  }

  /** Opens an empty spare database. A failure of its writes concerns nothing else. */
  openSpare(generation: number): Promise<StorePart> {
    return this.#inTurn(async () => {
      await this.#removeSpare();
      await this.#files.checkRoom?.('copy');
      return (this.#spare = makePart(await this.#files.create(generation), null, true));
    });
  }

  /** See `SpareFiles.checkRoom`. */
  async checkRoom(): Promise<void> {
    await this.#files.checkRoom?.('records');
  }

  dropSpare(spare: StorePart): void {
    // If the files stay, the next repair or the next start deletes them, and reports its failure.
    this.#inTurn(async () => (this.#spare === spare ? this.#removeSpare() : undefined)).catch(() => undefined);
  }

  async #removeSpare(): Promise<void> {
    const spare = this.#spare;
    this.#spare = null;
    if (spare !== null) await closePart(spare);
    await this.#files.remove();
  }

  /** Deletes the database in use, and continues with the spare one. A failure poisons the store. */
  promote(spare: StorePart, generation: number): Promise<void> {
    return this.#inTurn(async () => {
      try {
        invariant(this.#spare === spare, 'the spare database to promote was dropped');
        this.#spare = null;
        await closePart(spare);
        await closePart(this.#part);
        const engine = await this.#files.promote(generation);
        const link = engine.get(CHAIN_KEY);
        this.#part = makePart(engine, link === undefined ? null : decodeLink(link), true);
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
      if (this.#spare !== null) await closePart(this.#spare);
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

/** LevelDB's errors have only the text of the system. */
function isMissingFile(error: unknown): boolean {
  return /no such file or directory/iu.test(messageOf(error));
}

/** Returns the part for a database that could not be opened. Each use of it throws `failure`. */
export function failedPart(failure: KvorumError, log: Engine): StorePart {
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
