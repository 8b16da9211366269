import type { Random } from '../../../src/testing/random.ts';
import { Increments } from './increments.ts';
import { LeaseHolders } from './lease-holders.ts';
import { LockHolders } from './locks.ts';
import { NestedTransactions } from './nested-transactions.ts';
import { ShardOwners } from './shard-owners.ts';
import { Transactions } from './transactions.ts';
import { Watchers } from './watchers.ts';
import type { Stage, Workload } from './workload.ts';

/**
 * Workloads beside the clients of single keys. Workloads with leases come last: they wait until no
 * lease is in use.
 */
export function workloads(stage: Stage, random: Random): readonly Workload[] {
  const kinds = [Transactions, Increments, Watchers, LeaseHolders, LockHolders, ShardOwners];
  const all = kinds.map((Kind) => new Kind(stage, random.fork()));
  const others = all.filter((one) => !(one instanceof LeaseHolders || one instanceof LockHolders));
  return [...others, ...all.slice(3, 5), new NestedTransactions(stage, random.fork())];
}
