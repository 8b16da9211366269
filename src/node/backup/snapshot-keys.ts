/**
 * Finds the keys that exist in a snapshot file. Memory holds the keys and the places of their
 * values, which are read on demand.
 */
import { readSync } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { KvorumError, invariant } from '../../errors.ts';
import { RecordReader, historyKeyRevision, historyKeySubOperation, isHistoryKey } from '../../kv/record.ts';
import type { ByteKey, KeyEntry, KvEntry } from '../../kv/types.ts';
import type { SnapshotHeader } from '../../storage/snapshot-file/snapshot-format.ts';
import { SnapshotReader } from '../../storage/snapshot-file/snapshot-reader.ts';
import type { StateRecord } from '../../storage/types.ts';

/** A version of a key, and the place of its record in the file. A deletion has version 0. */
export interface StoredKey extends KeyEntry {
  readonly subOperation: number;
  readonly offset: number;
  readonly length: number;
}

export class SnapshotKeys {
  readonly header: SnapshotHeader;
  /** In the order of the bytes of the keys. */
  readonly keys: readonly KeyEntry[];
  readonly #file: FileHandle;

  private constructor(header: SnapshotHeader, keys: readonly StoredKey[], file: FileHandle) {
    this.header = header;
    this.keys = keys;
    this.#file = file;
  }

  /**
   * Checks the whole file, and finds the keys that `wants` accepts. Close the result. Rejects as
   * `SnapshotReader`, or with the error of the file system.
   */
  static async open(path: string, wants: (key: ByteKey) => boolean): Promise<SnapshotKeys> {
    const file = await open(path);
    try {
      const reader = await SnapshotReader.open(file.createReadStream({ autoClose: false }));
      const found = new Map<ByteKey, StoredKey>();
      for await (const records of reader.chunks()) {
        for (const version of versionsIn(records, reader.bytes)) {
          if (version.version === 0) found.delete(version.key);
          else if (wants(version.key)) found.set(version.key, version);
        }
      }
      const keys = [...found.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
      return new SnapshotKeys(reader.header, keys, file);
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /** Reads the value of one of `keys`. */
  entry(key: KeyEntry): KvEntry {
    return readEntry(this.#file.fd, key as StoredKey);
  }

  async close(): Promise<void> {
    await this.#file.close();
  }
}

/**
 * Yields the versions in a chunk, which ends at byte `end` of the file. Records are in the order of
 * their revisions, so the last version of a key is its newest.
 */
export function* versionsIn(records: readonly StateRecord[], end: number): Generator<StoredKey, undefined> {
  const last = records.at(-1)?.value;
  invariant(last !== undefined, 'a chunk has records');
  const reader = new RecordReader();
  for (const record of records) {
    if (!isHistoryKey(record.key)) continue;
    const modRevision = historyKeyRevision(record.key);
    const subOperation = historyKeySubOperation(record.key);
    reader.read(modRevision, subOperation, record.value);
    const { key, createRevision, version, lease } = reader;
    const { byteOffset, length } = record.value;
    const offset = end - (last.byteOffset + last.length - byteOffset);
    yield { key, createRevision, modRevision, version, lease, subOperation, offset, length };
  }
}

/** Reads the value of a version from the open file. Throws ERR_CORRUPT if the file has changed. */
export function readEntry(descriptor: number, stored: StoredKey): KvEntry {
  const { key, offset, length, subOperation, modRevision, createRevision, version, lease } = stored;
  const bytes = Buffer.allocUnsafe(length);
  if (readSync(descriptor, bytes, 0, length, offset) !== length) {
    throw new KvorumError('ERR_CORRUPT', 'the snapshot was truncated while it was read');
  }
  const reader = new RecordReader();
  reader.read(modRevision, subOperation, bytes);
  const { value, contentType } = reader;
  return { key, value, createRevision, modRevision, version, lease, contentType };
}
