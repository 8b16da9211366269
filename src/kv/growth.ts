/** Computes what the writes of one command add to the present keys, net of what they replace. */
import type { ByteKey, Compare, KeyRange, PutOperation } from './types.ts';
import { heapOf, liveHeapOf } from './versions/heap-cost.ts';
import { costOf } from './versions/history.ts';
import type { KeyIndex } from './versions/key-index.ts';
import type { KeyVersion } from './versions/key-version.ts';

/** Deleted keys that count against the puts. No transaction can put as many. */
const MAX_COUNTED_DELETIONS = 20_000;

export type Put = Pick<PutOperation, 'key' | 'value' | 'lease'>;

/** The writes of one command. */
export interface Writes {
  readonly puts: readonly Put[];
  readonly deletions?: readonly (ByteKey | KeyRange)[];
  /** The caller has proved that it owns a shard. */
  readonly isOfOwner?: boolean;
  readonly compare?: readonly Compare[];
}

export interface Growth {
  readonly heapBytes: number;
  readonly quotaBytes: number;
  readonly created: readonly ByteKey[];
  readonly deleted: ReadonlySet<ByteKey>;
}

/** Returns the heap of a put's version. `before`: the present version of its key. */
export type HeapOfPut = (put: Put, before: KeyVersion | undefined) => number;

/** `hiddenKey`: the key that no range deletes. */
export function growthOf(writes: Writes, index: KeyIndex, hiddenKey: ByteKey | null, heapOfPut: HeapOfPut): Growth {
  // A nested transaction can both put and delete a key, whose present version must count only once.
  const puts = new Map(writes.puts.map((put) => [put.key, put]));
  const created: ByteKey[] = [];
  const deleted = new Set<ByteKey>();
  let [heapBytes, quotaBytes] = [0, 0];
  for (const put of puts.values()) {
    const before = presentVersion(index, put.key);
    if (before === undefined) created.push(put.key);
    heapBytes += heapOfPut(put, before) - liveHeapOf(before);
    quotaBytes += costOf(put.key, put.value.length) - (before === undefined ? 0 : costOf(put.key, before.size));
  }
  for (const version of deletedVersions(index, writes.deletions ?? [])) {
    if (puts.has(version.key) || version.key === hiddenKey) continue;
    heapBytes -= heapOf(version);
    quotaBytes -= costOf(version.key, version.size);
    deleted.add(version.key);
  }
  return { heapBytes, quotaBytes, created, deleted };
}

export function presentVersion(index: KeyIndex, key: ByteKey): KeyVersion | undefined {
  const found = index.find(key);
  return found?.version === 0 ? undefined : found;
}

export function deletedVersions(index: KeyIndex, deletions: readonly (ByteKey | KeyRange)[]): ReadonlySet<KeyVersion> {
  const deleted = new Set<KeyVersion>();
  let visits = 0;
  for (const deletion of deletions) {
    const { start, end } = typeof deletion === 'string' ? { start: deletion, end: `${deletion}\0` } : deletion;
    let found = index.firstLive(start, false, end);
    for (; found !== undefined && visits++ < MAX_COUNTED_DELETIONS; found = index.firstLive(found.key, true, end)) {
      deleted.add(found);
    }
  }
  return deleted;
}
