/**
 * UsageTally adds up keys and bytes by folder, and keeps the largest folders. Keys arrive in order,
 * so a folder is complete when the next one begins, and the memory depends only on the limit.
 */
import { folderOf } from './folders.ts';
import type { ByteKey } from './types.ts';
import { costOf } from './versions/history.ts';
import type { KeyVersion } from './versions/key-version.ts';

/** Room that some keys take, counted like the quota: key, value and 64 bytes for each version. */
export interface Usage {
  /** Number of keys that exist. */
  readonly keys: number;
  /** Bytes of their present versions. */
  readonly bytes: number;
  /** Bytes of their superseded versions and their deletions, which the history still has. */
  readonly historyBytes: number;
}

/** Usage of one folder, or of a key that is in no folder. */
export interface PrefixUsage extends Usage {
  /** The folder, which ends with the delimiter, or the key. */
  readonly prefix: ByteKey;
}

/** Usage of all keys with a prefix, and of the largest folders and keys directly below it. */
export interface KeyUsage extends Usage {
  /** Ordered by `bytes` plus `historyBytes`, the largest first. */
  readonly largest: readonly PrefixUsage[];
  /** Number of further folders and keys. The totals include them. */
  readonly omitted: number;
}

type Sum = { -readonly [K in keyof Usage]: number };

const sizeOf = ({ bytes, historyBytes }: Usage): number => bytes + historyBytes;

export class UsageTally {
  readonly #prefix: ByteKey;
  readonly #delimiter: ByteKey;
  readonly #limit: number;
  readonly #total: Sum = { keys: 0, bytes: 0, historyBytes: 0 };
  /** Up to twice the limit, so that a sort is rare. */
  readonly #largest: PrefixUsage[] = [];
  /** A row of this size or less cannot be among the largest any more. */
  #floor = 0;
  #rows = 0;
  #open: (Sum & { readonly prefix: ByteKey }) | null = null;

  constructor(prefix: ByteKey, delimiter: ByteKey, limit: number) {
    this.#prefix = prefix;
    this.#delimiter = delimiter;
    this.#limit = limit;
  }

  /** Adds all versions of the next key, and returns their number. */
  add(latest: KeyVersion): number {
    const { key } = latest;
    const prefix = folderOf(key, this.#prefix, this.#delimiter) ?? key;
    if (this.#open?.prefix !== prefix) this.#closeRow();
    const row = (this.#open ??= { prefix, keys: 0, bytes: 0, historyBytes: 0 });
    const exists = latest.version !== 0;
    if (exists) row.keys++;
    let count = 0;
    for (let version: KeyVersion | null = latest; version !== null; version = version.older, count++) {
      if (exists && version === latest) row.bytes += costOf(key, version.size);
      else row.historyBytes += costOf(key, version.size);
    }
    return count;
  }

  /** Ends the tally. */
  result(): KeyUsage {
    this.#closeRow();
    this.#trim();
    return { ...this.#total, largest: this.#largest, omitted: this.#rows - this.#largest.length };
  }

  #closeRow(): void {
    const row = this.#open;
    if (row === null) return;
    this.#open = null;
    this.#rows++;
    this.#total.keys += row.keys;
    this.#total.bytes += row.bytes;
    this.#total.historyBytes += row.historyBytes;
    if (sizeOf(row) > this.#floor && this.#largest.push(row) === 2 * this.#limit) this.#trim();
  }

  /** The sort is stable, so rows of equal size stay in the order of their keys. */
  #trim(): void {
    this.#largest.sort((one, other) => sizeOf(other) - sizeOf(one));
    if (this.#largest.length < this.#limit) return;
    this.#largest.length = this.#limit;
    this.#floor = sizeOf(this.#largest.at(-1)!);
  }
}
