/** Lists the runs of a shard and their copies, by the key of the run, for a comparison. */
import type { ServiceKeys } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../stored/records.ts';
import type { StoredCopy } from './copies-table.ts';
import { STAMP_PART } from '../stored/version-stamp.ts';

/** Returns the runs that have had a copy, and the numbers of entries of all runs. */
export async function listRuns(
  { client, keys }: KitContext,
  shard: number,
  signal: AbortSignal,
): Promise<{ stamped: ReadonlyMap<string, RunName>; entries: ReadonlyMap<string, number> }> {
  const prefix = `${keys.allRuns}${shard}/`;
  const stamped = new Map<string, RunName>();
  const entries = new Map<string, number>();
  let cursor: string | null = null;
  do {
    const page = await client.keys({ prefix, limit: 1000, signal, ...(cursor !== null && { cursor }) });
    for (const { key } of page.entries) {
      const [flow = '', id = '', part] = key.slice(prefix.length).split('/');
      const run = `${prefix}${flow}/${id}/`;
      if (key === run) entries.set(run, 0);
      if (part === 's') entries.set(run, (entries.get(run) ?? 0) + 1);
      if (part === STAMP_PART) stamped.set(run, { flow: decodeURIComponent(flow), id: decodeURIComponent(id) });
    }
    cursor = page.nextCursor;
  } while (cursor !== null);
  return { stamped, entries };
}

export function copiesByRun(keys: ServiceKeys, all: readonly StoredCopy[]): ReadonlyMap<string, readonly StoredCopy[]> {
  const byRun = new Map<string, StoredCopy[]>();
  for (const stored of all) {
    const key = keys.run(stored.flow, stored.id);
    byRun.getOrInsert(key, []).push(stored);
  }
  return byRun;
}
