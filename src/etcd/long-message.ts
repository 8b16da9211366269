/**
 * Encodes large responses in steps, as protobuf or JSON. A million keys in one step would stop the
 * event loop for longer than an election timeout, and their text would exceed the longest string.
 *
 * A long message has a LongList in the place of each large repeated field. Its items are converted
 * part by part, and large values are sent from the memory in which they were read.
 */
import { Buffer } from 'node:buffer';

import type { BlockWriter } from '../base/block-writer.ts';
import { budgetOf, type Hold } from '../base/budget.ts';
import { STEP_WEIGHT, type Pace } from '../base/outflow.ts';
import { decodeField, encodeField, encodeFieldHead } from './codec.ts';
import { toJsonValue } from './gateway/json.ts';
import { isOmitted, layoutOf, nestedLayout, type Field, type Fields, type Layout } from './layout.ts';
import type { MessageInit, MessageName } from './messages.ts';

/** Size from which a value is sent as a chunk of its own, without a copy. */
export const OWN_CHUNK_BYTES = 8 * 1024;

/** Some items of a list, at least one. */
export class ListPart<T> {
  readonly weight: number;
  #items: (() => readonly T[]) | null;
  readonly #isShared: boolean;
  #chunks: readonly Uint8Array[] | null = null;
  #json: Uint8Array | null = null;

  /** `isShared`: several responses send the part, so it keeps its items and all its encodings. */
  constructor(weight: number, items: (() => readonly T[]) | null, isShared = false) {
    this.weight = weight;
    this.#items = items;
    this.#isShared = isShared;
  }

  /** Returns a part whose items are in protobuf already, each with the tag of its field. */
  static packed<T>(weight: number, chunks: readonly Uint8Array[]): ListPart<T> {
    const part = new ListPart<T>(weight, null);
    part.#chunks = chunks;
    return part;
  }

