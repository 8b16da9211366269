/**
 * The log files or the value files on disk.
 *
 * On Linux the files are open with O_DSYNC. So one system call writes a batch and waits for the
 * disk. Elsewhere an `fdatasync` follows.
 *
 * Writes use the thread pool of libuv, which costs least. If the application keeps the pool busy,
 * those of the log continue in a thread of their own.
 */
import fs from 'node:fs';
import { mkdir, readdir, rm, stat, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ShortageGuard } from '../shortage.ts';
import { LOG_FILES, type FileKind, type LogFileName, type LogFiles } from './log-files.ts';
import { PoolCheck } from './pool-check.ts';
import { WriteThread } from './write-thread.ts';

const { O_CREAT, O_DSYNC, O_RDWR } = fs.constants;
const SYNCS_ITSELF = process.platform === 'linux';
const FLAGS = O_RDWR | (SYNCS_ITSELF ? O_DSYNC : 0);
const PRIVATE = 0o600;

const fsync = promisify(fs.fsync);
const fdatasync = promisify(fs.fdatasync);
const read = promisify(fs.read);
const writev = promisify(fs.writev);

export class DiskLogFiles implements LogFiles {
  readonly #directory: string;
  readonly #kind: FileKind;
  readonly #guard: ShortageGuard;
  /** Descriptors by number of the file, in the order in which they were opened. */
  readonly #open = new Map<number, number>();
  readonly #removing = new Set<Promise<void>>();
  readonly #poolCheck = new PoolCheck(() => this.#leavePool());
  /** Null while writes use the thread pool. */
  #thread: WriteThread | null = null;

  constructor(directory: string, kind = LOG_FILES, guard = new ShortageGuard()) {
    this.#directory = directory;
    this.#kind = kind;
    this.#guard = guard;
    if (!kind.isUrgent) this.#poolCheck.stop();
  }

  async list(): Promise<readonly LogFileName[]> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    const names: LogFileName[] = [];
    for (const name of await readdir(this.#directory)) {
      const match = this.#kind.pattern.exec(name);
      if (match !== null) names.push({ number: parseInt(match[1] as string, 16), mark: parseInt(match[2] ?? '0', 16) });
    }
    return names.toSorted((a, b) => a.number - b.number);
  }

