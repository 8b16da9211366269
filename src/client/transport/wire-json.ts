/** Converts between the JSON of the HTTP API and the types of the client. */
import { utf8 } from '../../base/utf8.ts';
import { KvorumError } from '../../errors.ts';
import type { Key, KeySpan, RawEntry, RawKeyEntry } from './api.ts';
import { base64url, byteKeyOf, byteKeyOfText, bytesOfBase64, tidyKey } from '../bytes.ts';

export type Json = Readonly<Record<string, unknown>>;

// --- what nodes say -----------------------------------------------------------------

/** An answer without a required field is refused as a whole. */
export function malformed(what: string): KvorumError {
  return new KvorumError('ERR_INTERNAL', `the answer is not what the API says: ${what}`, { outcome: 'unknown' });
}

/** Body without the header of a node → the outage that it is if it lacks a field of its call. */
export const doubts = new WeakMap<Json, KvorumError>();

export function object(value: unknown, what: string): Json {
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return value as Json;
  throw malformed(`${what} is not an object`);
}

/** Returns undefined if the text is not JSON. */
export function parseJson(text: string): Json | undefined {
  try {
    return JSON.parse(text) as Json;
  } catch {
    // A SyntaxError would show the text but not its source.
    return undefined;
  }
}

/** Returns the object in the data of an event. */
export function jsonOf(data: string): Json {
  return object(parseJson(data), 'an event');
}

export function number(json: Json, name: string): number {
  const value = json[name];
  if (typeof value === 'number' && Number.isFinite(value)) return value;
  throw doubts.get(json) ?? malformed(`"${name}" is not a number`);
}

export function string(json: Json, name: string): string {
  const value = json[name];
  if (typeof value === 'string') return value;
  throw doubts.get(json) ?? malformed(`"${name}" is not text`);
}

export function stringOrNull(json: Json, name: string): string | null {
  return json[name] === null || json[name] === undefined ? null : string(json, name);
}

export function boolean(json: Json, name: string): boolean {
  const value = json[name];
  if (typeof value === 'boolean') return value;
  throw doubts.get(json) ?? malformed(`"${name}" is not true or false`);
}

export function array(json: Json, name: string): readonly unknown[] {
  const value = json[name];
  if (Array.isArray(value)) return value;
  throw doubts.get(json) ?? malformed(`"${name}" is not a list`);
}

function decodedBase64(written: string): Uint8Array {
  try {
    return bytesOfBase64(written);
  } catch {
    // A DOMException of atob.
    throw malformed('base64 that is none');
  }
}

export function keyEntryOfJson(json: Json): RawKeyEntry {
  const written = string(json, 'key');
  const key = json['keyEncoding'] === 'base64url' ? byteKeyOf(decodedBase64(written)) : byteKeyOfText(written);
  return {
    key,
    createRevision: number(json, 'createRevision'),
    modRevision: number(json, 'modRevision'),
    version: number(json, 'version'),
    lease: stringOrNull(json, 'lease'),
  };
}

export function entryOfJson(json: Json): RawEntry {
  const { key, createRevision, modRevision, version, lease } = keyEntryOfJson(json);
  const written = string(json, 'value');
  const value = json['encoding'] === 'base64' ? decodedBase64(written) : utf8(written);
  return { key, value, createRevision, modRevision, version, lease, contentType: stringOrNull(json, 'contentType') };
}

export function entryOrNull(value: unknown): RawEntry | null {
  return value === null ? null : entryOfJson(object(value, 'an entry'));
}

/** Returns nothing if the answer has no `prev`. */
export function prevOf(json: Json): { prev?: RawEntry | null } {
  return json['prev'] === undefined ? {} : { prev: entryOrNull(json['prev']) };
}

export function listed(value: unknown): RawEntry | RawKeyEntry {
  const json = object(value, 'an entry');
  return 'value' in json ? entryOfJson(json) : keyEntryOfJson(json);
}

// --- what nodes are told -----------------------------------------------------------------

export function keyJson(name: string, key: Key): Readonly<Record<string, string>> {
  const tidy = tidyKey(key);
  return typeof tidy === 'string' ? { [name]: tidy } : { [name]: base64url(tidy), keyEncoding: 'base64url' };
}

/** `keyEncoding` applies to both ends of a range. */
export function spanJson(span: KeySpan): Readonly<Record<string, string>> {
  if ('prefix' in span) return keyJson('prefix', span.prefix);
  const start = tidyKey(span.start);
  const end = span.end === null ? null : tidyKey(span.end);
  if (typeof start === 'string' && (end === null || typeof end === 'string')) {
    return end === null ? { start } : { start, end };
  }
  return {
    start: base64url(bytesOf(start)),
    ...(end !== null && { end: base64url(bytesOf(end)) }),
    keyEncoding: 'base64url',
  };
}

export function boundsJson(start: Key | undefined, end: Key | null | undefined): Readonly<Record<string, string>> {
  if (start === undefined && (end === undefined || end === null)) return {};
  return spanJson({ start: start ?? '', end: end ?? null });
}

export function bytesOf(key: Key): Uint8Array {
  return typeof key === 'string' ? utf8(key) : key;
}
