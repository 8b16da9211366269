/**
 * Heap that the index takes for a version of a key, as measured on V8 with pointers of 64 bits.
 *
 * Replicas refuse writes by these numbers, so they belong to feature levels, and must not change.
 */
import type { KeyVersion } from './key-version.ts';

/**
 * The object, its places in the index and the history, and the head of its key. Versions of one key
 * share that string, but not while a start reads them.
 */
const VERSION_BYTES = 136;
const AUTHOR_BYTES = 8;
/** Entry in the set of the keys of a lease. */
const LEASE_BYTES = 32;
/**
 * V8 keeps a larger number in an object of its own. After a restore, all new revisions are such.
 */
const MAX_SMALL_INTEGER = 2 ** 31 - 1;
const NUMBER_BYTES = 16;
/** A value of this size is in a value file, and its pointer in memory. */
const LARGE_VALUE_BYTES = 4000;
const POINTER_BYTES = 176;
/** A tombstone, and its record until the whole deletion is on disk, partly outside of the heap. */
const DELETION_BYTES = 256;
/** The part of that which is in the heap, at most. */
const TOMBSTONE_BYTES = 168;
/** Memory outside of the heap that a deletion may take. A container leaves three times as much. */
const OUTSIDE_BYTES = 128 * 1024 * 1024;

export type CountedVersion = Pick<KeyVersion, 'key' | 'createRevision' | 'modRevision' | 'size' | 'lease' | 'author'>;

export function heapOf(version: CountedVersion): number {
  let bytes = VERSION_BYTES + version.key.length;
  if (version.author !== null) bytes += AUTHOR_BYTES;
  if (version.lease !== null) bytes += LEASE_BYTES;
  if (version.createRevision > MAX_SMALL_INTEGER) bytes += NUMBER_BYTES;
  if (version.modRevision > MAX_SMALL_INTEGER) bytes += NUMBER_BYTES;
  if (version.size >= LARGE_VALUE_BYTES) bytes += POINTER_BYTES;
  return bytes;
}

/** Returns the part of `heapOf` that dropping history cannot free. */
export function liveHeapOf(version: KeyVersion | null | undefined): number {
  return version === null || version === undefined || version.version === 0 ? 0 : heapOf(version);
}

/** Size of a deletion. */
export interface DeletedKeys {
  readonly count: number;
  /** Sum of the lengths of the keys. */
  readonly keyBytes: number;
}

/** Returns the memory that a deletion takes before it frees any, inside and outside of the heap. */
export function memoryOfDeletion({ count, keyBytes }: DeletedKeys): number {
  return count * DELETION_BYTES + keyBytes;
}

/** Returns the free heap that a deletion needs. Only very large ones leave a part of it unused. */
export function heapOfDeletion(keys: DeletedKeys): number {
  return Math.max(keys.count * TOMBSTONE_BYTES, memoryOfDeletion(keys) - OUTSIDE_BYTES);
}
