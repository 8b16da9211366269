/**
 * Encodes and decodes etcd's messages as protobuf. protobufjs reads and writes the wire format;
 * this file walks the fields, so that ids are bigints and all other integers are numbers.
 */
import protobuf from 'protobufjs/minimal.js';

import { etcdError } from './errors.ts';
import { isOmitted, layoutOf, nestedLayout, setField, type Field, type Fields, type Layout } from './layout.ts';
import type { Message, MessageInit, MessageName } from './messages.ts';

/** Limits the nesting of a message, as protoc does. A nested transaction takes two levels. */
export const MAX_DEPTH = 100;

/**
 * Limits the items of all lists in a request. An item of two bytes becomes an object of a hundred.
 * The largest nested transaction that etcd accepts has fewer.
 */
export const MAX_LIST_ITEMS = 65_536;

/** Reader that counts the items of lists. */
type Reader = protobuf.Reader & { itemsLeft: number };

const VARINT = 0;
const DELIMITED = 2;

/** A writer with a larger buffer is not used again. The parts of a long response are smaller. */
const MAX_SPARE_BYTES = 1024 * 1024;

/** Writer of the last message. A new one would copy its bytes each time that its buffer doubles. */
let spare: protobuf.Writer | null = null;

function withWriter<T>(use: (writer: protobuf.Writer) => T): T {
  const writer = spare ?? protobuf.Writer.create();
  spare = null;
  const result = use(writer);
  if (writer.buf.length <= MAX_SPARE_BYTES) spare = writer.reset();
  return result;
}

const ENCODING = Symbol('encoding');

type Shared<T> = T & { [ENCODING]?: Uint8Array | null };

/**
 * Marks a nested message that many responses contain, or a list with which they end. It keeps its
 * bytes, and must not change.
 */
export function encodedOnce<T extends object>(message: T): T {
  (message as Shared<T>)[ENCODING] ??= null;
  return message;
}

/** Returns the bytes of a message, behind `reserved` bytes that the caller fills. */
export function encode<N extends MessageName>(name: N, message: MessageInit<N>, reserved = 0): Uint8Array {
  return withWriter((writer) => {
    for (let index = 0; index < reserved; index++) writer.bool(false);
    writeMessage(writer, layoutOf(name), message);
    return writer.finish();
  });
}

/** Like `encode`, but a last field of `encodedOnce` is a second part, which needs no copy. */
export function encodeInParts<N extends MessageName>(name: N, message: MessageInit<N>, reserved = 0): Uint8Array[] {
  const field = layoutOf(name).fields.at(-1);
  const list = field?.isRepeated ? ((message as Fields)[field.name] as Shared<unknown[]> | undefined) : undefined;
  if (list?.[ENCODING] === undefined) return [encode(name, message, reserved)];
  list[ENCODING] ??= encodeField(field!, list);
  return [encode(name, { ...message, [field!.name]: undefined }, reserved), list[ENCODING]];
}

/**
 * Decodes a message, and skips unknown fields. Throws an Error if the bytes are damaged.
 * `isRequest`: `MAX_LIST_ITEMS` applies.
 */
export function decode<N extends MessageName>(name: N, bytes: Uint8Array, isRequest = false): Message<N> {
  const reader = protobuf.Reader.create(bytes) as Reader;
  reader.itemsLeft = isRequest ? MAX_LIST_ITEMS : bytes.length;
  return readMessage(reader, layoutOf(name), 0) as Message<N>;
}

/** Returns the bytes of the items of a field. Fields in a row are a message. */
export function encodeField(field: Field, items: readonly unknown[]): Uint8Array {
  return withWriter((writer) => writeItems(writer, field, items).finish());
}

/** Returns the bytes that precede a message or bytes of this length in a field. */
export function encodeFieldHead(field: Field, length: number): Uint8Array {
  return protobuf.Writer.create().uint32(tagOf(field)).uint32(length).finish();
}

/** Reverses `encodeField`. */
export function decodeField(field: Field, bytes: Uint8Array): unknown[] {
  const reader = protobuf.Reader.create(bytes) as Reader;
  reader.itemsLeft = bytes.length;
  const items: unknown[] = [];
  while (reader.pos < reader.len) {
    reader.tag();
    items.push(readValue(reader, field, 0));
  }
  return items;
}

function tagOf(field: Field): number {
  return (field.number << 3) | wireTypeOf(field);
}

function wireTypeOf({ type }: Field): number {
  return type === 'bytes' || type === 'message' || type === 'string' ? DELIMITED : VARINT;
}

