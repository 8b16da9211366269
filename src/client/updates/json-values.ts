/** Functions that inspect and compare JSON values, and what a schema makes of them. */
import { isPlainObject } from '../../base/stored-json.ts';
import { utf8 } from '../../base/utf8.ts';
import { KvorumError } from '../../errors.ts';
import { decoded, json, jsonEncoders, type Codec } from '../codec.ts';

export type JsonObject = Readonly<Record<string, unknown>>;

/** Depth at which `isPlainData` gives up, because the value may contain itself. */
const MAX_DEPTH = 32;

const PLAIN: { readonly decode: object } = json();

/** Access to the source text of numbers. Older browsers lack it. */
const SOURCE_TEXT = JSON as { rawJSON?(text: string): object; isRawJSON?(value: unknown): boolean };

/** Matches each JSON text with a number that JavaScript may round, such as an id of 64 bits. */
export const LONG_NUMBER = /\d[\d.]{15}/u;
export const LONG_NUMBER_DIGITS = 16;

export function isJsonCodec({ encode }: { readonly encode: object }): boolean {
  return jsonEncoders.has(encode);
}

/** Whether the readers of a JSON codec may get something else than the stored JSON. */
export function hasSchema({ decode }: { readonly decode: object }): boolean {
  return decode !== PLAIN.decode;
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && isPlainObject(value) && !isExactNumber(value);
}

export function isExactNumber(value: unknown): boolean {
  return SOURCE_TEXT.isRawJSON?.(value) === true;
}

/** Returns an own field of an object or list. A field may have the name `constructor`. */
export function fieldOf(value: unknown, name: string | number): unknown {
  return typeof value === 'object' && value !== null && Object.hasOwn(value, name)
    ? (value as JsonObject)[name]
    : undefined;
}

/** Whether JSON certainly keeps a value as it is. This is much faster than `jsonText`. */
export function isPlainData(value: unknown, depth = 0): boolean {
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object') return value === undefined || typeof value === 'string' || typeof value === 'boolean';
  if (value === null) return true;
  const parts: unknown[] | null = Array.isArray(value) ? value : isPlainObject(value) ? Object.values(value) : null;
  return parts !== null && depth < MAX_DEPTH && parts.every((part) => isPlainData(part, depth + 1));
}

export function isSame(one: unknown, other: unknown): boolean {
  return one === other || JSON.stringify(one) === JSON.stringify(other);
}

/** Like `isSame`, but ignores the order of fields. */
export function isSameInAnyOrder(one: unknown, other: unknown): boolean {
  const isPair = Array.isArray(one) ? Array.isArray(other) : isObject(one) && isObject(other);
  if (!isPair) return isSame(one, other);
  const names = Object.keys(one as object);
  if (names.length !== Object.keys(other as object).length) return false;
  return names.every((name) => isSameInAnyOrder(fieldOf(one, name), fieldOf(other, name)));
}

/** Parses JSON so that `JSON.stringify` writes each long number with all of its digits. */
export function parseExactly(text: string): unknown {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value: unknown, { source = '' }: { readonly source?: string } = {}) =>
    typeof value === 'number' && LONG_NUMBER.test(source) && source !== String(value)
      ? SOURCE_TEXT.rawJSON!(source)
      : value,
  );
}

/** Returns the output of a schema as JSON, for comparisons. Even two sets stay distinguishable. */
export function comparableText(output: unknown): string {
  if (isPlainData(output)) return JSON.stringify(output ?? null);
  return JSON.stringify(output, (_, part: unknown) => {
    if (part instanceof Map || part instanceof Set) return `collection ${comparableText([...part])}`;
    return typeof part === 'bigint' ? `bigint ${part}` : part;
  });
}

/** Resolves with what a reader gets of `value`, for comparisons. Undefined if it is invalid. */
export async function readingOf(codec: Codec<unknown, never>, value: unknown): Promise<unknown> {
  try {
    return JSON.parse(comparableText(await decoded(codec, utf8(JSON.stringify(value)), '')));
  } catch (error) {
    if (KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return undefined;
    throw error;
  }
}

/** Returns the fields of two objects, or the indexes of two equally long lists. Otherwise null. */
export function namesOf(one: unknown, other: unknown): string[] | null {
  if (isObject(one) && isObject(other)) return [...new Set([...Object.keys(one), ...Object.keys(other)])];
  return Array.isArray(one) && Array.isArray(other) && one.length === other.length ? Object.keys(one) : null;
}
