/**
 * Applies a change to a JSON value, so that it changes only what its function has changed.
 *
 * A function sees the output of a schema, and not the stored value. An old release drops the field
 * `refunded`, and a transform turns 12 euros into 1200 cents. Storing `{ ...order, note }` would
 * erase the refund, and the next read would give 120000. So the result is compared with what the
 * function has seen, and only the difference is applied to the stored value: a three-way merge.
 *
 * The schema then reads the merged value. That fails for a schema that moves or invents data, for
 * example by renaming a field. The result itself is stored in that case, with the unknown fields.
 * If an untouched field would still read differently, the change is refused.
 *
 * With `replace`, the result is stored without the unknown fields, unless it is refused likewise.
 */
import { refuseLostData } from '../../base/stored-json.ts';
import { textOf, utf8 } from '../../base/utf8.ts';
import { warn } from '../../base/warning.ts';
import { KvorumError } from '../../errors.ts';
import { encoded, type Codec } from '../codec.ts';
import {
  comparableText,
  fieldOf,
  hasSchema,
  isExactNumber,
  isObject,
  isPlainData,
  isSame,
  isSameInAnyOrder,
  LONG_NUMBER,
  LONG_NUMBER_DIGITS,
  parseExactly,
  readingOf,
  type JsonObject,
} from './json-values.ts';
import { WatchedObject } from './watched-object.ts';

/** Number of objects among which a copy is sought. It keeps the work for a long list linear. */
const MAX_CANDIDATES = 32;

let hasWarned = false;

/** A part of the value as it is stored, and as the function has seen it. Both may be absent. */
interface Origin {
  readonly stored?: unknown;
  readonly seen?: unknown;
}

/** Parts of a result that the function has not touched: all of it, or some of its fields. */
type Untouched = true | Readonly<Record<string, unknown>> | readonly unknown[] | undefined;

interface Merged {
  readonly value: unknown;
  readonly untouched: Untouched;
}

export interface JsonChange {
  readonly key: string;
  readonly codec: Codec<unknown, never>;
  readonly change: (value: unknown) => unknown;
  readonly isReplacing?: boolean | undefined;
}

/** Calls the change with `value`, which is `before` decoded. Gives the bytes to store. */
export function changeJson(
  { key, codec, change, isReplacing = false }: JsonChange,
  before: Uint8Array | null,
  value: unknown,
): Uint8Array | null | Promise<Uint8Array> {
  const origin = before && originOf(codec, before, value);
  const merge = origin && new Merge(origin, isReplacing);
  const result = merge === null ? change(value) : merge.call(change, value);
  if (result === null) return null;
  if (!isPlainData(result)) refuseLostData(`the next value of ${JSON.stringify(key)}`, result);
  if (merge === null) return encoded(codec, result as never) as Promise<Uint8Array>;
  if (isReplacing || !isSame(result, origin!.seen)) return mergedBytes(key, codec, merge, result);
  if (!hasWarned) merge.of(origin!.seen).minimal();
  warnOfKept(key, [...merge.doubtfulNames]);
  return before;
}

async function mergedBytes(
  key: string,
  codec: Codec<unknown, never>,
  merge: Merge,
  result: unknown,
): Promise<Uint8Array> {
  const bytes = (await encoded(codec, result as never)) as Uint8Array;
  const next = await faithful(codec, merge.of(JSON.parse(textOf(bytes)!)));
  if (next === undefined) {
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `the update of ${JSON.stringify(key)} is refused, because the schema would then read a field differently that ` +
        'the change has not touched: let the schema accept its own output unchanged',
      { details: { key } },
    );
  }
  warnOfKept(
    key,
    [...merge.doubtfulNames].filter((name) => next.kept.has(name)),
  );
  return utf8(JSON.stringify(next.value));
}

/** Nothing tells a function that erases fields from one that does not know them. */
function warnOfKept(key: string, names: readonly string[]): void {
  if (names.length === 0 || hasWarned) return;
  hasWarned = true;
  warn(
    `the update of ${JSON.stringify(key)} has returned a new object, and keeps the stored fields that its schema ` +
      `does not know: ${JSON.stringify(names.slice(0, 5))}. To erase them, pass { replace: true }. ` +
      'To keep them without this warning, return { ...value }',
  );
}

/** Returns null if the function sees exactly what is stored. */
function originOf(codec: Codec<unknown, never>, before: Uint8Array, value: unknown): Origin | null {
  if (!hasSchema(codec) && before.length < LONG_NUMBER_DIGITS) return null;
  const text = textOf(before)!;
  if (!hasSchema(codec) && !LONG_NUMBER.test(text)) return null;
  const seen = comparableText(value);
  return seen === text ? null : { stored: parseExactly(text), seen: JSON.parse(seen) };
}

