/**
 * An exclusive lock on a directory, held by the operating system until it is released or the
 * process ends.
 *
 * LevelDB's own lock is a POSIX lock, which belongs to the process. The process loses it by closing
 * any other descriptor of the file, for example after copying the database. This lock (`flock`)
 * belongs to one open descriptor. It is on the directory itself, so it also holds for links, bind
 * mounts and containers that lead to it. A copy of the directory has its own lock.
 */
import { spawn } from 'node:child_process';
import { constants } from 'node:fs';
import { open, stat, type FileHandle } from 'node:fs/promises';

/** Flag that locks a file while opening it, as BSD systems do; it has this value on all of them. */
const O_EXLOCK = 0x20;
const LOCKS_ON_OPEN: readonly NodeJS.Platform[] = ['darwin', 'freebsd', 'netbsd', 'openbsd'];

export interface DirectoryLock {
  /**
   * False if the platform, the file system or a missing program prevents the lock. Then only this
   * thread respects it.
   */
  readonly isSystemWide: boolean;
  release(): Promise<void>;
}

/** Directories that this thread has locked, by device and inode. */
const locked = new Set<string>();

/** Locks a directory. Returns null if another process or store holds the lock. */
export async function lockDirectory(path: string): Promise<DirectoryLock | null> {
  const { dev, ino } = await stat(path, { bigint: true });
  const key = `${dev}:${ino}`;
  if (locked.has(key)) return null;
  locked.add(key);
  let handle: FileHandle | 'taken' | 'unsupported' = 'taken';
  try {
    handle = await lockInSystem(path);
  } finally {
    if (handle === 'taken') locked.delete(key);
  }
  if (handle === 'taken') return null;
  const release = async (): Promise<void> => {
    locked.delete(key);
    if (handle !== 'unsupported') await handle.close();
  };
  return { isSystemWide: handle !== 'unsupported', release };
}

/** Takes the lock of the operating system and returns the descriptor that has it. */
async function lockInSystem(path: string): Promise<FileHandle | 'taken' | 'unsupported'> {
  // On Windows only LevelDB can open its lock file, and its lock is never lost.
  if (process.platform === 'win32') return 'unsupported';
  if (LOCKS_ON_OPEN.includes(process.platform)) return openLocked(path);
  const handle = await open(path, 'r');
  const result = await flock(handle);
  if (result === 'locked') return handle;
  await handle.close();
  return result;
}

async function openLocked(path: string): Promise<FileHandle | 'taken' | 'unsupported'> {
  try {
    return await open(path, constants.O_RDONLY | constants.O_NONBLOCK | O_EXLOCK);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'EAGAIN') return 'taken';
    if (code === 'ENOTSUP' || code === 'EOPNOTSUPP') return 'unsupported';
    throw error;
  }
}

/**
 * Calls flock(2) through the program `flock` of util-linux and BusyBox, since Node has no such
 * call. The program inherits the descriptor, and the lock stays with the descriptor when the
 * program has ended.
 */
function flock(handle: FileHandle): Promise<'locked' | 'taken' | 'unsupported'> {
  return new Promise((resolve) => {
    let errorText = '';
    try {
      const child = spawn('flock', ['-x', '-n', '3'], { stdio: ['ignore', 'ignore', 'pipe', handle.fd] });
      child.stderr?.setEncoding('utf8').on('data', (text: string) => (errorText += text));
      child.on('error', () => resolve('unsupported'));
      child.on('close', (code) => {
        // Status 1 without a message means that the lock is taken; other failures print a message.
        resolve(code === 0 ? 'locked' : code === 1 && errorText === '' ? 'taken' : 'unsupported');
      });
    } catch {
      resolve('unsupported'); // the process may not start programs
    }
  });
}
