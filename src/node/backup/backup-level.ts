/**
 * A backup names the lowest feature level that can read its records, not the level of its cluster.
 * `kvorum snapshot save` checks what it saves, so the backup job of an earlier release would fail
 * at a higher level. Nothing is lost, since a restore begins at the highest level of its program,
 * and a resumption at `clusterLevel` of the header. The limit of the heap is left out, because the
 * next cluster has its own members.
 */
import { storedChecksum } from '../../kv/checksum.ts';
import { RECORDS_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { decodeMeta, encodeMeta, isMetaKey } from '../../machine/meta.ts';
import type { StateSnapshot } from '../../storage/types.ts';

/** Returns a state as its backup has it. `meta`: the value of its meta record. */
export function atBackupLevel(
  state: StateSnapshot,
  meta: Uint8Array,
): StateSnapshot & { readonly featureLevel: number } {
  const stored = decodeMeta(meta);
  const featureLevel = Math.min(stored.featureLevel, RECORDS_FEATURE_LEVEL);
  const value = encodeMeta({ ...stored, featureLevel, heapLimitBytes: 0 });
  const { sum } = state.position;
  return {
    featureLevel,
    position: {
      ...state.position,
      ...(sum !== undefined && { sum: (sum - storedChecksum(meta) + storedChecksum(value)) >>> 0 }),
    },
    read: async (after, maxBytes) => {
      const { records, done } = await state.read(after, maxBytes);
      return { records: records.map((record) => (isMetaKey(record.key) ? { key: record.key, value } : record)), done };
    },
    close: () => state.close(),
  };
}
