/**
 * Scans LevelDB's write-ahead files for damage before LevelDB opens them. LevelDB silently skips
 * damaged data, drops the rest of the block with it, and deletes the evidence. The scanner only
 * reads.
 *
 * Every batch is synced before the next one begins (level-engine.ts). So after a crash or power
 * failure only the last batch can be incomplete: a torn tail, which was never acknowledged and
 * which LevelDB rightly drops. Invalid data before a valid batch was complete once. That is damage,
 * and the node must not start as if the data had never existed.
 */
import { readFile, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { follows, decodeLink, type ChainLink } from '../chain.ts';
import { KIND } from '../keys.ts';
import { readLogFile, type LogFileEnd } from './leveldb-log.ts';
import { readLiveFiles } from './leveldb-manifest.ts';
import { corrupt } from '../record.ts';

/** Size of the sequence number (u64) and the count (u32) before the operations of a batch. */
const BATCH_HEADER = 12;
const PUT = 1;
/** Longer than the chain record that begins a batch. */
const HEAD_BYTES = 256;

export interface ScanResult {
  /** The last batch in the files, null if there is none. */
  readonly last: ChainLink | null;
  /** Description of a torn write that will be dropped, or null. */
  readonly torn: string | null;
  readonly files: number;
  readonly bytes: number;
}

/**
 * Scans the write-ahead files in LevelDB's directory, which may be missing or empty.
 * @throws KvorumError ERR_CORRUPT
 */
export async function scanWriteAheadFiles(directory: string): Promise<ScanResult> {
  const names = new Set(await readdir(directory));
  const live = names.has('CURRENT') ? await readLiveFiles(directory) : { logNumber: 0, previousLogNumber: 0 };
  const files = [...names]
    .map((name) => ({ name, number: logFileNumber(name) }))
    .filter(({ number }) => number >= live.logNumber || (number > 0 && number === live.previousLogNumber))
    .sort((a, b) => a.number - b.number);
  if (live.logNumber > 0 && !files.some(({ number }) => number === live.logNumber)) {
    throw corrupt(
      `the write-ahead file ${join(directory, `${String(live.logNumber).padStart(6, '0')}.log`)} is missing; ` +
        `the latest writes are lost`,
    );
  }

  let last: ChainLink | null = null;
  let torn: { path: string; end: LogFileEnd } | null = null;
  let bytes = 0;
  for (const { name } of files) {
    const path = join(directory, name);
    const file = await readFile(path);
    bytes += file.length;
    const visit = (record: Uint8Array, offset: number): void => {
      const link = linkOf(record, path, offset);
      if (torn !== null) throw damaged(torn.path, torn.end, last, `batch ${link.number} follows in ${path}`);
      if (last !== null && !follows(link, last)) {
        throw corrupt(
          `${path} at offset ${offset} holds batch ${link.number} after batch ${last.number}: ` +
            `the batches in between are lost`,
        );
      }
      last = link;
    };
    const end = readLogFile(file, visit, HEAD_BYTES);
    if (end.clean) continue;
    if (end.validAfter !== null) throw damaged(path, end, last, `a valid batch follows at offset ${end.validAfter}`);
    torn ??= { path, end };
  }
  return {
    last,
    torn:
      torn === null
        ? null
        : `${torn.path}: the last write was torn at offset ${torn.end.offset} (${torn.end.reason}) and is dropped; it ` +
          `was never acknowledged`,
    files: files.length,
    bytes,
  };
}

function damaged(path: string, end: LogFileEnd, last: ChainLink | null, proof: string): Error {
  const lost = last === null ? 'batches at the beginning of the file' : `batches from ${last.number + 1} on`;
  return corrupt(`${path} is damaged at offset ${end.offset} (${end.reason}): ${lost} are lost, though ${proof}`);
}

/** Returns the number in the name of a write-ahead file; -1 for other files. */
function logFileNumber(name: string): number {
  const match = /^(\d+)\.log$/.exec(name);
  return match === null ? -1 : Number(match[1]);
}

/** Decodes the chain record that begins every batch of Kvorum. */
function linkOf(record: Uint8Array, path: string, offset: number): ChainLink {
  // put, key length 1, the key, value length (one byte, since the record is short)
  const at = BATCH_HEADER;
  const length = record[at + 3] as number;
  if (record[at] !== PUT || record[at + 1] !== 1 || record[at + 2] !== KIND.chain || length >= 0x80) {
    throw corrupt(`${path} at offset ${offset} holds a batch that Kvorum did not write`);
  }
  return decodeLink(record.subarray(at + 4, at + 4 + length));
}
