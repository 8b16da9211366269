/** Calls between services while the registry has no instance of the receiver. */
import { expect, onTestFinished, test } from 'vitest';

import { service } from '../../../src/kit/index.ts';
import type { HttpClient, ServiceOptions } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

const answer = (): Promise<Response> => Promise.resolve(Response.json('paid'));

async function open(options: Parameters<typeof simCluster>[0]): Promise<SimCluster> {
  const cluster = await simCluster(options);
  onTestFinished(() => cluster.close());
  return cluster;
}

test.each([
  { name: 'one cluster', cells: undefined, outageMs: 7000 },
  { name: 'one cluster', cells: undefined, outageMs: 20_000 },
  { name: 'the home cell', cells: 2, outageMs: 20_000 },
])('no call fails when $name returns after $outageMs ms', async ({ cells, outageMs }) => {
  const cluster = await open({ seed: 35, nodes: 1, ...(cells !== undefined && { cells }) });
  await cluster.startProcess((given: ServiceOptions) => service('payments', given).start({ address: '10.0.0.1:80' }));
  const app = await cluster.startProcess(async (given: ServiceOptions): Promise<HttpClient> => {
    const orders = service('orders', given);
    const payments = orders.httpClient('payments', { timeout: '5s', fetch: answer });
    await orders.start();
    return payments;
  });
  const { services } = cluster.client();
  const before = await cluster.run(services.list('payments'));
  await app.run((payments) => payments.post('/'));
  const node = cluster.nodes[0]!;
  node.crash();
  await cluster.advance(outageMs);
  await app.run((payments) => payments.post('/'));

  await cluster.run(node.start());
  const calls: Promise<unknown>[] = [];
  for (let ms = 0; ms < 6000; ms += 5) {
    calls.push(app.call((payments) => payments.post('/')).then(({ body }) => body, String));
    await cluster.advance(5);
  }
  expect(new Set(await cluster.run(Promise.all(calls)))).toEqual(new Set(['paid']));
  const after = await cluster.run(services.list('payments'));
  expect(after.instances).toMatchObject([{ address: '10.0.0.1:80' }]);
  expect(after.instances[0]!.lease).not.toBe(before.instances[0]!.lease);
});

test('calls wait for a missing instance, and fail at once if it stays away', async () => {
  const cluster = await open({ seed: 36, nodes: 1 });
  const orders = simService(cluster, 'orders');
  const payments = orders.httpClient('payments', { fetch: answer, breaker: { failures: 2 } });
  await cluster.run(orders.start());
  const calls = Promise.all(Array.from({ length: 10 }, () => payments.post('/')));
  await cluster.advance(2000);
  const registration = await cluster.run(cluster.client().services.register('payments', { address: '10.0.0.1:80' }));
  expect(await cluster.run(calls, 200)).toHaveLength(10);

  await cluster.advance(5000);
  await cluster.run(registration.close());
  await cluster.advance(100);
  const began = cluster.now;
  await expect(cluster.run(payments.post('/'))).rejects.toMatchObject({ code: 'ERR_NO_INSTANCE', outcome: 'none' });
  expect(cluster.now - began).toBeGreaterThanOrEqual(3000);
  await expect(cluster.run(payments.post('/'), 10)).rejects.toMatchObject({ code: 'ERR_NO_INSTANCE' });
  await expect(cluster.run(payments.post('/'), 10)).rejects.toMatchObject({ code: 'ERR_BREAKER_OPEN' });
  await cluster.run(orders.close());
});
