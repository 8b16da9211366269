/**
 * Encoding of the values in the database. Each value has a checksum and the version of its layout:
 *
 *     crc32 u32 · version u8 · body …     (little-endian; the crc covers everything after it)
 *
 * LevelDB verifies its table blocks only on request, which Node cannot make. So Kvorum itself has
 * to detect damage in a table file. An *entry record* is the same on disk and on the wire. The
 * member that creates the entry encodes it once, for the logs of all members.
 */
import { crc32 } from 'node:zlib';
import { readU32BE, writeU32BE } from '../base/bytes.ts';
import { KvorumError, invariant } from '../errors.ts';
import { pack, unpack } from '../base/msgpack.ts';
import type { Entry, EntryKind } from '../raft/types.ts';
import { readU32LE, readU64LE, writeU32LE, writeU64LE } from './bytes.ts';
import { checksumOfPart, continueChecksum } from './crc32-parts.ts';
import { KIND, STATE_PREFIX_BYTES } from './keys.ts';

export const RECORD_VERSION = 1;
/** Stands in the place of the version if the record points into a value file. */
export const POINTER_LAYOUT = 0x81;

/** Size of crc32 and version. */
export const RECORD_HEADER_BYTES = 5;
/** Size of crc32, version, kind, term and index. */
export const ENTRY_HEADER_BYTES = 22;

const ENTRY_KINDS: readonly EntryKind[] = ['noop', 'command', 'config'];

/** Creates the error for damaged data. */
export function corrupt(what: string, cause?: unknown): KvorumError {
  return new KvorumError('ERR_CORRUPT', what, cause === undefined ? {} : { cause });
}

/** A record of the state at which damage was found, by the state machine's key. */
export interface DamagedRecord {
  readonly key: Uint8Array;
  /** The value as it was read, which may be wrong. */
  readonly value: Uint8Array;
  /** The damage begins after this record, and hides its own keys. */
  readonly isBefore?: boolean;
}

/** RecordDamage is an ERR_CORRUPT that knows its record, so that a report can name the key. */
export class RecordDamage extends KvorumError {
  readonly #record: DamagedRecord;

  constructor(what: string, record: DamagedRecord, cause?: unknown) {
    super('ERR_CORRUPT', what, cause === undefined ? {} : { cause });
    this.#record = record;
  }

  get record(): DamagedRecord {
    return this.#record;
  }
}

/** Copies a record of the database for a report. Undefined if it is no record of the state. */
export function damagedRecord(key: Uint8Array, stored: Uint8Array, isBefore = false): DamagedRecord | undefined {
  if (key[0] !== KIND.state && key[0] !== KIND.pointer) return undefined;
  const value = new Uint8Array(stored.subarray(RECORD_HEADER_BYTES));
  return { key: new Uint8Array(key.subarray(STATE_PREFIX_BYTES)), value, isBefore };
}

function newerVersion(what: string, version: number): KvorumError {
  return new KvorumError(
    'ERR_DATA_VERSION',
    `${what} has layout version ${version}, this program knows versions up to ${RECORD_VERSION}: ` +
      `start the newer version of Kvorum that wrote it.`,
  );
}

function verify(bytes: Uint8Array, seed: number, what: string): void {
  if (bytes.length < RECORD_HEADER_BYTES) throw corrupt(`${what} is truncated (${bytes.length} bytes)`);
  if (crc32(bytes.subarray(4), seed) !== readU32LE(bytes, 0)) throw corrupt(`${what} fails its checksum`);
  const version = bytes[4] as number;
  // An engine without any value file passes its pointers on unresolved.
  if (version === POINTER_LAYOUT) throw corrupt(`${what} is in a value file that is missing`);
  if (version > RECORD_VERSION) throw newerVersion(what, version);
  if (version === 0) throw corrupt(`${what} has no layout version`);
}

// Records of log entries.

/**
 * Keeps the record with its entry. The data becomes a part of the record, so that the cache of the
 * log has it only once.
 */
