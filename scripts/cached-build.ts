/** Keeps builds in folders that are named after the hash of their inputs. */
import { createHash, type Hash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from 'node:fs';
import { join } from 'node:path';

/** Builds that stay after a new one. Programs may still run from those that were used last. */
export const KEPT_BUILDS = 8;

/**
 * Returns the folder in `cache` that `build` has filled from the present `inputs`, which are files
 * and folders. The folder appears complete or not at all, even if two processes build at once.
 */
export function cachedBuild(cache: string, inputs: readonly string[], build: (folder: string) => void): string {
  const hash = createHash('sha256');
  for (const input of inputs) addToHash(hash, input);
  const folder = join(cache, hash.digest('hex').slice(0, 16));
  if (existsSync(folder)) {
    utimesSync(folder, new Date(), new Date());
    return folder;
  }
  mkdirSync(cache, { recursive: true });
  removeOldBuilds(cache);
  const unfinished = mkdtempSync(`${folder}-`);
  try {
    build(unfinished);
    renameSync(unfinished, folder);
  } catch (error) {
    rmSync(unfinished, { recursive: true, force: true });
    // Otherwise another process has finished the same build first.
    if (!existsSync(folder)) throw error;
  }
  return folder;
}

function addToHash(hash: Hash, path: string): void {
  // The lock files of some editors are links without a target.
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats?.isFile() === true) hash.update(`${path}\0${stats.size}\0`).update(readFileSync(path));
  if (stats?.isDirectory() === true) for (const name of readdirSync(path).toSorted()) addToHash(hash, join(path, name));
}

function removeOldBuilds(cache: string): void {
  const usedAt = (name: string): number => statSync(join(cache, name), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const newestFirst = readdirSync(cache).toSorted((a, b) => usedAt(b) - usedAt(a));
  for (const name of newestFirst.slice(KEPT_BUILDS)) rmSync(join(cache, name), { recursive: true, force: true });
}
