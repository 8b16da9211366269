/** Common parts of the checks of single files: reading in parts, and the error for damage. */
import { open, type FileHandle } from 'node:fs/promises';
import type { DamagedRecord } from '../record.ts';

/** Bytes that are read at once: about a millisecond of work. */
export const PART_BYTES = 64 * 1024;

/** Result of reading one part of a file. */
export interface FilePart {
  readonly bytes: number;
  readonly records: number;
}

/** A file differs from what was written to it. The message has the offset and the reason. */
export class Damage extends Error {
  record: DamagedRecord | undefined;

  constructor(offset: number, reason: string, record?: DamagedRecord) {
    super(`damaged at offset ${offset}: ${reason}`);
    this.record = record;
  }
}

/** Reads exactly these bytes of a file. Throws `Damage` if the disk cannot, or the file ends. */
export async function readAt(file: FileHandle, at: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafe(length);
  for (let done = 0; done < length;) {
    const { bytesRead } = await readInto(file, bytes, done, at + done);
    if (bytesRead === 0) throw new Damage(at + done, 'the file is shorter than it was');
    done += bytesRead;
  }
  return bytes;
}

/** Reads up to the end of `bytes`, or less. Throws `Damage` if the disk cannot. */
export async function readInto(
  file: FileHandle,
  bytes: Uint8Array,
  from: number,
  at: number,
): Promise<{ readonly bytesRead: number }> {
  try {
    return await file.read(bytes, from, bytes.length - from, at);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EIO') throw error;
    throw new Damage(at, 'the disk cannot read it (EIO)');
  }
}

/** Opens a file for reading; null if it does not exist. */
export async function openIfThere(path: string): Promise<FileHandle | null> {
  try {
    return await open(path, 'r');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw error;
  }
}
