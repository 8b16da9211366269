/** WatchGroup is the watchers of the same keys with the same options. They share their batches. */
import type { WatchEvent } from '../../../api/coordination.ts';
import type { StoreReader } from '../../../kv/store-reader.ts';
import type { ByteKey, Change, KeyRange } from '../../../kv/types.ts';
import { ENTRY_WEIGHT, weightOf } from '../../../base/outflow.ts';

/** Positions of the first and the last change of a revision that can concern a group. */
export interface ChangeSpan {
  readonly revision: number;
  readonly first: number;
  last: number;
}

export class WatchGroup {
  readonly id: string;
  readonly range: KeyRange;
  readonly onlyKey: ByteKey | null;
  readonly #prev: boolean;
  readonly #filter: 'put' | 'delete' | null;
  /** Names of the option `folders`, each between two commas. A set would take far more memory. */
  readonly #folders: string | null;
  /** Span in the last large revision that concerned the group. It saves a scan of the others. */
  span: ChangeSpan | null = null;

  constructor(id: string, range: KeyRange, prev: boolean, filter: 'put' | 'delete' | null, folders: string | null) {
    this.id = id;
    this.range = range;
    this.#prev = prev;
    this.#filter = filter;
    this.#folders = folders === null ? null : `,${folders},`;
    this.onlyKey = range.end === `${range.start}\0` ? range.start : null;
  }

  get hasFolders(): boolean {
    return this.#folders !== null;
  }

  /** Whether the option `folders` leaves out a key of the range. */
  skips(key: ByteKey): boolean {
    if (this.#folders === null) return false;
    const { length } = this.range.start;
    const slash = key.indexOf('/', length);
    return slash === -1 || !this.#folders.includes(`,${key.slice(length, slash)},`);
  }

  spanAt(revision: number): ChangeSpan {
    return this.span?.revision === revision ? this.span : wholeSpan(revision);
  }

  wants(type: Change['type'], key: ByteKey, hiddenKey: ByteKey | null): boolean {
    const { start, end } = this.range;
    const isInRange = key >= start && (end === null || key < end);
    return isInRange && key !== hiddenKey && (this.#filter ?? type) === type && !this.skips(key);
  }

  /** Returns the weight of `eventOf`, without reading the previous value. */
  weightOf(change: Change, kv: StoreReader): number {
    const size = this.#prev ? kv.prevSizeOf(change) : null;
    return weightOf(change.entry) + (size === null ? 0 : ENTRY_WEIGHT + change.entry.key.length + size);
  }

  eventOf(change: Change, kv: StoreReader): WatchEvent {
    const { type, entry } = change;
    return this.#prev ? { type, entry, prev: kv.prevOf(change) } : { type, entry };
  }
}

export function wholeSpan(revision: number): ChangeSpan {
  return { revision, first: 0, last: Infinity };
}
