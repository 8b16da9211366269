/**
 * Kinds of frames on the transport's `client` channel, and their common encoding: one kind byte,
 * then a msgpack array.
 */
import { ERRORS, KvorumError, type ErrorCode } from '../../errors.ts';
import { pack, unpack } from '../../base/msgpack.ts';

/** First byte of a frame on the `client` channel. frame-table.ts has the handlers. */
export const FRAME = {
  propose: 1,
  proposeResult: 2,
  transfer: 3,
  transferResult: 4,
  stored: 5,
  // Between a node and callers that are not members: remote/protocol.ts.
  requests: 6,
  answers: 7,
  memberCall: 8,
  memberResult: 9,
  join: 10,
  joined: 11,
  copy: 12,
  stats: 13,
  secret: 14,
  digest: 15,
  shardLoads: 16,
  clock: 17,
  trust: 18,
  hosts: 19,
  vitals: 20,
  votes: 21,
  pledge: 22,
  places: 23,
} as const;

export function packFrame(kind: number, body: readonly unknown[]): Uint8Array[] {
  return [Uint8Array.of(kind), pack(body)];
}

export function malformedFrame(what: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `malformed ${what} frame`);
}

/** Decodes the msgpack array after the kind byte. Throws ERR_INVALID_ARGUMENT. */
export function unpackBody(bytes: Uint8Array, what: string): unknown[] {
  let body: unknown;
  try {
    body = unpack(bytes, 1);
  } catch (cause) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `malformed ${what} frame`, { cause });
  }
  if (!Array.isArray(body)) throw malformedFrame(what);
  return body as unknown[];
}

/**
 * Decodes an error that was sent as [code, message, outcome, details]. The unknown code of a newer
 * node becomes ERR_INTERNAL.
 */
export function decodeError(fields: readonly unknown[]): KvorumError {
  const [code, message, outcome, details] = fields;
  const known = typeof code === 'string' && Object.hasOwn(ERRORS, code) ? (code as ErrorCode) : 'ERR_INTERNAL';
  return new KvorumError(known, typeof message === 'string' ? message : 'error without a message', {
    outcome: outcome === 'none' ? 'none' : 'unknown',
    details: typeof details === 'object' && details !== null ? (details as Record<string, unknown>) : {},
  });
}
