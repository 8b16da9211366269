/** Tests an instance whose runs are due all at the same time, for example after an outage. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Service } from '../../../src/kit/index.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';
import { FlowProcess, ShardGranter } from './flow-process.ts';

let cluster: SimCluster;
let orders: Service;

beforeEach(async () => {
  cluster = await simCluster({ seed: 15, nodes: 1 });
  orders = simService(cluster, 'orders');
});

afterEach(async () => {
  await cluster.run(orders.close());
  cluster.close();
});

test('no run fails because its calls wait for their turn', async () => {
  // Two calls a second, so that the last run waits for 60 s. The queue has room for 100.
  const bank = orders.httpClient('bank', {
    url: 'http://bank.test',
    concurrency: 1,
    timeout: '2s',
    fetch: (_url, init) =>
      new Promise((resolve, reject) => {
        const cancel = cluster.time.schedule(500, () => resolve(new Response('paid')));
        init?.signal?.addEventListener('abort', () => {
          cancel();
          reject(init.signal?.reason as Error);
        });
      }),
  });
  const pay = orders.flow('pay', async (run) => (await run.step('charge', () => bank.post('/charges'))).body);
  await cluster.run(orders.start());
  const runs = Array.from({ length: 120 }, (_, i) => orders.execute(pay, String(i)));
  const results = await cluster.run(Promise.allSettled(runs), 600_000);
  expect(new Set(results.map((result) => (result.status === 'fulfilled' ? result.value : result.reason)))).toEqual(
    new Set(['paid']),
  );
  expect(await cluster.run(orders.openBreakers())).toEqual([]);
});

test('due runs wait for room in the memory, also if the loaded runs wait for them', async () => {
  const granter = new ShardGranter(cluster);
  await granter.join();
  const ids = Array.from({ length: 10_000 }, (_, i) => `${i}`).filter((id) => shardOf(id) === 9);
  const caller = new FlowProcess(cluster, () => undefined);
  const input = 'x'.repeat(100_000);
  await cluster.run(Promise.all(ids.map((id) => caller.flows.startRun('join', id, input))));
  let begun = 0;
  const all = Promise.withResolvers<void>();
  const declare = (flows: FlowProcess['flows']): void => {
    flows.declare('join', (run) =>
      run.step('wait for all', () => {
        if (++begun === ids.length) all.resolve();
        return all.promise;
      }),
    );
  };
  const owner = new FlowProcess(cluster, declare, 2 * 2 ** 20);
  await cluster.run(owner.own(granter.get(9)));
  await cluster.advance(900);
  expect(ids.length).toBeGreaterThan(30);
  expect(begun).toBeGreaterThan(5);
  expect(begun).toBeLessThanOrEqual(21);
  await cluster.run(Promise.all(ids.map((id) => caller.flows.execute('join', id, undefined))), 60_000);
  await cluster.run(owner.close());
  await granter.close();
});
