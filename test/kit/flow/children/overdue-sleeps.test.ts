/** After an outage, the sleeps beside a busy child end in the order of their deadlines. */
import { expect, onTestFinished, test } from 'vitest';

import { service } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';

test.each([
  [[60, 120], 130],
  [[120, 60, 90], 130],
  [[20, 40, 60, 80, 100], 50],
])('sleeps of %j minutes end in their order after an outage of %i minutes', async (minutes, outage) => {
  const cluster = await simCluster({ seed: outage, nodes: 1 });
  onTestFinished(() => cluster.close());
  const ended: number[] = [];
  const app = await cluster.startProcess(async (options) => {
    const shop = service('shop', { ...options, onError: () => undefined });
    const book = (): Promise<never> => Promise.reject(new Error('the carrier is down'));
    const shipping = shop.flow('shipping', (run) => run.step('book', book, { retryFor: '20h', maxPause: '10m' }));
    const flow = shop.flow('order', async (run) => {
      const order: number[] = [];
      const sleeps = Promise.all(minutes.map((each) => run.sleep(`${each}m`).then(() => order.push(each))));
      await Promise.race([run.child(shipping, `${run.id}/shipping`), sleeps]);
      await run.step('note', () => ended.push(...order));
    });
    await shop.start();
    return () => shop.startRun(flow, '1');
  });
  await app.run((start) => start());
  await cluster.advance('2s');
  app.crash();
  await cluster.jumpClocks(`${outage}m`);
  await cluster.run(app.start());
  // The child gets as much time as the first sleep is late, and gets that time only once.
  const last = Math.max(2 * outage - Math.min(...minutes), ...minutes);
  for (let now = outage; now < last + 15; now += 5) {
    if (now < last) expect(ended).toEqual([]);
    await cluster.advance('3s');
    await cluster.jumpClocks('297s');
  }
  expect(ended).toEqual(minutes.toSorted((a, b) => a - b));
});
