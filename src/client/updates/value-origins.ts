/** Pairs the parts of a stored value with those that a function has seen, and has returned. */
import { fieldOf, isObject, isSame, namesOf, type JsonObject } from './json-values.ts';

/** Number of objects among which a copy is sought. It keeps the work for a long list linear. */
const MAX_CANDIDATES = 32;

/** A part of the value as it is stored, and as the function has seen it. Both may be absent. */
export interface Origin {
  readonly stored?: unknown;
  readonly seen?: unknown;
}

/**
 * Finds the origin of each element of `result` that is not `traced`: by its value, by its id, or as
 * a changed copy, which only a list without marks needs.
 */
export function matchElements(
  elements: readonly Origin[],
  result: readonly unknown[],
  traced: readonly (Origin | undefined)[],
  isUnmarked: boolean,
): Origin[] {
  const taken = new Set(traced.map((origin) => origin?.seen));
  const free = new Set(elements.filter(({ seen }) => typeof seen !== 'object' || !seen || !taken.has(seen)));
  const byValue = new Map<string, Origin[]>();
  for (const element of [...free].toReversed()) {
    const text = JSON.stringify(element.seen);
    byValue.getOrInsert(text, []).push(element);
  }
  const origins = result.map((element, at) => traced[at] ?? byValue.get(JSON.stringify(element))?.pop());
  for (const each of origins) if (each !== undefined) free.delete(each);
  const open = new Set([...result.keys()].filter((at) => origins[at] === undefined));
  const pair = (at: number | undefined, element: Origin | undefined): void => {
    if (at === undefined || element === undefined || !free.delete(element)) return;
    origins[at] = element;
    open.delete(at);
  };
  // An object that was rebuilt has lost its mark. Only an id shows which one it was.
  const idName = idNameOf(elements);
  const idsOf = (list: readonly unknown[]): (string | undefined)[] =>
    list.map((each) => JSON.stringify(isObject(each) ? fieldOf(each, idName) : undefined));
  const before = uniquePositions(idsOf(elements.map(({ seen }) => seen)));
  const ids = idsOf(result);
  const after = uniquePositions(ids);
  // In a list without marks, changed copies come here too, and their first field may be a quantity.
  const isId = (at: number): boolean =>
    !isUnmarked || idName === 'id' || typeof fieldOf(result[at], idName) === 'string';
  for (const at of open) {
    const position = isObject(result[at]) ? (after.has(ids[at]) && isId(at) ? before.get(ids[at]) : undefined) : at;
    pair(at, position === undefined ? undefined : elements[position]);
  }
  // Here an origin only keeps a default unstored. A new object must store all its fields, so a copy
  // has the same id or name, and the same position unless all elements were replaced.
  if (isUnmarked && open.size <= free.size) {
    const isMapped = traced.every((origin) => origin === undefined);
    for (const [position, element] of elements.entries()) {
      if (!free.has(element) || !isObject(element.seen)) continue;
      const { seen } = element;
      // A number such as `productId` may be a name too, or a foreign key that all elements share.
      const names = Object.keys(seen);
      const text = names.find((name) => typeof seen[name] === 'string');
      const isUniqueId = /(?:_id|Id)$/u.test(idName) && before.size === elements.length;
      const fixed = names.filter(
        (name) => (name === idName && (name === 'id' || isUniqueId)) || (name === text && idName !== 'id'),
      );
      pair(findCopy(seen, fixed, result, isMapped ? open : [position].filter((at) => open.has(at))), element);
    }
  }
  return origins.map((found) => found ?? {});
}

/** Returns the stored fields of an object that the function has not seen. */
export function hiddenFields({ stored, seen }: Origin): [string, unknown][] {
  return isObject(stored) && isObject(seen)
    ? Object.entries(stored).filter(([name]) => !Object.hasOwn(seen, name))
    : [];
}

/** Whether a part has a transformed field, or an unknown one. A default is not stored data. */
export function hidesData({ stored, seen }: Origin, countsUnknown: boolean): boolean {
  if (stored === undefined) return false;
  if (seen === undefined) return countsUnknown;
  const hides = (name: string): boolean =>
    hidesData({ stored: fieldOf(stored, name), seen: fieldOf(seen, name) }, countsUnknown);
  return namesOf(stored, seen)?.some(hides) ?? !isSame(stored, seen);
}

/**
 * Returns the position of an object that differs from `seen` in one field, which is not `fixed`.
 */
function findCopy(
  seen: JsonObject,
  fixed: readonly string[],
  list: readonly unknown[],
  positions: Iterable<number>,
): number | undefined {
  let tried = 0;
  for (const at of positions) {
    const differs = (name: string): boolean => !isSame(fieldOf(list[at], name), fieldOf(seen, name));
    if (!fixed.some(differs) && namesOf(seen, list[at])?.filter(differs).length === 1) return at;
    if (++tried === MAX_CANDIDATES) break;
  }
  return undefined;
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

export function originAt({ stored, seen }: Origin, name: string): Origin {
  return {
    stored: isObject(stored) ? fieldOf(stored, name) : undefined,
    seen: isObject(seen) ? fieldOf(seen, name) : undefined,
  };
}

/**
 * Pairs the elements that the function has seen with the stored ones. A schema may sort or filter a
 * list, so they are compared by the fields whose values it has not changed.
 */
export function elementsOf({ stored, seen }: Origin): Origin[] {
  if (!Array.isArray(seen)) return [];
  const all: readonly unknown[] = Array.isArray(stored) ? stored : [];
  const textsOf = (list: readonly unknown[], names: readonly string[]): string[] =>
    list.map((element) => JSON.stringify(names.map((name) => fieldOf(element, name))));
  const pair = (names: readonly string[]): unknown[] => {
    const byText = new Map<string, unknown[]>();
    for (const [at, text] of [...textsOf(all, names).entries()].toReversed()) {
      byText.getOrInsert(text, []).push(all[at]);
    }
    return textsOf(seen, names).map((text) => byText.get(text)?.pop());
  };
  const kept = Object.keys(seen.find(isObject) ?? {}).filter((name) => !pair([name]).includes(undefined));
  const paired = kept.length > 0 || all.length === seen.length ? pair(kept) : [];
  return seen.map((element: unknown, at) => ({ stored: paired[at], seen: element }));
}
