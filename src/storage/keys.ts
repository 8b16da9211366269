/**
 * Layout of the keys in the log files (log-engine.ts) and in the database of the state. Every key
 * begins with a kind byte. Except for node-wide kinds, `GROUP` follows as a big-endian u32. Numbers
 * are big-endian, so that key order is index order.
 *
 * | key                       | value                                                           |
 * |---------------------------|-----------------------------------------------------------------|
 * | `00`                      | chain record: number of the last batch, hash of its predecessor |
 * | `01` name                 | node record (identity, boot epoch, member map …)                |
 * | `02` group                | hard state: term, vote, commit                                  |
 * | `03` group                | configurations that are still needed                            |
 * | `04` group                | log record: compacted index and term, last index, data bytes    |
 * | `05` group                | state record: generation in use, applied position               |
 * | `06` group                | snapshot being received: generation, source, index, term, sum   |
 * | `07` group                | snapshot that the log begins after: generation, index, term     |
 * | `08` group                | sum of the state: generation and index that it belongs to, sum  |
 * | `10` group index          | term of the run of entries that starts at this index            |
 * | `11` group index count    | extent: `count` entry records, the first of them at `index`     |
 * | `20` group generation key | record of the replicated state, or a pointer into a value file  |
 * | `21` group generation key | the same pointer once more                                      |
 */
import { readU32BE, readU64BE, writeU32BE, writeU64BE } from '../base/bytes.ts';
import { GROUP } from '../raft/types.ts';

export const KIND = {
  chain: 0x00,
  node: 0x01,
  hardState: 0x02,
  configurations: 0x03,
  logMeta: 0x04,
  stateMeta: 0x05,
  receiving: 0x06,
  installed: 0x07,
  sum: 0x08,
  term: 0x10,
  entry: 0x11,
  state: 0x20,
  pointer: 0x21,
} as const;

/** Kinds below this have few and small records, which are all read at open. */
export const FIRST_BULK_KIND = 0x10;

export const CHAIN_KEY: Uint8Array = Uint8Array.of(KIND.chain);

/** Length of the prefix in front of the state machine's own key. */
export const STATE_PREFIX_BYTES = 9;

export interface KeyBounds {
  readonly from: Uint8Array;
  /** Exclusive. */
  readonly to: Uint8Array;
}

/** Entries that are stored under one key. */
export interface Extent {
  readonly index: number;
  readonly count: number;
}

export function kindKey(kind: number): Uint8Array {
  return Uint8Array.of(kind);
}

/** Returns the key of the only record of a kind, such as the hard state. */
export function smallKey(kind: number): Uint8Array {
  const key = new Uint8Array(5);
  key[0] = kind;
  writeU32BE(key, 1, GROUP);
  return key;
}

/** Returns the key of the term that begins at this index. */
export function termKey(index: number): Uint8Array {
  const key = new Uint8Array(13);
  key[0] = KIND.term;
  writeU32BE(key, 1, GROUP);
  writeU64BE(key, 5, index);
  return key;
}

/**
 * Returns the key of an extent: `count` entries from `index` on. So the keys alone show whether the
 * log has a gap.
 */
export function extentKey({ index, count }: Extent): Uint8Array {
  const key = new Uint8Array(17);
  key[0] = KIND.entry;
  writeU32BE(key, 1, GROUP);
  writeU64BE(key, 5, index);
  writeU32BE(key, 13, count);
  return key;
}

export function keyExtent(key: Uint8Array): Extent {
  return { index: keyIndex(key), count: readU32BE(key, 13) };
}

export function keyIndex(key: Uint8Array): number {
  return readU64BE(key, 5);
}

/** Returns the key of a state record; without `key`, the prefix of the generation. */
export function stateKey(generation: number, key?: Uint8Array): Uint8Array {
  const full = new Uint8Array(STATE_PREFIX_BYTES + (key === undefined ? 0 : key.length));
  full[0] = KIND.state;
  writeU32BE(full, 1, GROUP);
  writeU32BE(full, 5, generation);
  if (key !== undefined) full.set(key, STATE_PREFIX_BYTES);
  return full;
}

/** Returns a copy of a key with another kind. */
export function withKind(kind: number, key: Uint8Array): Uint8Array {
  const other = Buffer.from(key);
  other[0] = kind;
  return other;
}

export function keyGeneration(key: Uint8Array): number {
  return readU32BE(key, 5);
}

export function nodeKey(name: string): Uint8Array {
  const text = new TextEncoder().encode(name);
  const key = new Uint8Array(1 + text.length);
  key[0] = KIND.node;
  key.set(text, 1);
  return key;
}

export function nodeName(key: Uint8Array): string {
  return new TextDecoder().decode(key.subarray(1));
}

/** Returns the next possible key after `key`: the key and a zero byte. */
export function keyAfter(key: Uint8Array): Uint8Array {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

/** Returns the bounds of a generation, limited to [from, to) by the state machine's own keys. */
export function stateRange(generation: number, from?: Uint8Array, to?: Uint8Array): KeyBounds {
  return {
    from: stateKey(generation, from),
    to: to === undefined ? stateKey(generation + 1) : stateKey(generation, to),
  };
}
