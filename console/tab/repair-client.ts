/** The calls with which the functions of `kvorum/kit` repair runs, over the HTTP API. */
import type { RepairClient } from '../../src/kit/browser-tools.ts';
import { change } from './changes.ts';
import { readerOf } from './kit-client.ts';
import { connection } from './live.ts';
import { withQuery } from '../state/key-path.ts';
import { txnBody } from '../state/repair-commit.ts';
import type { EntryList } from '../state/types.ts';

/** Its reads are linearizable, and its writes pass the guards of changes. */
export const repairClient: RepairClient = {
  ...readerOf(async (query) => {
    return (await connection.call<EntryList>({ method: 'GET', path: withQuery('/v1/kv', query) })).data;
  }),
  txn: async (commit) => {
    const json = txnBody(commit);
    return (await change<{ readonly succeeded: boolean }>({ method: 'POST', path: '/v1/txn', json })).data;
  },
};
