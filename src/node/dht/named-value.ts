/**
 * Value of a DHT record: the name, of which the record's key is only the hash, and a body. One
 * version byte, then msgpack `[name, body]`. Nodes that keep a record read the name to know who may
 * write it.
 */
import { pack, unpackPlain } from '../../base/msgpack.ts';

const VERSION = 1;

/** Largest body. */
export const MAX_BODY_BYTES = 4096;

/** Largest value: the largest body, the longest name, and their lengths. */
export const MAX_RECORD_BYTES = MAX_BODY_BYTES + 1024;

export interface NamedValue {
  readonly name: string;
  /** Empty in the record of a provider that has withdrawn. */
  readonly body: Uint8Array;
}

export function encodeNamedValue({ name, body }: NamedValue): Uint8Array {
  const packed = pack([name, body]);
  const bytes = new Uint8Array(1 + packed.length);
  bytes[0] = VERSION;
  bytes.set(packed, 1);
  return bytes;
}

/**
 * Returns null for a malformed value, and for one of another version. Never throws. The body is a
 * copy.
 */
export function decodeNamedValue(bytes: Uint8Array): NamedValue | null {
  const fields = bytes[0] === VERSION ? unpackPlain(bytes, 1) : null;
  if (!Array.isArray(fields) || fields.length !== 2) return null;
  const [name, body] = fields as [unknown, unknown];
  if (typeof name !== 'string' || !(body instanceof Uint8Array) || body.length > MAX_BODY_BYTES) return null;
  return { name, body: new Uint8Array(body) };
}
