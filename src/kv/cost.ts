/**
 * Estimates what a request will cost in the present state, without running it. A node uses the
 * estimate to decide when a request begins. It is no replicated state, and may be wrong.
 */
import type { NestedRange, NestedStep, NestedTxn } from './nested/types.ts';
import { workOfRecord } from './slices.ts';
import { MAX_TXN_ANSWER_BYTES, MAX_TXN_RANGE_BYTES } from './txn.ts';
import type { ByteKey, KeyRange, RangeQuery, TxnOperation, TxnStep } from './types.ts';
import type { KeyIndex } from './versions/key-index.ts';
import type { KeyVersion } from './versions/key-version.ts';

export interface Cost {
  /** In the units of `WorkMeter`. */
  readonly work: number;
  /** Memory of the answer. */
  readonly answerBytes: number;
}

/** A request with more work than this, a quarter of a millisecond, is heavy. */
export const LIGHT_WORK = 4096;

/** Memory of an entry of an answer besides its key and value: the objects for it. */
export const ANSWER_ENTRY_BYTES = 256;

/** Keys of a range that are looked at. The further keys count like the largest of these. */
const SAMPLE_KEYS = 32;
/** The estimate ends here, since a request with this much work runs alone anyway. */
const ENOUGH_WORK = 2 ** 22;
/** Versions of a key that are looked at. An older one counts as a value of the default limit. */
const SAMPLE_VERSIONS = 8;
const UNKNOWN_VALUE_BYTES = 1024 * 1024;
const WORK_OF_SORTING = 16;

interface Sample {
  /** Keys that a walk visits, deleted ones included. */
  readonly visits: number;
  readonly keys: number;
  /** Averages if all keys were looked at, else the largest. */
  readonly keyBytes: number;
  readonly valueBytes: number;
}

/** CostEstimate adds up the parts of one request. Both branches of a transaction count. */
export class CostEstimate implements Cost {
  work = 0;
  answerBytes = 0;
  readonly #index: KeyIndex;

  constructor(index: KeyIndex) {
    this.#index = index;
  }

  /** Adds an entry that is returned. `revision`: the one that is read. */
  get(key: ByteKey, revision = Number.POSITIVE_INFINITY): this {
    const latest = this.#index.find(key);
    const size = latest === undefined ? null : this.#sizeAt(latest, revision);
    if (size !== null) this.#answer(1, key.length, size);
    return this;
  }

  /** Adds keys that are sorted, and then returned or deleted. */
  keys(count: number): this {
    this.work += count * (WORK_OF_SORTING + workOfRecord(0));
    return this;
  }

  deleteRange(range: KeyRange): this {
    const { visits, keys, keyBytes } = this.#sample(range);
    this.work += visits + keys * workOfRecord(keyBytes);
    return this;
  }

  /** Adds a page of a list. `revision`: an older one, for which the keys may have to be counted. */
  page(query: RangeQuery, revision?: number): this {
    const { start, end, after, limit, keysOnly, countOnly, maxBytes = Number.POSITIVE_INFINITY } = query;
    if (revision !== undefined && (query.knownCount ?? null) === null) this.work += this.#index.extent(start, end);
    if (countOnly) return this;
    const from = after !== null && after >= start ? after : start;
    const { keys, keyBytes, valueBytes } = this.#sample({ start: from, end }, limit + 1, revision);
    this.#answer(Math.min(keys, limit), keyBytes, keysOnly ? null : valueBytes, maxBytes);
    return this;
  }

