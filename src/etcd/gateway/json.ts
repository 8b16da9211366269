/**
 * Converts etcd's messages to and from the JSON of its gateway: bytes are base64, 64-bit numbers
 * are texts, and zero values are left out.
 */
import { Buffer } from 'node:buffer';

import { MAX_DEPTH, MAX_LIST_ITEMS } from '../codec.ts';
import { etcdError } from '../errors.ts';
import { isOmitted, layoutOf, nestedLayout, setField, type Field, type Fields, type Layout } from '../layout.ts';
import type { Message, MessageInit, MessageName } from '../messages.ts';

const RANGES = {
  uint32: [0n, 2n ** 32n - 1n],
  int64: [-(2n ** 63n), 2n ** 63n - 1n],
  id: [-(2n ** 63n), 2n ** 63n - 1n],
  uint64: [0n, 2n ** 64n - 1n],
  uid: [0n, 2n ** 64n - 1n],
  enum: [-(2n ** 31n), 2n ** 31n - 1n],
} as const;

/** Returns the value that `JSON.stringify` turns into the JSON of a message. */
export function toJson<N extends MessageName>(name: N, message: MessageInit<N>): object {
  return writeMessage(layoutOf(name), message);
}

/**
 * Parses the JSON of a request. It accepts both spellings of a name, and ignores unknown fields.
 * Throws an Error that says what is wrong.
 */
export function fromJson<N extends MessageName>(name: N, text: string): Message<N> {
  // Only a text with 16 digits in a row can have an integer that a number would round.
  const json: unknown = /\d{16}/u.test(text) ? JSON.parse(text, keepLargeInteger) : JSON.parse(text);
  return readMessage(layoutOf(name), json ?? {}, 0, { items: MAX_LIST_ITEMS }) as Message<N>;
}

function keepLargeInteger(_key: string, value: unknown, context?: { readonly source?: string }): unknown {
  const source = context?.source ?? '';
  return typeof value === 'number' && /^-?\d{16,20}$/u.test(source) ? BigInt(source) : value;
}

function writeMessage({ fields }: Layout, message: Readonly<Fields>): Fields {
  const json: Fields = {};
  for (const field of fields) {
    const value = message[field.name];
    if (isOmitted(field, value)) continue;
    json[field.protoName] = field.isRepeated
      ? (value as readonly unknown[]).map((item) => toJsonValue(field, item))
      : toJsonValue(field, value);
  }
  return json;
}

/** Like `toJson`, for the value of a field, or one of its items. */
export function toJsonValue(field: Field, value: unknown): unknown {
  switch (field.type) {
    case 'bytes': {
      const { buffer, byteOffset, byteLength } = value as Uint8Array;
      return Buffer.from(buffer, byteOffset, byteLength).toString('base64');
    }
    case 'message':
      return writeMessage(nestedLayout(field), value as Fields);
    case 'int64':
    case 'uint64':
    case 'id':
    case 'uid':
      return String(value);
    case 'enum':
      return typeof value === 'number' ? (field.values[value] ?? value) : value;
    case 'bool':
    case 'string':
    case 'uint32':
      return value;
  }
}

function readMessage(layout: Layout, json: unknown, depth: number, left: { items: number }): Fields {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    throw new TypeError('a message must be a JSON object');
  }
  if (depth > MAX_DEPTH) throw new RangeError(`the message has more than ${MAX_DEPTH} levels`);
  const message = { ...layout.empty };
  for (const field of layout.fields) {
    const given = (json as Fields)[field.name] ?? (json as Fields)[field.protoName];
    if (given === undefined || given === null) continue;
    if (field.isRepeated && !Array.isArray(given)) throw wrongValue(field, 'an array');
    for (const item of field.isRepeated ? (given as unknown[]) : [given]) {
      if (field.isRepeated && --left.items < 0) throw etcdError('tooManyOperations');
      const value =
        field.type === 'message' ? readMessage(nestedLayout(field), item, depth + 1, left) : readScalar(field, item);
      setField(message, layout, field, value);
    }
  }
  return message;
}

function readScalar(field: Field, given: unknown): unknown {
  const { type, values } = field;
  if (type === 'bytes') return readBytes(field, given);
  if (type === 'bool' || type === 'string') {
    if (typeof given === (type === 'bool' ? 'boolean' : 'string')) return given;
    throw wrongValue(field, type === 'bool' ? 'true or false' : 'a text');
  }
  if (type === 'enum' && typeof given === 'string') {
    if (values.includes(given)) return given;
    throw wrongValue(field, `one of ${values.join(', ')}`);
  }
  const integer = readInteger(field, given, RANGES[type as keyof typeof RANGES]);
  if (type === 'id' || type === 'uid') return integer;
  return values[Number(integer)] ?? Number(integer);
}

function readBytes(field: Field, given: unknown): Uint8Array {
  if (Array.isArray(given) && given.every((byte) => byte === ((byte as number) & 0xff))) return Buffer.from(given);
  // The tool `base64` breaks its output into lines.
  const text = typeof given === 'string' ? given.replaceAll(/[\r\n]/gu, '') : null;
  if (text === null || text.length % 4 !== 0 || !/^[A-Za-z\d+/]*={0,2}$/u.test(text)) throw wrongValue(field, 'base64');
  return Buffer.from(text, 'base64');
}

function readInteger(field: Field, given: unknown, [least, most]: readonly [bigint, bigint]): bigint {
  const isInteger =
    typeof given === 'string' ? /^-?\d{1,20}$/u.test(given) : typeof given === 'bigint' || Number.isSafeInteger(given);
  const integer = isInteger ? BigInt(given as string | number | bigint) : null;
  if (integer === null || integer < least || integer > most) {
    throw wrongValue(field, `an integer from ${least} to ${most}`);
  }
  return integer;
}

function wrongValue({ protoName }: Field, expected: string): TypeError {
  return new TypeError(`the field ${protoName} must be ${expected}`);
}
