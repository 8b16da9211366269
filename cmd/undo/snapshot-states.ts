/**
 * Reads the keys of a range from a snapshot file, in their order. The file has its versions in the
 * order of their revisions, so their places are sorted on disk, by a merge sort.
 */
import { open } from 'node:fs/promises';

import type { ByteKey, KeyRange } from '../../src/kv/types.ts';
import { readEntry, versionsIn, type StoredKey } from '../../src/node/backup/snapshot-keys.ts';
import type { SnapshotHeader } from '../../src/storage/snapshot-file/snapshot-format.ts';
import { SnapshotReader } from '../../src/storage/snapshot-file/snapshot-reader.ts';
import { stateOf, type KeyState, type Progress } from './key-states.ts';
import { Spool } from './spool.ts';

/** Memory of the places that are sorted at once. */
const SORTED_BYTES = 16 * 1024 * 1024;
/** Memory of a place besides its key. */
const PLACE_BYTES = 256;

export interface SnapshotSearch {
  readonly file: string;
  readonly range: KeyRange;
  /** Folder for the sorted parts. */
  readonly folder: string;
  readonly sortedBytes?: number | undefined;
  /** Progress of the check, in bytes of the file. */
  readonly checking: Progress;
  /** Progress of the reading, in versions. */
  readonly reading: Progress;
}

/** Checks the whole file, and then calls `take` with each key. Rejects like `SnapshotReader`. */
export async function readSnapshot(search: SnapshotSearch, take: (state: KeyState) => void): Promise<SnapshotHeader> {
  const { range, folder, sortedBytes = SORTED_BYTES } = search;
  const parts: Spool<StoredKey>[] = [];
  const newest = new Map<ByteKey, StoredKey>();
  let [heldBytes, total, done] = [0, 0, 0];
  const endPart = (): void => {
    parts.push(Spool.create(folder));
    for (const key of [...newest.keys()].sort()) parts.at(-1)!.add(newest.get(key)!);
    total += newest.size;
    newest.clear();
    heldBytes = 0;
  };
  const file = await open(search.file);
  try {
    const { size } = await file.stat();
    const reader = await SnapshotReader.open(file.createReadStream({ autoClose: false }));
    for await (const records of reader.chunks()) {
      for (const version of versionsIn(records, reader.bytes)) {
        const { key } = version;
        if (key < range.start || (range.end !== null && key >= range.end)) continue;
        if (!newest.has(key)) heldBytes += key.length + PLACE_BYTES;
        newest.set(key, version);
        if (heldBytes >= sortedBytes) endPart();
      }
      search.checking(reader.bytes, size);
    }
    endPart();
    for (const version of merged(parts, () => done++)) {
      if (version.version > 0) take(stateOf(version.key, readEntry(file.fd, version)));
      search.reading(++done, total);
    }
    return reader.header;
  } finally {
    for (const part of parts) part.close();
    await file.close();
  }
}

/** Merges sorted parts. If several have a key, the last part wins; the others call `superseded`. */
function* merged(parts: readonly Iterable<StoredKey>[], superseded: () => void): Generator<StoredKey, undefined> {
  if (parts.length === 1) return void (yield* parts[0]!);
  const middle = parts.length >> 1;
  const older = merged(parts.slice(0, middle), superseded);
  let old = older.next().value;
  for (const version of merged(parts.slice(middle), superseded)) {
    for (; old !== undefined && old.key <= version.key; old = older.next().value) {
      if (old.key < version.key) yield old;
      else superseded();
    }
    yield version;
  }
  for (; old !== undefined; old = older.next().value) yield old;
}
