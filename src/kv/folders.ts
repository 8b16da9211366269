/**
 * Groups keys by folder. The index counts a folder without walking it, and the search continues
 * behind it. So the cost depends on the number of results, and not on that of the keys.
 */
import type { VisibleKeys } from './versions/key-index.ts';
import type { KeyVersion } from './versions/key-version.ts';
import { prefixEnd } from './keys.ts';
import type { ByteKey } from './types.ts';

export interface Folder {
  /** Ends with the delimiter. */
  readonly prefix: ByteKey;
  /** Number of keys that begin with it. */
  readonly count: number;
}

export interface FolderQuery {
  readonly prefix: ByteKey;
  /** At least one byte. */
  readonly delimiter: ByteKey;
  /** Maximum number of keys and folders together. */
  readonly limit: number;
  /** Continue after this key or folder. */
  readonly after: ByteKey | null;
}

export interface FolderPage {
  /** Keys without the delimiter behind the prefix. */
  readonly versions: readonly KeyVersion[];
  readonly folders: readonly Folder[];
  /** Last key or folder; null if there is none. */
  readonly last: ByteKey | null;
  readonly more: boolean;
}

/** `take`: returns false if the page has no room for the key. */
export function listFolders(
  index: Pick<VisibleKeys, 'firstLive' | 'count'>,
  { prefix, delimiter, limit, after }: FolderQuery,
  take: (version: KeyVersion) => boolean,
): FolderPage {
  const end = prefixEnd(prefix);
  const versions: KeyVersion[] = [];
  const folders: Folder[] = [];
  let last = after;
  for (let count = 0; ; count++) {
    const folder = last === null ? null : folderOf(last, prefix, delimiter);
    const start = folder === null ? (last ?? prefix) : prefixEnd(folder);
    const next = start === null ? undefined : index.firstLive(start, folder === null && last !== null, end);
    if (next === undefined) return { versions, folders, last, more: false };
    const within = folderOf(next.key, prefix, delimiter);
    if (count === limit || (within === null && !take(next))) return { versions, folders, last, more: true };
    if (within === null) versions.push(next);
    else folders.push({ prefix: within, count: index.count(within, prefixEnd(within)) });
    last = within ?? next.key;
  }
}

/** Folder below `prefix` that has the key; null for a key directly below it. */
export function folderOf(key: ByteKey, prefix: ByteKey, delimiter: ByteKey): ByteKey | null {
  const at = key.indexOf(delimiter, prefix.length);
  return at === -1 ? null : key.slice(0, at + delimiter.length);
}
