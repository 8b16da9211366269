/** `run.acceptedAt` does not move while a run waits for a worker, or in a replay. */
import { expect, onTestFinished, test } from 'vitest';

import { service } from '../../../../../src/kit/index.ts';
import type { Flow, Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import { kitEnvironment } from '../../../sim.ts';

const EXPIRE: Flow<null, unknown> = { name: 'expire' };

const startRun = (orders: Service): Promise<void> => orders.startRun(EXPIRE, '1', null);

const transact = (orders: Service): Promise<void> => orders.transact((tx) => tx.start(EXPIRE, '1', null));
const tx = (orders: Service): Promise<void> => orders.tx((open) => open.start(EXPIRE, '1', null));
const BEHIND_MS = -14 * 60_000;

/** `jumpMs`: change of the producer's clock after it has read that of the cluster. */
test.each<[string, (orders: Service) => Promise<unknown>, number, number, number]>([
  ['startRun', startRun, 0, 0, 0],
  ['startRun, although the producer is a day ahead', startRun, 86_400_000, 0, 0],
  ['startRun, although the producer is behind', startRun, BEHIND_MS, 0, 0],
  ['transact, although the producer is behind', transact, BEHIND_MS, 0, 0],
  ['tx, although the producer is behind', tx, BEHIND_MS, 0, 0],
  ['the first execution if the clock has jumped before startRun', startRun, 0, BEHIND_MS, 10],
  ['the relay if the clock has jumped before tx', tx, 0, BEHIND_MS, 10],
])('after an outage of the workers, a deadline counts from %s', async (_, start, offsetMs, jumpMs, minute) => {
  let aheadMs = offsetMs;
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const [db, { wallNow }] = [cluster.database(), kitEnvironment(cluster)];
  const web = await cluster.startProcess(
    async (options) => {
      const environment = { ...options.environment!, wallNow: () => wallNow() + aheadMs };
      const orders = service('orders', { ...options, environment, onError: () => undefined });
      await orders.start({ producer: true });
      return orders;
    },
    { db },
  );
  aheadMs += jumpMs;
  await web.run(start);
  const placedAt = wallNow();
  await cluster.jumpClocks('10m');

  const minutes = { accepted: [] as number[], expired: [] as number[] };
  const minuteOf = (time: number): number => Math.abs(Math.round((time - placedAt) / 60_000));
  const worker = await cluster.startProcess(
    async (options) => {
      const orders = service('orders', options);
      orders.flow(EXPIRE, async (run) => {
        minutes.accepted.push(minuteOf(run.acceptedAt));
        await run.sleep(new Date(run.acceptedAt + 15 * 60_000), { name: 'time to pay' });
        await run.step('expire', () => minutes.expired.push(minuteOf(run.now())));
      });
      await orders.start();
    },
    { db },
  );
  await cluster.jumpClocks('1m');
  worker.crash();
  await cluster.run(worker.start());
  for (let i = 0; i < 16; i++) {
    await cluster.advance('2s');
    await cluster.jumpClocks('58s');
  }
  expect(minutes).toEqual({ accepted: [minute, minute], expired: [minute + 15] });
});
