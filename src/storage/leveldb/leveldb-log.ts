/**
 * Reads LevelDB's log file format (doc/log_format.md), which its write-ahead files and its MANIFEST
 * have. Blocks of 32 KiB contain physical records:
 *
 *     crc32c u32 (masked, over type and data) · length u16 · type u8 · data
 *
 * A record is one FULL, or a FIRST, any number of MIDDLEs and a LAST. It never begins in the last 6
 * bytes of a block, which are zero.
 */
import { crc32c, unmask } from '../crc32c.ts';
import { isZero, readU32LE } from '../bytes.ts';

const BLOCK = 32 * 1024;
const HEADER = 7;

const TYPE = { full: 1, first: 2, middle: 3, last: 4 } as const;

export interface LogFileEnd {
  /** End of the valid records. */
  readonly offset: number;
  /** True if nothing follows the valid records, or only zeros. */
  readonly clean: boolean;
  /** Why the data there is invalid; empty if `clean`. */
  readonly reason: string;
  /**
   * Offset of a valid record that begins after the invalid data. Null: everything after it is
   * invalid, so it is a torn tail.
   */
  readonly validAfter: number | null;
}

/**
 * Calls `visit` with each record up to the first invalid data. `visit` gets at least the first
 * `neededBytes` of a record: a copy of a long one costs more than its checksums. `from`: offset of
 * the first record.
 */
export function readLogFile(
  file: Uint8Array,
  visit: (record: Uint8Array, offset: number) => void,
  neededBytes = Infinity,
  from = 0,
): LogFileEnd {
  let at = from;
  let fragments: Uint8Array[] = [];
  let bytes = 0;
  let start = 0;
  for (;;) {
    const left = BLOCK - (at % BLOCK);
    if (left < HEADER) at += left;
    if (at >= file.length) break;
    const physical = physicalAt(file, at);
    if (typeof physical === 'string') {
      const end = fragments.length > 0 ? start : at;
      if (fragments.length === 0 && isZero(file, at)) return { offset: at, clean: true, reason: '', validAfter: null };
      return { offset: end, clean: false, reason: physical, validAfter: nextRecord(file, at + 1) };
    }
    const data = file.subarray(at + HEADER, at + HEADER + physical.length);
    const begins = physical.type === TYPE.full || physical.type === TYPE.first;
    if (begins !== (fragments.length === 0)) {
      const reason = begins ? 'a record without an end' : 'a record without a beginning';
      const validAfter = begins ? at : nextRecord(file, at + 1);
      return { offset: begins ? start : at, clean: false, reason, validAfter };
    }
    if (begins) start = at;
    if (physical.type === TYPE.full) {
      visit(data, at);
    } else {
      if (bytes < neededBytes) fragments.push(data);
      bytes += data.length;
      if (physical.type === TYPE.last) {
        visit(Buffer.concat(fragments), start);
        fragments = [];
        bytes = 0;
      }
    }
    at += HEADER + physical.length;
  }
  if (fragments.length > 0)
    return { offset: start, clean: false, reason: 'the file ends within a record', validAfter: null };
  return { offset: Math.min(at, file.length), clean: true, reason: '', validAfter: null };
}

/** Size of the parts of a file that can be checked alone. */
export const LOG_BLOCK_BYTES = BLOCK;

/**
 * Checks the physical records of whole blocks. Returns the first damage, or null. A record that
 * reaches beyond `blocks` has not been written completely yet, and is ignored.
 */
export function damageInBlocks(blocks: Uint8Array): { readonly offset: number; readonly reason: string } | null {
  for (let at = 0; at + HEADER <= blocks.length;) {
    const left = BLOCK - (at % BLOCK);
    if (left < HEADER) {
      at += left;
      continue;
    }
    const length = (blocks[at + 4] as number) | ((blocks[at + 5] as number) << 8);
    const physical = physicalAt(blocks, at);
    if (typeof physical === 'string') {
      const isCutOff = at + HEADER + length > blocks.length && HEADER + length <= left;
      return isCutOff ? null : { offset: at, reason: physical };
    }
    at += HEADER + length;
  }
  return null;
}

interface Physical {
  readonly type: number;
  readonly length: number;
}

/** Parses the physical record at an offset, or returns why there is none. */
function physicalAt(file: Uint8Array, at: number): Physical | string {
  if (at + HEADER > file.length) return 'the file ends within a header';
  const length = (file[at + 4] as number) | ((file[at + 5] as number) << 8);
  const type = file[at + 6] as number;
  const end = at + HEADER + length;
  if (type < TYPE.full || type > TYPE.last) return `unknown type of record: ${type}`;
  if (end > (Math.floor(at / BLOCK) + 1) * BLOCK) return 'a record reaches beyond its block';
  if (end > file.length) return 'the file ends within a record';
  if (crc32c(file, at + 6, end) !== unmask(readU32LE(file, at))) return 'a checksum does not match';
  return { type, length };
}

/**
 * Returns the offset of the next valid physical record that begins a record. Data after an invalid
 * place cannot tell where the next record begins, so every offset is tried. The checksum is
 * computed only if the header is plausible. Fragments that only continue a record do not count:
 * they belong to the torn record.
 */
function nextRecord(file: Uint8Array, from: number): number | null {
  for (let at = from; at + HEADER <= file.length; at++) {
    const type = file[at + 6];
    if (type !== TYPE.full && type !== TYPE.first) continue;
    // An empty FIRST occurs only in the last 7 bytes of a block.
    if (file[at + 4] === 0 && file[at + 5] === 0 && BLOCK - (at % BLOCK) !== HEADER) continue;
    if (BLOCK - (at % BLOCK) < HEADER) continue;
    if (typeof physicalAt(file, at) !== 'string') return at;
  }
  return null;
}
