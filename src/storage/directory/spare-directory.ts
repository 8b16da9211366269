/**
 * A spare database takes the first snapshot of a member, or the state that repairs it, and then
 * replaces the database in use. It is a folder inside of `db/`, and its files move up one by one:
 * `db/` itself has the lock of the data directory, and may be a link or a mount point.
 *
 *     db/repair-<generation>/    is being received, or waits until the old files are deleted
 *     db/repair-moving/          the old files are gone, and these are moving up
 *
 * Invariant: `db/CURRENT` exists only if `db/` has a whole database, old or new. Each step can be
 * repeated after a crash.
 */
import { mkdir, readdir, rename, rm, rmdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { PRIVATE, syncDirectory } from './directory-marker.ts';

const PREFIX = 'repair-';
const MOVING = `${PREFIX}moving`;
const CURRENT = 'CURRENT';
/** Files of LevelDB, and the value files. Other files in `db/` are not Kvorum's to delete. */
const OF_DATABASE = /^(?:LOCK|LOG|LOG\.old|MANIFEST-\d+|\d+\.(?:ldb|sst|log|dbtmp)|[\da-f]{8}\.val)$/;

/** Creates the empty folder of a spare database, and returns its path. */
export async function createSpare(databasePath: string, generation: number): Promise<string> {
  const path = join(databasePath, PREFIX + generation);
  await mkdir(path, { mode: PRIVATE, recursive: true });
  await syncDirectory(databasePath);
  return path;
}

/** Returns the generation of a spare database that was being received. */
export async function findSpare(databasePath: string): Promise<number | undefined> {
  const name = (await readdir(databasePath)).find((each) => each.startsWith(PREFIX));
  const generation = Number(name?.slice(PREFIX.length));
  return Number.isSafeInteger(generation) ? generation : undefined;
}

/**
 * Deletes the write-ahead files of a spare database, and returns its path. LevelDB would silently
 * skip a damaged batch in them, and they have no chain that shows the gap. The tables have all
 * batches up to some point, and the sender continues from there.
 */
export async function rewindSpare(databasePath: string, generation: number): Promise<string> {
  const path = join(databasePath, PREFIX + generation);
  for (const name of await readdir(path)) if (name.endsWith('.log')) await rm(join(path, name));
  return path;
}

/** Returns the bytes of the database in use. A spare one takes about as many. */
export async function databaseBytes(databasePath: string): Promise<number> {
  let bytes = 0;
  for (const name of await readdir(databasePath)) {
    if (!OF_DATABASE.test(name)) continue;
    try {
      bytes += (await stat(join(databasePath, name))).size;
    } catch (error) {
      // A compaction may have deleted the file meanwhile.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
  return bytes;
}

export async function removeSpares(databasePath: string): Promise<void> {
  // The damage may be that `db/` itself was deleted under the running member.
  await mkdir(databasePath, { mode: PRIVATE, recursive: true });
  const names = (await readdir(databasePath)).filter((name) => name.startsWith(PREFIX));
  for (const name of names) await rm(join(databasePath, name), { recursive: true, force: true });
  // A later snapshot may get the generation of a deleted folder, which must not come back.
  if (names.length > 0) await syncDirectory(databasePath);
}

/** True if the spare database of this generation has not replaced the old one completely. */
export async function isPromotionDue(databasePath: string, generation: number): Promise<boolean> {
  const names = await readdir(databasePath);
  return names.includes(MOVING) || names.includes(PREFIX + generation);
}

/** Replaces the database by the spare one, or continues to. Neither may be open. */
export async function promoteSpare(databasePath: string, generation: number): Promise<void> {
  const moving = join(databasePath, MOVING);
  const names = await readdir(databasePath);
  if (!names.includes(MOVING)) {
    await rm(join(databasePath, CURRENT), { force: true });
    await syncDirectory(databasePath);
    for (const name of names) if (OF_DATABASE.test(name)) await rm(join(databasePath, name), { force: true });
    await syncDirectory(databasePath);
    await rename(join(databasePath, PREFIX + generation), moving);
    await syncDirectory(databasePath);
  }
  const left = await readdir(moving);
  for (const step of [left.filter((name) => name !== CURRENT), left.filter((name) => name === CURRENT)]) {
    for (const name of step) await rename(join(moving, name), join(databasePath, name));
    await syncDirectory(moving);
    await syncDirectory(databasePath);
  }
  await rmdir(moving);
  await syncDirectory(databasePath);
}
