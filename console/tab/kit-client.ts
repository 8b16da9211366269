/** The calls with which the console reads the keys of `kvorum/kit`. */
import type { RepairClient } from '../../src/kit/browser-tools.ts';
import { connection } from './live.ts';
import { withQuery } from '../state/key-path.ts';
import type { EntryList, ListKeys } from '../state/types.ts';

/** Lists keys with stale reads, which also work without a quorum. */
export function staleList(signal: AbortSignal): ListKeys {
  return async (query) => {
    const path = withQuery('/v1/kv', { ...query, consistency: 'stale' });
    return (await connection.call<EntryList>({ method: 'GET', path }, { signal })).data;
  };
}

/** Reads a key as a range: a browser logs each status 404 as an error. */
export function readerOf(list: ListKeys): Omit<RepairClient, 'txn'> {
  return {
    get: async (key) => (await list({ start: key, end: `${key}\0` })).entries[0] ?? null,
    list: (options) => list(options),
  };
}
