/** Metrics of shard spaces: how many shards have an owner, drain, or wait for one; who fails. */
import type { Registry } from 'prom-client';
import { FAILING_SUFFIX, failingInstances, type FailureEntry } from '../../../api/shard-failures.ts';
import { LiveMetrics } from '../../../base/live-metrics.ts';
import { prefixEnd } from '../../../kv/keys.ts';
import type { KvStore } from '../../../kv/store.ts';
import type { KvEntry } from '../../../kv/types.ts';
import { keyOfService } from '../../../machine/access/policy.ts';
import type { ShardTable } from '../../../shard/shard-table.ts';

/** Most failing instances of one space that get a series. */
const MAX_FAILING = 100;

export function registerShardMetrics(registry: Registry, table: () => ShardTable, kv: () => KvStore): void {
  const metrics = new LiveMetrics(registry);
  metrics.gauges(
    'kvorum_shards',
    'Shards of each space: owned, draining (owned, and to be released), unowned.',
    ['space', 'state'],
    (report) => {
      for (const name of table().names()) {
        const space = table().get(name);
        if (space === undefined) continue;
        const { draining } = space.tally;
        const unowned = space.record.shards - space.tally.allOwned;
        report({ space: name, state: 'owned' }, space.tally.allOwned - draining);
        report({ space: name, state: 'draining' }, draining);
        report({ space: name, state: 'unowned' }, unowned);
      }
    },
  );
  metrics.gauges('kvorum_shard_instances', 'Instances of each shard space.', ['space'], (report) => {
    for (const name of table().names()) report({ space: name }, table().get(name)?.instances.size ?? 0);
  });
  metrics.gauges(
    'kvorum_shard_instance_failing',
    '1 for each instance that cannot work, up to 100 of a space, by state (withdrawn, or failing: it keeps ' +
      'its shards) and cause (check; work: its functions throw; exit: its program ends).',
    ['space', 'name', 'state', 'cause'],
    (report) => {
      for (const space of table().names()) {
        for (const { name, state, cause } of failingInstances(failureEntries(kv(), space))) {
          report({ space, name, state, cause }, 1);
        }
      }
    },
  );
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
