/**
 * Encoding of entries, watch batches and errors as arrays, with the fields in the order written
 * here.
 */
import { KvorumError, type ErrorCode, ERRORS } from '../../errors.ts';
import type { KvEntry } from '../../kv/types.ts';
import { pack, unpack } from '../../base/msgpack.ts';
import type { WatchBatch, WatchEvent } from '../../api/coordination.ts';
import { malformed } from './protocol.ts';

export function encodeEntry(entry: KvEntry): unknown[] {
  const { key, value, createRevision, modRevision, version, lease, contentType } = entry;
  return [key, value, createRevision, modRevision, version, lease, contentType];
}

/**
 * Decodes an entry. `frameBytes`: size of its frame. A value that is a small part of the frame is
 * copied, so that keeping the value does not keep the frame.
 */
export function decodeEntry(fields: unknown, frameBytes: number): KvEntry {
  if (!Array.isArray(fields) || typeof fields[0] !== 'string' || !(fields[1] instanceof Uint8Array)) {
    throw malformed('entry');
  }
  const [key, value, createRevision, modRevision, version, lease, contentType] = fields as [
    string,
    Uint8Array,
    number,
    number,
    number,
    string | null,
    string | null,
  ];
  return {
    key,
    value: value.length * 2 < frameBytes ? new Uint8Array(value) : value,
    createRevision,
    modRevision,
    version,
    lease,
    contentType,
  };
}

/** Previous value in an answer; undefined if it was not requested. */
export function encodePrev(prev: KvEntry | null | undefined): unknown {
  if (prev === undefined) return null;
  return prev === null ? false : encodeEntry(prev);
}

export function decodePrev(field: unknown, frameBytes: number): KvEntry | null | undefined {
  if (field === undefined || field === null) return undefined;
  return field === false ? null : decodeEntry(field, frameBytes);
}

/**
 * Encoded batches, for as long as the node keeps the batch: a thousand watchers cost one encoding.
 */
const encoded = new WeakMap<WatchBatch, Uint8Array>();

/** Encodes msgpack [revision, more to come?, event, …]: a batch, or one of its parts. */
export function encodeBatch(batch: WatchBatch, more: boolean): Uint8Array {
  return encoded.getOrInsertComputed(batch, () => pack([batch.revision, more, ...batch.events.map(encodeEvent)]));
}

/** Encodes [revision, null]: the reader asks for the parts of this batch with `watchPart`. */
export function encodeAnnouncement(revision: number): Uint8Array {
  return pack([revision, null]);
}

function encodeEvent({ type, entry, prev }: WatchEvent): unknown[] {
  const fields: unknown[] = [type === 'put' ? 0 : 1, encodeEntry(entry)];
  if (prev !== undefined) fields.push(encodePrev(prev));
  return fields;
}

export interface DecodedBatch {
  readonly revision: number;
  /** Null for an announcement. */
  readonly more: boolean | null;
  readonly events: WatchEvent[];
}

export function decodeBatchPart(bytes: unknown): DecodedBatch {
  if (!(bytes instanceof Uint8Array)) throw malformed('batch');
  const fields: unknown = unpack(bytes);
  if (!Array.isArray(fields) || typeof fields[0] !== 'number') throw malformed('batch');
  const events: WatchEvent[] = [];
  for (let i = 2; i < fields.length; i++) {
    const event = fields[i] as unknown;
    if (!Array.isArray(event)) throw malformed('event');
    const type = event[0] === 0 ? 'put' : 'delete';
    const entry = decodeEntry(event[1], Infinity);
    const prev = decodePrev(event[2], Infinity);
    events.push(prev === undefined ? { type, entry } : { type, entry, prev });
  }
  return { revision: fields[0], more: fields[1] === null ? null : fields[1] === true, events };
}

/** [code, message, outcome, details] */
export function encodeError(error: KvorumError): unknown[] {
  const { code, message, outcome, details } = error;
  return [code, message, outcome === 'none' ? null : true, Object.keys(details).length === 0 ? null : details];
}

/** The unknown code of a newer node becomes ERR_INTERNAL. */
export function decodeError(fields: readonly unknown[], from: number): KvorumError {
  const code = fields[from];
  const message = fields[from + 1];
  const details = fields[from + 3];
  const known = typeof code === 'string' && Object.hasOwn(ERRORS, code);
  return new KvorumError(known ? (code as ErrorCode) : 'ERR_INTERNAL', typeof message === 'string' ? message : '', {
    outcome: fields[from + 2] === true ? 'unknown' : 'none',
    details: typeof details === 'object' && details !== null ? (details as Record<string, unknown>) : {},
  });
}
