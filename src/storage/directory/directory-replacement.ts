/**
 * Replaces the content of a data directory in one step, for a restore and for a recovery.
 *
 * The new content is built in a folder of its own. Then the marker says `replacing`. From this
 * moment the new content counts: if the process ends now, the next start finishes the replacement.
 * Until then, the directory is as it was.
 *
 *     <directory>/unfinished/5f3a…/   whole data directory that is to take the place
 *     <directory>/cluster-4711/       replaced data, as a whole data directory
 *
 * Where the system has no lock for directories, two processes may build new content at once. The
 * first one that commits succeeds, and the other one fails.
 */
import { randomBytes } from 'node:crypto';
import { access, mkdir, readdir, rename, rm, rmdir, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { KvorumError } from '../../errors.ts';
import { corrupt } from '../record.ts';
import { lockDirectory, type DirectoryLock } from './directory-lock.ts';
import { readOwner } from './owner-record.ts';
import {
  DATABASE,
  DATA_FORMAT,
  LOG,
  MARKER,
  PRIVATE,
  createMarker,
  isHarmless,
  readMarker,
  syncDirectory,
  usable,
  writeMarker,
} from './directory-marker.ts';

const UNFINISHED = 'unfinished';
/** Name of a folder in `unfinished`. */
const CONTENT_ID = /^[0-9a-f]{16}$/;

export class DirectoryReplacement {
  readonly path: string;
  /** Data directory for the new content. It must be closed before `commit`. */
  readonly newPath: string;
  /** `newPath` as the marker names it. */
  readonly #content = `${UNFINISHED}/${randomBytes(8).toString('hex')}`;
  readonly #lock: DirectoryLock;
  #isDecided = false;

  private constructor(path: string, lock: DirectoryLock) {
    this.path = path;
    this.newPath = join(path, this.#content);
    this.#lock = lock;
  }

  /**
   * Begins with an empty directory, which is created if it does not exist. It may have files of an
   * interrupted replacement. Rejects with ERR_DATA_DIR_FOREIGN if there is anything else,
   * ERR_DATA_DIR_IN_USE or ERR_CONFIG.
   */
  static async ofEmpty(directory: string): Promise<DirectoryReplacement> {
    const path = resolve(directory);
    await usable(path, async () => {
      await mkdir(dirname(path), { recursive: true });
      await mkdir(path, { recursive: true, mode: PRIVATE });
    });
    return await DirectoryReplacement.#begin(path, async ({ isSystemWide }) => {
      const names = await readdir(path);
      const isOurs = await isUnfinished(join(path, UNFINISHED));
      const others = names.filter((name) => name === MARKER || (!isHarmless(name) && !(isOurs && name === UNFINISHED)));
      if (others.length > 0) throw notEmpty(path, others);
      // Without the lock, another process may be building its content there.
      await (isSystemWide ? deleteUnfinished(path) : deleteAbandoned(path));
    });
  }

  /** Rejects with ERR_DATA_DIR_FOREIGN or ERR_DATA_VERSION if a directory has no data. */
  static async checkData(directory: string): Promise<void> {
    await readMarker(resolve(directory));
  }

  /**
   * Begins with a directory that has data. Its store must be open: this proves that no other
   * process replaces the data, also where the system has no lock. Rejects as `ofEmpty`.
   */
  static async ofData(directory: string): Promise<DirectoryReplacement> {
    const path = resolve(directory);
    await finishReplacement(path);
    return await DirectoryReplacement.#begin(path, () => deleteUnfinished(path));
  }

  static async #begin(path: string, prepare: (lock: DirectoryLock) => Promise<void>): Promise<DirectoryReplacement> {
    const lock = await lockWhole(path);
    try {
      await usable(path, () => prepare(lock));
      return new DirectoryReplacement(path, lock);
    } catch (error) {
      await lock.release();
      throw error;
    }
  }

  /**
   * Decides for the new content. `wanted`: name of the folder for the present content; null if
   * there is none. Returns the name, with a number if the folder is in use. Rejects with
   * ERR_DATA_DIR_FOREIGN if an empty directory has got data meanwhile, and with ERR_DATA_DIR_IN_USE
   * if another process has deleted the new content.
   */
  async commit(wanted: string | null): Promise<string | null> {
    return await usable(this.path, async () => {
      await this.#checkContent();
      const keep = wanted === null ? null : await this.#freeName(wanted);
      if (keep !== null) {
        await this.#checkFileSystem();
        const kept = join(this.path, keep);
        await mkdir(kept, { recursive: true, mode: PRIVATE });
        await writeMarker(kept, await readMarker(this.path));
      }
      // After a power failure, the marker must not name folders that are missing.
      for (const folder of [join(this.path, UNFINISHED), this.path]) await syncDirectory(folder);
      const marker = { format: DATA_FORMAT, state: 'replacing', content: this.#content };
      // After an error the marker may be on disk all the same.
      this.#isDecided = true;
      if (keep !== null) {
        await writeMarker(this.path, { ...marker, keep });
      } else if (!(await createMarker(this.path, marker))) {
        this.#isDecided = false;
        throw notEmpty(this.path, [MARKER]);
      }
      return keep;
    });
  }

  async #checkContent(): Promise<void> {
    const parts = [MARKER, DATABASE, LOG].map((part) => exists(join(this.newPath, part)));
    const isWhole = !(await Promise.all(parts)).includes(false) && (await readMarker(this.newPath)).state === 'ready';
    if (isWhole) return;
    const message = `${this.newPath} is gone: another process restores or recovers data in ${this.path}`;
    throw new KvorumError('ERR_DATA_DIR_IN_USE', message);
  }

  async #freeName(wanted: string): Promise<string> {
    for (let number = 1; ; number++) {
      const name = number === 1 ? wanted : `${wanted}-${number}`;
      const parts = [DATABASE, LOG].map((part) => exists(join(this.path, name, part)));
      if (!(await Promise.all(parts)).includes(true)) return name;
    }
  }

  /** The parts are moved by renaming them, so none of them may be a volume of its own. */
  async #checkFileSystem(): Promise<void> {
    const { dev } = await stat(this.path);
    for (const part of [DATABASE, LOG]) {
      if ((await stat(join(this.path, part))).dev === dev) continue;
      throw new KvorumError('ERR_CONFIG', `${join(this.path, part)} is on another file system than ${this.path}`);
    }
  }

  /** Moves the new content to its place. Nothing may have the present content open. */
  async finish(): Promise<void> {
    await moveContent(this.path);
  }

  /** Ends the replacement. The present content stays unless `commit` was called. */
  async close(): Promise<void> {
    if (!this.#isDecided) {
      await rm(this.newPath, { recursive: true, force: true });
      // Fails if another process builds its content there.
      await rmdir(join(this.path, UNFINISHED)).catch(() => undefined);
    }
    await this.#lock.release();
  }
}

