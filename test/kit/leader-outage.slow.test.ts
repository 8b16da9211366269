/** Services whose clients call the leader, while that leader is frozen or cut off. */
import { expect, test } from 'vitest';

import { simCluster } from '../../src/testing/index.ts';
import { Shop } from './cells/shop.ts';

test.each(['frozen', 'cut off'])('while the leader is %s, instances keep their leases and work', async (fault) => {
  const cluster = await simCluster({ seed: 34, nodes: 3 });
  const shop = new Shop(cluster);
  const client = cluster.client({ preferLeader: true });
  // After its first call the client knows the leader, and opens all watches there.
  await cluster.run(client.get('any'));
  await cluster.advance(100);
  await shop.startBilling({ options: () => ({ cluster: client }) });
  const app = await shop.startOrders({ options: () => ({ cluster: client }) });
  await cluster.advance(4000);
  const leases = async (): Promise<string[]> =>
    (await cluster.run(client.shards('orders').get())).instances.map(({ lease }) => lease);
  const before = await leases();
  const leader = cluster.leader!;
  const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name);
  if (fault === 'frozen') leader.pause();
  else cluster.partition([leader.name], others);
  await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, 'a', false)));
  await shop.publish(app, ['a'], 1);
  // One attempt times out, and the watches follow the call to another node.
  await cluster.until(() => shop.charged.length + shop.billed.length === 2, 'the step and the handler have run', 4000);
  expect(await leases()).toEqual(before);
  expect(before).toHaveLength(1);
});
