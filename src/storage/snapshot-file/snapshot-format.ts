/**
 * Format of a snapshot file, which holds the replicated state of a cluster at one log index.
 *
 * ```
 * header   JSON · LF · crc32 u32 of both
 * chunk    length u32 · crc32 u32 of length and records · records, many times
 * end      0 u32 · crc32 u32 of the zero · number of records u64 · SHA-256 of all before it
 *
 * record   key length u32 · value length u32 · key · value
 * ```
 *
 * Numbers are little-endian. Records are in key order, as the state machine wrote them. The
 * checksums find damage where it is; the SHA-256 covers the whole file.
 */
import { crc32 } from 'node:zlib';
import { KvorumError } from '../../errors.ts';
import type { StateRecord } from '../types.ts';

export const SNAPSHOT_FORMAT = 1;

/** Bytes of records in one chunk. A larger record has a chunk of its own. */
export const CHUNK_BYTES = 256 * 1024;
/** Limits the memory for a damaged length. The largest record has a value of 8 MiB. */
export const MAX_CHUNK_BYTES = 64 * 1024 * 1024;
export const MAX_HEADER_BYTES = 4096;
/** Length and checksum. */
export const FRAME_BYTES = 8;
export const COUNT_BYTES = 8;
export const HASH_BYTES = 32;
export const RECORD_HEAD_BYTES = 8;

/** Ids of the clusters that had the state of a cluster before it, the oldest first. */
export interface Lineage {
  readonly ancestors: readonly string[];
  /** Those whose access tokens are still valid. */
  readonly tokenIssuers: readonly string[];
  /** The last ancestor in each line of clusters. Absent in the files of 0.7.0 and before. */
  readonly lines?: readonly LinePosition[];
  /** The cluster has resumed the final backup of its last ancestor, and continues that line. */
  readonly isResumed?: true;
}

/** Position of a cluster in a line, in which each cluster has resumed the one before. */
export interface LinePosition {
  /** Id of the first cluster of the line. */
  readonly id: string;
  readonly resumptions: number;
}

/** Returns `{ lineage }`, or nothing for any other value. */
export function lineageIn(value: unknown): { readonly lineage?: Lineage } {
  const { ancestors, tokenIssuers, lines, isResumed } = (value ?? {}) as Partial<Record<keyof Lineage, unknown>>;
  if (!isIdList(ancestors) || !isIdList(tokenIssuers)) return {};
  const hasLines = Array.isArray(lines) && lines.length > 0 && lines.every(isLinePosition);
  return { lineage: { ancestors, tokenIssuers, ...(hasLines && { lines, ...(isResumed === true && { isResumed }) }) } };
}

function isLinePosition(value: unknown): value is LinePosition {
  const { id, resumptions } = (value ?? {}) as Partial<Record<keyof LinePosition, unknown>>;
  return typeof id === 'string' && Number.isSafeInteger(resumptions);
}

function isIdList(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((id) => typeof id === 'string');
}

/** First line of the file. */
export interface SnapshotHeader {
  readonly clusterId: string;
  /** Log position of the state. */
  readonly index: number;
  readonly term: number;
  /** Revision of the last write in the state. */
  readonly revision: number;
  /** State-machine time: that of the last command, in milliseconds since the epoch. */
  readonly time: number;
  readonly featureLevel: number;
  /** Feature level of the cluster, which may be higher. Absent in the files of 0.7.0 and before. */
  readonly clusterLevel?: number | undefined;
  /** Sum of the records. Absent in the files of earlier releases. */
  readonly sum?: number | undefined;
  /** Lead of `time` over the clock, after a clock that was ahead. Absent: none. */
  readonly leadMs?: number | undefined;
  /** Absent for a cluster that began empty. */
  readonly lineage?: Lineage | undefined;
  /** 16 bits of a hash of the secret that signs tokens. Absent in the files of 0.8.0 and before. */
  readonly secretFingerprint?: number | undefined;
}

const BEGINNING = Buffer.from('{"kvorum":"snapshot","format":');
const NUMBERS = ['index', 'term', 'revision', 'time', 'featureLevel'] as const;

