/**
 * TypeScript types of etcd's messages, derived from the table in schema.ts. Field names are in
 * camel case: `range_end` is `rangeEnd`, and `ID` stays `ID`.
 */
import type { ENUMS, FieldSpec, MESSAGES } from './schema.ts';

type Messages = typeof MESSAGES;
type Enums = typeof ENUMS;

export type MessageName = keyof Messages;

interface Scalars {
  bool: boolean;
  string: string;
  bytes: Uint8Array;
  uint32: number;
  int64: number;
  uint64: number;
  id: bigint;
  uid: bigint;
}

export type ScalarName = keyof Scalars;

/** Name of a value of an enumeration. A client may also send a number that has no name. */
export type EnumValue<E extends keyof Enums> = Enums[E][number] | number;

type CamelCase<S> = S extends `${infer Head}_${infer Tail}` ? `${Head}${Capitalize<CamelCase<Tail>>}` : S & string;

type Plain<T> = T extends ScalarName ? Scalars[T] : T extends keyof Enums ? EnumValue<T> : never;

type Decoded<T> = T extends MessageName ? Message<T> : Plain<T>;

type DecodedField<F> = F extends readonly [number, infer T, 'repeated']
  ? readonly Decoded<T>[]
  : F extends readonly [number, infer T, 'oneof'] | readonly [number, infer T extends MessageName]
    ? Decoded<T> | undefined
    : Decoded<(F & FieldSpec)[1]>;

/**
 * Decoded message. A field that was not sent has its zero value. Only nested messages and the
 * fields of a `oneof` can be undefined. Bytes are views of the received data.
 */
export type Message<N extends MessageName> = {
  readonly [F in keyof Messages[N] as CamelCase<F>]: DecodedField<Messages[N][F]>;
};

type Encodable<T> = T extends MessageName ? MessageInit<T> : Plain<T>;

type EncodableField<F> = F extends readonly [number, infer T, 'repeated']
  ? readonly Encodable<T>[]
  : Encodable<(F & FieldSpec)[1]>;

/** Message to encode. Each field is optional. */
export type MessageInit<N extends MessageName> = {
  readonly [F in keyof Messages[N] as CamelCase<F>]?: EncodableField<Messages[N][F]> | undefined;
};
