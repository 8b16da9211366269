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
import { invalid } from '../../errors.ts';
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
  namesOf,
  parseExactly,
  readingOf,
} from './json-values.ts';
import { elementsOf, hiddenFields, hidesData, matchElements, originAt, type Origin } from './value-origins.ts';

/** The usual ways to copy an object, also after a compiler. They decide only about a warning. */
const COPYING = /\.\.\.|spread|clone|assign/iu;

let hasWarned = false;

/** Parts of a result that the function has not touched: all of it, or some of its fields. */
type Untouched = true | Readonly<Record<string, unknown>> | readonly unknown[] | undefined;

interface StoredList {
  readonly elements: readonly Origin[];
  readonly hasMarks: boolean;
}

interface Merged {
  readonly value: unknown;
  readonly untouched: Untouched;
}

export interface JsonChange {
  readonly key: string;
  readonly codec: Codec<unknown, never>;
  readonly change: (value: unknown) => unknown;
  /** The option of `update`. */
  readonly replace?: boolean | undefined;
  /** The user's function, which `change` calls. */
  readonly original?: object | null | undefined;
}

/** Calls the change with `value`, which is `before` decoded. Gives the bytes to store. */
export function changeJson(
  request: JsonChange,
  before: Uint8Array | null,
  value: unknown,
): Uint8Array | null | Promise<Uint8Array | null> {
  const origin = before && originOf(request.codec, before, value);
  if (origin !== null) return changeMerging(request, before!, value, origin);
  const result = resultOf(request, value);
  return result === null ? null : (encoded(request.codec, result as never) as Promise<Uint8Array>);
}

/** Returns the JSON `after`, with the text of `before` for the numbers that have not changed. */
export function withStoredParts(before: string, after: string): string {
  const merge = new Merge({ stored: parseExactly(before), seen: JSON.parse(before) }, false, true);
  const result: unknown = JSON.parse(after);
  return JSON.stringify(merge.of(result, result).minimal().value);
}

function resultOf({ key, change }: JsonChange, value: unknown): unknown {
  const result = change(value);
  if (!isPlainData(result)) refuseLostData(`the next value of ${JSON.stringify(key)}`, result);
  return result;
}

async function changeMerging(
  request: JsonChange,
  before: Uint8Array,
  value: unknown,
  origin: Origin,
): Promise<Uint8Array | null> {
  const { key, codec, replace = false } = request;
  const { stored, seen } = origin;
  const isStable = isSameInAnyOrder(stored, seen) || isSame(await readingOf(codec, seen), seen);
  const merge = new Merge(origin, replace, isStable);
  const result = resultOf(request, merge.traced(value));
  if (result === null) return null;
  if (!replace && isSame(result, seen)) {
    if (!hasWarned) warnOfKept(request, merge.of(result, seen), null);
    return before;
  }
  const bytes = (await encoded(codec, result as never)) as Uint8Array;
  const next = await faithful(codec, merge.of(result, JSON.parse(textOf(bytes)!)));
  if (next === undefined) {
    throw invalid(
      `the update of ${JSON.stringify(key)} is refused, because the schema would then read a field differently that ` +
        'the change has not touched: let the schema accept its own output unchanged',
      { details: { key } },
    );
  }
  warnOfKept(request, merge, next.kept);
  return utf8(JSON.stringify(next.value));
}

/**
 * Warns of unknown fields that stay in an object which is not known to be a copy. A mark would tell
 * each copy, but `isDeepStrictEqual` sees it. So an object also counts as a copy if it has all its
 * former fields, and the function contains a spread or a clone. `kept` is null for all fields.
 */