/**
 * Finishes a replacement that was interrupted after the decision for the new content. Does nothing
 * in any other case. Rejects with ERR_DATA_DIR_IN_USE if another process is replacing the content.
 */
export async function finishReplacement(path: string): Promise<void> {
  if ((await readMarker(path)).state !== 'replacing') return;
  const lock = await lockWhole(path);
  try {
    await moveContent(path);
  } finally {
    await lock.release();
  }
}

/** Does nothing if a start has finished the replacement meanwhile. */
async function moveContent(path: string): Promise<void> {
  await usable(path, async () => {
    const { format, state, keep, content = UNFINISHED } = await readMarker(path);
    if (state !== 'replacing') return;
    for (const part of [DATABASE, LOG]) {
      const from = join(path, content, part);
      const to = join(path, part);
      // Each part was moved already or not at all, since a move is atomic.
      if (!(await exists(from))) {
        const isMoved = (await exists(to)) && (keep === undefined || (await exists(join(path, keep, part))));
        if (isMoved) continue;
        throw corrupt(`${from} is missing, which was to become ${to}`);
      }
      if (keep !== undefined && (await exists(to))) {
        await rename(to, join(path, keep, part));
        await syncDirectory(join(path, keep));
      }
      await rename(from, to);
      await syncDirectory(path);
    }
    // From now on the user may delete the replaced data.
    await writeMarker(path, { format, state: 'ready' });
    // Only a marker is left there. If this fails, the next replacement deletes it.
    await deleteUnfinished(path).catch(() => undefined);
  });
}

async function lockWhole(path: string): Promise<DirectoryLock> {
  const lock = await usable(path, () => lockDirectory(path));
  if (lock !== null) return lock;
  throw new KvorumError('ERR_DATA_DIR_IN_USE', `another process restores or recovers data in ${path}`);
}

function notEmpty(path: string, names: readonly string[]): KvorumError {
  const shown = names.slice(0, 3).join(', ');
  return new KvorumError(
    'ERR_DATA_DIR_FOREIGN',
    `${path} is not empty: it holds ${shown}. Name an empty or new directory.`,
  );
}

async function deleteUnfinished(path: string): Promise<void> {
  await rm(join(path, UNFINISHED), { recursive: true, force: true });
}

/**
 * Deletes the content of killed processes. A process in another container counts as killed: if it
 * still runs, its `commit` fails.
 */
async function deleteAbandoned(path: string): Promise<void> {
  const unfinished = join(path, UNFINISHED);
  const names = (await exists(unfinished)) ? await readdir(unfinished) : [];
  for (const name of names.filter((one) => CONTENT_ID.test(one))) {
    const content = join(unfinished, name);
    // Closed content has no owner: its process is about to commit it.
    if ((await readOwner(content))?.isAlive !== false) continue;
    // The record goes last. If this process is killed, the next one deletes the rest.
    for (const part of [DATABASE, LOG, '.']) await rm(join(content, part), { recursive: true, force: true });
  }
}

/**
 * Whether a replacement has created this folder. Any other folder belongs to the user. Earlier
 * versions built the new content in `unfinished` itself.
 */
async function isUnfinished(path: string): Promise<boolean> {
  if (!(await exists(path))) return false;
  const names = (await readdir(path)).filter((name) => !isHarmless(name));
  if (names.includes(MARKER)) {
    await readMarker(path);
    return true;
  }
  // A process that was killed while it deleted such a folder may have left any part of it.
  return names.every((name) => CONTENT_ID.test(name));
}

async function exists(path: string): Promise<boolean> {
  try {
    await access(path);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false;
    throw error;
  }
}
