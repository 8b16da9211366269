/** Loops of `oneAtATime` go from the release 4ff985d to this code, and back. */
import { expect, onTestFinished, test } from 'vitest';

import * as kit from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimProcess } from '../../../src/testing/index.ts';
import { needs } from '../../support/needs.ts';
import { history, releasedVersion } from '../../support/processes/released-version.ts';
import { releasedKit } from './generated/released-kit.ts';

const RELEASE = '4ff985d';
const PAYOUT: kit.Flow<null, void> = { name: 'payout' };

test(
  'a release continues the loops of this code, and leaves a restarted run waiting for its turn',
  { ...needs(history(RELEASE)), timeout: 120_000 },
  async () => {
    const released = releasedVersion(RELEASE);
    onTestFinished(() => released.remove());
    const oldKit = await releasedKit(released);
    const cluster = await simCluster({ seed: 7, nodes: 1 });
    onTestFinished(() => cluster.close());
    const db = cluster.database();
    const begun: string[] = [];
    let app: SimProcess<{ shop: kit.Service; payouts: kit.OneAtATime<null> }> | undefined;
    const deploy = async (code: typeof kit): Promise<void> => {
      await app?.run(({ shop }) => shop.close());
      app?.crash();
      const main = async (options: kit.ServiceOptions) => {
        const shop = code.service('shop', { ...options, onError: () => undefined });
        shop.flow(PAYOUT, async (run) => {
          await run.step('begin', () => void begun.push(run.id));
          if ((await run.waitFor('end'))!.data !== 'paid') throw new code.NonRetryableError('refused');
        });
        const payouts = code.oneAtATime('payouts', PAYOUT);
        shop.flow(payouts, payouts.loop);
        await shop.start();
        return { shop, payouts };
      };
      app = await cluster.startProcess(main, { db });
      await cluster.advance('5s');
    };
    const add = (key: string, id: string): Promise<void> =>
      app!.run(({ shop, payouts }) => payouts.add(shop, key, id, null));
    const end = async (id: string, outcome = 'paid'): Promise<void> => {
      await app!.run(({ shop }) => shop.send(PAYOUT, id, 'end', outcome));
      await cluster.advance('10s');
    };
    const openKeys = (): Promise<number> => cluster.run(cluster.client().count({ prefix: 'kit/s/shop/f/' }));

    await deploy(oldKit);
    await add('idle', 'paid before');
    await end('paid before');
    for (const id of ['1', '2', '3']) await add('busy', id);
    await end('1', 'refused');
    await deploy(kit);
    expect(await app!.run(({ shop, payouts }) => shop.run(payouts, 'idle'))).toBeNull();
    await app!.run(({ shop }) => shop.restart(PAYOUT, '1'));
    await cluster.skip('2d');
    await cluster.advance('5s');
    await add('idle', 'paid before');
    await cluster.advance('5s');

    await deploy(oldKit);
    await add('idle', 'paid later');
    await cluster.skip('1h');
    for (const id of ['paid later', '2', '3']) await end(id);
    expect(begun).toEqual(['paid before', '1', '2', 'paid later', '3']);
    expect(await app!.run(({ shop }) => shop.run(PAYOUT, '1'))).toMatchObject({ state: 'held' });

    await deploy(kit);
    await cluster.advance('5s');
    await end('1');
    expect([begun.slice(5), await openKeys()]).toEqual([['1'], 0]);
  },
);