function keepRecord(entry: { data: Uint8Array; encoded?: Uint8Array }, record: Uint8Array): void {
  entry.encoded = record;
  entry.data = record.subarray(ENTRY_HEADER_BYTES);
}

function writeEntry(bytes: Uint8Array, at: number, entry: Entry): void {
  const kind = ENTRY_KINDS.indexOf(entry.kind);
  invariant(kind >= 0, `unknown kind of entry: ${entry.kind}`);
  bytes[at + 4] = RECORD_VERSION;
  bytes[at + 5] = kind;
  writeU64LE(bytes, at + 6, entry.term);
  writeU64LE(bytes, at + 14, entry.index);
  bytes.set(entry.data, at + ENTRY_HEADER_BYTES);
  writeU32LE(bytes, at, crc32(bytes.subarray(at + 4, at + ENTRY_HEADER_BYTES + entry.data.length)));
}

/**
 * Decodes an entry record from disk or from a peer. `data` and `encoded` of the result are views of
 * `bytes`, not copies.
 * @throws KvorumError ERR_CORRUPT if the record is damaged, ERR_DATA_VERSION if a newer version
 * wrote it.
 */
export function decodeEntry(bytes: Uint8Array): Entry {
  verify(bytes, 0, 'an entry record');
  const kind = ENTRY_KINDS[bytes[5] as number];
  if (bytes.length < ENTRY_HEADER_BYTES || kind === undefined) throw corrupt('an entry record is malformed');
  return {
    index: readU64LE(bytes, 14),
    term: readU64LE(bytes, 6),
    kind,
    data: bytes.subarray(ENTRY_HEADER_BYTES),
    encoded: bytes,
  };
}

/** Size of the length before each record of a run, big-endian. */
const LENGTH_BYTES = 4;

/** Returns the size of an entry within a run. */
export function lengthInRun(entry: Entry): number {
  return LENGTH_BYTES + ENTRY_HEADER_BYTES + entry.data.length;
}

/**
 * Encodes consecutive entries as a run: their records, each preceded by its length. The log stores
 * a run under one key, and messages carry runs.
 *
 * The run is made once and kept in its first entry. The record of each entry is a view of it, which
 * other runs of the same entries copy. The entries and their data must not change afterwards.
 */
export function encodeRun(entries: readonly Entry[]): Uint8Array {
  const first = entries[0];
  const last = entries[entries.length - 1];
  invariant(first !== undefined && last !== undefined, 'a run has an entry');
  // Entries are immutable and identified by index and term. So two runs with the same first and
  // last entry are the same.
  if (first.run !== undefined && first.run.last === last) return first.run.bytes;
  let size = 0;
  for (const entry of entries) size += lengthInRun(entry);
  // Not from the pool of Node.js: the log keeps the run, and so all that shares its memory.
  const bytes = Buffer.allocUnsafeSlow(size);
  let at = 0;
  for (const entry of entries) {
    const length = ENTRY_HEADER_BYTES + entry.data.length;
    writeU32BE(bytes, at, length);
    at += LENGTH_BYTES;
    if (entry.encoded === undefined) {
      writeEntry(bytes, at, entry);
      keepRecord(entry, bytes.subarray(at, at + length));
    } else {
      bytes.set(entry.encoded, at);
    }
    at += length;
  }
  first.run = { last, bytes };
  return bytes;
}

/**
 * Decodes `count` entries of a run after skipping `skip`. Throws as `decodeEntry`, or the error
 * from `cutOff` if the run has fewer entries.
 */
export function decodeRun(bytes: Uint8Array, skip: number, count: number, cutOff: () => Error): Entry[] {
  const entries: Entry[] = [];
  let at = 0;
  for (let i = 0; i < skip + count; i++) {
    if (bytes.length < at + LENGTH_BYTES) throw cutOff();
    const length = readU32BE(bytes, at);
    at += LENGTH_BYTES;
    if (bytes.length < at + length) throw cutOff();
    if (i >= skip) entries.push(decodeEntry(bytes.subarray(at, at + length)));
    at += length;
  }
  return entries;
}

// Records of the replicated state. Their checksum covers the key, so that a value under a wrong key
// is detected.

