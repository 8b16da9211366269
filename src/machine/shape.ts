/**
 * A shape describes a value that is stored or sent as a MessagePack array. A type, an encoder and a
 * decoder that are written apart can disagree, and a replica would then read another command than
 * the one that was proposed. So all three follow from one description:
 *
 *     const HOLDER = record({ token: count, lease: text, owner: orNull(text) });
 *     HOLDER.encode({ token: 7, lease: '12', owner: null });   // [7, '12', null]
 *
 * The order of the fields in the source is their order in the array, so it must never change.
 * test/machine/pinned-bytes.test.ts fails if it does.
 */
import { KvorumError, type ErrorCode } from '../errors.ts';

export interface Shape<T> {
  /** Does not check the value. Returns plain data for `pack`. */
  encode(value: T): unknown;
  /** Throws `Mismatch`. Call it through `read`, which turns that into a KvorumError. */
  decode(wire: unknown): T;
}

export type ValueOf<S> = S extends Shape<infer T> ? T : never;

type Fields = Readonly<Record<string, Shape<unknown>>>;
type OptionalNames<F> = { [K in keyof F]: F[K] extends { isOptional: true } ? K : never }[keyof F];
export type RecordOf<F> = { readonly [K in Exclude<keyof F, OptionalNames<F>>]: ValueOf<F[K]> } & {
  readonly [K in OptionalNames<F>]?: ValueOf<F[K]>;
};

class Mismatch extends Error {
  /** Name of the innermost field that has the wrong value. */
  field: string | null = null;
}

/** Decodes `wire`. `what` names the object in the error, for example `A command`. */
export function read<T>(shape: Shape<T>, wire: unknown, what: string, code: ErrorCode): T {
  try {
    return shape.decode(wire);
  } catch (error) {
    if (!(error instanceof Mismatch)) throw error;
    const subject = error.field === null ? 'it' : `its ${error.field}`;
    throw new KvorumError(code, `${what} is malformed: ${subject} ${error.message}`);
  }
}

function mismatch(complaint: string): never {
  throw new Mismatch(complaint);
}

/** Shape of a value that is sent as it is. */
export function scalar<T>(complaint: string, accepts: (wire: unknown) => boolean): Shape<T> {
  return { encode: (value) => value, decode: (wire) => (accepts(wire) ? (wire as T) : mismatch(complaint)) };
}

/** Shape of a value that is sent as another one. */
export function converted<T, W>(shape: Shape<W>, encode: (value: T) => W, decode: (wire: W) => T): Shape<T> {
  return { encode: (value) => shape.encode(encode(value)), decode: (wire) => decode(shape.decode(wire)) };
}

function wholeNumber(least: number): Shape<number> {
  const isWhole = (wire: unknown): wire is number => Number.isSafeInteger(wire) && (wire as number) >= least;
  // Adding 0 turns -0 into 0, which is what would be stored.
  return { encode: (value) => value, decode: (wire) => (isWhole(wire) ? wire + 0 : mismatch('is not a whole number')) };
}

export const count = wholeNumber(0);
export const integer = wholeNumber(-Infinity);
export const finite = scalar<number>('is not a number', Number.isFinite);
export const flag = scalar<boolean>('is not a boolean', (wire) => typeof wire === 'boolean');
export const text = scalar<string>('is not a string', (wire) => typeof wire === 'string');
export const bytes = scalar<Uint8Array>('is not bytes', (wire) => wire instanceof Uint8Array);
export const anything = scalar<unknown>('', () => true);

export function oneOf<const T extends string>(...words: readonly T[]): Shape<T> {
  return scalar('is unknown', (wire) => words.includes(wire as T));
}

export function orNull<T>(shape: Shape<T>): Shape<T | null> {
  return {
    encode: (value) => (value === null ? null : shape.encode(value)),
    decode: (wire) => (wire === null ? null : shape.decode(wire)),
  };
}

