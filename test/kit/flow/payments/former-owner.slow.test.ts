/** An owner that is cut off from the cluster still reaches the database. */
import { expect, onTestFinished, test } from 'vitest';

import { NonRetryableError, service } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';

test('a step that fails at a former owner does not end the run, which the next owner has paid', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const db = cluster.database();
  const late = Promise.withResolvers<never>();
  let [checks, payments] = [0, 0];
  const start = () =>
    cluster.startProcess(
      async (options) => {
        const shop = service('shop', { ...options, onError: () => undefined });
        const order = shop.flow('order', async (run) => {
          await run.step('check', () => (++checks === 1 ? late.promise : null), { optional: true });
          await run.step('pay', ({ key }) => (payments++, key));
          await run.waitFor('packed');
        });
        await shop.start();
        return { shop, order };
      },
      { db },
    );
  const former = await start();
  await former.run(({ shop, order }) => shop.startRun(order, '1', undefined));
  await cluster.until(() => checks === 1, 'the first attempt');
  const next = await start();
  former.disconnect();
  await cluster.until(() => payments === 1, 'the payment');
  late.reject(new NonRetryableError('sold out'));
  former.reconnect();
  await cluster.advance('15s');
  // A later owner would take such a row for the end of the run.
  expect(db.prepare('select state from kit_runs').all()).toEqual([]);
  await next.run(({ shop, order }) => shop.send(order, '1', 'packed'));
  expect([await next.run(({ shop, order }) => shop.execute(order, '1')), payments]).toEqual([undefined, 1]);
});