  txn({ compare, then, otherwise }: TxnOperation): this {
    for (const each of compare) {
      if (each.target === 'value' || each.target === 'number') this.work += workOfRecord(this.#sizeOf(each.key));
      else if (each.target === 'range') this.work += this.#index.extent(each.start, each.end);
    }
    for (const step of then) this.#step(step);
    for (const step of otherwise) this.#step(step);
    return this;
  }

  nestedTxn({ compare, then, otherwise }: NestedTxn): this {
    for (const each of compare) {
      if (this.work >= ENOUGH_WORK) break;
      const { visits, keys, valueBytes } = this.#sample(each);
      this.work += visits + (each.target === 'value' ? keys * workOfRecord(valueBytes) : 0);
    }
    for (const step of then) this.#nestedStep(step);
    for (const step of otherwise) this.#nestedStep(step);
    return this;
  }

  #step(step: TxnStep): void {
    this.work += workOfRecord(0);
    if (step.type === 'deleteRange') this.deleteRange(step);
    else if (step.type === 'range')
      this.page({ ...step, after: null, countOnly: false, maxBytes: MAX_TXN_RANGE_BYTES });
    else if (step.type === 'add') this.work += workOfRecord(this.#sizeOf(step.key));
    else if (step.type === 'get' || step.prev) this.get(step.key);
  }

  #nestedStep(step: NestedStep): void {
    if (this.work >= ENOUGH_WORK) {
      this.answerBytes = Math.max(this.answerBytes, MAX_TXN_ANSWER_BYTES);
      return;
    }
    this.work += workOfRecord(0);
    if (step.type === 'txn') this.nestedTxn(step);
    else if (step.type === 'range') this.#nestedRange(step);
    else if (step.type === 'put') {
      if (step.prev) this.get(step.key);
      // The kept value is read, and written again.
      if (step.keepValue) this.work += 2 * workOfRecord(this.#sizeOf(step.key));
    } else {
      const { visits, keys, keyBytes, valueBytes } = this.#sample(step);
      this.work += visits + keys * workOfRecord(keyBytes);
      if (step.prev) this.#answer(keys, keyBytes, valueBytes, MAX_TXN_ANSWER_BYTES);
    }
  }

  #nestedRange(step: NestedRange): void {
    const { visits, keys, keyBytes, valueBytes } = this.#sample(step, undefined, step.revision || undefined);
    this.work += visits;
    if (step.countOnly) return;
    if (step.sortTarget !== 'key') this.work += keys * WORK_OF_SORTING;
    if (step.sortTarget === 'value') this.work += keys * workOfRecord(valueBytes);
    // The limit may select just the largest values.
    const count = step.limit === 0 ? keys : Math.min(keys, step.limit);
    const bytes = count < keys && keys <= SAMPLE_KEYS ? (valueBytes * keys) / count : valueBytes;
    this.#answer(count, keyBytes, step.keysOnly ? null : bytes, MAX_TXN_ANSWER_BYTES);
  }

  /** `valueBytes`: null if no record is read. `maxBytes`: limit on keys and values together. */
  #answer(count: number, keyBytes: number, valueBytes: number | null, maxBytes = Number.POSITIVE_INFINITY): void {
    const bytes = keyBytes + (valueBytes ?? 0);
    const entries = Math.min(count, Math.ceil(maxBytes / Math.max(bytes, 1)));
    this.answerBytes += entries * (bytes + ANSWER_ENTRY_BYTES);
    this.work += entries * workOfRecord(bytes);
  }

  #sizeOf(key: ByteKey): number {
    return this.#index.find(key)?.size ?? 0;
  }

  /** Returns the size of the value at a revision; null if the key did not exist then. */
  #sizeAt(latest: KeyVersion, revision: number): number | null {
    let version: KeyVersion | null = latest;
    for (let seen = 0; version !== null && version.modRevision > revision; version = version.older) {
      if (++seen > SAMPLE_VERSIONS) return UNKNOWN_VALUE_BYTES;
    }
    return version === null || version.version === 0 ? null : version.size;
  }

  /** `wanted`: number of existing keys after which the request stops. */
  #sample({ start, end }: KeyRange, wanted = Number.POSITIVE_INFINITY, revision = Number.POSITIVE_INFINITY): Sample {
    let [visits, keys, keyBytes, valueBytes, largestKey, largestValue] = [0, 0, 0, 0, 0, 0];
    this.#index.visit(start, false, end, (latest) => {
      const size = this.#sizeAt(latest, revision);
      largestKey = Math.max(largestKey, latest.key.length);
      if (size !== null) {
        keys++;
        keyBytes += latest.key.length;
        valueBytes += size;
        largestValue = Math.max(largestValue, size);
      }
      return ++visits <= SAMPLE_KEYS && keys < wanted;
    });
    if (visits <= SAMPLE_KEYS) {
      return { visits, keys, keyBytes: keyBytes / Math.max(keys, 1), valueBytes: valueBytes / Math.max(keys, 1) };
    }
    // A request whose size is not known is never light.
    this.work += LIGHT_WORK;
    const extent = this.#index.extent(start, end);
    return { visits: extent, keys: extent, keyBytes: largestKey, valueBytes: largestValue };
  }
}