  /** Returns the items in protobuf, each with the tag of the field. */
  protobuf(field: Field): readonly Uint8Array[] {
    this.#chunks ??= chunksOf(field, this.#items!());
    if (!this.#isShared) this.#items = null;
    return this.#chunks;
  }

  /** Returns the items in JSON, with commas between them. */
  json(field: Field): Uint8Array {
    if (this.#json !== null) return this.#json;
    const items = this.#items?.() ?? decodeField(field, Buffer.concat(this.#chunks!));
    const json = Buffer.from(JSON.stringify(items.map((item) => toJsonValue(field, item)))).subarray(1, -1);
    if (this.#isShared) this.#json = json;
    return json;
  }
}

/** Value of a repeated field with at least one item. Each pass yields the same items. */
export interface LongList<T> {
  parts(pace: Pace): AsyncIterable<ListPart<T>>;
}

/** Message to encode whose repeated fields may be LongLists. */
export type LongMessage<N extends MessageName> = {
  readonly [F in keyof MessageInit<N>]: LongField<MessageInit<N>[F]>;
};

type LongField<V> = V extends Uint8Array
  ? V
  : V extends readonly (infer Item)[]
    ? readonly LongField<Item>[] | LongList<Item>
    : V extends object
      ? { readonly [F in keyof V]: LongField<V[F]> }
      : V;

/** Only response of a call, with the memory that it takes until the client has read it. */
export class LongResponse {
  readonly message: object;
  readonly hold: Hold;
  /** Memory of the packed parts; null if there are none. */
  readonly blocks: BlockWriter | null;

  constructor(message: object, hold: Hold, blocks: BlockWriter | null = null) {
    this.message = message;
    this.hold = hold;
    this.blocks = blocks;
  }
}

/** Returns the value of a repeated field. */
export type ListMaker = <S, T>(
  sources: readonly S[],
  weigh: (source: S) => number,
  convert: (source: S) => T,
) => readonly T[] | LongList<T>;

/**
 * Returns the response that `build` describes: a plain message if its sources weigh at most one
 * step, and else a LongResponse that holds this weight. A handler returns it without a wait.
 */
export function responseOf<N extends MessageName>(
  node: object,
  weight: number,
  build: (listOf: ListMaker) => LongMessage<N>,
): MessageInit<N> | LongResponse {
  if (weight <= STEP_WEIGHT) {
    const plain: unknown = build(plainList);
    return plain as MessageInit<N>;
  }
  const message = build((sources, weigh, convert) => longList(partsOf(sources, weigh, convert)));
  return new LongResponse(message, budgetOf(node).hold(weight));
}

const plainList: ListMaker = (sources, _, convert) => sources.map((source) => convert(source));

/** Cuts items into parts of up to one step. */
export function* partsOf<S, T>(
  sources: readonly S[],
  weigh: (source: S) => number,
  convert: (source: S) => T,
): Iterable<ListPart<T>> {
  for (const { weight, slice } of stepsOf(sources, weigh)) yield partOf(weight, slice, convert);
}

/** Cuts sources into slices of up to one step. */
export function* stepsOf<S>(
  sources: readonly S[],
  weigh: (source: S) => number,
): Iterable<{ readonly weight: number; readonly slice: readonly S[] }> {
  for (let from = 0, end = 0; from < sources.length; from = end) {
    let weight = weigh(sources[end++]!);
    for (; end < sources.length && weight + weigh(sources[end]!) <= STEP_WEIGHT; end++) weight += weigh(sources[end]!);
    yield { weight, slice: sources.slice(from, end) };
  }
}

/** A function of its own, so that the part keeps only its slice of the sources. */
function partOf<S, T>(weight: number, slice: readonly S[], convert: (source: S) => T): ListPart<T> {
  return new ListPart(weight, () => slice.map((source) => convert(source)));
}

export function longList<T>(given: Iterable<ListPart<T>>): readonly T[] | LongList<T> {
  const parts = [...given];
  return parts.length === 0 ? [] : { parts: (pace) => pacedParts(parts, pace) };
}

/**
 * Not a closure: each generator function has a hidden class in the old generation, which would keep
 * the parts until a full collection.
 */
async function* pacedParts<T>(parts: readonly ListPart<T>[], pace: Pace): AsyncIterable<ListPart<T>> {
  for (const part of parts) {
    await pace.spend(part.weight);
    yield part;
  }
}

function isLongList(value: unknown): value is LongList<unknown> {
  return typeof value === 'object' && value !== null && 'parts' in value;
}

/** True if a value has a LongList or large bytes, at any depth. */
function isLong(field: Field, value: unknown): boolean {
  if (field.isRepeated && isLongList(value)) return true;
  if (Array.isArray(value)) return value.some((item) => isLong(field, item));
  if (field.type === 'bytes') return (value as Uint8Array).length >= OWN_CHUNK_BYTES;
  if (field.type !== 'message') return false;
  for (const inner of nestedLayout(field).fields) {
    if (inner.type !== 'bytes' && inner.type !== 'message') continue;
    const innerValue = (value as Fields)[inner.name];
    if (innerValue !== undefined && isLong(inner, innerValue)) return true;
  }
  return false;
}

// Protobuf.

interface ListPiece {
  readonly field: Field;
  readonly list: LongList<unknown>;
}

/** Pieces of a message, and the length of all of them. */
class Plan {
  readonly pieces: (Uint8Array | ListPiece)[] = [];
  length = 0;
  readonly #listLengths: ReadonlyMap<unknown, number> | null;

  constructor(listLengths: ReadonlyMap<unknown, number> | null) {
    this.#listLengths = listLengths;
  }

  addMessage({ fields }: Layout, message: Readonly<Fields>): void {
    for (const field of fields) {
      const value = message[field.name];
      if (isLongList(value)) {
        this.pieces.push({ field, list: value });
        this.length += this.#listLengths!.get(value)!;
      } else if (!isOmitted(field, value)) {
        this.addItems(field, field.isRepeated ? (value as readonly unknown[]) : [value]);
      }
    }
  }

  addItems(field: Field, items: readonly unknown[]): void {
    let from = 0;
    for (let at = 0; at <= items.length; at++) {
      if (at < items.length && !isLong(field, items[at])) continue;
      if (at > from) this.#add(encodeField(field, items.slice(from, at)));
      if (at < items.length) this.#addLong(field, items[at]);
      from = at + 1;
    }
  }

  #addLong(field: Field, value: unknown): void {
    const { pieces, length: before } = this;
    const place = pieces.push(NO_BYTES) - 1;
    if (field.type === 'bytes') this.#add(value as Uint8Array);
    else this.addMessage(nestedLayout(field), value as Fields);
    const head = encodeFieldHead(field, this.length - before);
    pieces[place] = head;
    this.length += head.length;
  }

  #add(bytes: Uint8Array): void {
    this.pieces.push(bytes);
    this.length += bytes.length;
  }
}

const NO_BYTES = new Uint8Array(0);

function chunksOf(field: Field, items: readonly unknown[]): readonly Uint8Array[] {
  const plan = new Plan(null);
  plan.addItems(field, items);
  return joinSmall(plan.pieces as Uint8Array[]);
}

/** Joins each run of small chunks, because every chunk is an object and a write. */
function joinSmall(chunks: readonly Uint8Array[]): Uint8Array[] {
  const joined: Uint8Array[] = [];
  let from = 0;
  for (let at = 0; at <= chunks.length; at++) {
    if (at < chunks.length && chunks[at]!.length < OWN_CHUNK_BYTES) continue;
    if (at > from) joined.push(at === from + 1 ? chunks[from]! : Buffer.concat(chunks.slice(from, at)));
    if (at < chunks.length) joined.push(chunks[at]!);
    from = at + 1;
  }
  return joined;
}

export function lengthOf(chunks: readonly Uint8Array[]): number {
  return chunks.reduce((sum, { length }) => sum + length, 0);
}

function* listsOf({ fields }: Layout, message: Readonly<Fields>): Iterable<ListPiece> {
  for (const field of fields) {
    const value = message[field.name];
    if (isLongList(value)) yield { field, list: value };
    else if (field.type === 'message' && value !== undefined) {
      for (const item of field.isRepeated ? (value as Fields[]) : [value as Fields]) {
        yield* listsOf(nestedLayout(field), item);
      }
    }
  }
}

/**
 * Yields the chunks of a message, behind the head that `headOf` makes for its length. It goes
 * through the lists twice, because each message begins with its length.
 */
export async function* protobufOf(
  name: MessageName,
  message: object,
  pace: Pace,
  headOf: (length: number) => Uint8Array,
): AsyncIterable<readonly Uint8Array[]> {
  const lengths = new Map<unknown, number>();
  for (const { field, list } of listsOf(layoutOf(name), message as Fields)) {
    let length = 0;
    for await (const part of list.parts(pace)) length += lengthOf(part.protobuf(field));
    lengths.set(list, length);
  }
  const plan = new Plan(lengths);
  plan.addMessage(layoutOf(name), message as Fields);
  const lastList = plan.pieces.findLast((piece) => !(piece instanceof Uint8Array));
  let chunks = [headOf(plan.length)];
  for (const piece of plan.pieces) {
    if (piece instanceof Uint8Array) {
      chunks.push(piece);
      continue;
    }
    let left = lengths.get(piece.list)!;
    for await (const part of piece.list.parts(pace)) {
      const encoded = part.protobuf(piece.field);
      chunks = [...joinSmall(chunks), ...encoded];
      left -= lengthOf(encoded);
      // The last part leaves with the rest, so that no deadline can cut a message of one part.
      if (piece === lastList && left === 0) break;
      yield chunks;
      chunks = [];
    }
  }
  if (chunks.length > 0) yield joinSmall(chunks);
}

// JSON.

/** Yields the chunks of the JSON of a message, between two texts. */
export async function* jsonOf(
  name: MessageName,
  message: object,
  pace: Pace,
  [before, after]: readonly [string, string],
): AsyncIterable<readonly Uint8Array[]> {
  let text = before;
  // A part waits for what follows it, so that a message with one part is one step.
  let chunks: Uint8Array[] = [];
  for (const piece of jsonPieces(layoutOf(name), message as Fields)) {
    if (typeof piece !== 'string') {
      for await (const part of piece.list.parts(pace)) {
        const next = [Buffer.from(text), part.json(piece.field)];
        if (chunks.length > 0) yield chunks;
        [chunks, text] = [next, ','];
      }
      text = '';
    } else if ((text += piece).length >= STEP_WEIGHT) {
      yield [...chunks, Buffer.from(text)];
      [chunks, text] = [[], ''];
      await pace.spend(STEP_WEIGHT);
    }
  }
  yield [...chunks, Buffer.from(text + after)];
}

function* jsonPieces({ fields }: Layout, message: Readonly<Fields>): Iterable<string | ListPiece> {
  let comma = '';
  yield '{';
  for (const field of fields) {
    const value = message[field.name];
    if (!isLongList(value) && isOmitted(field, value)) continue;
    yield `${comma}"${field.protoName}":${field.isRepeated ? '[' : ''}`;
    comma = ',';
    if (isLongList(value)) yield { field, list: value };
    else {
      for (const [at, item] of (field.isRepeated ? (value as readonly unknown[]) : [value]).entries()) {
        if (at > 0) yield ',';
        if (field.type === 'message' && isLong(field, item)) yield* jsonPieces(nestedLayout(field), item as Fields);
        else yield JSON.stringify(toJsonValue(field, item));
      }
    }
    if (field.isRepeated) yield ']';
  }
  yield '}';
}
