/** Answers `GET /v1/kv` from an object, for the functions that get a `ListKeys`. */
import type { Entry, KeyFolder, ListKeys } from '../../console/state/types.ts';

/** The values are stored as JSON. `pageSize`: most entries and folders of an answer. */
export function listOf(stored: Readonly<Record<string, unknown>>, pageSize = 1000): ListKeys {
  const all = Object.keys(stored).toSorted();
  return (query) => {
    const { prefix = '', start = '', end = '\uFFFF', delimiter, cursor = '' } = query as Record<string, string>;
    const keys = all.filter((key) => key >= start && key < end && key.startsWith(prefix));
    const entries: Entry[] = [];
    const folders: KeyFolder[] = [];
    let nextCursor: string | null = null;
    for (const key of query['countOnly'] === 'true' ? [] : keys) {
      if (key < cursor) continue;
      const at = delimiter === undefined ? -1 : key.indexOf(delimiter, prefix.length);
      const folder = at === -1 ? null : key.slice(0, at + delimiter!.length);
      if (folder === folders.at(-1)?.prefix) continue;
      if (entries.length + folders.length === pageSize) {
        nextCursor = key;
        break;
      }
      if (folder !== null) folders.push({ prefix: folder, count: 1 });
      else
        entries.push((query['keysOnly'] === 'true' ? { key } : { key, value: JSON.stringify(stored[key]) }) as Entry);
    }
    return Promise.resolve({ revision: 1, entries, folders, count: keys.length, nextCursor });
  };
}
