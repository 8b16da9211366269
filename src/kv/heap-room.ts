/**
 * HeapRoom refuses growth of the state before a member runs out of memory (ADR 0086).
 *
 * The quota counts bytes on disk, but the index of all keys is in the heap, and small keys fill
 * that first. All members have the same keys, so they would all die, and die again at each start.
 *
 * The leader sets the limit from the smallest heap. Each decision uses only replicated counts:
 *
 * - New keys stop at 95 % of the limit. The rest is a reserve for work that has begun.
 * - History uses whatever the present keys leave of the limit.
 * - A write that does not add to the present keys always fits, so a full store can be emptied.
 * - A deletion needs memory before it frees any. A large one must fit, and so must the end of the
 *   largest lease, which cannot be refused.
 */
import type { LeaseKeys } from './lease-keys.ts';
import type { Sliced, WorkMeter } from './slices.ts';
import type { ByteKey, Compare, KeyRange, PutOperation } from './types.ts';
import { heapOf, heapOfDeletion, liveHeapOf } from './versions/heap-cost.ts';
import type { History } from './versions/history.ts';
import type { KeyIndex } from './versions/key-index.ts';
import type { KeyVersion } from './versions/key-version.ts';

/** Part of the limit up to which new keys are taken. */
const NEW_KEYS_PART = 0.95;
/** Part of the limit that each of four other tables may take, however full the store is. */
const ALLOWANCE_PART = 1 / 64;
/** Part of the limit that the state never exceeds: the limit, and the allowances. */
export const PEAK_PART = 1 + 4 * ALLOWANCE_PART;
/** Part of a dropped version that is free at once. The rest is free when the drop is on disk. */
const FREED_PART = 1 / 2;
/** A deletion of up to this many keys is never refused. */
export const SMALL_DELETION_KEYS = 10_000;

/** `_` begins the keys that the cluster itself uses, such as its access policy. */
const RESERVED = '_';
/** Begins the keys of a service of `kvorum/kit`, after the scope of its client. */
const OF_SERVICE = 'kit/s/';

export type Put = Pick<PutOperation, 'key' | 'value' | 'lease'>;

/** The writes of one command. */
export interface Writes {
  readonly puts: readonly Put[];
  readonly deletions?: readonly (ByteKey | KeyRange)[];
  /** The caller has proved that it owns a shard. */
  readonly isOfOwner?: boolean;
  readonly compare?: readonly Compare[];
}

export interface HeapRoomParts {
  readonly index: KeyIndex;
  readonly history: History;
  readonly leaseKeys: LeaseKeys;
  readonly meter: WorkMeter;
}

/** Returns the heap up to which a store with this limit takes new keys. */
export function newKeysBytesOf(limitBytes: number): number {
  return Math.floor(NEW_KEYS_PART * limitBytes);
}

export class HeapRoom {
  /** Replicated setting; 0: no limit. */
  limitBytes = 0;
  /** Returns the heap of the other tables of the state. */
  otherBytes: () => number = () => 0;
  readonly #parts: HeapRoomParts;

  constructor(parts: HeapRoomParts) {
    this.#parts = parts;
  }

  /** Heap of the state with its history. */
  get bytes(): number {
    return this.#parts.history.heapBytes + this.otherBytes();
  }

  /** Heap of the state without its history, and the room for the end of the largest lease. */
  get liveBytes(): number {
    return this.#parts.history.liveHeapBytes + this.#parts.leaseKeys.reserveBytes + this.otherBytes();
  }

  /** Limit of `liveBytes` for new keys; 0 without a limit. */
  get newKeysBytes(): number {
    return newKeysBytesOf(this.limitBytes);
  }

  /** Less than a thousandth of the room for new keys is free. */
  get isFull(): boolean {
    return this.limitBytes > 0 && this.liveBytes > 0.999 * this.newKeysBytes;
  }

  /** History has to make room. */
  get isExceeded(): boolean {
    return this.limitBytes > 0 && this.bytes + this.#parts.leaseKeys.reserveBytes > this.limitBytes;
  }

  /** Memory that a deletion of more than `SMALL_DELETION_KEYS` may take, if history makes room. */
  get deletionBytes(): number {
    const { history } = this.#parts;
    return this.#freeBytes + Math.floor((history.heapBytes - history.liveHeapBytes) * FREED_PART);
  }

