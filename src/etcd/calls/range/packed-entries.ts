/**
 * Writes entries as the field `kvs` of a RangeResponse, with one copy of each value. The bytes are
 * those of `encodeField`, which would copy a value three times: into its writer, within the writer
 * when it knows the length of the message, and out of the writer.
 */
import type { BlockWriter } from '../../../base/block-writer.ts';
import { NO_BYTES } from '../../../base/bytes.ts';
import { writeKey } from '../../../kv/keys.ts';
import { writeVarint } from '../../../kv/record.ts';
import { encode } from '../../codec.ts';
import { ENTRY_BYTES, wireIdOf, type Entry } from '../key-values.ts';

/** Tags of protobuf: the number of a field times 8, plus 2 if a length follows. */
const TAG = { kvs: 0x12, key: 0x0a, createRevision: 0x10, modRevision: 0x18, version: 0x20, value: 0x2a } as const;

/** Room for the tag and the length of a message, which are written after its fields. */
const FIELDS_AT = 6;
/** Takes all that precedes a value, unless the key is very long. */
const SHORT_HEAD = new Uint8Array(1024);

export function packEntries(blocks: BlockWriter, entries: readonly Entry[], keysOnly: boolean): void {
  for (const entry of entries) {
    const { key, lease } = entry;
    const value = keysOnly || !('value' in entry) ? NO_BYTES : entry.value;
    const tail = lease === null ? NO_BYTES : encode('KeyValue', { lease: wireIdOf(lease) });
    const head = key.length + ENTRY_BYTES <= SHORT_HEAD.length ? SHORT_HEAD : new Uint8Array(key.length + ENTRY_BYTES);
    let at = writeKey(key, head, writeNumber(head, FIELDS_AT, TAG.key, key.length));
    at = writeNumber(head, at, TAG.createRevision, entry.createRevision);
    at = writeNumber(head, at, TAG.modRevision, entry.modRevision);
    at = writeNumber(head, at, TAG.version, entry.version);
    at = writeNumber(head, at, TAG.value, value.length);
    const length = at - FIELDS_AT + value.length + tail.length;
    const from = FIELDS_AT - 1 - Math.ceil((32 - Math.clz32(length)) / 7);
    writeNumber(head, from, TAG.kvs, length);
    blocks.write(head.subarray(from, at));
    blocks.write(value);
    blocks.write(tail);
  }
}

/** Writes a tag and its number or length. Protobuf omits a field that is 0 or empty. */
function writeNumber(bytes: Uint8Array, at: number, tag: number, number: number): number {
  if (number === 0) return at;
  bytes[at] = tag;
  return writeVarint(bytes, at + 1, number);
}
