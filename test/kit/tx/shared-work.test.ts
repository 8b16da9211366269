/** Work that the function of `transact` starts for other callers is no part of its transaction. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { service } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';

async function open() {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const app = await cluster.startProcess(async (given) => {
    const shop = service('shop', given);
    await shop.start();
    return shop;
  });
  /** Runs `work` in a transaction whose function then goes on for a second. */
  const inside = (shop: Service, work: () => unknown): Promise<void> =>
    shop.transact(async () => {
      await work();
      await new Promise<void>((resolve) => void cluster.time.schedule(1000, resolve));
    });
  return { cluster, app, inside };
}

test('a rate limit that is first used inside a transaction serves other requests', async () => {
  const { app, inside } = await open();
  const results = await app.run((shop) => {
    const limit = shop.rateLimit('prices', { limit: 1000, interval: '1s' });
    return Promise.allSettled([inside(shop, () => limit.acquire()), limit.acquire()]);
  });
  expect(results).toMatchObject([{ status: 'fulfilled' }, { status: 'fulfilled' }]);
});

test('a breaker that opens inside a transaction is recorded', async () => {
  const { cluster, app, inside } = await open();
  cluster.serve('bank.example', () => new Response(null, { status: 503 }));
  const breakers = await app.run(async (shop) => {
    const bank = shop.httpClient('bank', { url: 'http://bank.example', breaker: { failures: 1 } });
    await inside(shop, () => bank.get('/prices').catch(() => null));
    return await shop.openBreakers();
  });
  expect([breakers, app.errors]).toMatchObject([[{ client: 'bank' }], []]);
});

test('a setting that is first used inside a transaction is declared at once', async () => {
  const { cluster, app } = await open();
  const client = cluster.client();
  const isDeclared = await app.run((shop) =>
    shop.transact(async () => {
      shop.setting('vat', z.number(), 19);
      await new Promise<void>((resolve) => void cluster.time.schedule(1000, resolve));
      return (await client.get('kit/s/shop/declared'))?.value.includes('vat');
    }),
  );
  expect([isDeclared, app.errors]).toEqual([true, []]);
});

test('the loader of a cache may write, and keeps the rest of the context of its caller', async () => {
  const { app, inside } = await open();
  const tenants = new AsyncLocalStorage<string>();
  const results = await app.run(async (shop) => {
    const cache = shop.cache('prices', () => shop.transact((tx) => (tx.put('loaded', 1), tenants.getStore())));
    let value: unknown;
    await tenants.run('ann', () => inside(shop, async () => (value = await cache.get('tea'))));
    return value;
  });
  expect(results).toBe('ann');
});
