/**
 * Spool is a list of JSON items in a file, so that its length costs no memory. The file has no
 * name, so the system removes it even if the process is killed.
 *
 * ```
 * frame   length u32 · crc32 u32 of the items · items as a JSON array
 * ```
 */
import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { crc32 } from 'node:zlib';

import { KvorumError, messageOf } from '../../src/errors.ts';

/** Characters after which a frame is written. Each reader holds one frame. */
const FRAME_LENGTH = 64 * 1024;
const HEAD_BYTES = 8;

export class Spool<T> implements Iterable<T> {
  readonly #descriptor: number;
  /** Folder or file, for messages. */
  readonly #place: string;
  #size: number;
  #pending = '';

  private constructor(descriptor: number, place: string) {
    this.#descriptor = descriptor;
    this.#place = place;
    this.#size = fs.fstatSync(descriptor).size;
  }

  /** Begins an empty list on the disk of `folder`. */
  static create<T>(folder: string): Spool<T> {
    return onDisk(folder, () => {
      const file = path.join(folder, randomUUID());
      const descriptor = fs.openSync(file, 'wx+', 0o600);
      fs.unlinkSync(file);
      return new Spool<T>(descriptor, folder);
    });
  }

  /** Opens a file of `saveAs` for reading. Returns null if there is none. */
  static open<T>(file: string): Spool<T> | null {
    return fs.existsSync(file) ? onDisk(file, () => new Spool<T>(fs.openSync(file, 'r'), file)) : null;
  }

  add(item: T): void {
    this.#pending += `,${JSON.stringify(item)}`;
    if (this.#pending.length >= FRAME_LENGTH) this.#flush();
  }

  /** Throws ERR_CORRUPT at a damaged frame. */
  *[Symbol.iterator](): Generator<T, undefined> {
    for (const frame of this.#frames()) yield* JSON.parse(frame.toString('utf8', HEAD_BYTES)) as T[];
  }

  /** Copies the list to a file, which gets its name once it is complete and on disk. */
  saveAs(file: string): void {
    const part = `${file}.${process.pid}.part`;
    onDisk(file, () => {
      const descriptor = fs.openSync(part, 'w', 0o600);
      try {
        for (const frame of this.#frames()) fs.writeFileSync(descriptor, frame);
        fs.fsyncSync(descriptor);
        fs.renameSync(part, file);
      } finally {
        fs.closeSync(descriptor);
        fs.rmSync(part, { force: true });
      }
    });
  }

  close(): void {
    fs.closeSync(this.#descriptor);
  }

  #flush(): void {
    if (this.#pending === '') return;
    const frame = Buffer.from(`${' '.repeat(HEAD_BYTES)}[${this.#pending.slice(1)}]`);
    frame.writeUInt32LE(frame.length - HEAD_BYTES, 0);
    frame.writeUInt32LE(crc32(frame.subarray(HEAD_BYTES)), 4);
    onDisk(this.#place, () => fs.writeFileSync(this.#descriptor, frame));
    this.#size += frame.length;
    this.#pending = '';
  }

  *#frames(): Generator<Buffer, undefined> {
    this.#flush();
    for (let at = 0; at < this.#size;) {
      const frame = this.#read(at, HEAD_BYTES + this.#read(at, HEAD_BYTES).readUInt32LE(0));
      if (frame.readUInt32LE(4) !== crc32(frame.subarray(HEAD_BYTES))) throw this.#damaged(at);
      yield frame;
      at += frame.length;
    }
  }

  #read(at: number, length: number): Buffer {
    if (at + length > this.#size) throw this.#damaged(at);
    const bytes = Buffer.alloc(length);
    onDisk(this.#place, () => fs.readSync(this.#descriptor, bytes, 0, length, at));
    return bytes;
  }

  #damaged(at: number): KvorumError {
    return new KvorumError('ERR_CORRUPT', `${this.#place} is damaged at byte ${at}: remove it, and try again`);
  }
}

function onDisk<T>(place: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    if (KvorumError.is(error)) throw error;
    const message = `cannot use ${place} (${messageOf(error)}): make room, or name another disk in XDG_CACHE_HOME`;
    throw new KvorumError('ERR_CONFIG', message, { cause: error });
  }
}
