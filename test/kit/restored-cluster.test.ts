/** Running services whose cluster is restored from a snapshot: keys may have older revisions. */
import { expect, test } from 'vitest';

import type { Client } from '../../src/client/index.ts';
import { Caches } from '../../src/kit/cache/caches.ts';
import { KitMetrics } from '../../src/kit/health/metrics.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { SettingStore } from '../../src/kit/setting/setting-store.ts';
import type { KitContext } from '../../src/kit/types.ts';

interface Entry {
  readonly key: string;
  readonly value: Uint8Array;
  readonly modRevision: number;
}

/** Context of a service whose watches deliver these views of the store, one after the other. */
function contextOf(views: readonly { readonly revision: number; readonly entries: readonly Entry[] }[]): {
  readonly context: KitContext;
  readonly next: () => Promise<void>;
} {
  const steps = views.map(() => Promise.withResolvers<void>());
  const taken = views.map(() => Promise.withResolvers<void>());
  const client = {
    with: () => client,
    keys: () => Promise.resolve({ entries: [] }),
    txn: () => Promise.resolve({}),
    async *watch() {
      for (const [i, view] of views.entries()) {
        await steps[i]!.promise;
        yield { resync: true, ...view };
        taken[i]!.resolve();
      }
    },
  };
  let step = 0;
  return {
    next: async () => {
      steps[step]!.resolve();
      await taken[step++]!.promise;
    },
    context: {
      service: 'orders',
      environment: { now: () => 0, wallNow: () => 0, random: () => 0.5, after: () => () => undefined },
      database: null,
      keys: new ServiceKeys('orders'),
      client: client as unknown as Client,
      instance: null,
      metrics: new KitMetrics(),
      report: (error) => {
        throw error;
      },
    },
  };
}

const entry = (key: string, value: string, modRevision: number): Entry => ({
  key,
  modRevision,
  value: Buffer.from(value),
});

test('a setting takes the restored value', async () => {
  const { context, next } = contextOf([
    { revision: 8, entries: [entry('vat', 'lost', 7), entry('same', 'same', 2)] },
    { revision: 900, entries: [entry('vat', 'restored', 5), entry('same', 'same', 2)] },
    { revision: 900, entries: [entry('same', 'same', 2)] },
  ]);
  const store = new SettingStore(context, 'prefix/');
  const seen: string[] = [];
  for (const key of ['vat', 'same']) store.subscribe(key, (value) => seen.push(String(value && Buffer.from(value))));
  const started = store.start();
  await next();
  await started;
  await next();
  await next();
  expect(seen).toEqual(['lost', 'same', 'restored', 'null']);
  await store.stop();
});

test('a cache forgets what it has loaded before', async () => {
  const key = `${new ServiceKeys('orders').caches}products`;
  const { context, next } = contextOf([
    { revision: 8, entries: [entry(key, '[]', 7)] },
    { revision: 900, entries: [entry(key, '[]', 5)] },
  ]);
  const caches = new Caches(context);
  let loads = 0;
  const cache = caches.create('products', () => ++loads, {});
  const started = caches.start();
  await next();
  await started;
  expect([await cache.get('a'), await cache.get('a')]).toEqual([1, 1]);
  await next();
  expect(await cache.get('a')).toBe(2);
  await caches.stop();
});