export function encodeState(key: Uint8Array, value: Uint8Array): Uint8Array {
  const bytes = Buffer.allocUnsafe(RECORD_HEADER_BYTES + value.length);
  bytes.set(value, RECORD_HEADER_BYTES);
  return completeState(key, bytes);
}

/** Writes the header of a state record, in front of the value that `bytes` have. */
export function completeState(key: Uint8Array, bytes: Uint8Array): Uint8Array {
  bytes[4] = RECORD_VERSION;
  writeU32LE(bytes, 0, crc32(bytes.subarray(4), crc32(key)));
  return bytes;
}

/**
 * Like `completeState`, if `bytes` end with a copy of `tail`, a view of the entry record `entry`.
 * The checksum comes from that of the entry, so it also shows damage on the way from there. Does
 * nothing if `tail` is not nearly all of the entry.
 */
export function completeFromEntry(key: Uint8Array, bytes: Uint8Array, tail: Uint8Array, entry: Uint8Array): void {
  const checksum = checksumOfPart(entry.subarray(4), readU32LE(entry, 0), tail);
  if (checksum === null) return;
  bytes[4] = RECORD_VERSION;
  const seed = crc32(bytes.subarray(4, bytes.length - tail.length), crc32(key));
  writeU32LE(bytes, 0, continueChecksum(seed, checksum, tail.length));
}

/** Returns the value, a view of `bytes`. `key` is the state machine's own key. */
export function decodeState(key: Uint8Array, bytes: Uint8Array): Uint8Array {
  try {
    verify(bytes, crc32(key), 'a state record');
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
    const value = new Uint8Array(bytes.subarray(RECORD_HEADER_BYTES));
    throw new RecordDamage(error.message, { key: new Uint8Array(key), value });
  }
  return bytes.subarray(RECORD_HEADER_BYTES);
}

/** Like `decodeState`, for a value that has a checksum of its own: skips that of the record. */
export function stateBody(key: Uint8Array, bytes: Uint8Array): Uint8Array {
  return bytes[4] === RECORD_VERSION ? bytes.subarray(RECORD_HEADER_BYTES) : decodeState(key, bytes);
}

// Small records of the node, the log and the state.

export function encodeValue(value: unknown): Uint8Array {
  const body = pack(value);
  const bytes = Buffer.allocUnsafe(RECORD_HEADER_BYTES + body.length);
  bytes[4] = RECORD_VERSION;
  bytes.set(body, RECORD_HEADER_BYTES);
  writeU32LE(bytes, 0, crc32(bytes.subarray(4)));
  return bytes;
}

/** Verifies the checksum of a small record, whatever its body is. */
export function verifyValue(bytes: Uint8Array, what: string): void {
  verify(bytes, 0, what);
}

export function decodeValue(bytes: Uint8Array, what: string): unknown {
  verify(bytes, 0, what);
  try {
    return unpack(bytes, RECORD_HEADER_BYTES);
  } catch (error) {
    throw corrupt(`${what} is malformed`, error);
  }
}

/** Encodes unsigned numbers (up to 2^53), for records that are written with nearly every batch. */
export function encodeNumbers(...numbers: number[]): Uint8Array {
  const bytes = Buffer.allocUnsafe(RECORD_HEADER_BYTES + 8 * numbers.length);
  bytes[4] = RECORD_VERSION;
  let at = RECORD_HEADER_BYTES;
  for (const number of numbers) {
    writeU64LE(bytes, at, number);
    at += 8;
  }
  writeU32LE(bytes, 0, crc32(bytes.subarray(4)));
  return bytes;
}

export function decodeNumbers(bytes: Uint8Array, count: number, what: string): number[] {
  verify(bytes, 0, what);
  if (bytes.length !== RECORD_HEADER_BYTES + 8 * count) throw corrupt(`${what} is malformed`);
  const numbers: number[] = [];
  for (let i = 0; i < count; i++) numbers.push(readU64LE(bytes, RECORD_HEADER_BYTES + 8 * i));
  return numbers;
}
