/** Resolves the table of schema.ts into the field lists that the codecs walk. */
import type { MessageName, ScalarName } from './messages.ts';
import { ENUMS, MESSAGES, type FieldSpec } from './schema.ts';

export interface Field {
  /** Name in the `.proto` file, and in the JSON of the gateway. */
  readonly protoName: string;
  /** Name in camel case: the property of a message. */
  readonly name: string;
  readonly number: number;
  readonly type: ScalarName | 'enum' | 'message';
  /** Name of the message or enumeration, or of the scalar type. */
  readonly typeName: string;
  readonly isRepeated: boolean;
  readonly isOneof: boolean;
  /** Names of the values of an enumeration; else empty. */
  readonly values: readonly string[];
}

export interface Layout {
  /** In the order of their numbers. */
  readonly fields: readonly Field[];
  readonly byNumber: readonly (Field | undefined)[];
  /** Message in which each field has its zero value. */
  readonly empty: Readonly<Fields>;
}

/** Any message, as the codecs see it. */
export type Fields = Record<string, unknown>;

const NO_ITEMS: readonly never[] = Object.freeze([]);

const ZEROS: Readonly<Record<ScalarName, unknown>> = {
  bool: false,
  string: '',
  bytes: new Uint8Array(0),
  uint32: 0,
  int64: 0,
  uint64: 0,
  id: 0n,
  uid: 0n,
};

const LAYOUTS = new Map(Object.entries(MESSAGES).map(([name, specs]) => [name, resolveMessage(specs)]));

export function layoutOf(name: MessageName): Layout {
  return LAYOUTS.get(name)!;
}

/** Returns the layout of a field whose type is a message. */
export function nestedLayout(field: Field): Layout {
  return LAYOUTS.get(field.typeName)!;
}

/** True if neither codec writes the value: it is absent, or a zero value outside a `oneof`. */
export function isOmitted(field: Field, value: unknown): boolean {
  if (value === undefined) return true;
  if (field.isOneof) return false;
  if (field.isRepeated || field.type === 'bytes') return (value as ArrayLike<unknown>).length === 0;
  return !value || (field.type === 'enum' && value === field.values[0]);
}

/** Stores a decoded value in a message that began as a copy of `layout.empty`. */
export function setField(message: Fields, layout: Layout, field: Field, value: unknown): void {
  if (field.isRepeated) {
    const items = message[field.name] as unknown[];
    if (items.length === 0) message[field.name] = [value];
    else items.push(value);
    return;
  }
  if (field.isOneof) {
    for (const { isOneof, name } of layout.fields)
      if (isOneof && message[name] !== undefined) message[name] = undefined;
  }
  message[field.name] = value;
}

function resolveMessage(specs: Readonly<Record<string, FieldSpec>>): Layout {
  const fields = Object.entries(specs).map(([protoName, spec]) => resolveField(protoName, spec));
  const byNumber: (Field | undefined)[] = [];
  for (const field of fields) byNumber[field.number] = field;
  return { fields, byNumber, empty: Object.fromEntries(fields.map((field) => [field.name, zeroOf(field)])) };
}

function resolveField(protoName: string, [number, typeName, label]: FieldSpec): Field {
  const values = (ENUMS as Readonly<Record<string, readonly string[]>>)[typeName];
  return {
    protoName,
    name: protoName.replaceAll(/_(.)/gu, (_, letter: string) => letter.toUpperCase()),
    number,
    type: typeName in MESSAGES ? 'message' : values === undefined ? (typeName as ScalarName) : 'enum',
    typeName,
    isRepeated: label === 'repeated',
    isOneof: label === 'oneof',
    values: values ?? NO_ITEMS,
  };
}

function zeroOf({ type, isRepeated, isOneof, values }: Field): unknown {
  if (isRepeated) return NO_ITEMS;
  if (isOneof || type === 'message') return undefined;
  return type === 'enum' ? values[0] : ZEROS[type];
}
