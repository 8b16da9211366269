/** `transact` works with a cluster of 0.7.0, except for lists, which come with the upgrade. */
import { expect, onTestFinished, test } from 'vitest';

import { connect, type Client, type KeyTransaction } from '../../../src/client/index.ts';
import { Cluster } from '../../integration/cluster.ts';
import { needs } from '../../support/needs.ts';
import { builtCommand } from '../../support/processes/built-command.ts';
import { history, releasedVersion } from '../../support/processes/released-version.ts';

const RELEASE = '5960ebb';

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
