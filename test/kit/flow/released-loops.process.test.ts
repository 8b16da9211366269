/** Loops of `oneAtATime` go from the last release to this code, and back. */
import { expect, onTestFinished, test } from 'vitest';

import { repairAcceptedRun } from '../../../src/kit/flow/loops/queued-runs.ts';
import * as kit from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimProcess } from '../../../src/testing/index.ts';
import { needs } from '../../support/needs.ts';
import { history, LAST_RELEASE, releasedVersion } from '../../support/processes/released-version.ts';
import { kitEnvironment } from '../sim.ts';
import { releasedKit } from './generated/released-kit.ts';

const PAYOUT: kit.Flow<string | null, void> = { name: 'payout' };

async function startShop() {
  const released = releasedVersion(LAST_RELEASE.commit);
  onTestFinished(() => released.remove());
  const oldKit = await releasedKit(released);
  const cluster = await simCluster({ seed: 7, nodes: 1 });
  onTestFinished(() => cluster.close());
  const db = cluster.database();
  const begun: string[] = [];
  let app: SimProcess<{ shop: kit.Service; payouts: kit.OneAtATime<string | null> }> | undefined;
  const deploy = async (code: typeof kit): Promise<void> => {
    await app?.run(({ shop }) => shop.close());
    app?.crash();
    const main = async (options: kit.ServiceOptions) => {
      const shop = code.service('shop', { ...options, onError: () => undefined });
      shop.flow(PAYOUT, async (run, input) => {
        await run.step('begin', () => void begun.push(input ?? run.id));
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
  return { oldKit, cluster, begun, app: () => app!, deploy, add, end, openKeys };
}

test(
  'queues that the last release or this code has filled drain in order after a deploy of the other, without cancelled runs',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 120_000 },
  async () => {
    const { oldKit, cluster, begun, app, deploy, add, end, openKeys } = await startShop();
    const cancel = (id: string) => app().run(({ shop }) => shop.cancel(PAYOUT, id));
    await deploy(oldKit);
    for (const id of ['1', '2', '3']) await add('busy', id);
    await deploy(kit);
    await end('1');
    for (const id of ['4', 'cancelled', '5', '1']) await add('busy', id);
    await app().run(({ shop, payouts }) =>
      shop.tx((tx) => ['6', 'cancelled later', '7', '2'].forEach((id) => payouts.add(tx, 'busy', id, null))),
    );
    await cluster.advance('5s');
    await cancel('cancelled');

    await deploy(oldKit);
    // The command line is newer than the service.
    const run = { service: 'shop', flow: PAYOUT.name, id: 'cancelled later' };
    const settings = { author: 'ada', environment: kitEnvironment(cluster) };
    const client = cluster.client();
    await cluster.run(repairAcceptedRun(() => client, run, { action: 'cancel' }, settings));
    for (const id of ['2', '3', '4', '5', '6', '7']) await end(id);
    expect(begun).toEqual(['1', '2', '3', '4', '5', '6', '7']);
    await cluster.jumpClocks('1435m');
    await cluster.advance('10m');
    expect(await openKeys()).toBe(0);
  },
);

test(
  'the last release and this code find, cancel, restart and execute the runs with large inputs that the other has queued',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 120_000 },
  async () => {
    const { oldKit, begun, app, deploy, end, openKeys } = await startShop();
    const inputOf = (id: string): string => id.padEnd(2000, '.');
    const add = (id: string, input = inputOf(id)) =>
      app().run(({ shop, payouts }) => payouts.add(shop, 'busy', id, input));
    const find = (id: string) => app().run(({ shop }) => shop.run(PAYOUT, id));
    const cancelAndRestart = async (id: string): Promise<void> => {
      await app().run(({ shop }) => shop.cancel(PAYOUT, id));
      await app().run(({ shop }) => shop.restart(PAYOUT, id));
    };
    await deploy(oldKit);
    for (const id of ['1', '2', '3']) await add(id);
    await deploy(kit);
    expect(await find('2')).toMatchObject({ state: 'waiting', input: inputOf('2') });
    await cancelAndRestart('2');
    for (const id of ['3', '4', '5']) await add(id);
    await add('small', 'small');
    await end('1');

    await deploy(oldKit);
    expect([await find('4'), await find('small')]).toMatchObject([
      { state: 'waiting', input: inputOf('4') },
      { state: 'waiting', input: 'small' },
    ]);
    await cancelAndRestart('4');
    for (const id of ['2', '3', '4', '5', 'small']) await end(id);
    expect([begun, await openKeys()]).toEqual([[...['1', '2', '3', '4', '5'].map(inputOf), 'small'], 0]);
  },
);
