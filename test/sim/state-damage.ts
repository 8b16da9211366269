/** Ways to damage the stored state on a simulated disk. Each returns what it did, or null. */
import {
  RecordReader,
  RecordWriter,
  historyKeyRevision,
  historyKeySubOperation,
  isHistoryKey,
} from '../../src/kv/record.ts';
import { encodeRecord, recordKey } from '../../src/machine/record-table.ts';
import { nameOfRecord } from '../../src/machine/record-name.ts';
import { TABLES } from '../../src/machine/tables.ts';
import { KIND, STATE_PREFIX_BYTES, smallKey, keyGeneration, stateKey } from '../../src/storage/keys.ts';
import type { MemoryDisk } from '../../src/storage/memory/memory-disk.ts';
import { decodeNumbers, encodeState, RECORD_HEADER_BYTES } from '../../src/storage/record.ts';
import { isPointer } from '../../src/storage/value-files/pointer-record.ts';
import type { Random } from '../../src/testing/random.ts';

export function stored(disk: MemoryDisk, key: Uint8Array): Uint8Array {
  let found!: Uint8Array;
  disk.damage(key, (value) => (found = value));
  return found;
}

/** Returns the keys of the records of the state, of all generations. */
export function stateKeys(disk: MemoryDisk): Uint8Array[] {
  return disk.keys().filter((key) => key[0] === KIND.state);
}

function nameOf(key: Uint8Array): string {
  return key[0] === KIND.state ? nameOfRecord(key.subarray(STATE_PREFIX_BYTES)) : `a record of kind ${key[0]}`;
}

/** History records are by far the most, so every other pick is from the rest. */
function pickKey(keys: readonly Uint8Array[], rng: Random): Uint8Array | null {
  const others = keys.filter((key) => !isHistoryKey(key.subarray(STATE_PREFIX_BYTES)));
  const from = others.length > 0 && rng.chance(0.4) ? others : rng.chance(0.5) ? keys.slice(-30) : keys;
  return from.length === 0 ? null : rng.pick(from);
}

export function flipRecord(disk: MemoryDisk, keys: readonly Uint8Array[], rng: Random): string | null {
  const key = pickKey(keys, rng);
  if (key === null) return null;
  disk.damage(key, (value) => {
    value[rng.between(0, value.length - 1)]! ^= 1 << rng.between(0, 7);
    return value;
  });
  return `flips a bit of ${nameOf(key)}`;
}

export function dropRecord(disk: MemoryDisk, keys: readonly Uint8Array[], rng: Random): string | null {
  const key = pickKey(keys, rng);
  if (key === null) return null;
  disk.remove(key);
  return `drops ${nameOf(key)}`;
}

export function flipValueFile(disk: MemoryDisk, rng: Random): string | null {
  return disk.valueFiles.damage((below) => rng.between(0, below - 1)) ? 'flips a bit in a value file' : null;
}

export function dropValueFile(disk: MemoryDisk, rng: Random): string | null {
  const { names } = disk.valueFiles;
  if (names.length === 0) return null;
  disk.valueFiles.remove(rng.pick(names));
  return 'deletes a value file';
}

/** Gives a version of a key another value, with right checksums. Only the sum shows that. */
export function alterVersion(disk: MemoryDisk, keys: readonly Uint8Array[], rng: Random): string | null {
  const versions = keys.filter(
    (key) => isHistoryKey(key.subarray(STATE_PREFIX_BYTES)) && !isPointer(stored(disk, key)),
  );
  if (versions.length === 0) return null;
  const full = rng.pick(versions);
  const key = full.subarray(STATE_PREFIX_BYTES);
  const [revision, subOperation] = [historyKeyRevision(key), historyKeySubOperation(key)];
  const reader = new RecordReader();
  try {
    reader.read(revision, subOperation, stored(disk, full).subarray(RECORD_HEADER_BYTES));
  } catch {
    // An earlier fault has damaged it.
    return null;
  }
  if (reader.size === 0) return null;
  const { createRevision, version, lease, contentType, author } = reader;
  const value = reader.value.map((byte) => byte ^ 1);
  const fields = {
    revision,
    subOperation,
    key: reader.key,
    createRevision,
    version,
    lease,
    contentType,
    author,
    value,
  };
  disk.insert(full, encodeState(key, new RecordWriter().encode(fields)));
  return `alters ${nameOf(full)}`;
}

/** Stores a counter that no entry has written, with right checksums. */
export function addCounter(disk: MemoryDisk): string | null {
  const positionKey = smallKey(KIND.stateMeta);
  if (!disk.keys().some((key) => Buffer.compare(key, positionKey) === 0)) return null;
  let generation: number;
  try {
    [generation] = decodeNumbers(stored(disk, positionKey), 3, 'the position') as [number];
  } catch {
    // An earlier fault has damaged it.
    return null;
  }
  if (!stateKeys(disk).some((key) => keyGeneration(key) === generation)) return null;
  const key = recordKey(TABLES.counters, 'never-written');
  disk.insert(stateKey(generation, key), encodeState(key, encodeRecord(key, [7]).bytes));
  return 'adds a counter';
}

/** Deletes the sum, so that the state looks like one that an earlier release has written. */
export function dropSum(disk: MemoryDisk): void {
  disk.remove(smallKey(KIND.sum));
}
