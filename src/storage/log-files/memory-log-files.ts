/**
 * Log files in memory, for tests: `MemoryDisk` decides when a write lands, and which part of it
 * survives a power failure.
 */
import { invariant } from '../../errors.ts';
import type { LogFileName, LogFiles } from './log-files.ts';

/** The disk writes a sector as a whole or not at all. */
const SECTOR = 512;

interface MemoryFile {
  readonly name: LogFileName;
  bytes: Uint8Array;
  /** Start of the last write. */
  lastWriteAt: number;
}

export interface LogWrite {
  /** Changes the files. `survives`: only the sectors for which this returns true. */
  apply(survives?: (sector: number) => boolean): void;
  /** As `apply`, but the change is lost in a power failure until it is written again. */
  applyUnsynced(): void;
  readonly callback: (error: Error | null) => void;
}

export class MemoryLogFiles implements LogFiles {
  readonly #files = new Map<number, MemoryFile>();
  readonly #start: (write: LogWrite) => void;
  /** Content of a file before a write whose sync has failed. */
  #unsynced: MemoryFile | null = null;

  /** `start` begins a write, and lands or drops it later. */
  constructor(start: (write: LogWrite) => void) {
    this.#start = start;
  }

  /** Returns a copy of all files, for the disk after a crash. */
  copy(start: (write: LogWrite) => void): MemoryLogFiles {
    const other = new MemoryLogFiles(start);
    for (const [number, file] of this.#files) other.#files.set(number, { ...file, bytes: file.bytes.slice() });
    other.#unsynced = this.#unsynced;
    return other;
  }

  /** A power failure: what was never synced is gone. */
  loseUnsynced(): void {
    if (this.#unsynced !== null) this.#files.set(this.#unsynced.name.number, { ...this.#unsynced });
    this.#unsynced = null;
  }

  rewrite(): Promise<void> {
    this.#unsynced = null;
    return Promise.resolve();
  }

  get names(): readonly LogFileName[] {
    return [...this.#files.values()].map(({ name }) => name).toSorted((a, b) => a.number - b.number);
  }

  list(): Promise<readonly LogFileName[]> {
    return Promise.resolve(this.names);
  }

  size(file: LogFileName): Promise<number> {
    return Promise.resolve(this.#file(file).bytes.length);
  }

  readPart(file: LogFileName, at: number, into: Uint8Array): Promise<number> {
    const part = this.#file(file).bytes.subarray(at, at + into.length);
    into.set(part);
    return Promise.resolve(part.length);
  }

  read(file: LogFileName, at: number, length: number): Uint8Array {
    return this.#file(file).bytes.slice(at, at + length);
  }

  create(name: LogFileName): Promise<void> {
    this.#files.set(name.number, { name, bytes: new Uint8Array(0), lastWriteAt: 0 });
    return Promise.resolve();
  }

  write(name: LogFileName, at: number, parts: readonly Uint8Array[], callback: (error: Error | null) => void): void {
    const data = Buffer.concat(parts);
    const apply = (survives?: (sector: number) => boolean): void => {
      const file = this.#files.getOrInsert(name.number, { name, bytes: new Uint8Array(0), lastWriteAt: 0 });
      file.lastWriteAt = at;
      writeSectors(file, at, data, survives);
    };
    const applyUnsynced = (): void => {
      this.#unsynced = { ...(this.#files.get(name.number) ?? { name, bytes: new Uint8Array(0), lastWriteAt: 0 }) };
      apply();
    };
    this.#start({ callback, apply, applyUnsynced });
  }

  truncate(name: LogFileName, length: number): Promise<void> {
    const file = this.#file(name);
    file.bytes = file.bytes.slice(0, length);
    return Promise.resolve();
  }

  clear(): Promise<void> {
    this.#files.clear();
    return Promise.resolve();
  }

  remove(name: LogFileName): void {
    this.#files.delete(name.number);
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  /** Brings back deleted files, as a power failure may do, except for some. */
  restore(before: MemoryLogFiles, except: ReadonlySet<number>): void {
    for (const [number, file] of before.#files) {
      if (!this.#files.has(number) && !except.has(number)) this.#files.set(number, { ...file });
    }
  }

  /**
   * Flips one bit before the last write, to simulate damage. `pick` returns a number below its
   * argument. Returns false if there is no earlier write.
   */
  damage(pick: (below: number) => number): boolean {
    const files = [...this.#files.values()]
      .filter(({ bytes }) => bytes.length > 0)
      .toSorted((a, b) => a.name.number - b.name.number);
    const sizes = files.map(({ bytes, lastWriteAt }, i) => (i === files.length - 1 ? lastWriteAt : bytes.length));
    const total = sizes.reduce((sum, size) => sum + size, 0);
    if (total === 0) return false;
    let at = pick(total);
    for (const [i, file] of files.entries()) {
      const size = sizes[i] as number;
      if (at < size) {
        // The store that is open must not see the change.
        file.bytes = file.bytes.slice();
        file.bytes[at] = (file.bytes[at] as number) ^ (1 << pick(8));
        return true;
      }
      at -= size;
    }
    return false;
  }

  #file({ number }: LogFileName): MemoryFile {
    const file = this.#files.get(number);
    invariant(file !== undefined, `there is no log file ${number}`);
    return file;
  }
}

function writeSectors(file: MemoryFile, at: number, data: Uint8Array, survives?: (sector: number) => boolean): void {
  const size = Math.max(file.bytes.length, at + data.length);
  const grown = new Uint8Array(size);
  grown.set(file.bytes);
  for (let done = 0; done < data.length;) {
    const sector = Math.floor((at + done) / SECTOR);
    const until = Math.min(data.length, (sector + 1) * SECTOR - at);
    if (survives === undefined || survives(sector)) grown.set(data.subarray(done, until), at + done);
    done = until;
  }
  file.bytes = grown;
}
