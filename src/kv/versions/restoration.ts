/** Collects the stored records at a start, until the index is built from them. */
import { KvorumError } from '../../errors.ts';
import { heapOf } from './heap-cost.ts';
import { type KeyVersion, versionClass } from './key-version.ts';
import { RecordReader, historyKeyRevision, historyKeySubOperation } from '../record.ts';
import type { SettingsRecord } from '../settings.ts';
import { inParts, type Sliced } from '../slices.ts';
import { sortByKey } from './sort.ts';
import type { KvState } from '../types.ts';

export class Restoration {
  /** Versions in order of (modRevision, subOperation). */
  readonly versions: KeyVersion[] = [];
  settings: SettingsRecord | null = null;
  /** Sum of the head hashes of the versions, modulo 2^32. */
  sum = 0;
  /** Heap of the versions, as counted by `heapOf`. */
  heapBytes = 0;
  readonly #reader = new RecordReader();
  /** Authors and leases. */
  readonly #names = new Map<string, string>();

  /**
   * Reads one history record. Records must come in key order. The caller may overwrite the record
   * afterwards. `skipsChecksum`: see `RecordReader.read`.
   */
  add(key: Uint8Array, record: Uint8Array, skipsChecksum: boolean): void {
    const revision = historyKeyRevision(key);
    const subOperation = historyKeySubOperation(key);
    const reader = this.#reader;
    reader.read(revision, subOperation, record, skipsChecksum);
    const { author, lease } = reader;
    const version = new (versionClass(author))(
      reader.key,
      reader.createRevision,
      revision,
      subOperation,
      reader.version,
      reader.size,
      lease === null ? null : shared(this.#names, lease),
      null,
      author === null ? null : shared(this.#names, author),
    );
    version.headHash = reader.headHash;
    this.sum = (this.sum + version.headHash) | 0;
    this.heapBytes += heapOf(version);
    this.versions.push(version);
  }

  /** Throws ERR_CORRUPT if the records and `state` contradict each other. */
  check({ revision, compactedRevision }: KvState): void {
    const last = this.versions.at(-1);
    if (last !== undefined && last.modRevision > revision) {
      throw new KvorumError(
        'ERR_CORRUPT',
        `There is a history record of revision ${last.modRevision}, but the last revision applied is ${revision}`,
      );
    }
    const floor = this.settings?.floor ?? 0;
    if (floor > compactedRevision) {
      throw new KvorumError(
        'ERR_CORRUPT',
        `The store was compacted at revision ${floor}, but its meta record says ${compactedRevision}`,
      );
    }
  }

  /**
   * Links each version to the previous version of its key. Returns the newest version of each key,
   * in key order.
   */
  *link(): Sliced<KeyVersion[]> {
    // Among equal keys the newest version is last, and stays.
    const newest = yield* sortByKey(this.versions);
    let keys = 0;
    yield* inParts(0, newest.length, (from, to) => {
      for (const version of newest.slice(from, to)) {
        const before = keys === 0 ? undefined : newest[keys - 1];
        if (before !== undefined && before.key === version.key) {
          version.key = before.key;
          version.older = before;
          newest[keys - 1] = version;
        } else {
          newest[keys++] = version;
        }
      }
    });
    newest.length = keys;
    return newest;
  }
}

/** Returns the same string object for equal strings, to save memory. */
export function shared(strings: Map<string, string>, text: string): string {
  return strings.getOrInsert(text, text);
}