/**
 * Resolves with the value to store and the names of its unknown fields, or with undefined if each
 * candidate changes too much.
 */
async function faithful(
  codec: Codec<unknown, never>,
  merge: Merge,
): Promise<{ readonly value: unknown; readonly kept: ReadonlySet<string> } | undefined> {
  const { result, isReplacing, hiddenNames } = merge;
  const { value, untouched } = merge.minimal();
  const [alone, merged] = [await readingOf(codec, result), await readingOf(codec, value)];
  const parts = { result, value, untouched, alone, merged };
  if (!isReplacing && readsAsMeant(parts)) return { value, kept: hiddenNames };
  if (!keepsUntouched(parts)) return undefined;
  const readsAlike = async (candidate: unknown): Promise<boolean> =>
    readsAsMeant({ result, value: candidate, untouched: undefined, alone, merged: await readingOf(codec, candidate) });
  // A field that changes the reading is no unknown one: the schema has put it somewhere else.
  const kept = new Set<string>();
  for (const name of isReplacing ? [] : hiddenNames) {
    if (await readsAlike(merge.whole(new Set([...kept, name])))) kept.add(name);
    else if (!(await readsAlike(result))) return undefined;
  }
  return { value: merge.whole(kept), kept };
}

/** The same part of five values. `alone` is the reading of `result`, `merged` that of `value`. */
interface Parts {
  readonly result: unknown;
  readonly value: unknown;
  readonly untouched: Untouched;
  readonly alone: unknown;
  readonly merged: unknown;
}

/**
 * Whether each part of the merged value reads as the function has seen it, if it is untouched, or
 * as in the result alone. A part that the schema computes, such as a sum, may therefore follow.
 */
function readsAsMeant(parts: Parts): boolean {
  const { result, value, untouched, alone, merged } = parts;
  if (isSame(merged, alone) || (untouched === true && isSame(merged, result))) return true;
  // A default may be random.
  if (result === undefined && value === undefined) return alone !== undefined && merged !== undefined;
  return namesOf(alone, merged)?.every((name) => readsAsMeant(partsAt(parts, name))) ?? false;
}

/** Whether the result alone reads as the function has seen it, wherever that is untouched. */
function keepsUntouched(parts: Parts): boolean {
  const { result, untouched, alone, merged } = parts;
  if (untouched === undefined || isSame(alone, result) || isSame(alone, merged)) return true;
  return namesOf(alone, result)?.every((name) => keepsUntouched(partsAt(parts, name))) ?? untouched !== true;
}

function partsAt({ result, value, untouched, alone, merged }: Parts, name: string): Parts {
  return {
    result: fieldOf(result, name),
    value: fieldOf(value, name),
    untouched: untouched === true || (fieldOf(untouched, name) as Untouched),
    alone: fieldOf(alone, name),
    merged: fieldOf(merged, name),
  };
}

/** Returns the fields of two objects, or the indexes of two equally long lists. Otherwise null. */
function namesOf(one: unknown, other: unknown): string[] | null {
  if (isObject(one) && isObject(other)) return [...new Set([...Object.keys(one), ...Object.keys(other)])];
  return Array.isArray(one) && Array.isArray(other) && one.length === other.length ? Object.keys(one) : null;
}

/** Merges the result of one call of a function into the stored value. */
class Merge {
  /** Names of the stored fields that the function has not seen. `minimal` collects them. */
  readonly hiddenNames = new Set<string>();
  /** Those of them whose object in the result is not known to be a copy of the seen object. */
  readonly doubtfulNames = new Set<string>();
  readonly isReplacing: boolean;
  /** The result as JSON. */
  result: unknown;
  readonly #origin: Origin;
  /** Property with the origin of a list's element. `{ ...item }` copies it, and JSON does not. */
  readonly #mark = Symbol('stored element');
  /** Origins of the elements of lists that the function has got. */
  readonly #origins = new Map<unknown, Origin>();
  /** Objects that the function has got, by `Origin.seen`. */
  readonly #given = new Map<unknown, Pick<WatchedObject, 'wasCopied' | 'wasRead'> & { readonly value: unknown }>();
  readonly #call = { isRunning: true };
  #returned: unknown;

  constructor(origin: Origin, isReplacing: boolean) {
    this.#origin = origin;
    this.isReplacing = isReplacing;
  }

  /** Calls the function, and returns its result. */
  call(change: JsonChange['change'], value: unknown): unknown {
    this.#returned = change(this.#traced(value, this.#origin));
    this.#call.isRunning = false;
    return this.#returned;
  }

