/** Answers `GET /v1/kv` from an object, for the functions that get a `ListKeys`. */
import type { Entry, ListKeys } from '../../console/state/types.ts';

/** The values are stored as JSON. `pageSize`: most entries of an answer. */
export function listOf(stored: Readonly<Record<string, unknown>>, pageSize = 1000): ListKeys {
  return (query) => {
    const { prefix = '', start = '', end = '\uFFFF', delimiter, cursor = '' } = query as Record<string, string>;
    const keys = Object.keys(stored)
      .filter((key) => key.startsWith(prefix) && key >= start && key < end)
      .toSorted();
    const folderOf = (key: string): string | null => {
      const at = delimiter === undefined ? -1 : key.indexOf(delimiter, prefix.length);
      return at === -1 ? null : key.slice(0, at + delimiter!.length);
    };
    const rest = keys.filter((key) => folderOf(key) === null && key >= cursor);
    const entries = rest.slice(0, pageSize).map((key) => ({ key, value: JSON.stringify(stored[key]) }) as Entry);
    const folders = [...new Set(keys.flatMap((key) => folderOf(key) ?? []))].map((each) => ({
      prefix: each,
      count: 1,
    }));
    return Promise.resolve({ revision: 1, entries, folders, count: keys.length, nextCursor: rest[pageSize] ?? null });
  };
}
