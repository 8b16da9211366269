/**
 * Hashes the readable history up to a revision, in parts, while the store goes on writing and
 * dropping versions.
 *
 * The hash is a sum over versions. It has those that a read at the compacted revision returns, and
 * all later ones. The compacted revision is known only at the end, so the hashes of superseded
 * versions are kept apart until then.
 */
import { hashOfBytes, mix32 } from '../../base/xxh32.ts';
import { keyToBytes, textToKey } from '../keys.ts';
import type { DraftSource } from '../nested/draft.ts';
import type { ByteKey, KvEntry } from '../types.ts';
import type { KeyVersion } from './key-version.ts';

/** Work of one part, in bytes of values. A part takes a few milliseconds. */
const PART_BYTES = 1024 * 1024;
/** Work of reading a version besides its value, and of passing over a key. */
const VERSION_BYTES = 2048;
const KEY_BYTES = 64;

export class HistoryHasher {
  readonly #revision: number;
  /** Key at which the next part begins. */
  #key: ByteKey = '';
  /** Last version of that key that was hashed; null for none. */
  #last: KeyVersion | null = null;
  /** Sums of versions, by the compacted revision from which they do not count. */
  readonly #sums = new Map<number, number>();

  constructor(revision: number) {
    this.#revision = revision;
  }

  /** Hashes the next part. Returns false if it was the last one. */
  step(source: DraftSource): boolean {
    let left = PART_BYTES;
    let hasMore = false;
    source.visit({ start: this.#key, end: null }, (latest) => {
      if (latest.key !== this.#key) [this.#key, this.#last] = [latest.key, null];
      left -= KEY_BYTES;
      let supersededAt = Number.POSITIVE_INFINITY;
      for (let version: KeyVersion | null = latest; version !== null && left > 0; version = version.older) {
        if (version.modRevision > this.#revision) continue;
        if (this.#last === null || isOlder(version, this.#last)) {
          // A deletion counts only as a change, since no read returns it.
          const until = version.version === 0 ? version.modRevision : supersededAt;
          this.#sums.set(until, ((this.#sums.get(until) ?? 0) + hashOf(source.entry(version))) >>> 0);
          this.#last = version;
          left -= VERSION_BYTES + version.size;
        }
        supersededAt = version.modRevision;
      }
      hasMore = left <= 0;
      return !hasMore;
    });
    return hasMore;
  }

  /** Returns the hash after the last part. `compactedRevision` is at most the hashed revision. */
  finish(compactedRevision: number): number {
    let total = 0;
    for (const [until, sum] of this.#sums) if (until > compactedRevision) total = (total + sum) >>> 0;
    return mix32(total, 1) >>> 0;
  }
}

function isOlder(a: KeyVersion, b: KeyVersion): boolean {
  return a.modRevision < b.modRevision || (a.modRevision === b.modRevision && a.subOperation < b.subOperation);
}

function hashOf({ key, value, createRevision, modRevision, version, lease, contentType }: KvEntry): number {
  const head = textToKey(JSON.stringify([createRevision, modRevision, version, lease, contentType]));
  return hashOfBytes(value, hashOfBytes(keyToBytes(head + key), 0));
}
