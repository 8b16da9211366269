/**
 * LevelRemains reads what is left of a LevelDB database from its files, without LevelDB, and
 * changes nothing. Of the records with one key, that with the highest sequence number counts.
 * Memory holds all records, but not the values in value files.
 */
import { readFile, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { KvorumError } from '../../errors.ts';
import { byteString, readU64LE } from '../bytes.ts';
import { Damage } from '../file-check/checked-file.ts';
import { damageOf } from '../file-check/record-check.ts';
import { decompress } from '../file-check/snappy.ts';
import { FOOTER_BYTES, TRAILER_BYTES, contentsOf } from '../file-check/table-check.ts';
import { BlockCursor } from '../leveldb/block-cursor.ts';
import { FieldReader, type Handle } from '../leveldb/field-reader.ts';
import { readLogFile } from '../leveldb/leveldb-log.ts';
import { readLiveFiles, type LiveFiles } from '../leveldb/leveldb-manifest.ts';
import { corrupt } from '../record.ts';

export interface Remnant {
  /** Null for a deletion. */
  readonly stored: Uint8Array | null;
  /** `UNVERIFIED` for a damaged record of a damaged block, whose key may be wrong too. */
  readonly sequence: number;
}

/** Keys as byte strings, both inclusive, between which records and deletions may be lost. */
export interface LostRange {
  readonly from: string;
  readonly to: string;
  /** Whole batches are lost, and not a part of one. */
  readonly isOfBatches: boolean;
}

export const UNVERIFIED = -1;
export const ALL_KEYS: LostRange = { from: '', to: '\xff', isOfBatches: true };

/** Size of the sequence number and the count before the operations of a batch. */
const BATCH_HEADER_BYTES = 12;
const PUT = 1;
/** Limits the memory for a damaged length. The largest record has a value of 8 MiB. */
const MAX_BLOCK_BYTES = 64 * 1024 * 1024;

export class LevelRemains {
  /** By the byte string of the key. */
  readonly records = new Map<string, Remnant>();
  readonly lost: LostRange[] = [];
  /** Damaged and missing files, for people. */
  readonly findings: string[] = [];
  /** The batches that follow damage in a write-ahead file; null without such damage. */
  #later: Uint8Array[] | null = null;

  /** Reads the tables, and the write-ahead files up to their first damage. */
  static async read(directory: string): Promise<LevelRemains> {
    const remains = new LevelRemains();
    const live = await remains.#liveFiles(directory);
    const names = await readdir(directory);
    const tables = live?.keys.map(({ number, smallest, largest }) => ({
      name: `${String(number).padStart(6, '0')}.ldb`,
      range: { from: byteString(smallest), to: byteString(largest), isOfBatches: true },
    }));
    const found = names.filter((name) => /^\d+\.ldb$/.test(name)).map((name) => ({ name, range: ALL_KEYS }));
    for (const { name, range } of tables ?? found) {
      const file = await remains.#file(directory, name);
      if (file === null) remains.lost.push(range);
      else remains.#addTable(name, file, range);
    }
    const logs = names.filter((name) => /^\d+\.log$/.test(name) && parseInt(name) >= (live?.logNumber ?? 0));
    for (const name of logs.toSorted((a, b) => parseInt(a) - parseInt(b))) {
      remains.#addLog(name, (await remains.#file(directory, name)) ?? new Uint8Array(0));
    }
    return remains;
  }

  /** Adds the batches after the damage of a write-ahead file. The records are then of no moment. */
  addLaterBatches(): void {
    if (this.#later === null) return;
    for (const batch of this.#later) this.#addBatch(batch);
    this.lost.push(ALL_KEYS);
  }

  async #liveFiles(directory: string): Promise<LiveFiles | null> {
    try {
      const live = await readLiveFiles(directory);
      if (live.isTorn) throw corrupt('the MANIFEST is damaged at its end');
      return live;
    } catch (error) {
      if (!isLoss(error)) throw error;
      this.findings.push(`the list of tables cannot be read: ${error.message}`);
      // Nothing says whether a table is missing too.
      this.lost.push(ALL_KEYS);
      return null;
    }
  }

  async #file(directory: string, name: string): Promise<Uint8Array | null> {
    try {
      return await readFile(join(directory, name));
    } catch (error) {
      if (!isLoss(error)) throw error;
      this.findings.push(`${name} cannot be read: ${error.message}`);
      return null;
    }
  }

  #add(key: string, stored: Uint8Array | null, sequence: number): void {
    if (sequence > (this.records.get(key)?.sequence ?? -Infinity)) this.records.set(key, { stored, sequence });
  }

  #addLog(name: string, file: Uint8Array): void {
    const visit = (batch: Uint8Array): void => void (this.#later?.push(batch) ?? this.#addBatch(batch));
    for (let from: number | null = 0; from !== null;) {
      const end = readLogFile(file, visit, Infinity, from);
      if (end.clean) return;
      this.findings.push(`${name} is damaged at offset ${end.offset}: ${end.reason}`);
      this.#later ??= [];
      from = end.validAfter;
    }
  }

  #addBatch(batch: Uint8Array): void {
    const reader = FieldReader.ofBlock(batch.subarray(BATCH_HEADER_BYTES), 0);
    for (let sequence = readU64LE(batch, 0); !reader.done; sequence++) {
      const isPut = reader.varint() === PUT;
      this.#add(byteString(reader.slice()), isPut ? reader.slice() : null, sequence);
    }
  }

  /** The keys of intact blocks enclose what is lost between them. */
  #addTable(name: string, file: Uint8Array, range: LostRange): void {
    let last = range.from;
    let isAfterLoss = false;
    const note = (damage: Damage): void => {
      if (!isAfterLoss) this.findings.push(`${name} is ${damage.message}`);
      isAfterLoss = true;
    };
    const visitBlock = (handle: Handle, visit: (cursor: BlockCursor, isIntact: boolean) => void): boolean => {
      const block = file.subarray(handle.offset, handle.offset + handle.size + TRAILER_BYTES);
      const each = (contents: Uint8Array | null, isIntact: boolean): void => {
        const cursor = new BlockCursor();
        cursor.open(contents ?? new Uint8Array(0), handle.offset);
        while (cursor.advance()) visit(cursor, isIntact);
      };
      if (succeeds(() => each(contentsOf(block, handle.offset), true), note)) return true;
      // A flipped bit spares most records of its block, and each has a checksum of its own.
      const body = block.subarray(0, -TRAILER_BYTES);
      succeeds(() => each(block.at(-TRAILER_BYTES) === 0 ? body : decompress(body, MAX_BLOCK_BYTES), false), note);
      return false;
    };
    const addRecord = (cursor: BlockCursor, isIntact: boolean): void => {
      const key = byteString(cursor.key);
      const stored = cursor.isPut ? cursor.value() : null;
      // The lowest byte has the type.
      const sequence = Math.floor(cursor.sequence / 256);
      if (isIntact) {
        if (isAfterLoss) this.lost.push({ from: last, to: key, isOfBatches: false });
        [last, isAfterLoss] = [key, false];
        this.#add(key, stored, sequence);
      } else if (stored !== null) {
        this.#add(key, stored, damageOf(cursor.key, stored) === null ? sequence : UNVERIFIED);
      }
    };
    let end = 0;
    const addBlock = (index: BlockCursor): void => {
      const handle = index.handle();
      if (handle.offset !== end) note(new Damage(end, 'the index lacks a block'));
      end = handle.offset + handle.size + TRAILER_BYTES;
      visitBlock(handle, addRecord);
    };
    succeeds(() => {
      const footer = FieldReader.ofBlock(file.subarray(-FOOTER_BYTES), Math.max(0, file.length - FOOTER_BYTES));
      footer.handle(); // the index of the filters
      // A damaged index may lack its last blocks.
      if (!visitBlock(footer.handle(), addBlock)) isAfterLoss = true;
    }, note);
    if (isAfterLoss) this.lost.push({ from: last, to: range.to, isOfBatches: false });
  }
}

function succeeds(action: () => void, note: (damage: Damage) => void): boolean {
  try {
    action();
    return true;
  } catch (error) {
    if (!(error instanceof Damage)) throw error;
    note(error);
    return false;
  }
}

/** True if data is gone. Other errors, such as a lack of rights or descriptors, lose nothing. */
export function isLoss(error: unknown): error is Error {
  const { code } = (KvorumError.is(error, 'ERR_CORRUPT') ? (error.cause ?? { code: 'EIO' }) : error) as {
    code?: string;
  };
  return code === 'ENOENT' || code === 'EIO';
}
