/**
 * HeapRoom refuses growth of the state before a member runs out of memory (ADR 0086).
 *
 * The quota counts bytes on disk, but the index of all keys is in the heap, and small keys fill
 * that first. All members have the same keys, so they would all die, and die again at each start.
 *
 * The leader sets the limit from the smallest heap. Each decision uses only replicated counts:
 *
 * - New keys stop at 95 % of the limit. The rest is for all growth that has a share in reserve.ts,
 *   and the reserve that these shares divide lies above the limit.
 * - History uses whatever the present keys leave of the limit.
 * - A write that does not add to the present keys always fits, so a full store can be emptied.
 * - A deletion needs memory before it frees any. A large one must fit, and so must the end of the
 *   largest lease, which cannot be refused.
 */
import { deletedVersions, presentVersion, type HeapOfPut, type Writes } from './growth.ts';
import type { LeaseKeys } from './lease-keys.ts';
import { OF_CLUSTER_BELOW_11, OF_SERVICE, SHARES } from './reserve.ts';
import type { Sliced, WorkMeter } from './slices.ts';
import type { ByteKey, KeyRange } from './types.ts';
import { heapOf, heapOfDeletion, liveHeapOf, memoryOfDeletion, type DeletedKeys } from './versions/heap-cost.ts';
import type { History } from './versions/history.ts';
import type { KeyIndex } from './versions/key-index.ts';