export function encodeHeader(header: SnapshotHeader): Buffer {
  const line = Buffer.from(`${JSON.stringify({ kvorum: 'snapshot', format: SNAPSHOT_FORMAT, ...header })}\n`);
  const bytes = Buffer.allocUnsafe(line.length + 4);
  line.copy(bytes);
  bytes.writeUInt32LE(crc32(line), line.length);
  return bytes;
}

/** Returns false for the first line of any other file. */
export function isHeader(line: Buffer): boolean {
  return line.subarray(0, BEGINNING.length).equals(BEGINNING);
}

/** Parses the first line, whose checksum is right. Throws ERR_CORRUPT, ERR_DATA_VERSION. */
export function parseHeader(line: Uint8Array): SnapshotHeader {
  let parsed: unknown;
  try {
    parsed = JSON.parse(Buffer.from(line).toString('utf8'));
  } catch {
    throw damagedAt(0, 'its first line is not JSON');
  }
  const fields = (parsed ?? {}) as Readonly<Record<string, unknown>>;
  const { format, clusterId } = fields;
  if (typeof format === 'number' && format > SNAPSHOT_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `the snapshot has format ${format}, this program knows formats up to ${SNAPSHOT_FORMAT}: use the newer version ` +
        'of Kvorum that wrote it',
    );
  }
  const isValid = typeof clusterId === 'string' && NUMBERS.every((name) => Number.isSafeInteger(fields[name]));
  if (!isValid) throw damagedAt(0, 'its first line is incomplete');
  const { index, term, revision, time, featureLevel, clusterLevel, sum, leadMs, lineage, secretFingerprint } =
    fields as unknown as SnapshotHeader;
  const optional = {
    ...(Number.isSafeInteger(clusterLevel) && { clusterLevel }),
    ...(Number.isSafeInteger(sum) && { sum }),
    ...(Number.isSafeInteger(leadMs) && { leadMs }),
    ...(Number.isSafeInteger(secretFingerprint) && { secretFingerprint }),
  };
  return { clusterId, index, term, revision, time, featureLevel, ...optional, ...lineageIn(lineage) };
}

export function encodeChunk(records: readonly StateRecord[]): Buffer {
  let length = 0;
  for (const { key, value } of records) length += RECORD_HEAD_BYTES + key.length + value.length;
  const bytes = Buffer.allocUnsafe(FRAME_BYTES + length);
  let at = bytes.writeUInt32LE(length, 0) + 4;
  for (const { key, value } of records) {
    at = bytes.writeUInt32LE(key.length, at);
    at = bytes.writeUInt32LE(value.length, at);
    bytes.set(key, at);
    bytes.set(value, at + key.length);
    at += key.length + value.length;
  }
  bytes.writeUInt32LE(frameChecksum(bytes.subarray(0, 4), bytes.subarray(FRAME_BYTES)), 4);
  return bytes;
}

/** Decodes the records of a chunk, which share its memory. Returns null if they are malformed. */
export function decodeRecords(chunk: Buffer): StateRecord[] | null {
  const records: StateRecord[] = [];
  let at = 0;
  while (at + RECORD_HEAD_BYTES <= chunk.length) {
    const keyFrom = at + RECORD_HEAD_BYTES;
    const valueFrom = keyFrom + chunk.readUInt32LE(at);
    const end = valueFrom + chunk.readUInt32LE(at + 4);
    if (end > chunk.length) return null;
    records.push({ key: chunk.subarray(keyFrom, valueFrom), value: chunk.subarray(valueFrom, end) });
    at = end;
  }
  return at === chunk.length ? records : null;
}

/** Returns where a record of `decodeRecords` begins in the file, if its chunk ends at `end`. */
export function offsetOfRecord({ key }: StateRecord, chunk: readonly StateRecord[], end: number): number {
  const { byteOffset, length } = chunk.at(-1)!.value;
  return end - (byteOffset + length - key.byteOffset) - RECORD_HEAD_BYTES;
}

/** Checksum of a length field and the bytes that it announces. */
export function frameChecksum(length: Uint8Array, body: Uint8Array): number {
  return crc32(body, crc32(length));
}

/** `offset`: position in the file from which on it is damaged. */
export function damagedAt(offset: number, why: string): KvorumError {
  return new KvorumError('ERR_CORRUPT', `the snapshot is damaged or incomplete at byte ${offset}: ${why}`, {
    details: { offset },
  });
}
