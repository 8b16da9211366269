/**
 * Relates the heap of a member to the state that it can hold (ADR 0086). Pure. Unlike the counts of
 * the state, these numbers may change in any release, because only the leader's result is
 * replicated.
 */
import { KvorumError } from '../../errors.ts';
import { MAX_PART } from '../../kv/heap-room.ts';
import { CACHE_BYTES } from '../../kv/versions/value-cache.ts';

const MIB = 1024 * 1024;
/** Heap of a member with an empty store. */
const BASE_BYTES = 28 * MIB;
/**
 * Part of the heap that a member fills. It needs the rest to build its index at a start, for the
 * requests in progress, and for garbage: V8 ends a process whose collections free too little.
 */
const FILLED_PART = 0.86;
/** Part of the heap up to which a member tries to start. */
const LOADED_PART = 0.95;
const CACHE_PART = 1 / 16;

/** Returns the limit of the state that suits a heap. */
export function limitFor(heapBytes: number): number {
  return Math.max(MIB, Math.floor(FILLED_PART * heapBytes - BASE_BYTES));
}

/**
 * Returns the largest state that a member with this heap loads. Never below the peak of its limit.
 */
export function capacityOf(heapBytes: number): number {
  return Math.max(MAX_PART * limitFor(heapBytes), LOADED_PART * heapBytes - BASE_BYTES);
}

/**
 * Whether a member tries to load a state that exceeds its capacity. The capacity is an estimate,
 * and without a limit for a larger heap, this heap may well have held the state before.
 */
export function isWorthLoading(heapBytes: number, stateBytes: number, limitBytes: number): boolean {
  return limitBytes <= limitFor(heapBytes) && stateBytes <= heapBytes - BASE_BYTES / 2;
}

export function cacheBytesFor(heapBytes: number): number {
  return Math.min(CACHE_BYTES, CACHE_PART * heapBytes);
}

/**
 * Returns the limit that a cluster should have; 0 for none. `heaps`: those of all members, null if
 * unknown. `stateBytes`: the heap that its state takes.
 *
 * An unknown member may have the smallest heap, so it keeps the limit from rising. A member that
 * cannot hold the state stops anyway, so it does not lower the limit and stop the writes of all.
 * But the first limit suits every member, because each has worked without a limit.
 */
export function planLimit(current: number, heaps: readonly (number | null)[], stateBytes: number): number {
  const known = heaps.filter((heap) => heap !== null);
  const present = current === 0 ? Infinity : current;
  const least = (some: readonly number[]): number => Math.min(...some.map(limitFor));
  const lowered = Math.min(present, least(known.filter((heap) => current === 0 || capacityOf(heap) >= stateBytes)));
  const planned = known.length === heaps.length ? Math.max(lowered, least(known)) : lowered;
  return planned === Infinity ? 0 : planned;
}

export interface MemberHeap {
  readonly name: string;
  /** Null if this node has not been connected to the member since its own start. */
  readonly heapBytes: number | null;
}

/**
 * Returns the members that set the limit: those with the smallest heap. If all known heaps suit a
 * higher limit, the members of unknown heap keep it from rising, as in `planLimit`.
 */
export function limitingMembers(limitBytes: number, members: readonly MemberHeap[]): readonly MemberHeap[] {
  const smallest = Math.min(...members.map(({ heapBytes }) => heapBytes ?? Infinity));
  const unknown = members.filter(({ heapBytes }) => heapBytes === null);
  if (unknown.length > 0 && limitBytes > 0 && limitFor(smallest) > limitBytes) return unknown;
  return smallest === Infinity ? [] : members.filter(({ heapBytes }) => heapBytes === smallest);
}

/** Returns the remedies for a store that fills the memory. `limiting`: see `limitingMembers`. */
export function heapAdvice(limiting: readonly MemberHeap[], memberCount: number): string {
  const [first] = limiting;
  if (first === undefined || limiting.length >= memberCount) return 'delete keys, or give each member more memory';
  const names = limiting.map(({ name }) => name).join(', ');
  const isOne = limiting.length === 1;
  const cause =
    first.heapBytes === null
      ? `The limit cannot rise while ${names} ${isOne ? 'is' : 'are'} not connected`
      : `The limit follows the heap of ${names}, which has ${Math.ceil(first.heapBytes / MIB)} MiB`;
  const removal = isOne
    ? `If ${names} is no longer needed, run \`kvorum member remove ${names}\``
    : 'Remove a member that is no longer needed with `kvorum member remove NAME`';
  return `delete keys, or start ${names} with more memory. ${cause}. ${removal}`;
}

/** Returns the error of a member whose heap cannot hold a state. */
export function heapTooSmall(name: string, heapBytes: number, stateBytes: number): KvorumError {
  const mib = (bytes: number): number => Math.ceil(bytes / MIB);
  // With room for new keys.
  const neededMib = mib((1.1 * stateBytes + BASE_BYTES) / FILLED_PART);
  const memoryMib = Math.ceil(Math.max(neededMib / 0.75, neededMib + 384));
  return new KvorumError(
    'ERR_CONFIG',
    `the heap of ${name} is too small: it has ${mib(heapBytes)} MiB, and the stored keys take ${mib(stateBytes)} MiB. ` +
      `Give it ${memoryMib} MiB of memory, and start it with NODE_OPTIONS=--max-old-space-size=${neededMib}`,
    { details: { heapBytes, neededHeapBytes: neededMib * MIB } },
  );
}