/** Part of the limit up to which new keys are taken. */
const NEW_KEYS_PART = 0.95;
/** Part of the limit that each of four other tables may take, however full the store is. */
const ALLOWANCE_PART = 1 / 64;
/** Part of the limit up to which a deletion may take memory: the limit, and the allowances. */
export const PEAK_PART = 1 + 4 * ALLOWANCE_PART;
/** Size of the reserve, as a part of the limit. It is what `MAX_PART` leaves within a heap. */
const RESERVE_PART = 1 / 40;
/** Part of the limit that is only for the leases of processes, and the same for locks. */
const PROCESS_PART = 1 / 128;
/** Part of the limit that the state never exceeds. */
export const MAX_PART = PEAK_PART + RESERVE_PART + 2 * PROCESS_PART;
/** Room for processes without a limit, when the number of leases is what runs out. */
const PROCESS_BYTES = 8 * 1024 * 1024;
/** Part of a dropped version that is free at once. The rest is free when the drop is on disk. */
const FREED_PART = 1 / 2;
/** A deletion of up to this many keys is never refused. */
export const SMALL_DELETION_KEYS = 10_000;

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
  /** Returns the same for each of the four tables that have an allowance. */
  otherTables: () => readonly number[] = () => [];
  /** Whether the cluster has the feature level of reserve.ts. */
  hasShares: () => boolean = () => false;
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
    return this.#parts.history.liveHeapBytes + this.#leaseEndBytes + this.otherBytes();
  }

  get #leaseEndBytes(): number {
    return this.#parts.leaseKeys.reserveBytes(this.bytesToDelete);
  }

  /** Returns the memory that a deletion needs. */
  readonly bytesToDelete = (keys: DeletedKeys): number =>
    this.hasShares() ? heapOfDeletion(keys) : memoryOfDeletion(keys);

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
    return this.limitBytes > 0 && this.bytes + this.#leaseEndBytes > this.limitBytes;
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
    return this.takes(1, mayUseReserve ? SHARES.cluster : SHARES.none);
  }

  /** The allowances lie above the limit. Together they would otherwise take the whole reserve. */
  get #bytesWithinLimit(): number {
    const allowance = Math.floor(ALLOWANCE_PART * this.limitBytes);
    return this.otherTables().reduce((rest, bytes) => rest - Math.min(bytes, allowance), this.liveBytes);
  }

  /** Like `hasRoomFor`, for a table that can grow without bounds, such as that of the counters. */
  hasRoomForBacklog(ownBytes: number): boolean {
    return this.hasRoomFor(ownBytes, false) || this.takes(1, SHARES.backlog);
  }

  /** Whether locks, or the leases of processes, have room of their own left. */
  hasProcessRoom(ownBytes: number): boolean {
    return this.hasShares() && ownBytes < (this.limitBytes === 0 ? PROCESS_BYTES : PROCESS_PART * this.limitBytes);
  }

  /** Whether the present keys may grow by so much, with this share of the reserve. */
  takes(growthBytes: number, share: number): boolean {
    if (this.limitBytes === 0 || growthBytes <= 0) return true;
    if (share === SHARES.none) return this.liveBytes + growthBytes <= this.newKeysBytes;
    if (!this.hasShares()) return this.liveBytes + growthBytes <= this.limitBytes;
    return this.#bytesWithinLimit + growthBytes <= this.limitBytes + share * RESERVE_PART * this.limitBytes;
  }

  /** Returns the heap of puts that will have `revision` and `author`. */
  heapOfPuts(revision: number, author: string | null): HeapOfPut {
    return ({ key, value, lease }, before) => {
      const createRevision = before?.createRevision ?? revision;
      const bytes = heapOf({ key, createRevision, modRevision: revision, size: value.length, lease, author });
      const joined = lease === null || lease === before?.lease ? undefined : this.#parts.leaseKeys.ofLarge(lease);
      if (joined === undefined) return bytes;
      const after = { count: joined.count + 1, keyBytes: joined.keyBytes + key.length };
      return bytes + this.bytesToDelete(after) - this.bytesToDelete(joined);
    };
  }

  /** Whether the puts fit by the rule of feature level 9, which has one share for all. */
  takesWithoutShares(writes: Writes, heapOfPut: HeapOfPut): boolean {
    const { index } = this.#parts;
    let growth = 0;
    const created: ByteKey[] = [];
    for (const put of writes.puts) {
      const before = presentVersion(index, put.key);
      if (before === undefined) created.push(put.key);
      growth += heapOfPut(put, before) - liveHeapOf(before);
    }
    const deleted = deletedVersions(index, writes.deletions ?? []);
    for (const version of deleted) growth -= heapOf(version);
    const mayUseReserve = created.length <= deleted.size || this.#continuesWork(created, writes);
    return this.takes(growth, mayUseReserve ? SHARES.cluster : SHARES.none);
  }

  /**
   * Whether new keys belong to the cluster itself, or to an open run of a flow. Its owner writes
   * the journal, and others send it messages on the condition that its record exists.
   */
  #continuesWork(created: readonly ByteKey[], { isOfOwner = false, compare = [] }: Writes): boolean {
    if (created.every((key) => key.startsWith(OF_CLUSTER_BELOW_11))) return true;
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
    const deleted = { count: 0, keyBytes: 0 };
    const fits = (): boolean => this.bytesToDelete(deleted) <= deletionBytes;
    for (const { start, end } of ranges) {
      for (let from: ByteKey | null = start; from !== null && fits();) {
        const first = from;
        from = null;
        index.visit(first, false, end, ({ key, version }) => {
          if (version !== 0) {
            deleted.count++;
            deleted.keyBytes += key.length;
          }
          if (meter.endsStep(1)) from = `${key}\0`;
          return from === null;
        });
        if (from !== null) yield;
      }
    }
    return fits() ? this.bytesToDelete(deleted) : null;
  }
}

export const DELETION_MESSAGE =
  'The members have too little free memory to delete so many keys at once. Delete them in parts of up to ' +
  `${SMALL_DELETION_KEYS} keys: \`kvorum del --in-parts\`, or the option \`inParts\` of the client`;

/**
 * Returns the message of a refusal by the limit of the heap. With the general advice, it is
 * replicated state. The responding node gives advice that names members.
 */
export function heapFullMessage(
  { heapBytes, heapLimitBytes }: Readonly<Record<string, unknown>>,
  advice = 'delete keys, or give each member more memory',
): string {
  return (
    `The store is full: it takes ${String(heapBytes)} bytes of memory, and the smallest heap of the members has ` +
    `room for ${String(heapLimitBytes)}. ${advice.charAt(0).toUpperCase()}${advice.slice(1)}`
  );
}