export function list<T>(shape: Shape<T>): Shape<readonly T[]> {
  return {
    encode: (values) => values.map((value) => shape.encode(value)),
    decode: (wire) => (Array.isArray(wire) ? wire.map((item) => shape.decode(item)) : mismatch('is not a list')),
  };
}

/** A last field that stored commands and records may lack. It is left out if it is undefined. */
export function optional<T>(shape: Shape<T>): Shape<T> & { readonly isOptional: true } {
  return { ...shape, isOptional: true };
}

/** Like `optional`, for a field that has the value `fallback` while it is left out. */
export function orElse<T>(shape: Shape<T>, fallback: T): Shape<T> {
  return { ...shape, isOptional: true, fallback } as Shape<T>;
}

interface Layout {
  write(value: object, wire: unknown[]): unknown[];
  read(wire: unknown, from: number, value: Record<string, unknown>): unknown;
}

function layoutOf(fields: Fields): Layout {
  const names = Object.keys(fields);
  const shapes = Object.values(fields) as (Shape<unknown> & { isOptional?: true; fallback?: unknown })[];
  const required = shapes.findLastIndex(({ isOptional }) => !isOptional) + 1;
  return {
    write(value: Record<string, unknown>, wire) {
      let length = names.length;
      while (length > required && value[names[length - 1]!] === shapes[length - 1]!.fallback) length--;
      for (let at = 0; at < length; at++) wire.push(shapes[at]!.encode(value[names[at]!]));
      return wire;
    },
    read(wire, from, value) {
      const length = Array.isArray(wire) ? wire.length - from : -1;
      if (length < required || length > names.length) mismatch(`does not have ${from + required} fields`);
      let at = 0;
      try {
        for (; at < names.length; at++) {
          if (at < length) value[names[at]!] = shapes[at]!.decode((wire as unknown[])[from + at]);
          else if ('fallback' in shapes[at]!) value[names[at]!] = shapes[at]!.fallback;
        }
      } catch (error) {
        if (error instanceof Mismatch) error.field ??= names[at]!;
        throw error;
      }
      return value;
    },
  };
}

export function record<F extends Fields>(fields: F): Shape<RecordOf<F>> {
  const layout = layoutOf(fields);
  return { encode: (value) => layout.write(value, []), decode: (wire) => layout.read(wire, 0, {}) as RecordOf<F> };
}

export type VariantOf<Key extends string, V> = {
  [Name in keyof V]: { readonly [K in Key]: Name } & RecordOf<V[Name]>;
}[keyof V];

/** Shape of a union. The first item of the array is the name of the variant, or its tag. */
export function variants<Key extends string, V extends Readonly<Record<string, Fields>>>(
  key: Key,
  table: V,
  { tags }: { readonly tags?: Readonly<Record<keyof V, number>> } = {},
): Shape<VariantOf<Key, V>> {
  const rows = Object.keys(table).map((name) => ({
    name,
    tag: tags?.[name] ?? name,
    layout: layoutOf(table[name]!),
  }));
  const byName = new Map<unknown, (typeof rows)[number]>(rows.map((row) => [row.name, row]));
  const byTag = new Map<unknown, (typeof rows)[number]>(rows.map((row) => [row.tag, row]));
  return {
    encode(value) {
      const row = byName.get(value[key]);
      // A caller without types may name an unknown variant. The decoder then refuses it.
      return row === undefined ? [] : row.layout.write(value, [row.tag]);
    },
    decode(wire) {
      const row = (Array.isArray(wire) && byTag.get(wire[0])) || mismatch(`has an unknown ${key}`);
      return row.layout.read(wire, 1, { [key]: row.name }) as VariantOf<Key, V>;
    },
  };
}

/** Shape of a record whose `type` is known from elsewhere, as that of a command from its head. */
export function typed<Type extends string, F extends Fields>(
  type: Type,
  fields: F,
): Shape<{ readonly type: Type } & RecordOf<F>> {
  const layout = layoutOf(fields);
  return { encode: (value) => layout.write(value, []), decode: (wire) => layout.read(wire, 0, { type }) as never };
}
