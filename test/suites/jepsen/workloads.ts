/** List of all workloads. */
import type { KvClient } from './kv-client.ts';
import type { ActingWorkload, Workload } from '../../../src/lab/types.ts';
import { append } from './workloads/append.ts';
import { deletes } from './workloads/delete.ts';
import { increments } from './workloads/increments.ts';
import { leases } from './workloads/leases.ts';
import { list } from './workloads/list.ts';
import { locks } from './workloads/locks.ts';
import { putGet } from './workloads/put-get.ts';
import { register } from './workloads/register.ts';
import { transact } from './workloads/transact.ts';
import { txn } from './workloads/txn.ts';
import { watch } from './workloads/watch.ts';

/** Creates a new workload for each run, because workloads remember the state of their clients. */
export const WORKLOADS: Readonly<Record<string, (client: KvClient) => Workload | ActingWorkload>> = {
  register,
  append,
  list,
  'put-get': putGet,
  delete: deletes,
  increments,
  txn,
  transact,
  locks,
  leases,
  watch,
};

/** Selects workloads by name or by `all`. Throws if a word matches none. */
export function chooseWorkloads(client: KvClient, words: readonly string[]): (Workload | ActingWorkload)[] {
  const unknown = words.find((word) => word !== 'all' && !Object.hasOwn(WORKLOADS, word));
  if (unknown !== undefined) throw new Error(`there is no workload "${unknown}"; --list shows them`);
  return Object.entries(WORKLOADS)
    .filter(([name]) => words.includes('all') || words.includes(name))
    .map(([, make]) => make(client));
}
