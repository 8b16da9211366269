/** Codecs: how the client converts values to the bytes that nodes store, and back. */
import { TEXT_TYPE, textOf, utf8 } from '../base/utf8.ts';
import { invalid, KvorumError, messageOf } from '../errors.ts';
import type { Value } from './transport/api.ts';
import { copied } from './bytes.ts';

/**
 * Converts values: `decode` returns a `V`, `encode` accepts an `I`. The client reports any error
 * that a codec throws as ERR_INVALID_ARGUMENT.
 *
 * @example
 * const day: Codec<Date> = {
 *   contentType: 'text/plain',
 *   encode: (date) => date.toISOString(),
 *   decode: (bytes) => new Date(new TextDecoder().decode(bytes)),
 * };
 * await client.with(day).put('launch', new Date());
 */
export interface Codec<V, I = V> {
  /** Media type that is stored with each value. */
  readonly contentType: string;
  encode(value: I): Value | Promise<Value>;
  decode(bytes: Uint8Array): V | Promise<V>;
}

/**
 * Codec for UTF-8 text, the default of a client. Reading a value that is not UTF-8 fails with
 * ERR_INVALID_ARGUMENT.
 */
export const text: Codec<string> = {
  contentType: TEXT_TYPE,
  encode(value) {
    if (typeof value !== 'string') throw invalid(`the codec text needs a string, not ${nameOf(value)}`);
    return value;
  },
  decode(stored) {
    const value = textOf(stored);
    if (value === null) throw invalid('the value is not UTF-8: read it with client.with(bytes)');
    return value;
  },
};

/**
 * Codec for bytes, which are stored and returned unchanged. Bytes that you give or get are yours:
 * you may change them as soon as the call has returned its promise.
 */
export const bytes: Codec<Uint8Array> = {
  contentType: 'application/octet-stream',
  encode(value) {
    if (!(value instanceof Uint8Array)) throw invalid(`the codec bytes needs a Uint8Array, not ${nameOf(value)}`);
    return value;
  },
  decode: (stored) => stored,
};

/**
 * Codec for JSON values of type `T`, which are not validated. `client.typed(schema)` validates
 * them.
 */
export function json<T = unknown>(): Codec<T> {
  return {
    contentType: 'application/json',
    encode: jsonOf,
    decode: parsed as (stored: Uint8Array) => T,
  };
}

/**
 * A Standard Schema (standardschema.dev), as Zod, Valibot, ArkType and other libraries provide it.
 */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

/** Result of a validation: the value, or the reasons for its refusal. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

/** A reason for which a schema refuses a value, with the path of the field. */
export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Type of the values that a schema accepts. */
export type SchemaInput<S extends StandardSchema> = NonNullable<S['~standard']['types']>['input'];
/** Type of the values that a schema returns, after its defaults and transformations. */
export type SchemaOutput<S extends StandardSchema> = NonNullable<S['~standard']['types']>['output'];

/**
 * Codec for JSON that a schema validates. It stores the given value, not the output of the schema,
 * so a read applies the schema to the same input as the write. Before a write, it validates the
 * value in the form that a reader will see: a `Date`, for example, has become text. So every value
 * that can be written can be read.
 */
export function schemaCodec<S extends StandardSchema>(schema: S): Codec<SchemaOutput<S>, SchemaInput<S>> {
  const check = (value: unknown): SchemaOutput<S> | Promise<SchemaOutput<S>> => {
    const result = schema['~standard'].validate(value);
    return result instanceof Promise ? result.then(approved) : approved(result);
  };
  const encode = (value: unknown): string | Promise<string> => {
    const written = jsonOf(value);
    const checked = check(JSON.parse(written));
    return checked instanceof Promise ? checked.then(() => written) : written;
  };
  jsonEncoders.add(encode);
  return { contentType: 'application/json', encode, decode: (stored) => check(parsed(stored)) };
}

/** @internal The `encode` of each codec that stores `JSON.stringify` of its values. */
export const jsonEncoders = new WeakSet<object>([jsonOf]);

/** @internal The kit may belong to another copy of this package, so it cannot compare codecs. */
export function kindOfCodec(codec: object): 'text' | 'built-in' | 'custom' {
  if (codec === text) return 'text';
  return codec === bytes || jsonEncoders.has(Reflect.get(codec, 'encode') as object) ? 'built-in' : 'custom';
}

function approved<Output>(result: SchemaResult<Output>): Output {
  if (result.issues === undefined) return result.value;
  const issues = result.issues.map(({ message, path = [] }) => ({
    message,
    path: path.map((piece) => String(typeof piece === 'object' ? piece.key : piece)).join('.'),
  }));
  const reasons = issues.map(({ message, path }) => (path === '' ? message : `${path}: ${message}`)).join('; ');
  throw invalid(`the value does not match the schema: ${reasons}`, {
    details: { issues },
  });
}

function jsonOf(value: unknown): string {
  const written = JSON.stringify(value) as string | undefined;
  if (written === undefined) throw invalid(`${nameOf(value)} cannot be written as JSON`);
  return written;
}

function parsed(stored: Uint8Array): unknown {
  const source = textOf(stored);
  if (source === null) throw invalid('the value is neither JSON nor text');
  try {
    return JSON.parse(source) as unknown;
  } catch (error) {
    throw invalid(`the value is not JSON: ${(error as Error).message}`, { cause: error });
  }
}

/**
 * Encodes a value. The result is a copy, so every retry sends the same bytes. Rejects with
 * ERR_INVALID_ARGUMENT.
 */
export async function encoded<I>(codec: Codec<unknown, I>, value: I): Promise<Value> {
  let written: Value;
  try {
    const result = codec.encode(value);
    written = result instanceof Promise ? await result : result;
  } catch (error) {
    throw asInvalid(error, '', {});
  }
  // Nodes accept only UTF-8; a lone surrogate would be stored as another character.
  return typeof written === 'string' ? utf8(written) : copied(written);
}

/** Decodes a value. Rejects with ERR_INVALID_ARGUMENT, with `key` in the details. */
export async function decoded<V>(codec: Codec<V, never>, stored: Uint8Array, key: string): Promise<V> {
  try {
    const result = codec.decode(stored);
    return result instanceof Promise ? await result : result;
  } catch (error) {
    throw asInvalid(error, ` (key ${JSON.stringify(key)})`, { key });
  }
}

function asInvalid(error: unknown, where: string, details: Readonly<Record<string, unknown>>): KvorumError {
  const message = messageOf(error) + where;
  const more = KvorumError.is(error) ? error.details : {};
  return invalid(message, { cause: error, details: { ...more, ...details } });
}

function nameOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  return typeof value === 'object' ? (value.constructor?.name ?? 'an object') : `a ${typeof value}`;
}
