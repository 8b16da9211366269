/** Selects the entries of a range from its pages: filters, order and limit, as in etcd. */
import { Buffer } from 'node:buffer';

import type { NestedRange } from '../../../api/etcd-calls.ts';
import { BLOCK_BYTES, BlockWriter } from '../../../base/block-writer.ts';
import type { KvEntry } from '../../../kv/types.ts';
import { ENTRY_WEIGHT, STEP_WEIGHT, weightOf, type Pace } from '../../../base/outflow.ts';
import { EtcdError } from '../../errors.ts';
import { ListPart, partsOf, stepsOf } from '../../long-message.ts';
import type { MessageInit } from '../../messages.ts';
import { ENTRY_BYTES, keyValueOf, sizeOf, type Entry } from '../key-values.ts';
import { packEntries } from './packed-entries.ts';

/** Limit on the encoded size of one answer. */
const MAX_RANGE_BYTES = 512 * 1024 * 1024;

/** Weight of a comparison, and the bytes of values that weigh one more. */
const COMPARISON_WEIGHT = 64;
const COMPARED_BYTES = 16;

/** Parts that one step cuts from the entries. */
const CUTS_A_STEP = 8;

type RangePart = ListPart<MessageInit<'KeyValue'>>;

export function hasFilters(step: NestedRange): boolean {
  return step.minModRevision > 0 || step.maxModRevision > 0 || step.minCreateRevision > 0 || step.maxCreateRevision > 0;
}

export function isInKeyOrder({ sortTarget, sortOrder }: NestedRange): boolean {
  return sortTarget === 'key' && sortOrder !== 'descend';
}

export function passesFilters(step: NestedRange, { modRevision, createRevision }: Entry): boolean {
  return (
    modRevision >= step.minModRevision &&
    createRevision >= step.minCreateRevision &&
    (step.maxModRevision === 0 || modRevision <= step.maxModRevision) &&
    (step.maxCreateRevision === 0 || createRevision <= step.maxCreateRevision)
  );
}

export function readsValues({ keysOnly, sortTarget }: NestedRange): boolean {
  return !keysOnly || sortTarget === 'value';
}

export abstract class PageTaker {
  protected readonly step: NestedRange;
  /** The limit, and one entry that shows whether there are more. */
  protected readonly kept: number;
  /** Entries that have passed the filters. */
  protected taken = 0;

  constructor(step: NestedRange) {
    this.step = step;
    this.kept = step.limit === 0 ? Infinity : step.limit + 1;
  }

  /** Number of further keys that can change the answer. */
  get wanted(): number {
    const { step } = this;
    const missing = this.kept - this.taken;
    if (hasFilters(step)) return isInKeyOrder(step) && missing <= 0 ? 0 : Infinity;
    // Without an order, etcd sorts only the first keys.
    return isInKeyOrder(step) || step.sortOrder === 'none' ? missing : Infinity;
  }

  add(entries: readonly Entry[]): void {
    const limit = isInKeyOrder(this.step) ? this.step.limit || Infinity : Infinity;
    for (const entry of entries) if (passesFilters(this.step, entry) && ++this.taken <= limit) this.take(entry);
  }

  protected abstract take(entry: Entry): void;
}

/** Collects the entries of an answer. With a limit, its memory does not grow with the range. */
export class Selection extends PageTaker {
  /** Entries are encoded as they arrive, because a small entry takes far more as objects. */
  isPacked: boolean;
  readonly blocks = new BlockWriter();
  entries: Entry[] = [];
  /** Memory of the selection. */
  weight = 0;
  readonly #packed: RangePart[] = [];
  readonly #newPace: () => Pace;
  /** The selection keeps some entries of a page, and drops others. */
  readonly #isSparse: boolean;
  #bytes = 0;

  constructor(step: NestedRange, mayPack: boolean, newPace: () => Pace) {
    super(step);
    this.isPacked = mayPack && isInKeyOrder(step);
    this.#isSparse = !this.isPacked && (hasFilters(step) || (!isInKeyOrder(step) && step.limit > 0));
    this.#newPace = newPace;
  }

  /** Cuts in steps, because sorted entries lie all over the memory. */
  async parts(): Promise<RangePart[]> {
    if (this.isPacked) return this.#packed;
    const parts: RangePart[] = [];
    const pace = this.#newPace();
    for (const part of partsOf(this.entries, weightOf, converterOf(this.step.keysOnly))) {
      parts.push(part);
      await pace.spend(part.weight / CUTS_A_STEP);
    }
    return parts;
  }

