/**
 * Reads from LevelDB's MANIFEST which files are still live. The MANIFEST is a series of version
 * edits (db/version_edit.cc).
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { FieldReader } from './field-reader.ts';
import { readLogFile } from './leveldb-log.ts';
import { corrupt } from '../record.ts';
import { readErrorOf } from '../shortage.ts';

export interface LiveFiles {
  /** Files with this number or a higher one are live. 0: all of them. */
  readonly logNumber: number;
  /** Number of one more live file. 0: none (LevelDB no longer writes this field). */
  readonly previousLogNumber: number;
  /** Sizes of the table files, by number. */
  readonly tables: ReadonlyMap<number, number>;
  /** The same tables, with the keys between which they have records. */
  readonly keys: readonly TableKeys[];
  /** The last edit is incomplete or damaged, and is left out. */
  readonly isTorn: boolean;
}

export interface TableKeys {
  readonly number: number;
  readonly size: number;
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
}

/** Size of the sequence number and the type, which LevelDB adds to each key in its tables. */
export const KEY_SUFFIX_BYTES = 8;

const TAG = {
  comparator: 1,
  logNumber: 2,
  nextFileNumber: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedFile: 6,
  newFile: 7,
  previousLogNumber: 9,
} as const;

/**
 * Reads the numbers of the live files. LevelDB may have the database open.
 * @throws KvorumError ERR_CORRUPT
 */
export async function readLiveFiles(directory: string): Promise<LiveFiles> {
  const current = new TextDecoder().decode(await readWhole(join(directory, 'CURRENT'))).trimEnd();
  if (!/^MANIFEST-\d+$/.test(current)) throw corrupt(`${join(directory, 'CURRENT')} does not name a MANIFEST`);
  const path = join(directory, current);
  let logNumber = 0;
  let previousLogNumber = 0;
  /** By level and number, because a table can change its level. */
  const tables = new Map<string, TableKeys>();
  const end = readLogFile(await readWhole(path), (record, offset) => {
    const edit = new FieldReader(record, () => corrupt(`${path} at offset ${offset} is truncated`));
    const key = (): Uint8Array => edit.slice().subarray(0, -KEY_SUFFIX_BYTES);
    while (!edit.done) {
      const tag = edit.varint();
      switch (tag) {
        case TAG.logNumber:
          logNumber = edit.varint();
          break;
        case TAG.previousLogNumber:
          previousLogNumber = edit.varint();
          break;
        case TAG.nextFileNumber:
        case TAG.lastSequence:
          edit.varint();
          break;
        case TAG.comparator:
          edit.slice();
          break;
        case TAG.compactPointer:
          edit.varint();
          edit.slice();
          break;
        case TAG.deletedFile:
          tables.delete(`${edit.varint()}:${edit.varint()}`);
          break;
        case TAG.newFile: {
          const [level, number, size] = [edit.varint(), edit.varint(), edit.varint()];
          tables.set(`${level}:${number}`, { number, size, smallest: key(), largest: key() });
          break;
        }
        default:
          throw corrupt(`${path} at offset ${offset} has an unknown tag ${tag}`);
      }
    }
  });
  if (!end.clean && end.validAfter !== null)
    throw corrupt(`${path} is damaged at offset ${end.offset} (${end.reason})`);
  return {
    logNumber,
    previousLogNumber,
    tables: new Map(Array.from(tables.values(), ({ number, size }) => [number, size])),
    keys: [...tables.values()],
    isTorn: !end.clean,
  };
}

async function readWhole(path: string): Promise<Uint8Array> {
  try {
    return await readFile(path);
  } catch (error) {
    throw readErrorOf(path, error);
  }
}
