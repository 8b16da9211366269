/** Writes a snapshot into a file, which never has its name while it is incomplete. */
import { randomUUID } from 'node:crypto';
import { open, rename, rm, stat, type FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { messageOf, type KvorumError } from '../../../errors.ts';
import { failure, type SnapshotTarget } from './repository.ts';

/** Describes an error of the file system. Its code is ERR_CONFIG. */
export function fileFailure(verb: string, path: string, error: unknown): KvorumError {
  const isFull = ['ENOSPC', 'EDQUOT', 'EFBIG'].includes((error as NodeJS.ErrnoException).code ?? '');
  return failure(isFull ? 'full' : 'refused', `cannot ${verb} ${path}: ${messageOf(error)}`);
}

/**
 * Writes `FILE.part`, which gets its final name when the snapshot is complete and on disk. Only its
 * owner can read it, as it has all values.
 * @throws KvorumError ERR_CONFIG
 */
export async function openFileTarget(path: string): Promise<SnapshotTarget> {
  const part = `${path}.part`;
  const written = async <T>(action: () => Promise<T>): Promise<T> => {
    try {
      return await action();
    } catch (error) {
      throw fileFailure('write', part, error);
    }
  };
  const file = await written(async () => {
    // An interrupted command has left it.
    await rm(part, { force: true });
    return await open(part, 'wx', 0o600);
  });
  /** Name of the part that no other command knows, once it has one. */
  let ownName: string | null = null;
  return {
    write: (bytes) => written(() => file.appendFile(bytes)),
    finish: () =>
      written(async () => {
        await file.sync();
        // Another command may have replaced the part by its own, which is incomplete. No other
        // command knows the name that the part gets here, so it can be checked.
        const taken = `${path}.${randomUUID()}.part`;
        await rename(part, taken);
        if (!(await isSame(file, taken))) {
          await rename(taken, part);
          throw new Error('another command is writing it');
        }
        ownName = taken;
        await file.close();
        await rename(taken, path);
        await syncDirectory(dirname(path));
      }),
    discard: async () => {
      if (ownName !== null) await rm(ownName, { force: true });
      else if (await isSame(file, part)) await rm(part, { force: true });
      await file.close();
    },
  };
}

/** Whether an open file is the one with this name. */
async function isSame(file: FileHandle, path: string): Promise<boolean> {
  const [own, named] = await Promise.all([file.stat({ bigint: true }), stat(path, { bigint: true }).catch(() => null)]);
  return named !== null && own.ino === named.ino && own.dev === named.dev;
}

/** Makes the new name durable. Windows cannot open directories, and journals renames. */
async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return;
  const directory = await open(path);
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}