  async size(file: LogFileName): Promise<number> {
    return (await stat(this.#path(file))).size;
  }

  async readPart(file: LogFileName, at: number, into: Uint8Array): Promise<number> {
    const { bytesRead } = await read(this.#descriptor(file), into, 0, into.length, at);
    return bytesRead;
  }

  read(file: LogFileName, at: number, length: number): Uint8Array {
    try {
      return readExactly(this.#descriptor(file), at, length);
    } catch (error) {
      return this.#guard.readAgain(error, () => {
        const descriptor = fs.openSync(this.#path(file), 'r');
        try {
          return readExactly(descriptor, at, length);
        } finally {
          fs.closeSync(descriptor);
        }
      });
    }
  }

  async create(file: LogFileName): Promise<void> {
    const descriptor = fs.openSync(this.#path(file), FLAGS | O_CREAT, PRIVATE);
    try {
      await this.#syncDirectory();
    } catch (error) {
      fs.closeSync(descriptor);
      throw error;
    }
    this.#keepOpen(file.number, descriptor);
  }

  write(file: LogFileName, at: number, parts: readonly Uint8Array[], callback: (error: Error | null) => void): void {
    const descriptor = this.#open.get(file.number);
    const thread = this.#thread;
    if (descriptor !== undefined && thread !== null) {
      thread.write({ descriptor, position: at, sync: !SYNCS_ITSELF }, parts, (error) => {
        if (!thread.hasEnded) return callback(error);
        // It may have written a part. The same bytes at the same position change nothing.
        this.#thread = null;
        this.write(file, at, parts, callback);
      });
      return;
    }
    if (descriptor !== undefined) this.#poolCheck.begin(descriptor);
    const end = (error: Error | null): void => {
      this.#poolCheck.end();
      callback(error);
    };
    const rest = (from: number, left: readonly Uint8Array[]): void => {
      this.#write(file, from, left).then(
        () => end(null),
        (error: unknown) => end(error instanceof Error ? error : new Error(String(error))),
      );
    };
    if (descriptor === undefined || !SYNCS_ITSELF) {
      rest(at, parts);
      return;
    }
    fs.writev(descriptor, parts as Uint8Array[], at, (error, count) => {
      if (error !== null) return end(error);
      // A disk that is nearly full writes less than it was given, and reports the error next time.
      const left = after(parts, count);
      if (left.length === 0) end(null);
      else rest(at + count, left);
    });
  }

  async rewrite(file: LogFileName, at: number, bytes: Uint8Array): Promise<void> {
    await this.#write(file, at, [bytes]);
  }

  async truncate(file: LogFileName, length: number): Promise<void> {
    await truncate(this.#path(file), length);
    await fsync(this.#descriptor(file));
  }

  async clear(): Promise<void> {
    for (const file of await this.list()) await rm(this.#path(file));
    await this.#syncDirectory();
  }

  remove(file: LogFileName): void {
    const descriptor = this.#open.get(file.number);
    this.#open.delete(file.number);
    if (descriptor !== undefined) fs.closeSync(descriptor);
    const removed = rm(this.#path(file), { force: true }).catch(() => {
      // The next start finds the file again, and deletes it then.
    });
    this.#removing.add(removed);
    void removed.then(() => this.#removing.delete(removed));
  }

  async close(): Promise<void> {
    this.#poolCheck.stop();
    await Promise.all([...this.#removing, this.#thread?.close()]);
    for (const descriptor of this.#open.values()) fs.closeSync(descriptor);
    this.#open.clear();
  }

  /** Begins with the next write. */
  #leavePool(): void {
    this.#poolCheck.stop();
    try {
      this.#thread ??= new WriteThread();
    } catch {
      // The process cannot start another thread. Writes stay slow, and are not lost.
    }
  }

  async #write(file: LogFileName, at: number, parts: readonly Uint8Array[]): Promise<void> {
    const descriptor = await this.#guard.outlast(async () => {
      if (at === 0 && !this.#open.has(file.number)) await this.create(file);
      return this.#descriptor(file);
    });
    let left = parts;
    for (let position = at; left.length > 0;) {
      const { bytesWritten } = await writev(descriptor, left as Uint8Array[], position);
      if (bytesWritten === 0) throw new Error('the disk has written nothing');
      position += bytesWritten;
      left = after(left, bytesWritten);
    }
    if (!SYNCS_ITSELF) await fdatasync(descriptor);
  }

  #descriptor(file: LogFileName): number {
    const known = this.#open.get(file.number);
    if (known !== undefined) return known;
    const descriptor = fs.openSync(this.#path(file), FLAGS);
    this.#keepOpen(file.number, descriptor);
    return descriptor;
  }

  #keepOpen(number: number, descriptor: number): void {
    this.#open.set(number, descriptor);
    if (this.#open.size <= this.#kind.maxOpen) return;
    // The newest file may have a write in progress.
    const newest = Math.max(...this.#open.keys());
    for (const [other, old] of this.#open) {
      if (other >= newest - 1 || other === number) continue;
      fs.closeSync(old);
      this.#open.delete(other);
      return;
    }
  }

  async #syncDirectory(): Promise<void> {
    if (process.platform === 'win32') return; // directories cannot be opened there
    const descriptor = fs.openSync(this.#directory, 'r');
    try {
      await fsync(descriptor);
    } finally {
      fs.closeSync(descriptor);
    }
  }

  #path(file: LogFileName): string {
    return join(this.#directory, this.#kind.nameOf(file));
  }
}

function readExactly(descriptor: number, at: number, length: number): Uint8Array {
  const bytes = Buffer.allocUnsafe(length);
  for (let done = 0; done < length;) {
    const count = fs.readSync(descriptor, bytes, done, length - done, at + done);
    if (count === 0) throw new Error('it is shorter than before');
    done += count;
  }
  return bytes;
}

/** Returns what is left of the parts after their first `count` bytes. */
function after(parts: readonly Uint8Array[], count: number): readonly Uint8Array[] {
  let done = count;
  for (const [i, part] of parts.entries()) {
    if (done < part.length) return [part.subarray(done), ...parts.slice(i + 1)];
    done -= part.length;
  }
  return [];
}
