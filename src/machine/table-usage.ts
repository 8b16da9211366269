/** Usage of the tables of the state that fill over time, apart from the keys and their quota. */
import { MAX_COUNTERS, MAX_LEASES, MAX_LOCK_RECORDS, MAX_SHARDS_OF_ALL, MAX_SPACES } from './limits.ts';
import type { Machine } from './machine.ts';

export type Table = 'leases' | 'counters' | 'locks' | 'idempotency_keys' | 'shard_spaces';

/** Returns the used part of each table at a state-machine time. At 1, it refuses some caller. */
export function tableUsage({ access, coordinator }: Machine, timeMs: number): Readonly<Record<Table, number>> {
  const { leases, leaseCount, counterCount, lockRecordCount, once, shards } = coordinator;
  return {
    // Under an enforced policy, a principal may have only as many leases as are free.
    leases: (leaseCount + (access?.enforce === true ? leases.largestShare : 0)) / MAX_LEASES,
    counters: counterCount / MAX_COUNTERS,
    locks: lockRecordCount / MAX_LOCK_RECORDS,
    idempotency_keys: once.usedAt(timeMs),
    shard_spaces: Math.max(shards.table.spaceCount / MAX_SPACES, shards.table.shardCount / MAX_SHARDS_OF_ALL),
  };
}
