/**
 * A shortage is a lack of file descriptors or of memory, often caused by the program that embeds a
 * node. It says nothing about the data: it is never ERR_CORRUPT, and the store outlasts it.
 */
import { closeSync, openSync } from 'node:fs';
import { setTimeout } from 'node:timers';
import { KvorumError, messageOf } from '../errors.ts';
import { corrupt } from './record.ts';

/** Limits the wait of one write. A write that takes this long also stalls its member. */
export const MAX_SHORTAGE_MS = 60_000;
const FIRST_PAUSE_MS = 5;
const MAX_PAUSE_MS = 250;

const CODES = new Set(['EMFILE', 'ENFILE', 'ENOMEM', 'ERR_MEMORY_ALLOCATION_FAILED']);
/** Ends of messages without a code: of LevelDB with glibc, macOS or musl, and of V8. */
const TEXTS =
  /(?:Too many open files(?: in system)?|No file descriptors available|Cannot allocate memory|Out of memory|buffer allocation failed)$/;

/** True for a shortage, and for the error that `readErrorOf` makes of it. */
export function isShortage(error: unknown): boolean {
  if (KvorumError.is(error)) return error.code === 'ERR_OVERLOADED' && isShortage(error.cause);
  const { code = '', message = '' } = (error ?? {}) as Partial<NodeJS.ErrnoException>;
  return CODES.has(code) || TEXTS.test(message);
}

/** Ends or beginnings of messages about missing permissions: of Node.js, and of LevelDB. */
const DENIED =
  /^E(?:ACCES|PERM|ROFS):|(?:Permission denied|Operation not permitted|Read-only file system|Access is denied\.?)\s*$/;

/**
 * Returns the error of a failed read: ERR_OVERLOADED for a shortage, ERR_CONFIG for a missing
 * permission, else ERR_CORRUPT. Only the last one may cause a repair, which deletes the file.
 */
export function readErrorOf(name: string, cause: unknown): KvorumError {
  if (DENIED.test(messageOf(cause))) {
    const message = `${name} cannot be read (${messageOf(cause)}): give the user of the node access to its data directory`;
    return new KvorumError('ERR_CONFIG', message, { cause });
  }
  if (!isShortage(cause)) return corrupt(`${name} cannot be read: ${messageOf(cause)}`, cause);
  const message = `${name} cannot be read for lack of file descriptors or memory (${messageOf(cause)}); retry later`;
  return new KvorumError('ERR_OVERLOADED', message, { cause });
}

/**
 * ShortageGuard takes the files of a store through a shortage. A write waits for its end. A
 * synchronous read cannot wait, so it borrows a spare descriptor.
 */
export class ShortageGuard {
  readonly #log: (message: string) => void;
  /** The directory that the spare descriptor refers to; null while none is to be kept. */
  #sparePath: string | null = null;
  #spare: number | null = null;

  constructor(log: (message: string) => void = () => undefined) {
    this.#log = log;
  }

  /** Keeps a spare descriptor until `close`. Windows has no limit per process to guard against. */
  keepSpare(directory: string): void {
    if (process.platform !== 'win32') this.#sparePath = directory;
    this.#takeSpare();
  }

  /**
   * Repeats a read that has failed with `error`, if that is a shortage. `read` may open one file at
   * a time, and must close it.
   */
  readAgain<T>(error: unknown, read: () => T): T {
    if (!isShortage(error)) throw error;
    this.#freeSpare();
    try {
      return read();
    } finally {
      this.#takeSpare();
    }
  }

  /**
   * Repeats `open` while it fails by a shortage, for up to MAX_SHORTAGE_MS. `isUnwritten` tells
   * whether such a failure has left the files as they were.
   */
  async outlast<T>(open: () => Promise<T>, isUnwritten: (error: unknown) => boolean = () => true): Promise<T> {
    for (let waitedMs = 0; ;) {
      try {
        const result = await open();
        if (waitedMs > 0) this.#log(`a write continued after a shortage of ${waitedMs} ms`);
        // Another thread may have taken the descriptor while it was lent.
        this.#takeSpare();
        return result;
      } catch (error) {
        if (!isShortage(error) || !isUnwritten(error) || waitedMs >= MAX_SHORTAGE_MS) throw error;
        if (waitedMs === 0) {
          this.#log(
            `a write waits for up to ${MAX_SHORTAGE_MS / 1000} s for the end of a shortage (${messageOf(error)}): raise the limit of the process, or find what uses it up`,
          );
        }
      }
      const pauseMs = Math.min(MAX_PAUSE_MS, Math.max(FIRST_PAUSE_MS, waitedMs));
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      waitedMs += pauseMs;
    }
  }

  close(): void {
    this.#sparePath = null;
    this.#freeSpare();
  }

  #takeSpare(): void {
    if (this.#sparePath === null || this.#spare !== null) return;
    try {
      this.#spare = openSync(this.#sparePath, 'r');
    } catch {
      // The next write tries again. It must not fail for a descriptor that it does not need.
    }
  }

  #freeSpare(): void {
    if (this.#spare !== null) closeSync(this.#spare);
    this.#spare = null;
  }
}
