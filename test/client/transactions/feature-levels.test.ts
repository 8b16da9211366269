/** `transact` works in a cluster that has the feature level of an earlier release. */
import { expect, onTestFinished, test } from 'vitest';

import type { Client, KeyTransaction } from '../../../src/client/index.ts';
import { NUMBERS_FEATURE_LEVEL, RANGE_CONDITION_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { simCluster } from '../../../src/testing/index.ts';

/** Starts three members at a level. `upgrade` restarts them one by one, and raises the level. */
async function clusterAt(featureLevel: number) {
  let isUpgraded = false;
  const cluster = await simCluster({
    seed: 1,
    nodes: 3,
    platform: (_, platform) => (isUpgraded ? platform : { ...platform, featureLevel }),
  });
  onTestFinished(() => cluster.close());
  const upgrade = async (): Promise<void> => {
    isUpgraded = true;
    for (const node of cluster.nodes) {
      node.crash();
      await cluster.run(node.start());
      await cluster.advance(3000);
    }
    await cluster.run(cluster.client().members.upgrade());
  };
  return { cluster, upgrade };
}

test('only a list alongside a write is refused, until the upgrade is finished', async () => {
  const { cluster, upgrade } = await clusterAt(RANGE_CONDITION_FEATURE_LEVEL - 1);
  const client = cluster.client();
  const add = async (tx: KeyTransaction): Promise<number> => {
    const next = ((await tx.get<number>('n/count')) ?? 0) + 1;
    tx.put('n/count', next);
    return next;
  };
  const listing = (): Promise<number> =>
    cluster.run(client.transact(async (tx) => (await tx.list({ prefix: 'n/' }), await add(tx))));
  await expect(listing()).rejects.toMatchObject({
    code: 'ERR_FEATURE_LEVEL',
    outcome: 'none',
    message: expect.stringContaining('kvorum upgrade --finish') as unknown,
  });
  expect(await cluster.run(Promise.all([1, 2].map(() => client.transact(add, { once: 'request' }))))).toEqual([1, 1]);
  expect(await cluster.run(client.transact((tx) => tx.list({ prefix: 'n/' })))).toEqual([{ key: 'n/count', value: 1 }]);
  await upgrade();
  expect(await listing()).toBe(2);
});

test('additions sell exactly the stock, also while only some clients know of the upgrade', async () => {
  const { cluster, upgrade } = await clusterAt(NUMBERS_FEATURE_LEVEL - 1);
  const clients = [cluster.client(), cluster.client()];
  const sell = async (client: Client, item: string): Promise<unknown[]> => {
    await client.transact((tx) => tx.put(item, 3));
    const buy = async (tx: KeyTransaction): Promise<boolean> =>
      (await tx.add(item, -1, { min: 0 })) && (await tx.add('sales', 1));
    const buyers = [...clients, ...clients, client];
    const results = await Promise.all(buyers.map((buyer, at) => buyer.transact(buy, { once: `${item}/${at}` })));
    return [results.filter(Boolean).length, await client.transact((tx) => tx.get(item))];
  };
  expect(await cluster.run(sell(clients[0]!, 'items/before'))).toEqual([3, 0]);
  await upgrade();
  // The new clients add, while the others still read and write.
  clients.push(cluster.client(), cluster.client());
  expect(await cluster.run(sell(clients[2]!, 'items/after'))).toEqual([3, 0]);
  expect(await cluster.run(clients[0]!.transact((tx) => tx.get('sales')))).toBe(6);
});