  /**
   * Returns the value for the function. The function may filter, sort and copy the elements of a
   * list, so they are traced. A mark makes an element unequal to the same element from `get`, so an
   * element gets one only if it would otherwise lose stored data.
   */
  #traced(value: unknown, origin: Origin, isElement = false): unknown {
    if (typeof value !== 'object' || value === null) return value;
    if (!isElement && isSameInAnyOrder(origin.stored, origin.seen)) return value;
    if (Array.isArray(value)) {
      const origins = elementsOf(origin);
      return value.map((element, at) => this.#traced(element, origins[at] ?? {}, true));
    }
    if (!isObject(value)) {
      this.#given.set(origin.seen, { value, wasCopied: false, wasRead: false });
      return value;
    }
    const fields = Object.entries(value).map(
      ([name, field]) => [name, this.#traced(field, originAt(origin, name))] as const,
    );
    if (!isElement && hiddenFields(origin).length === 0) return Object.fromEntries(fields);
    const watched = new WatchedObject(fields, this.#call);
    this.#given.set(origin.seen, watched);
    if (isElement) this.#origins.set(watched.value, origin);
    if (isElement && hidesData(origin, !this.isReplacing)) watched.value[this.#mark] = origin;
    return watched.value;
  }

  of(result: unknown): this {
    this.result = result;
    return this;
  }

  /** Returns the stored value with the differences of the result. */
  minimal(): Merged {
    // Untouched parts have hidden fields too.
    this.whole(new Set());
    return this.#merge(this.#returned, this.result, this.#origin, null);
  }

  /** Returns the result, with the hidden fields of these names. */
  whole(names: ReadonlySet<string>): unknown {
    return this.#merge(this.#returned, this.result, this.#origin, names).value;
  }

  #merge(returned: unknown, result: unknown, origin: Origin, names: ReadonlySet<string> | null): Merged {
    const { stored, seen } = origin;
    if ((names === null || isExactNumber(stored)) && isSame(result, seen)) return { value: stored, untouched: true };
    if (Array.isArray(result)) {
      const origins = this.#match(returned, result, origin);
      const parts = result.map((element, at) => this.#merge(fieldOf(returned, at), element, origins[at]!, names));
      return { value: parts.map(({ value }) => value), untouched: parts.map(({ untouched }) => untouched) };
    }
    if (!isObject(result)) return { value: result, untouched: undefined };
    const parts = Object.entries(result).map(
      ([name, field]) => [name, this.#merge(fieldOf(returned, name), field, originAt(origin, name), names)] as const,
    );
    const fields = parts.map(([name, { value }]) => [name, value]);
    const given = this.#given.get(seen);
    for (const [name, field] of hiddenFields(origin)) {
      if (Object.hasOwn(result, name)) continue;
      this.hiddenNames.add(name);
      const isMarked = (returned as Record<symbol, unknown> | undefined)?.[this.#mark] !== undefined;
      if (given?.wasCopied === false && given.value !== returned && !isMarked) this.doubtfulNames.add(name);
      if (names?.has(name) !== false) fields.push([name, field]);
    }
    return {
      value: Object.fromEntries(fields),
      untouched: Object.fromEntries(parts.map(([name, { untouched }]) => [name, untouched])),
    };
  }

  /**
   * Finds the origin of each element of a list: by its identity or mark, by its value, by its id,
   * or as the copy of an element without a mark.
   */
  #match(returned: unknown, result: readonly unknown[], origin: Origin): Origin[] {
    const marks = result.map((_, at) => {
      const element = fieldOf(returned, at) as Record<symbol, Origin> | undefined;
      return this.#origins.get(element) ?? element?.[this.#mark];
    });
    const elements = elementsOf(origin);
    const taken = new Set(marks.map((mark) => mark?.seen));
    const free = new Set(elements.filter(({ seen }) => typeof seen !== 'object' || !seen || !taken.has(seen)));
    const byValue = new Map<string, Origin[]>();
    const wasRead = ({ seen }: Origin): boolean => this.#given.get(seen)?.wasRead === true;
    for (const element of [...[...free].filter(wasRead), ...[...free].filter((each) => !wasRead(each))].toReversed()) {
      const text = JSON.stringify(element.seen);
      (byValue.get(text) ?? byValue.set(text, []).get(text)!).push(element);
    }
    const origins = result.map((element, at) => marks[at] ?? byValue.get(JSON.stringify(element))?.pop());
    for (const each of origins) if (each !== undefined) free.delete(each);
    // An object that was rebuilt has lost its mark. Only an id shows which one it was.
    const idName = idNameOf(elements);
    const idsOf = (list: readonly unknown[]): (string | undefined)[] =>
      list.map((each) => JSON.stringify(isObject(each) ? fieldOf(each, idName) : undefined));
    const before = uniquePositions(idsOf(elements.map(({ seen }) => seen)));
    const ids = idsOf(result);
    const after = uniquePositions(ids);
    const unmatched = new Set<number>();
    for (const [at, found] of origins.entries()) {
      if (found !== undefined) continue;
      const position = isObject(result[at]) ? (after.has(ids[at]) ? before.get(ids[at]) : undefined) : at;
      const there = position === undefined ? undefined : elements[position];
      if (there !== undefined && free.delete(there)) origins[at] = there;
      else if (isObject(result[at])) unmatched.add(at);
    }
    // Such an origin only decides whether an untouched default is stored.
    for (const element of free) {
      const at = wasRead(element) && !hidesData(element, true) ? mostAlike(element.seen, result, unmatched) : undefined;
      if (at !== undefined && unmatched.delete(at)) origins[at] = element;
    }
    return origins.map((found) => found ?? {});
  }
}

/** Returns the stored fields of an object that the function has not seen. */
function hiddenFields({ stored, seen }: Origin): [string, unknown][] {
  return isObject(stored) && isObject(seen)
    ? Object.entries(stored).filter(([name]) => !Object.hasOwn(seen, name))
    : [];
}

/** Whether a part has a transformed field, or an unknown one. A default is not stored data. */
function hidesData({ stored, seen }: Origin, countsUnknown: boolean): boolean {
  if (stored === undefined) return false;
  if (seen === undefined) return countsUnknown;
  const hides = (name: string): boolean =>
    hidesData({ stored: fieldOf(stored, name), seen: fieldOf(seen, name) }, countsUnknown);
  return namesOf(stored, seen)?.some(hides) ?? !isSame(stored, seen);
}

/** Returns the position whose object has the most fields in common with `seen`. */
function mostAlike(seen: unknown, list: readonly unknown[], positions: Iterable<number>): number | undefined {
  const fields = Object.entries(seen as JsonObject);
  let best: { readonly at?: number; readonly common: number } = { common: -1 };
  let tried = 0;
  for (const at of positions) {
    const common = fields.filter(([name, field]) => isSame(fieldOf(list[at], name), field)).length;
    if (common > best.common) best = { at, common };
    if (++tried === MAX_CANDIDATES) break;
  }
  return best.at;
}

/** Returns the field that identifies the objects of a list: `id`, or else their first one. */
function idNameOf(elements: readonly Origin[]): string {
  const names = Object.keys(elements.map(({ seen }) => seen).find(isObject) ?? {});
  return names.includes('id') ? 'id' : (names[0] ?? '');
}

/** Returns the position of each text that occurs once. */
function uniquePositions(texts: readonly (string | undefined)[]): ReadonlyMap<string | undefined, number> {
  const positions = new Map<string | undefined, number>();
  const repeated = new Set<string | undefined>([undefined]);
  for (const [at, text] of texts.entries()) {
    if (positions.delete(text)) repeated.add(text);
    else if (!repeated.has(text)) positions.set(text, at);
  }
  return positions;
}

function originAt({ stored, seen }: Origin, name: string): Origin {
  return {
    stored: isObject(stored) ? fieldOf(stored, name) : undefined,
    seen: isObject(seen) ? fieldOf(seen, name) : undefined,
  };
}

/**
 * Pairs the elements that the function has seen with the stored ones. A schema may sort or filter a
 * list, so they are compared by the fields whose values it has not changed.
 */
function elementsOf({ stored, seen }: Origin): Origin[] {
  if (!Array.isArray(seen)) return [];
  const all: readonly unknown[] = Array.isArray(stored) ? stored : [];
  const textsOf = (list: readonly unknown[], names: readonly string[]): string[] =>
    list.map((element) => JSON.stringify(names.map((name) => fieldOf(element, name))));
  const pair = (names: readonly string[]): unknown[] => {
    const byText = new Map<string, unknown[]>();
    for (const [at, text] of [...textsOf(all, names).entries()].toReversed()) {
      (byText.get(text) ?? byText.set(text, []).get(text)!).push(all[at]);
    }
    return textsOf(seen, names).map((text) => byText.get(text)?.pop());
  };
  const kept = Object.keys(seen.find(isObject) ?? {}).filter((name) => !pair([name]).includes(undefined));
  const paired = kept.length > 0 || all.length === seen.length ? pair(kept) : [];
  return seen.map((element: unknown, at) => ({ stored: paired[at], seen: element }));
}
