/** Finds the services of the kit, and the records of their unfinished runs without the steps. */
import { decodeText } from './address.ts';
import type { Entry, EntryList, KeyList, ListKeys } from './types.ts';

/** Lists the services that have keys of the kit, as folders. */
export const SERVICES_QUERY = { prefix: 'kit/s/', delimiter: '/', keysOnly: 'true', limit: 1000 } as const;

export function servicesOf({ folders = [] }: Pick<KeyList, 'folders'>): readonly string[] {
  return folders.map(({ prefix }) => decodeText(prefix.split('/')[2]!));
}

/** Returns null for a value that the kit has not written. */
export function parsedRecord(value: string): object | null {
  try {
    const record: unknown = JSON.parse(value);
    return typeof record === 'object' ? record : null;
  } catch {
    return null;
  }
}

/**
 * Visits the keys `RUNS SHARD/FLOW/ID/`. A page has 500 of them, or fewer beside waiting messages.
 * Resolves with false if `maxPages` were not enough.
 */
export async function visitRecords(
  list: ListKeys,
  runs: string,
  { keysOnly, maxPages }: { readonly keysOnly: boolean; readonly maxPages: number },
  visit: (record: Entry) => void,
): Promise<boolean> {
  const depthOf = (key: string): number => key.slice(runs.length).split('/').length - 1;
  const prefixes = [runs];
  let pages = 0;
  for (const prefix of prefixes) {
    // Steps have `/s/` behind the key of their run, so each run has one folder for all its steps.
    const query = { prefix, delimiter: '/s/', limit: 1000, keysOnly: String(keysOnly) };
    for (let cursor: string | null | undefined; cursor !== null;) {
      if (pages++ === maxPages) return false;
      const { entries, folders = [], nextCursor }: EntryList = await list({ ...query, cursor });
      for (const entry of entries) if (entry.key.endsWith('/') && depthOf(entry.key) === 3) visit(entry);
      // A flow or an id with the name `s` makes a folder of whole runs.
      prefixes.push(...folders.map((folder) => folder.prefix).filter((folder) => depthOf(folder) <= 3));
      cursor = nextCursor;
    }
  }
  return true;
}
