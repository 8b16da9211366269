/**
 * Checks a table file of LevelDB (doc/table_format.md): the checksum of each block, and that of
 * each record in it. LevelDB does not verify blocks when a compaction copies them. So a damaged
 * record can be in a block with a right checksum.
 *
 *     data blocks … · filter and meta index · index · footer
 *     block   contents · type u8 · crc32c u32 (masked, over contents and type)
 */
import type { FileHandle } from 'node:fs/promises';
import { NO_BYTES } from '../../base/bytes.ts';
import { readU32LE } from '../bytes.ts';
import { crc32c, unmask } from '../crc32c.ts';
import { BlockCursor } from '../leveldb/block-cursor.ts';
import { FieldReader, type Handle } from '../leveldb/field-reader.ts';
import { KEY_SUFFIX_BYTES } from '../leveldb/leveldb-manifest.ts';
import { damagedRecord } from '../record.ts';
import { Damage, PART_BYTES, readAt, type FilePart } from './checked-file.ts';
import { damageOf } from './record-check.ts';
import { decompress } from './snappy.ts';

export const FOOTER_BYTES = 48;
const MAGIC = Buffer.from('57fb808b247547db', 'hex');
export const TRAILER_BYTES = 5;
const COMPRESSION = { none: 0, snappy: 1 } as const;
const PUT = 1;
/** Limit of a decompressed block, which has at least one record. */
const MAX_BLOCK_BYTES = 1024 * 1024 * 1024;

/** Returns the block that has the place of each data block. Throws `Damage`. */
export async function readIndex(file: FileHandle, size: number): Promise<Uint8Array> {
  const footerAt = size - FOOTER_BYTES;
  const handles = FieldReader.ofBlock(await readAt(file, footerAt, FOOTER_BYTES), footerAt);
  handles.handle(); // the index of the filters
  const index = handles.handle();
  return contentsOf(await readAt(file, index.offset, endOf(index) - index.offset), index.offset);
}

/** Yields after each part. Throws `Damage`. */
export async function* checkTable(file: FileHandle, size: number): AsyncGenerator<FilePart, void, undefined> {
  const footerAt = size - FOOTER_BYTES;
  if (footerAt < 0) throw new Damage(0, `the table has only ${size} bytes`);
  const footer = await readAt(file, footerAt, FOOTER_BYTES);
  if (!footer.subarray(-MAGIC.length).equals(MAGIC)) throw new Damage(footerAt, 'the table has no footer');
  yield { bytes: FOOTER_BYTES, records: 0 };

  /** Reads neighbouring blocks. Each is verified when its turn comes. */
  const read = async (blocks: readonly Handle[]): Promise<readonly (() => Uint8Array)[]> => {
    const [first, last] = [blocks[0] as Handle, blocks.at(-1) as Handle];
    if (endOf(last) > footerAt) throw new Damage(footerAt, 'the table names a block beyond its end');
    const bytes = await readAt(file, first.offset, endOf(last) - first.offset);
    return blocks.map(
      (block) => () =>
        contentsOf(bytes.subarray(block.offset - first.offset, endOf(block) - first.offset), block.offset),
    );
  };
  const readOne = async (block: Handle): Promise<Uint8Array> => (await read([block]))[0]!();

  const handles = FieldReader.ofBlock(footer, footerAt);
  const [metaIndex, index] = [handles.handle(), handles.handle()];
  for (const meta of [metaIndex, ...handlesIn(metaIndex, await readOne(metaIndex))]) {
    // Such as the filter, which says whether the table has a key.
    await readOne(meta);
    yield { bytes: meta.size + TRAILER_BYTES, records: 0 };
  }
  const blocks = handlesIn(index, await readOne(index));
  yield { bytes: index.size + TRAILER_BYTES, records: 0 };

  // The keys of a damaged block are unknown, so its report names the record before it.
  let [lastKey, lastValue]: readonly [Uint8Array, Uint8Array] = [NO_BYTES, NO_BYTES];
  for (let from = 0; from < blocks.length;) {
    const part = neighbours(blocks, from);
    let records = 0;
    try {
      for (const [i, contents] of (await read(part)).entries()) {
        const { offset } = part[i] as Handle;
        visit(contents(), offset, (key, value) => {
          records++;
          if (key[key.length - KEY_SUFFIX_BYTES] !== PUT) return;
          lastKey = key.subarray(0, -KEY_SUFFIX_BYTES);
          lastValue = value;
          const reason = damageOf(lastKey, value);
          if (reason !== null) throw new Damage(offset, reason, damagedRecord(lastKey, value));
        });
      }
    } catch (error) {
      if (error instanceof Damage) error.record ??= damagedRecord(lastKey, lastValue, true);
      throw error;
    }
    yield { bytes: endOf(part.at(-1) as Handle) - (part[0] as Handle).offset, records };
    from += part.length;
  }
}

function endOf({ offset, size }: Handle): number {
  return offset + size + TRAILER_BYTES;
}

/** Returns blocks from `from` on that follow each other in the file, and are read at once. */
function neighbours(blocks: readonly Handle[], from: number): readonly Handle[] {
  const first = blocks[from] as Handle;
  let to = from + 1;
  for (let block = blocks[to]; block !== undefined; block = blocks[++to]) {
    if (block.offset !== endOf(blocks[to - 1] as Handle) || endOf(block) - first.offset > PART_BYTES) break;
  }
  return blocks.slice(from, to);
}

/** Verifies and decompresses a block with its trailer. Throws `Damage`. */
export function contentsOf(bytes: Uint8Array, offset: number): Uint8Array {
  const size = bytes.length - TRAILER_BYTES;
  if (crc32c(bytes, 0, size + 1) !== unmask(readU32LE(bytes, size + 1))) {
    throw new Damage(offset, 'a block does not match its checksum');
  }
  const contents = bytes.subarray(0, size);
  if (bytes[size] === COMPRESSION.none) return contents;
  const data = bytes[size] === COMPRESSION.snappy ? decompress(contents, MAX_BLOCK_BYTES) : null;
  if (data === null) throw new Damage(offset, 'a block cannot be decompressed');
  return data;
}

/** Returns the places that an index has. */
function handlesIn({ offset }: Handle, contents: Uint8Array): readonly Handle[] {
  const found: Handle[] = [];
  visit(contents, offset, (_key, value) => found.push(FieldReader.ofBlock(value, offset).handle()));
  return found;
}

/** Calls `found` with each record of a block. Both arguments stay valid. */
function visit(block: Uint8Array, offset: number, found: (key: Uint8Array, value: Uint8Array) => void): void {
  const cursor = new BlockCursor();
  cursor.open(block, offset);
  while (cursor.advanceToAnyKey()) found(cursor.wholeKey(), cursor.value());
}
