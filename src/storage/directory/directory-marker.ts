/**
 * Marker file of a data directory, the names of its parts, and safe writes of small files.
 */
import { randomInt } from 'node:crypto';
import { existsSync, fsync } from 'node:fs';
import { link, open, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { KvorumError, messageOf } from '../../errors.ts';

/**
 * Format of a new directory: the kinds of keys and their meaning (keys.ts), and where they are. In
 * format 4 the large records of the state are in value files.
 */
export const DATA_FORMAT = 4;
/** From this format on, the log has files of its own. */
export const LOG_FILES_FORMAT = 3;
/** Format of the first release. It stays until the cluster has finished its upgrade. */
export const FIRST_DATA_FORMAT = 2;

export const MARKER = 'kvorum.json';
export const DATABASE = 'db';
export const LOG = 'log';

/** Files that a file system, an editor or the Node.js of a pod may leave in an empty directory. */
const HARMLESS = new Set(['lost+found', '.DS_Store', '.gitkeep', '.keep', 'Thumbs.db', '.compile-cache']);

/**
 * Mode of the directory. It contains the node's private key and all values, so only its owner has
 * access.
 */
export const PRIVATE = 0o700;

export interface Marker {
  readonly format: number;
  /**
   * `new`: created, but the database was never opened. `replacing`: see directory-replacement.ts.
   */
  readonly state: string;
  /** While `replacing`: name of the folder for the data that is replaced. */
  readonly keep?: string;
  /** While `replacing`: folder of the new content. */
  readonly content?: string;
}

/** Whether a directory with this file counts as empty. */
export function isHarmless(name: string): boolean {
  return HARMLESS.has(name) || name.startsWith(`${MARKER}.`);
}

export async function readMarker(path: string): Promise<Marker> {
  const text = await usable(path, () => readFile(join(path, MARKER), 'utf8'));
  const { kvorum, format, state, keep, content } = parseObject(text) ?? {};
  if (kvorum !== 'data' || typeof format !== 'number') {
    throw new KvorumError(
      'ERR_DATA_DIR_FOREIGN',
      `${join(path, MARKER)} is not the marker of a data directory of Kvorum.`,
    );
  }
  if (format > DATA_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `${path} has data format ${format}, this program knows formats up to ${DATA_FORMAT}: start the newer ` +
        `version of Kvorum that wrote it.`,
    );
  }
  if (format < FIRST_DATA_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `${path} has data format ${format}, of a version of Kvorum before its first release; this program knows ` +
        `formats from ${FIRST_DATA_FORMAT} on: start with a new directory.`,
    );
  }
  return {
    format,
    state: typeof state === 'string' ? state : 'ready',
    ...(typeof keep === 'string' ? { keep } : {}),
    ...(typeof content === 'string' ? { content } : {}),
  };
}

export function parseObject(text: string): Record<string, unknown> | null {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : null;
  } catch {
    return null; // the callers report it with their own message
  }
}

export async function writeMarker(path: string, marker: Marker): Promise<void> {
  await writeWhole(path, MARKER, { kvorum: 'data', ...marker });
  await syncDirectory(path);
}

/** Writes the marker of a new directory. Returns false if another process has written one. */
export async function createMarker(path: string, marker: Marker): Promise<boolean> {
  const aside = await writeAside(path, { kvorum: 'data', ...marker });
  try {
    // Unlike `rename`, this replaces no file.
    await link(aside, join(path, MARKER));
  } catch (error) {
    // Some file systems have no links.
    if ((error as NodeJS.ErrnoException).code === 'EEXIST' || existsSync(join(path, MARKER))) return false;
    await rename(aside, join(path, MARKER));
  } finally {
    await rm(aside, { force: true });
  }
  await syncDirectory(path);
  return true;
}

/** Writes a file atomically: to a temporary name, synced, then renamed. */
export async function writeWhole(path: string, name: string, value: object): Promise<void> {
  await rename(await writeAside(path, value), join(path, name));
}

async function writeAside(path: string, value: object): Promise<string> {
  // The name is random, because several processes may create the same directory at once.
  const aside = join(path, `${MARKER}.${process.pid}-${randomInt(2 ** 32)}`);
  await writeFile(aside, `${JSON.stringify(value)}\n`, { flush: true });
  return aside;
}

export async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return; // directories cannot be opened there, and renames are journalled
  const handle = await open(path, 'r');
  try {
    // Not `handle.sync()`, which Yarn's Plug'n'Play lacks.
    await promisify(fsync)(handle.fd);
  } finally {
    await handle.close();
  }
}

export async function usable<T>(path: string, task: () => Promise<T>): Promise<T> {
  try {
    return await task();
  } catch (error) {
    if (KvorumError.is(error)) throw error;
    const reason = messageOf(error);
    throw new KvorumError('ERR_CONFIG', `the data directory ${path} cannot be used: ${reason}`, { cause: error });
  }
}