  protected take(entry: Entry): void {
    this.entries.push(this.#isSparse ? withOwnValue(entry) : entry);
    this.#count(entry, 1);
  }

  /** Frees what the answer does not need of the last page. */
  async condense(): Promise<void> {
    if (this.isPacked) {
      this.#pack();
    } else if (this.entries.length > 2 * this.kept) {
      await this.#keepFirst(this.kept);
    }
    checkSize(this.#bytes);
  }

  /** Returns true if the limit has left entries out. */
  async finish(): Promise<boolean> {
    if (!isInKeyOrder(this.step)) await this.#keepFirst(this.step.limit || Infinity);
    return this.taken >= this.kept;
  }

  /** Packs a finished selection if it fills a block. A shorter answer is encoded at once. */
  packIfLong(): void {
    if (this.isPacked || this.#bytes < BLOCK_BYTES) return;
    this.isPacked = true;
    this.weight = this.#bytes;
    this.#pack();
  }

  #pack(): void {
    for (const { weight, slice } of stepsOf(this.entries, weightOf)) {
      packEntries(this.blocks, slice, this.step.keysOnly);
      this.#packed.push(ListPart.packed(weight, this.blocks.take()));
    }
    this.entries = [];
  }

  #count(entry: Entry, sign: 1 | -1): void {
    const bytes = sizeOf(entry);
    this.#bytes += sign * bytes;
    this.weight += sign * memoryOf(bytes, this.isPacked);
  }

  /** The sort is stable, so equal entries stay in key order. */
  async #keepFirst(count: number): Promise<void> {
    const compare = comparatorOf(this.step);
    if (this.weight <= STEP_WEIGHT) this.entries.sort(compare);
    else this.entries = await sortInSteps(this.entries, compare, this.step.sortTarget === 'value', this.#newPace());
    for (const dropped of this.entries.splice(count)) this.#count(dropped, -1);
  }
}

/** Finds an upper bound of the weight of a selection, from entries with sizes instead of values. */
export class SizeEstimate extends PageTaker {
  readonly #isPacked: boolean;
  /** Number and weight of the entries, by the number of bits of their weight. */
  readonly #classes = Array.from({ length: 33 }, () => ({ count: 0, weight: 0 }));
  #bytes = 0;

  constructor(step: NestedRange, mayPack: boolean) {
    super(step);
    this.#isPacked = mayPack && isInKeyOrder(step);
  }

  /** A selection keeps at most twice its limit, which may be the largest entries. */
  get weight(): number {
    let total = 0;
    let left = 2 * this.kept;
    for (let bits = this.#classes.length - 1; bits >= 0 && left > 0; bits--) {
      const { count, weight } = this.#classes[bits]!;
      total += Math.min(weight, left * 2 ** bits);
      left -= count;
    }
    return total;
  }

  protected take(entry: Entry): void {
    const bytes = sizeOf(entry) + (readsValues(this.step) && 'size' in entry ? (entry.size ?? 0) : 0);
    const weight = memoryOf(bytes, this.#isPacked);
    const sameClass = this.#classes[32 - Math.clz32(weight)]!;
    sameClass.count++;
    sameClass.weight += weight;
    if (this.taken < this.kept && (this.kept === Infinity || isInKeyOrder(this.step)))
      checkSize((this.#bytes += bytes));
  }
}

/** Memory of an entry with this encoded size. */
function memoryOf(bytes: number, isPacked: boolean): number {
  return isPacked ? bytes : bytes - ENTRY_BYTES + ENTRY_WEIGHT;
}

/** The values of a page share their buffers, which one kept value would keep in memory. */
function withOwnValue(entry: Entry): Entry {
  return 'value' in entry ? { ...entry, value: new Uint8Array(entry.value) } : entry;
}

function checkSize(bytes: number): void {
  if (bytes <= MAX_RANGE_BYTES) return;
  const message = `kvorum: the range has more than ${MAX_RANGE_BYTES} bytes; read it in parts, with a limit`;
  throw new EtcdError('RESOURCE_EXHAUSTED', message);
}

/** A function of its own, so that a part does not keep the selection. */
function converterOf(keysOnly: boolean): (entry: Entry) => MessageInit<'KeyValue'> {
  return (entry) => keyValueOf(entry, keysOnly);
}

type Comparator = (a: Entry, b: Entry) => number;

function comparatorOf({ sortTarget, sortOrder }: NestedRange): Comparator {
  const sign = sortOrder === 'descend' ? -1 : 1;
  if (sortTarget === 'key') return (a, b) => (a.key < b.key ? -sign : sign);
  if (sortTarget === 'value') return (a, b) => sign * Buffer.compare((a as KvEntry).value, (b as KvEntry).value);
  return (a, b) => sign * (a[sortTarget] - b[sortTarget]);
}

/** Merges runs of doubling length. */
async function sortInSteps(entries: Entry[], compare: Comparator, isByValue: boolean, pace: Pace): Promise<Entry[]> {
  const { length } = entries;
  let [from, to] = [entries, entries.slice()];
  let weight = 0;
  pace.endStep();
  for (let run = 1; run < length; run *= 2, [from, to] = [to, from]) {
    for (let low = 0; low < length; low += 2 * run) {
      const middle = Math.min(low + run, length);
      const high = Math.min(middle + run, length);
      for (let at = low, a = low, b = middle; at < high; at++) {
        const entry = a === middle || (b < high && compare(from[b]!, from[a]!) < 0) ? from[b++]! : from[a++]!;
        to[at] = entry;
        weight += COMPARISON_WEIGHT + (isByValue ? (entry as KvEntry).value : entry.key).length / COMPARED_BYTES;
        if (weight < STEP_WEIGHT) continue;
        await pace.spend(weight);
        weight = 0;
      }
    }
  }
  return from;
}