  get #freeBytes(): number {
    return this.limitBytes === 0 ? Infinity : Math.floor(PEAK_PART * this.limitBytes) - this.bytes;
  }

  /** Returns the value of `bytes` down to which history is dropped before such a deletion. */
  bytesBeforeDeletion(deletionBytes: number): number {
    return this.bytes - Math.max(0, deletionBytes - this.#freeBytes) / FREED_PART;
  }

  /** Whether another table, which has `ownBytes`, may grow. */
  hasRoomFor(ownBytes: number, mayUseReserve: boolean): boolean {
    if (this.limitBytes === 0 || ownBytes < ALLOWANCE_PART * this.limitBytes) return true;
    return this.liveBytes < (mayUseReserve ? this.limitBytes : this.newKeysBytes);
  }

  /** Whether the puts fit. They will have `revision` and `author`. */
  takes(writes: Writes, revision: number, author: string | null): boolean {
    if (this.limitBytes === 0 || writes.puts.length === 0) return true;
    const { puts, deletions = [] } = writes;
    const { index, leaseKeys } = this.#parts;
    const { liveBytes } = this;
    const bytesOf = ({ key, value, lease }: Put, before: KeyVersion | undefined): number => {
      const createRevision = before?.createRevision ?? revision;
      const version = {
        key,
        createRevision,
        modRevision: revision,
        size: value.length,
        lease,
        author,
      };
      const joinsLargeLease = lease !== null && lease !== before?.lease && leaseKeys.isLarge(lease);
      return heapOf(version) + (joinsLargeLease ? heapOfDeletion(key) : 0);
    };
    let growth = 0;
    // Far from the limit, no key needs to be looked up.
    for (const put of puts) growth += bytesOf(put, undefined);
    if (liveBytes + growth <= this.newKeysBytes) return true;

    growth = 0;
    const created: ByteKey[] = [];
    for (const put of puts) {
      const found = index.find(put.key);
      const before = found?.version === 0 ? undefined : found;
      if (before === undefined) created.push(put.key);
      growth += bytesOf(put, before) - liveHeapOf(before);
    }
    const deleted = this.#someDeleted(deletions);
    for (const version of deleted) growth -= heapOf(version);
    if (growth <= 0) return true;
    const mayUseReserve = created.length <= deleted.size || this.#continuesWork(created, writes);
    return liveBytes + growth <= (mayUseReserve ? this.limitBytes : this.newKeysBytes);
  }

  /** Returns the keys that are deleted, up to a number that no transaction can make up for. */
  #someDeleted(deletions: readonly (ByteKey | KeyRange)[]): ReadonlySet<KeyVersion> {
    const { index } = this.#parts;
    const deleted = new Set<KeyVersion>();
    let visits = 0;
    for (const deletion of deletions) {
      const { start, end } = typeof deletion === 'string' ? { start: deletion, end: `${deletion}\0` } : deletion;
      let found = index.firstLive(start, false, end);
      for (; found !== undefined && visits++ < 2 * SMALL_DELETION_KEYS; found = index.firstLive(found.key, true, end)) {
        deleted.add(found);
      }
    }
    return deleted;
  }

  /**
   * Whether new keys belong to the cluster itself, or to an open run of a flow. Its owner writes
   * the journal, and others send it messages on the condition that its record exists.
   */
  #continuesWork(created: readonly ByteKey[], { isOfOwner = false, compare = [] }: Writes): boolean {
    if (created.every((key) => key.startsWith(RESERVED))) return true;
    if (!created.every((key) => key.includes(OF_SERVICE))) return false;
    const isOpenRun = (key: ByteKey): boolean => key.endsWith('/') && liveHeapOf(this.#parts.index.find(key)) > 0;
    return isOfOwner || compare.some((each) => 'key' in each && isOpenRun(each.key));
  }

  /**
   * Returns the memory that the deletion of all keys in the ranges takes; 0 if it always fits, and
   * null if it does not fit.
   */
  *bytesOfDeletion(ranges: readonly KeyRange[]): Sliced<number | null> {
    const { index, meter } = this.#parts;
    if (this.limitBytes === 0) return 0;
    const count = ranges.reduce((sum, { start, end }) => sum + index.count(start, end), 0);
    if (count <= SMALL_DELETION_KEYS) return 0;
    const { deletionBytes } = this;
    let leftBytes = deletionBytes;
    for (const { start, end } of ranges) {
      for (let from: ByteKey | null = start; from !== null && leftBytes >= 0;) {
        const first = from;
        from = null;
        index.visit(first, false, end, ({ key, version }) => {
          if (version !== 0) leftBytes -= heapOfDeletion(key);
          if (meter.endsStep(1)) from = `${key}\0`;
          return from === null;
        });
        if (from !== null) yield;
      }
    }
    return leftBytes >= 0 ? deletionBytes - leftBytes : null;
  }
}

export const DELETION_MESSAGE =
  'The members have too little free memory to delete so many keys at once. Delete them in parts of up to ' +
  `${SMALL_DELETION_KEYS} keys: \`kvorum del --in-parts\`, or the option \`inParts\` of the client`;