function warnOfKept(request: JsonChange, merge: Merge, kept: ReadonlySet<string> | null): void {
  const { key, change, replace, original } = request;
  if (hasWarned || replace !== undefined) return;
  if (kept === null) merge.minimal();
  const copies = (): boolean => COPYING.test(Function.prototype.toString.call(original ?? change));
  const names = [...merge.doubts].filter(([name, isAlike]) => kept?.has(name) !== false && !(isAlike && copies()));
  if (names.length === 0) return;
  hasWarned = true;
  warn(
    `the update of ${JSON.stringify(key)} has returned a new object, and keeps the stored fields that its schema ` +
      `does not know: ${JSON.stringify(names.slice(0, 5).map(([name]) => name))}. To erase them, pass ` +
      '{ replace: true }. To keep them without this warning, pass { replace: false }',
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

/** Merges the result of one call of a function into the stored value. */
class Merge {
  /** Names of the stored fields that the function has not seen. `minimal` collects them. */
  readonly hiddenNames = new Set<string>();
  /** Hidden names in a new object. True if that object has all the fields of the old one. */
  readonly doubts = new Map<string, boolean>();
  readonly isReplacing: boolean;
  /** The result as JSON. */
  result: unknown;
  readonly #origin: Origin;
  readonly #isStable: boolean;
  /** Property with the origin of a list's element. `{ ...item }` copies it, and JSON does not. */
  readonly #mark = Symbol('stored element');
  /** Origins of the elements of lists that the function has got. */
  readonly #origins = new Map<unknown, Origin>();
  /** Its other objects. If one is put into a list, it is a new element, or replaces one by id. */
  readonly #given = new Set<unknown>();
  /** By `Origin.seen`. */
  readonly #lists = new Map<unknown, StoredList>();
  #returned: unknown;

  /**
   * `isStable`: the schema reads its own output unchanged, so a stored default would do no harm.
   */
  constructor(origin: Origin, isReplacing: boolean, isStable: boolean) {
    this.#origin = origin;
    this.isReplacing = isReplacing;
    this.#isStable = isStable;
  }

  /** Returns the value for the function, which may filter, sort and copy the elements of a list. */
  traced(value: unknown, origin = this.#origin): unknown {
    if (typeof value !== 'object' || value === null || isSameInAnyOrder(origin.stored, origin.seen)) return value;
    if (Array.isArray(value)) {
      const { elements: origins, hasMarks } = this.#listOf(origin);
      return value.map((element, at) => {
        const copy = this.traced(element, origins[at] ?? {});
        if (!isObject(copy)) return copy;
        const given = hasMarks ? { ...copy, [this.#mark]: origins[at] } : { ...copy };
        this.#origins.set(given, origins[at] ?? {});
        return given;
      });
    }
    const given = isObject(value)
      ? Object.fromEntries(
          Object.entries(value).map(([name, field]) => [name, this.traced(field, originAt(origin, name))]),
        )
      : value;
    this.#given.add(given);
    return given;
  }

  /**
   * A mark makes an element unequal to the same element from `get`, so only a list with hidden data
   * has marks. All its elements get one. Otherwise the copy of a plain element could be taken for a
   * dropped element, and get the hidden data of that.
   */
  #listOf(origin: Origin): StoredList {
    const known = this.#lists.get(origin.seen);
    if (known !== undefined) return known;
    const elements = elementsOf(origin);
    const list = { elements, hasMarks: !this.#isStable || elements.some((each) => hidesData(each, !this.isReplacing)) };
    this.#lists.set(origin.seen, list);
    return list;
  }

  of(returned: unknown, result: unknown): this {
    this.#returned = returned;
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
    for (const [name, field] of hiddenFields(origin)) {
      if (Object.hasOwn(result, name)) continue;
      this.hiddenNames.add(name);
      if (!this.#given.has(returned) && this.#originOf(returned) === undefined && this.doubts.get(name) !== false) {
        this.doubts.set(
          name,
          Object.keys(seen as object).every((each) => Object.hasOwn(result, each)),
        );
      }
      if (names?.has(name) !== false) fields.push([name, field]);
    }
    return {
      value: Object.fromEntries(fields),
      untouched: Object.fromEntries(parts.map(([name, { untouched }]) => [name, untouched])),
    };
  }

  #match(returned: unknown, result: readonly unknown[], origin: Origin): Origin[] {
    const { elements, hasMarks } = this.#listOf(origin);
    const traced = result.map((_, at) => this.#originOf(fieldOf(returned, at)));
    return matchElements(elements, result, traced, !hasMarks);
  }

  /** Returns the origin of an element that the function has got, or of a copy with its mark. */
  #originOf(returned: unknown): Origin | undefined {
    return this.#origins.get(returned) ?? (returned as Record<symbol, Origin> | undefined)?.[this.#mark];
  }
}
