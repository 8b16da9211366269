/** Checks a value file: the checksum of each record that the store still needs. */
import type { FileHandle } from 'node:fs/promises';
import type { Pointer } from '../value-files/value-index.ts';
import { Damage, readAt, type FilePart } from './checked-file.ts';
import { damageOf } from './record-check.ts';

/** Yields after each record. Its pointer record counts for it in the number of records. */
export async function* checkValueFile(
  file: FileHandle,
  pointers: readonly Pointer[],
): AsyncGenerator<FilePart, void, undefined> {
  for (const { name, at, length } of pointers) {
    const reason = damageOf(Buffer.from(name, 'latin1'), await readAt(file, at, length));
    if (reason !== null) throw new Damage(at, reason);
    yield { bytes: length, records: 0 };
  }
}
