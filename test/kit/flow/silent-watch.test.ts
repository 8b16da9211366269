/** Tests runs while a node is cut off. A node of an earlier release keeps its watches open. */
import { expect, test } from 'vitest';

import { simCluster } from '../../../src/testing/index.ts';
import { Bank, FlowProcess, idOfShard, ShardGranter } from './flow-process.ts';

const SHARD = 9;

const CASES = ['n1', 'n2', 'n3'].flatMap(
  (name) =>
    [
      [name, 'ends'],
      [name, 'keeps'],
    ] as const,
);

test.each(CASES)('runs start and report their results while %s is cut off, and %s its watches', async (name, rule) => {
  const cluster = await simCluster({
    seed: 35,
    platform: (_, platform) => ({
      ...platform,
      joined: ({ replica }) => {
        if (rule === 'keeps') Object.defineProperty(replica, 'leaderlessError', { get: () => null, set() {} });
      },
    }),
  });
  const granter = new ShardGranter(cluster);
  await granter.join();
  const bank = new Bank();
  const owner = new FlowProcess(cluster, (flows) => {
    flows.declare('pay', (run) => run.step('charge', ({ key }) => bank.book(key, 1)));
  });
  await cluster.run(owner.own(granter.get(SHARD)));
  const caller = new FlowProcess(cluster, () => undefined);
  const id = idOfShard(SHARD);
  await cluster.run(caller.flows.execute('pay', id, undefined));
  const others = cluster.nodes.map((node) => node.name).filter((other) => other !== name);
  cluster.partition([name], others);
  await cluster.advance(5000);
  const before = cluster.now;
  for (let i = 0; i < 3; i++) {
    await cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/orders/d/' }));
    await cluster.run(caller.flows.execute('pay', id, undefined));
  }
  expect(cluster.now - before).toBeLessThan(20_000);
  expect(bank.bookings.size).toBe(4);
  cluster.close();
});
