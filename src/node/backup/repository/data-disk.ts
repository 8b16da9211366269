/**
 * Protects a member whose folder for backups is on the file system of its data, as when a network
 * mount is missing. 72 copies of the state would fill that disk, and a member without room stops.
 */
import { stat, statfs } from 'node:fs/promises';
import path from 'node:path';
import { fileFailure } from './file-target.ts';
import { failure, type SnapshotTarget } from './repository.ts';

/** Room for the log and for new writes: a fifth of a small disk, and at most this. */
const MAX_GROWTH_BYTES = 1024 ** 3;
/** Room in sizes of the state: one copy for a repair, and one for compactions. */
const STATE_COPIES = 2;

/** A folder that does not exist yet counts as its nearest parent. */
export async function isOnSameDisk(folder: string, dataDir: string): Promise<boolean> {
  return (await deviceOf(folder)) === (await deviceOf(dataDir));
}

async function deviceOf(file: string): Promise<bigint> {
  try {
    return (await stat(file, { bigint: true })).dev;
  } catch (error) {
    if (path.dirname(file) === file) throw fileFailure('read', file, error);
    return await deviceOf(path.dirname(file));
  }
}

/** Returns a target that refuses a write which would take the room of the member. */
export function leavingRoom(target: SnapshotTarget, folder: string): SnapshotTarget {
  let fileBytes = 0;
  const write = async (bytes: Uint8Array): Promise<void> => {
    fileBytes += bytes.length;
    const { bavail, blocks, bsize } = await statfs(folder).catch((error: unknown) => {
      throw fileFailure('read', folder, error);
    });
    const neededBytes = Math.min(MAX_GROWTH_BYTES, (blocks * bsize) / 5) + STATE_COPIES * fileBytes;
    if (bavail * bsize - bytes.length < neededBytes) {
      const problem = `${folder} is on the disk of the data, whose last ${Math.ceil(neededBytes / 2 ** 20)} MiB the member needs`;
      throw failure('full', `${problem}: choose another disk or a bucket, or delete older backups`);
    }
    await target.write(bytes);
  };
  return { write, finish: () => target.finish(), discard: () => target.discard() };
}
