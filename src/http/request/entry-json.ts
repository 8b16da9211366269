/** Writes entries as JSON by hand, because lists have thousands of them. Schemas: schemas.ts. */
import { Buffer, isUtf8 } from 'node:buffer';

import type { ByteKey, KeyEntry, KvEntry } from '../../kv/types.ts';

export const DEFAULT_CONTENT_TYPE = 'application/octet-stream';

// Byte keys that are equal to their text.
const ASCII = /^[\0-\u007f]*$/u;

/** Returns the JSON of an entry, with value and content type if it has them. */
export function entryJson(entry: KvEntry | KeyEntry): string {
  const lease = entry.lease === null ? 'null' : `"${entry.lease}"`;
  const numbers =
    `"createRevision":${entry.createRevision},"modRevision":${entry.modRevision},` +
    `"version":${entry.version},"lease":${lease}`;
  if (!('value' in entry)) {
    const size = entry.size === undefined ? '' : `,"size":${entry.size}`;
    return `{${keyJson(entry.key)},${numbers}${size}}`;
  }
  const contentType = JSON.stringify(entry.contentType ?? DEFAULT_CONTENT_TYPE);
  return `{${keyJson(entry.key)},${valueJson(entry.value)},${numbers},"contentType":${contentType}}`;
}

/** Yields the JSON of entries, with commas between them. */
export function* entriesJson(entries: readonly (KvEntry | KeyEntry)[]): Iterable<string> {
  for (let at = 0; at < entries.length; at++) yield (at === 0 ? '' : ',') + entryJson(entries[at]!);
}

/** Returns a key in a list: text, or an object with its encoding. */
export function keyValue(key: ByteKey): string | { readonly key: string; readonly keyEncoding: 'base64url' } {
  if (ASCII.test(key)) return key;
  const bytes = Buffer.from(key, 'latin1');
  if (isUtf8(bytes)) return bytes.toString('utf8');
  return { key: bytes.toString('base64url'), keyEncoding: 'base64url' };
}

/** Returns a key as a field of an object, followed by its encoding if it is not text. */
export function keyJson(key: ByteKey, name = 'key'): string {
  if (ASCII.test(key)) return `"${name}":${JSON.stringify(key)}`;
  const bytes = Buffer.from(key, 'latin1');
  if (isUtf8(bytes)) return `"${name}":${JSON.stringify(bytes.toString('utf8'))}`;
  return `"${name}":"${bytes.toString('base64url')}","keyEncoding":"base64url"`;
}

function valueJson(value: Uint8Array): string {
  const bytes = asBuffer(value);
  if (isUtf8(bytes)) return `"value":${JSON.stringify(bytes.toString('utf8'))},"encoding":"utf8"`;
  return `"value":"${bytes.toString('base64')}","encoding":"base64"`;
}

/** Returns a Buffer of the same memory. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
