/**
 * Sorts versions by key, then by age, to build the index at a start. Half a million random keys
 * take 0.1 s, against 0.45 s with a comparator.
 *
 * A typed array of numbers is sorted without callbacks. So the next four symbols of each key, and
 * the position of the entry, are combined into one number. Entries with the same symbols are sorted
 * further by the symbols after these. That sort cannot be interrupted, so a group that is too large
 * for one step is split by single symbols first.
 */
import { inParts, STEP_WORK, type Sliced } from '../slices.ts';
import type { KeyVersion } from './key-version.ts';

const FEW = 24;
/** A symbol is a byte plus one, or 0 for the end of the key, which sorts before every byte. */
const SYMBOLS = 257;
const WIDTH = 4;
/** Number of positions beside the symbols. A double holds 53 bits, and four symbols take 32.02. */
const PLACES = 2 ** 20;

/** Versions from `low` up to `high`, whose keys all agree in their first `depth` bytes. */
type Group = readonly [low: number, high: number, depth: number];

/**
 * Returns `versions` sorted by key. They must come in order of (modRevision, subOperation); equal
 * keys keep that order.
 */
export function* sortByKey(versions: readonly KeyVersion[]): Sliced<KeyVersion[]> {
  const sorted = versions.slice();
  // Keys are often written in order.
  let isSorted = true;
  yield* inParts(1, sorted.length, (from, to) => {
    for (let i = from; i < to && isSorted; i++) isSorted = sorted[i - 1]!.key <= sorted[i]!.key;
  });
  const groups: Group[] = isSorted ? [] : [[0, sorted.length, 0]];
  let work = 0;
  for (let group = groups.pop(); group !== undefined; group = groups.pop()) {
    const [low, high, depth] = group;
    if (high - low > STEP_WORK) groups.push(...(yield* split(sorted, group)));
    else sortFrom(sorted, low, high, depth);
    work += high - low;
    if (work < STEP_WORK || groups.length === 0) continue;
    work = 0;
    yield;
  }
  return sorted;
}

/** Sorts a group by the first symbol in which its keys differ. Returns the groups that are left. */
function* split(versions: KeyVersion[], [low, high, depth]: Group): Sliced<Group[]> {
  const first = versions[low]!.key;
  let at = first.length;
  yield* inParts(low, high, (from, to) => {
    at = commonPrefix(versions, from, to, depth, first.slice(0, at));
  });
  const buckets = Array.from({ length: SYMBOLS }, (): KeyVersion[] => []);
  yield* inParts(low, high, (from, to) => {
    for (let i = from; i < to; i++) buckets[symbolsOf(versions[i]!.key, at, 1)]!.push(versions[i]!);
  });
  const groups: Group[] = [];
  let next = low;
  for (const [symbol, bucket] of buckets.entries()) {
    if (symbol > 0 && bucket.length > 1) groups.push([next, next + bucket.length, at + 1]);
    yield* inParts(0, bucket.length, (from, to) => {
      for (let i = from; i < to; i++) versions[next++] = bucket[i]!;
    });
  }
  return groups;
}

/** Sorts [low, high), whose keys all agree in their first `depth` bytes. */
function sortFrom(versions: KeyVersion[], low: number, high: number, depth: number): void {
  const count = high - low;
  if (count < FEW) {
    insertionSort(versions, low, high);
    return;
  }
  const from = commonPrefix(versions, low, high, depth, (versions[low] as KeyVersion).key);
  const numbers = new Float64Array(count);
  for (let i = 0; i < count; i++) {
    numbers[i] = symbolsOf((versions[low + i] as KeyVersion).key, from, WIDTH) * PLACES + i;
  }
  numbers.sort();
  const part = versions.slice(low, high);
  let groupStart = 0;
  let groupSymbols = -1;
  for (let i = 0; i <= count; i++) {
    const number = i < count ? (numbers[i] as number) : -1;
    const symbols = Math.floor(number / PLACES);
    if (i < count) versions[low + i] = part[number - symbols * PLACES] as KeyVersion;
    if (symbols === groupSymbols) continue;
    // If the last symbol is 0, these keys end here, so they are equal.
    if (i - groupStart > 1 && groupSymbols % SYMBOLS !== 0) {
      sortFrom(versions, low + groupStart, low + i, from + WIDTH);
    }
    groupStart = i;
    groupSymbols = symbols;
  }
}

/** Length of the prefix that all keys of [low, high) share with `first`: at least `depth`. */
function commonPrefix(
  versions: readonly KeyVersion[],
  low: number,
  high: number,
  depth: number,
  first: string,
): number {
  let common = first.length;
  for (let i = low; i < high && common > depth; i++) {
    const { key } = versions[i] as KeyVersion;
    const end = Math.min(common, key.length);
    let at = depth;
    while (at < end && key.charCodeAt(at) === first.charCodeAt(at)) at++;
    common = at;
  }
  return common;
}

function symbolsOf(key: string, from: number, width: number): number {
  let number = 0;
  for (let i = from; i < from + width; i++) number = number * SYMBOLS + (i < key.length ? key.charCodeAt(i) + 1 : 0);
  return number;
}

function insertionSort(versions: KeyVersion[], low: number, high: number): void {
  for (let i = low + 1; i < high; i++) {
    const version = versions[i] as KeyVersion;
    let at = i;
    while (at > low && (versions[at - 1] as KeyVersion).key > version.key) {
      versions[at] = versions[at - 1] as KeyVersion;
      at--;
    }
    versions[at] = version;
  }
}
