/** `transact` works with clusters of earlier releases, and during their upgrade. */
import { expect, onTestFinished, test } from 'vitest';

import { connect, type Client, type KeyTransaction } from '../../../src/client/index.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { needs } from '../../support/needs.ts';
import { builtCommand } from '../../support/processes/built-command.ts';
import { history, releasedVersion } from '../../support/processes/released-version.ts';

const RELEASE = '5960ebb';
const WITHOUT_ADD = '857dea3';

test(
  'only a list beside a write is refused, until the upgrade is finished',
  { ...needs(history(RELEASE)), timeout: 120_000 },
  async () => {
    const released = releasedVersion(RELEASE);
    onTestFinished(() => released.remove());
    const cluster = await Cluster.prepare({ nodes: 1 });
    const [node] = cluster.nodes;
    node!.entry = await builtCommand(released.root);
    await cluster.startAll();
    const clients = [connect(node!.url), connect(`kvorum://127.0.0.1:${node!.peerPort}`, { secret: cluster.secret })];
    for (const client of clients) onTestFinished(() => client.close());
    const add = async (tx: KeyTransaction): Promise<number> => {
      const next = ((await tx.get<number>('n/count')) ?? 0) + 1;
      tx.put('n/count', next);
      return next;
    };
    const listing = (client: Client): Promise<number> =>
      client.transact(async (tx) => (await tx.list({ prefix: 'n/' }), await add(tx)));
    let count = 0;
    for (const isUpgraded of [false, true]) {
      for (const client of clients) {
        const once = `request ${count}`;
        const [refused, ...results] = await Promise.allSettled([
          listing(client),
          client.transact(add, { once }),
          client.transact(add, { once }),
        ]);
        expect(refused).toMatchObject({
          reason: {
            code: 'ERR_FEATURE_LEVEL',
            outcome: 'none',
            message: expect.stringContaining('kvorum upgrade --finish') as unknown,
          },
        });
        count++;
        expect(results).toMatchObject([{ value: count }, { value: count }]);
        expect(await client.transact((tx) => tx.list({ prefix: 'n/' }))).toEqual([{ key: 'n/count', value: count }]);
      }
      if (isUpgraded) break;
      await node!.kill('SIGTERM');
      node!.entry = await builtCommand();
      node!.start();
      await node!.ready();
    }
    await clients[0]!.members.upgrade();
    for (const client of clients) expect(await listing(client)).toBe(++count);
  },
);

test(
  'additions sell exactly the stock on a cluster of 0.8.0, and through its rolling upgrade',
  { ...needs(history(WITHOUT_ADD)), timeout: 180_000 },
  async () => {
    const released = releasedVersion(WITHOUT_ADD);
    onTestFinished(() => released.remove());
    const cluster = await Cluster.prepare({ nodes: 3 });
    const [earlier, current] = [await builtCommand(released.root), await builtCommand()];
    for (const node of cluster.nodes) node.entry = earlier;
    await cluster.startAll();
    const open = (): Client[] => [
      connect(
        cluster.nodes.map(({ url }) => url),
        { timeout: '30s' },
      ),
      connect(
        cluster.nodes.map(({ peerPort }) => `kvorum://127.0.0.1:${peerPort}`),
        { timeout: '30s', secret: cluster.secret },
      ),
    ];
    const clients = open();
    onTestFinished(async () => void (await Promise.all(clients.map((client) => client.close()))));
    const state = { isOver: false, sales: 0 };
    const sell = async (client: Client, item: string): Promise<void> => {
      await client.transact((tx) => tx.put(item, 3));
      const buy = async (tx: KeyTransaction): Promise<boolean> =>
        (await tx.add(item, -1, { min: 0 })) && (await tx.add('sales', 1));
      const buyers = [...clients, ...clients, client];
      const results = await Promise.all(buyers.map((buyer, at) => buyer.transact(buy, { once: `${item}/${at}` })));
      expect([results.filter(Boolean).length, await client.transact((tx) => tx.get(item))]).toEqual([3, 0]);
      state.sales += 3;
    };
    for (const client of clients) {
      await client.put('text', 'plain');
      const failure = { code: 'ERR_INVALID_ARGUMENT', outcome: 'none', details: { key: 'text' } };
      await expect(client.transact((tx) => tx.add('text', 1))).rejects.toMatchObject(failure);
    }
    const selling = (async () => {
      for (let item = 0; !state.isOver; item++) await sell(clients[item % 2]!, `items/${item}`);
    })();
    const upgrade = async (): Promise<void> => {
      for (const node of cluster.nodes) {
        await node.kill('SIGTERM');
        node.entry = current;
        node.start();
        await node.ready();
      }
      await clients[0]!.members.upgrade();
    };
    await Promise.all([selling, upgrade().finally(() => (state.isOver = true))]);
    // The new clients add, while the others still read and write.
    clients.push(...open());
    await sell(clients[2]!, 'items/last');
    expect(await clients[0]!.transact((tx) => tx.get('sales'))).toBe(state.sales);
  },
);