function writeMessage(writer: protobuf.Writer, { fields }: Layout, message: Readonly<Fields>): void {
  for (const field of fields) {
    const value = message[field.name];
    if (isOmitted(field, value)) continue;
    if (field.isRepeated) writeItems(writer, field, value as readonly unknown[]);
    else writeValue(writer.uint32(tagOf(field)), field, value);
  }
}

function writeItems(writer: protobuf.Writer, field: Field, items: readonly unknown[]): protobuf.Writer {
  const tag = tagOf(field);
  for (const item of items) writeValue(writer.uint32(tag), field, item);
  return writer;
}

function writeValue(writer: protobuf.Writer, field: Field, value: unknown): protobuf.Writer {
  switch (field.type) {
    case 'bytes':
      return writer.bytes(value as Uint8Array);
    case 'message':
      return writeNested(writer, nestedLayout(field), value as Fields);
    case 'int64':
    case 'uint64':
      return (value as number) >>> 0 === value ? writer.uint32(value) : writer.int64(value as number);
    case 'id':
    case 'uid':
      return writer.uint64(halvesOf(value as bigint));
    case 'bool':
      return writer.bool(value as boolean);
    case 'string':
      return writer.string(value as string);
    case 'enum':
      return writer.int32(typeof value === 'number' ? value : field.values.indexOf(value as string));
    case 'uint32':
      return writer.uint32(value as number);
  }
}

function writeNested(writer: protobuf.Writer, layout: Layout, message: Shared<Fields>): protobuf.Writer {
  const known = message[ENCODING];
  if (known !== undefined && known !== null) return writer.raw(known);
  const start = writer.pos;
  writeMessage(writer.fork(), layout, message);
  writer.ldelim();
  // Not from the pool of Node.js, where the bytes would keep all that shares their memory.
  if (known === null) message[ENCODING] = new Uint8Array(writer.buf.subarray(start, writer.pos));
  return writer;
}

/** Reads fields up to `reader.len`. */
function readMessage(reader: Reader, layout: Layout, depth: number): Fields {
  if (depth > MAX_DEPTH) throw new RangeError(`the message has more than ${MAX_DEPTH} levels`);
  // A spread of so many shapes takes four times as long.
  const message = Object.assign({}, layout.empty) as Fields;
  while (reader.pos < reader.len) {
    const tag = reader.tag();
    const wireType = tag & 7;
    const field = layout.byNumber[tag >>> 3];
    if (field === undefined) {
      reader.skipType(wireType, depth, tag >>> 3);
    } else if (wireType === wireTypeOf(field)) {
      setField(message, layout, field, readValue(reader, field, depth));
    } else if (wireType === DELIMITED && field.isRepeated) {
      const outerEnd = enterDelimited(reader);
      while (reader.pos < reader.len) setField(message, layout, field, readValue(reader, field, depth));
      reader.len = outerEnd;
    } else {
      throw new TypeError(`the field ${field.protoName} has the wrong wire type ${wireType}`);
    }
  }
  return message;
}

/** Narrows the reader to the length-delimited value at its position. Returns its former end. */
function enterDelimited(reader: protobuf.Reader): number {
  const outerEnd = reader.len;
  const end = reader.size() + reader.pos;
  if (end > outerEnd) throw new RangeError('a field is longer than its message');
  reader.len = end;
  return outerEnd;
}

function readValue(reader: Reader, field: Field, depth: number): unknown {
  if (field.isRepeated && --reader.itemsLeft < 0) throw etcdError('tooManyOperations');
  switch (field.type) {
    case 'bytes':
      return reader.bytes();
    case 'message': {
      const outerEnd = enterDelimited(reader);
      const message = readMessage(reader, nestedLayout(field), depth + 1);
      reader.len = outerEnd;
      return message;
    }
    case 'int64':
    case 'uint64': {
      const { low, high } = reader.int64();
      return (field.type === 'int64' ? high : high >>> 0) * 2 ** 32 + (low >>> 0);
    }
    case 'id':
    case 'uid':
      return bigintOf(reader.int64(), field.type === 'id');
    case 'bool':
      return reader.bool();
    case 'string':
      return reader.string();
    case 'enum': {
      const number = reader.int32();
      return field.values[number] ?? number;
    }
    case 'uint32':
      return reader.uint32();
  }
}

/** Converts between a bigint and its halves without arithmetic, which would allocate. */
const scratch = new DataView(new ArrayBuffer(8));

function halvesOf(value: bigint): protobuf.Long {
  scratch.setBigUint64(0, value);
  return { high: scratch.getInt32(0), low: scratch.getInt32(4), unsigned: true };
}

function bigintOf({ high, low }: protobuf.Long, isSigned: boolean): bigint {
  scratch.setInt32(0, high);
  scratch.setInt32(4, low);
  return isSigned ? scratch.getBigInt64(0) : scratch.getBigUint64(0);
}
