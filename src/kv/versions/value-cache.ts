/**
 * ValueCache keeps the values of versions that were read lately. A read from LevelDB creates a
 * buffer and verifies two checksums, which takes most of the time of a list. A version never
 * changes, so nothing here can be out of date. The cache is no part of the replicated state.
 *
 * Values go in and out as copies. So a caller that writes to its value harms no later read. Only a
 * server, which just encodes the values, gets views: see `VALUE_LENDER`.
 */
import type { KeyVersion } from './key-version.ts';

/** Limits the memory of the cache, with its objects. */
export const CACHE_BYTES = 32 * 1024 * 1024;

const SEGMENT_BYTES = 64 * 1024;
/** Limits the objects of a segment, which leave the cache together: about a thousand values. */
const SEGMENT_HEAP_BYTES = 3 * SEGMENT_BYTES;
/** For a larger value, the fixed costs of a read hardly count. */
const MAX_VALUE_BYTES = SEGMENT_BYTES / 4;
/** Heap of a cached value, and of its version, which the cache may keep after it is dropped. */
const VALUE_HEAP_BYTES = 192;
/**
 * A full cache takes one of this many values. If it took all, a repeated list of more values than
 * fit would push out each value before its next read.
 */
const TAKE_ONE_OF = 4;

interface Segment {
  readonly bytes: Uint8Array;
  /** A view of the bytes was given out, so they must never be overwritten. */
  isLent: boolean;
  readonly versions: KeyVersion[];
  usedBytes: number;
  heapBytes: number;
}

export interface CachedValue {
  readonly segment: Pick<Segment, 'bytes' | 'isLent'>;
  readonly at: number;
  readonly contentType: string | null;
}

/** Gives the values of one answer their memory. */
export interface ValueTaker {
  take(cached: CachedValue, size: number): Uint8Array;
}

export class ValueCache {
  readonly #values = new Map<KeyVersion, CachedValue>();
  /** Oldest first. */
  readonly #segments: Segment[] = [];
  readonly #capacity: number;
  #bytes = 0;
  /** Number of values that a full cache has passed over since it took one. */
  #passed = 0;

  constructor(capacity = CACHE_BYTES) {
    this.#capacity = capacity;
  }

  /** Approximate memory of the cache. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The value begins at `at`, and has the size of its version. Valid until the next `add`. */
  find(version: KeyVersion): CachedValue | undefined {
    return this.#values.get(version);
  }

  /** Offers the value of a version that `find` has not found. */
  add(version: KeyVersion, value: Uint8Array, contentType: string | null): void {
    if (value.length > MAX_VALUE_BYTES) return;
    if (this.#bytes + SEGMENT_BYTES > this.#capacity && ++this.#passed < TAKE_ONE_OF) return;
    this.#passed = 0;
    const heapBytes = VALUE_HEAP_BYTES + version.key.length + (contentType?.length ?? 0);
    const segment = this.#segmentFor(value.length, heapBytes);
    segment.bytes.set(value, segment.usedBytes);
    this.#values.set(version, { segment, at: segment.usedBytes, contentType });
    segment.versions.push(version);
    segment.usedBytes += value.length;
    segment.heapBytes += heapBytes;
    this.#bytes += heapBytes;
  }

  #segmentFor(size: number, heapBytes: number): Segment {
    const newest = this.#segments.at(-1);
    if (
      newest !== undefined &&
      newest.usedBytes + size <= SEGMENT_BYTES &&
      newest.heapBytes + heapBytes <= SEGMENT_HEAP_BYTES
    ) {
      return newest;
    }
    let bytes: Uint8Array | null = null;
    while (this.#segments.length > 0 && this.#bytes + SEGMENT_BYTES > this.#capacity) bytes = this.#dropOldest();
    bytes ??= new Uint8Array(SEGMENT_BYTES);
    const segment = { bytes, isLent: false, versions: [], usedBytes: 0, heapBytes: 0 };
    this.#segments.push(segment);
    this.#bytes += SEGMENT_BYTES;
    return segment;
  }

  /** Returns the memory of the segment, if the next one may use it. */
  #dropOldest(): Uint8Array | null {
    const { bytes, isLent, versions, heapBytes } = this.#segments.shift()!;
    for (const version of versions) this.#values.delete(version);
    this.#bytes -= SEGMENT_BYTES + heapBytes;
    return isLent ? null : bytes;
  }
}

/** Returns views instead of copies. They stay valid, and their owner must not write to them. */
export const VALUE_LENDER: ValueTaker = {
  take({ segment, at }, size) {
    segment.isLent = true;
    return segment.bytes.subarray(at, at + size);
  },
};

/**
 * ValueCopier copies the small values of one answer into few buffers, which they share. Each buffer
 * has an overhead of several hundred bytes, which the memory budget does not count.
 */
export class ValueCopier implements ValueTaker {
  #buffer: ArrayBuffer | null = null;
  #used = 0;
  #copiedBytes = 0;
  readonly #allBytes: number | undefined;

  /** `allBytes`: size of all values of the answer. If it is unknown, the buffers double in size. */
  constructor(allBytes?: number) {
    this.#allBytes = allBytes;
  }

  take({ segment: { bytes }, at }: CachedValue, size: number): Uint8Array {
    if (this.#buffer === null || this.#used + size > this.#buffer.byteLength) {
      const expected = this.#allBytes === undefined ? this.#copiedBytes : this.#allBytes - this.#copiedBytes;
      // A caller that keeps one value keeps its whole buffer.
      this.#buffer = new ArrayBuffer(Math.max(size, Math.min(expected, SEGMENT_BYTES)));
      this.#used = 0;
    }
    const value = new Uint8Array(this.#buffer, this.#used, size);
    value.set(bytes.subarray(at, at + size));
    this.#used += size;
    this.#copiedBytes += size;
    return value;
  }
}
