/** An agent offers shard spaces as a member does: a member serves each call. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { ShardMap, ShardUpdate } from '../../../src/api/shards.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

let cluster: SimCluster;
let agent: SimNode;

beforeEach(async () => {
  cluster = await simCluster({ nodes: 1 });
  agent = cluster.add('a1', { role: 'agent' });
  void agent.start();
  await cluster.until(() => agent.state === 'running' && agent.node.readiness().ready, 'a1 is served');
});

afterEach(() => cluster.close());

test('an instance joins through an agent, works, and leaves', async () => {
  const { shards } = agent.node;
  const member = cluster.node('n1').node;
  const watch = shards.watch('orders');
  const next = async (): Promise<ShardUpdate> => (await cluster.run(watch.next())).value as ShardUpdate;
  expect(await next()).toMatchObject({ shards: 0, since: null });

  const { lease, version } = await cluster.run(shards.join('orders', { name: 'a', address: 'h:1', shards: 64 }));
  expect(await next()).toMatchObject({ shards: 64, since: null, instances: [{ lease, name: 'a', address: 'h:1' }] });
  let map: ShardMap = await next();
  expect(map.version).toBeGreaterThan(version);
  const sync = (released = [] as { shard: number; token: number }[]) =>
    cluster.run(shards.sync('orders', { lease, seenVersion: map.version, released }));
  const { owned } = await sync();
  expect(owned).toHaveLength(64);
  expect(await cluster.run(shards.get('orders'))).toEqual(await cluster.run(member.shards.get('orders')));

  const [first] = owned as [{ shard: number; token: number }];
  const condition = {
    target: 'shard',
    space: 'orders',
    shard: first.shard,
    operator: '=',
    value: first.token,
  } as const;
  const write = { if: [condition], then: [{ put: { key: 'a', value: '1' } }] };
  expect(await cluster.run(agent.node.txn(write))).toMatchObject({ succeeded: true });
  expect(await cluster.run(shards.leave('orders', lease))).toMatchObject({ left: true });
  map = await next();
  expect(await sync([...owned])).toMatchObject({ owned: [], draining: [] });
  expect(await cluster.run(agent.node.txn(write))).toMatchObject({ succeeded: false });
  expect(await cluster.run(shards.delete('orders'))).toMatchObject({ deleted: true });
  watch.close();
});
