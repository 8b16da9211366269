/**
 * Reads the records of a LevelDB database from its table files, for a start. An iterator of
 * `classic-level` creates two buffers for each record, which takes most of the time of a scan. Nor
 * does it verify the checksums of blocks, so a flipped bit could hide the newest version of a key.
 *
 * Tables are immutable, and the MANIFEST names those of one moment. They are open before the first
 * record is read, so a compaction may delete them meanwhile. Several tables may have a key: the
 * record with the highest sequence number counts.
 */
import { open, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import type { RecordVisitor } from '../engine.ts';
import { Damage } from '../file-check/checked-file.ts';
import type { KeyBounds } from '../keys.ts';
import { corrupt, damagedRecord, RecordDamage } from '../record.ts';
import { compareBytes } from '../../base/bytes.ts';
import { readLiveFiles, type TableKeys } from './leveldb-manifest.ts';
import { TableCursor } from './table-cursor.ts';

/**
 * Limit of attempts to open all tables. An attempt fails if a compaction deletes a table after the
 * MANIFEST was read. The next one finds the new table there.
 */
const MAX_ATTEMPTS = 10;

export interface OpenTable extends TableKeys {
  readonly file: FileHandle;
  readonly path: string;
}

/**
 * Visits the records of a range in key order. `key` and `value` are overwritten after each call.
 * Returns false if the tables could not be opened; then nothing was visited. The result lacks what
 * was written since the database was opened or flushed.
 * @throws KvorumError ERR_CORRUPT
 */
export async function scanTables(directory: string, range: KeyBounds, visit: RecordVisitor): Promise<boolean> {
  for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
    const tables: OpenTable[] = [];
    try {
      if (!(await openTables(directory, range, tables))) continue;
      await mergeTables(tables, range, visit);
      return true;
    } finally {
      for (const { file } of tables) await file.close();
    }
  }
  // LevelDB reads its tables itself, and reports what is wrong. It cannot verify blocks: the option
  // is missing in `classic-level`.
  return false;
}

/** Opens the tables with records in the range. False if one is gone, or too many files are open. */
export async function openTables(directory: string, { from, to }: KeyBounds, opened: OpenTable[]): Promise<boolean> {
  const { keys } = await readLiveFiles(directory);
  for (const table of keys) {
    if (compareBytes(table.largest, from) < 0 || compareBytes(table.smallest, to) >= 0) continue;
    const path = join(directory, `${String(table.number).padStart(6, '0')}.ldb`);
    try {
      opened.push({ ...table, path, file: await open(path, 'r') });
    } catch {
      return false;
    }
  }
  return true;
}

/** Visits the records of a range in open tables, as `scanTables` does. */
export async function mergeTables(tables: readonly OpenTable[], range: KeyBounds, visit: RecordVisitor): Promise<void> {
  const waiting = tables.toSorted((a, b) => compareBytes(a.smallest, b.smallest));
  let active: { readonly table: OpenTable; readonly cursor: TableCursor }[] = [];
  /** The last key. Older records of it may follow. */
  let done: Uint8Array | null = null;
  for (;;) {
    active.sort((a, b) => a.cursor.compare(b.cursor));
    const [first, second] = active;
    const next = waiting[0];
    if (next !== undefined && (first === undefined || compareBytes(first.cursor.key, next.smallest) >= 0)) {
      waiting.shift();
      const cursor = await reading(
        next,
        () => done,
        () => TableCursor.open(next.file, next.size, range),
      );
      if (cursor !== null) active.push({ table: next, cursor });
      continue;
    }
    if (first === undefined) return;
    const { table, cursor } = first;
    // Up to here, no other table has a record.
    const limits = [next?.smallest, second?.cursor.key].filter((key) => key !== undefined).toSorted(compareBytes);
    const limit = limits[0];
    const isLast = await reading(
      table,
      () => done,
      async () => {
        do {
          const { key } = cursor;
          if (done === null || compareBytes(key, done) !== 0) {
            if (done?.length === key.length) done.set(key);
            else done = key.slice();
            const pause = cursor.isPut ? visit(key, cursor.value()) : undefined;
            if (pause !== undefined) await pause;
          }
          if (!cursor.next() && !(await cursor.nextBlock())) return true;
        } while (limit === undefined || compareBytes(cursor.key, limit) < 0);
        return false;
      },
    );
    if (isLast) active = active.filter((other) => other !== first);
  }
}

/** Names the file in an error, and the last key that was read before. */
async function reading<T>({ path }: OpenTable, lastKey: () => Uint8Array | null, action: () => Promise<T>): Promise<T> {
  try {
    return await action();
  } catch (error) {
    if (error instanceof Damage) {
      const what = `${path} cannot be read: ${error.message}`;
      const key = lastKey();
      const record = key === null ? undefined : damagedRecord(key, new Uint8Array(0), true);
      throw record === undefined ? corrupt(what, error) : new RecordDamage(what, record, error);
    }
    throw error;
  }
}
