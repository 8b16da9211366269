/** Checks a value file: the checksum of each record that the store still needs. */
import type { FileHandle } from 'node:fs/promises';
import { damagedRecord } from '../record.ts';
import type { Pointer } from '../value-files/value-index.ts';
import { Damage, readAt, type FilePart } from './checked-file.ts';
import { damageOf } from './record-check.ts';

/** Yields after each record. Its pointer record counts for it in the number of records. */
export async function* checkValueFile(
  file: FileHandle,
  pointers: readonly Pointer[],
): AsyncGenerator<FilePart, void, undefined> {
  for (const { name, at, length } of pointers) {
    const [key, stored] = [Buffer.from(name, 'latin1'), await readAt(file, at, length)];
    const reason = damageOf(key, stored);
    if (reason !== null) throw new Damage(at, reason, damagedRecord(key, stored));
    yield { bytes: length, records: 0 };
  }
}
