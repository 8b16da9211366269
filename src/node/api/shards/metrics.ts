/** Metrics of shard spaces: how many shards have an owner, drain, or wait for one; who fails. */
import { Gauge, type Registry } from 'prom-client';
import { FAILING_SUFFIX, failingInstances, type FailureEntry } from '../../../api/shard-failures.ts';
import { prefixEnd } from '../../../kv/keys.ts';
import type { KvStore } from '../../../kv/store.ts';
import type { KvEntry } from '../../../kv/types.ts';
import { keyOfService } from '../../../machine/access/policy.ts';
import type { ShardTable } from '../../../shard/shard-table.ts';

/** Most failing instances of one space that get a series. */
const MAX_FAILING = 100;

export function registerShardMetrics(registry: Registry, table: () => ShardTable, kv: () => KvStore): void {
  const shards: Gauge = new Gauge({
    name: 'kvorum_shards',
    help: 'Shards of each space: owned, draining (owned, and to be released), unowned.',
    labelNames: ['space', 'state'],
    registers: [registry],
    collect: () => {
      shards.reset();
      for (const name of table().names()) {
        const space = table().get(name);
        if (space === undefined) continue;
        const { draining } = space.tally;
        const unowned = space.record.shards - space.tally.allOwned;
        shards.set({ space: name, state: 'owned' }, space.tally.allOwned - draining);
        shards.set({ space: name, state: 'draining' }, draining);
        shards.set({ space: name, state: 'unowned' }, unowned);
      }
    },
  });
  const instances: Gauge = new Gauge({
    name: 'kvorum_shard_instances',
    help: 'Instances of each shard space.',
    labelNames: ['space'],
    registers: [registry],
    collect: () => {
      instances.reset();
      for (const name of table().names()) instances.set({ space: name }, table().get(name)?.instances.size ?? 0);
    },
  });
  const failing: Gauge = new Gauge({
    name: 'kvorum_shard_instance_failing',
    help: '1 for each instance that cannot work: withdrawn, or failing (it keeps its shards).',
    labelNames: ['space', 'name', 'state', 'cause'],
    registers: [registry],
    collect: () => {
      failing.reset();
      for (const space of table().names()) {
        for (const { name, state, cause } of failingInstances(failureEntries(kv(), space))) {
          failing.set({ space, name, state, cause }, 1);
        }
      }
    },
  });
}

function failureEntries(kv: KvStore, space: string): FailureEntry[] {
  const start = keyOfService(space + FAILING_SUFFIX);
  const query = { start, end: prefixEnd(start), limit: MAX_FAILING, after: null, keysOnly: false, countOnly: false };
  const entries = kv.range({ ...query, maxBytes: MAX_FAILING * 2048 }).entries as readonly KvEntry[];
  return entries.flatMap(({ key, value }) => {
    try {
      return { ...(JSON.parse(new TextDecoder().decode(value)) as object), instance: key.slice(start.length) };
    } catch {
      // Not JSON: the key was written by hand.
      return [];
    }
  });
}
