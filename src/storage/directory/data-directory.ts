/**
 * DataDirectory manages a node's data directory. A marker file identifies it as Kvorum's and names
 * its format. LevelDB's files are in `db/`, the log is in `log/`, and a record names the process
 * that has them open.
 *
 *     <directory>/kvorum.json    {"kvorum": "data", "format": 4, "state": "ready"}
 *     <directory>/kvorum.pid     {"pid": 4242, "started": "…", "inode": "…", "boot": "…",
 *                                 "namespace": "…", "locked": true}
 *     <directory>/db/            LevelDB, and the value files (value-files/)
 *     <directory>/log/           log files (log-files/); in format 2 the log is in LevelDB
 *
 * Only one process at a time has the directory open. It takes the lock on `db/` (directory-lock.ts)
 * before it reads the first file of the database. The record serves to name the process in
 * messages. It decides only if its process could not take the lock, as a process of the first
 * release. LevelDB's own lock comes in addition to both.
 */
import { chmod, mkdir, readdir, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { KvorumError } from '../../errors.ts';
import { corrupt } from '../record.ts';
import {
  DATABASE,
  DATA_FORMAT,
  FIRST_DATA_FORMAT,
  LOG,
  MARKER,
  PRIVATE,
  createMarker,
  isHarmless,
  readMarker,
  syncDirectory,
  usable,
  writeMarker,
  type Marker,
} from './directory-marker.ts';
import { lockDirectory, type DirectoryLock } from './directory-lock.ts';
import { deleteOwner, readOwner, writeOwner } from './owner-record.ts';
import { finishReplacement } from './directory-replacement.ts';

/**
 * Files that LevelDB creates before the first batch. The write-ahead files among them are still
 * empty.
 */
const WITHOUT_DATA = /^(?:CURRENT|LOCK|LOG|LOG\.old|MANIFEST-\d+|\d+\.dbtmp|\d+\.log)$/;

const OTHERS = 0o077;

export class DataDirectory {
  readonly path: string;
  readonly databasePath: string;
  readonly logPath: string;
  #marker: Marker;
  #lock: DirectoryLock | null = null;
  /** Nothing was stored in this directory when it was checked. */
  #isUnused = false;

  private constructor(path: string, marker: Marker) {
    this.path = path;
    this.databasePath = join(path, DATABASE);
    this.logPath = join(path, LOG);
    this.#marker = marker;
  }

  get format(): number {
    return this.#marker.format;
  }

  /**
   * Creates the directory if it does not exist, checks that it belongs to Kvorum, and locks it
   * until `closed`.
   * @throws KvorumError ERR_DATA_DIR_FOREIGN, ERR_DATA_VERSION, ERR_DATA_DIR_IN_USE, ERR_CORRUPT,
   * or ERR_CONFIG if the directory cannot be used at all
   */
  static async prepare(directory: string, log: (message: string) => void = () => undefined): Promise<DataDirectory> {
    const path = resolve(directory);
    const names = await usable(path, async () => {
      // Parent directories get the default mode: they may have other contents and other readers.
      await mkdir(dirname(path), { recursive: true });
      await mkdir(path, { recursive: true, mode: PRIVATE });
      return readdir(path);
    });
    if (!names.includes(MARKER)) {
      const foreign = names.filter((name) => !isHarmless(name));
      if (foreign.length > 0) {
        throw new KvorumError(
          'ERR_DATA_DIR_FOREIGN',
          `${path} is not empty and not a data directory of Kvorum: it holds ${foreign.slice(0, 3).join(', ')}` +
            `${foreign.length > 3 ? ', …' : ''}. Name an empty or new directory.`,
        );
      }
      // Another process may have created the directory meanwhile.
      await usable(path, () => createMarker(path, { format: DATA_FORMAT, state: 'new' }));
    }
    await finishReplacement(path);
    const prepared = new DataDirectory(path, await readMarker(path));
    await usable(path, async () => {
      await removeAccessOfOthers(path, log);
      for (const part of [prepared.databasePath, prepared.logPath]) {
        await mkdir(part, { recursive: true, mode: PRIVATE });
        await removeAccessOfOthers(part, log);
      }
    });
    await prepared.#claim();
    try {
      await prepared.#check();
    } catch (error) {
      await prepared.release();
      throw error;
    }
    return prepared;
  }

  async #claim(): Promise<void> {
    this.#lock = await usable(this.path, () => lockDirectory(this.databasePath));
    if (this.#lock === null) throw this.inUse(await this.owner());
    const owner = await this.#ownerWithoutLock();
    if (owner === null) return;
    await this.release();
    throw this.inUse(owner);
  }

  async #check(): Promise<void> {
    // Reads the marker again: another process may have finished its first start before this process
    // took the lock.
    this.#marker = await readMarker(this.path);
    if (this.#marker.state === 'replacing') {
      // The process that replaces the content has released the database to move it.
      const message = `the content of ${this.path} is being replaced: start again in a moment`;
      throw new KvorumError('ERR_DATA_DIR_IN_USE', message);
    }
    const names = await usable(this.path, () => readdir(this.databasePath));
    const logNames = await usable(this.path, () => readdir(this.logPath));
    const isUnused =
      this.#marker.state !== 'ready' && (await this.#holdsNoData(names)) && (await isEmpty(this.logPath, logNames));
    this.#isUnused = isUnused;
    if (isUnused && this.#lock?.isSystemWide === true) {
      // A power failure during the first start may have left LevelDB's files empty.
      await usable(this.path, async () => {
        for (const name of names) await rm(join(this.databasePath, name));
        for (const name of logNames) await rm(join(this.logPath, name));
      });
    } else if (!isUnused && this.format > FIRST_DATA_FORMAT && !logNames.some((name) => name.endsWith('.log'))) {
      throw corrupt(`${this.logPath} has lost its files`);
    }
  }

  /** Throws ERR_CORRUPT if the database is gone, in whose place LevelDB would create a new one. */
  async checkDatabase(): Promise<void> {
    if (this.#isUnused || (await usable(this.path, () => readdir(this.databasePath))).includes('CURRENT')) return;
    throw corrupt(`${this.databasePath} has lost its file CURRENT`);
  }

  /**
   * Returns true if no batch was ever written to the database. The marker alone does not prove it.
   * If two processes start for the first time at the same moment, the refused one may have written
   * its marker last, on a file system without links.
   */
  async #holdsNoData(names: readonly string[]): Promise<boolean> {
    for (const name of names) {
      if (!WITHOUT_DATA.test(name)) return false;
      if (name.endsWith('.log') && (await stat(join(this.databasePath, name))).size > 0) return false;
    }
    return true;
  }

  /** Records that the database is open. From now on a missing database counts as damage. */
  async opened(): Promise<void> {
    await usable(this.path, () => writeOwner(this.path, this.#lock?.isSystemWide === true));
    if (this.#marker.state === 'ready') return;
    await usable(this.path, () => syncDirectory(this.databasePath));
    await this.#mark({ format: this.format, state: 'ready' });
  }

  /** Records that the files are those of a later format. */
  async upgraded(format: number): Promise<void> {
    await this.#mark({ format, state: 'ready' });
  }

  async #mark(marker: Marker): Promise<void> {
    await usable(this.path, () => writeMarker(this.path, marker));
    this.#marker = marker;
  }

  async closed(): Promise<void> {
    await deleteOwner(this.path);
    await this.release();
  }

  /** Releases the lock if the database was never opened. Otherwise call `closed`. */
  async release(): Promise<void> {
    const lock = this.#lock;
    this.#lock = null;
    await lock?.release();
  }

  /**
   * Returns the pid of a living process that has recorded this directory as open. Null if there is
   * none, or if it runs in another container.
   */
  async owner(): Promise<number | null> {
    const owner = await readOwner(this.path);
    return owner?.isAlive === true ? owner.pid : null;
  }

  /** Returns the pid of an owner that could not take the lock, so that only its record shows it. */
  async #ownerWithoutLock(): Promise<number | null> {
    const owner = await readOwner(this.path);
    if (owner === null || !owner.isAlive) return null;
    // This process has the lock now, so the process that held it is gone.
    if (owner.isLocked && this.#lock?.isSystemWide === true) return null;
    // Without its start time a process cannot be distinguished from a later one with the same pid.
    return owner.isCertain ? owner.pid : null;
  }

  /**
   * Returns the names, sizes and times of the database's files. The result changes when a process
   * writes.
   */
  async fingerprint(): Promise<string> {
    const facts: string[] = [];
    const names = await usable(this.path, () => readdir(this.databasePath));
    for (const name of names.toSorted()) {
      const file = await stat(join(this.databasePath, name)).catch(() => null);
      facts.push(`${name} ${file === null ? 'gone' : `${file.size} ${file.mtimeMs}`}`);
    }
    return facts.join('\n');
  }

  inUse(pid: number | null): KvorumError {
    const who = pid === null ? 'another process' : pid === process.pid ? 'this process' : `process ${pid}`;
    return new KvorumError(
      'ERR_DATA_DIR_IN_USE',
      `${this.path} is in use by ${who}. Each node needs a data directory of its own.`,
      { details: { pid } },
    );
  }
}

async function isEmpty(path: string, names: readonly string[]): Promise<boolean> {
  const sizes = await Promise.all(names.map(async (name) => (await stat(join(path, name))).size));
  return sizes.every((size) => size === 0);
}

async function removeAccessOfOthers(path: string, log: (message: string) => void): Promise<void> {
  if (process.platform === 'win32') return; // access rights are inherited from the parent directory
  const { mode } = await stat(path);
  if ((mode & OTHERS) === 0) return;
  const shown = (mode & 0o777).toString(8);
  try {
    await chmod(path, mode & 0o7777 & ~OTHERS);
    log(`other users had access to ${path} (mode ${shown}): access removed`);
  } catch (error) {
    // The root of a volume may belong to another user. The database below it has its own owner.
    log(
      `other users have access to ${path} (mode ${shown}), and its mode cannot be changed: ${(error as Error).message}`,
    );
  }
}
