import { afterEach, beforeEach, expect, test } from 'vitest';

import { invalidation } from '../../../src/kit/cache/caches.ts';
import type { Cache, CacheOptions, Service } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

let cluster: SimCluster;
let services: Service[];
let loads: string[];
/** Stands for the database. */
let version: number;

beforeEach(async () => {
  cluster = await simCluster({ seed: 51 });
  [services, loads, version] = [[], [], 1];
});

afterEach(async () => {
  await cluster.run(Promise.all(services.map((service) => service.close())));
  cluster.close();
});

async function load(key: string): Promise<string> {
  loads.push(key);
  const read = `${key}@${version}`;
  await new Promise<void>((resolve) => cluster.time.schedule(10, resolve));
  if (key === 'missing') throw new Error('no such key');
  return read;
}

async function started(options?: CacheOptions): Promise<Cache<string>> {
  const service = simService(cluster, 'orders');
  services.push(service);
  const cache = service.cache('products', load, options);
  await cluster.run(service.start());
  return cache;
}

test('a key is loaded once at a time, and kept', async () => {
  const cache = await started();
  const values = await cluster.run(Promise.all([cache.get('a'), cache.get('a'), cache.get('b')]));
  expect(values).toEqual(['a@1', 'a@1', 'b@1']);
  await cluster.run(cache.get('a'));
  expect(loads).toEqual(['a', 'b']);
});

test('an invalidation reaches all instances, also from a transaction', async () => {
  const [first, second] = [await started(), await started()];
  const read = (): Promise<string[]> => cluster.run(Promise.all([first.get('a'), second.get('a'), second.get('b')]));
  await read();
  version = 2;
  await cluster.run(first.invalidate('a'));
  await cluster.advance(50);
  expect(await read()).toEqual(['a@2', 'a@2', 'b@1']);
  version = 3;
  await cluster.run(cluster.client().txn({ then: [invalidation(new ServiceKeys('orders'), 'products', ['a', 'b'])] }));
  await cluster.advance(50);
  expect(await read()).toEqual(['a@3', 'a@3', 'b@3']);
  version = 4;
  await cluster.run(second.invalidate());
  await cluster.advance(50);
  expect(await read()).toEqual(['a@4', 'a@4', 'b@4']);
});

test('a value that was being loaded during an invalidation is not kept', async () => {
  const cache = await started();
  const old = cache.get('a');
  await cluster.advance(1);
  version = 2;
  await cluster.run(cache.invalidate('a'));
  expect(await cluster.run(old)).toBe('a@1');
  expect(await cluster.run(cache.get('a'))).toBe('a@2');
});

test('an instance that is cut off from the cluster bypasses its cache', async () => {
  const cache = await started();
  await cluster.run(cache.get('a'));
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(5000);
  version = 2;
  expect(await cluster.run(cache.get('a'))).toBe('a@2');
  version = 3;
  expect(await cluster.run(cache.get('a'))).toBe('a@3');
  for (const node of cluster.nodes) node.resume();
  await cluster.advance(20_000);
  loads = [];
  await cluster.run(cache.get('a'));
  await cluster.run(cache.get('a'));
  expect(loads).toEqual(['a']);
});

test('a cache is bounded, forgets old values, and does not keep a failure', async () => {
  const cache = await started({ max: 2, ttl: '1m' });
  for (const key of ['a', 'b', 'a', 'c', 'a']) await cluster.run(cache.get(key));
  expect([loads, cache.size]).toEqual([['a', 'b', 'c'], 2]);
  await cluster.advance(60_000);
  await cluster.run(cache.get('a'));
  expect(loads.length).toBe(4);
  for (let i = 0; i < 2; i++) await expect(cluster.run(cache.get('missing'))).rejects.toThrow('no such key');
  expect(loads.length).toBe(6);
});

test('a cache works before the start without keeping values, and after a late declaration', async () => {
  const service = simService(cluster, 'orders');
  services.push(service);
  const early = service.cache('early', load);
  await cluster.run(early.get('a'));
  await cluster.run(early.get('a'));
  expect(loads).toEqual(['a', 'a']);
  await cluster.run(service.start());
  const late = service.cache('late', load);
  await cluster.advance(100);
  await cluster.run(late.get('a'));
  await cluster.run(late.get('a'));
  expect(loads.length).toBe(3);
  const invalid = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' });
  expect(() => service.cache('late', load)).toThrow(invalid);
  expect(() => service.cache('other', load, { max: 0 })).toThrow(invalid);
  expect(() => service.cache('other', null as never)).toThrow(invalid);
});

test('a first cache that is declared during an outage is used after it', async () => {
  const reports: string[] = [];
  const service = simService(cluster, 'orders', { onError: (_, { part }) => reports.push(part) });
  services.push(service);
  await cluster.run(service.start());
  for (const node of cluster.nodes) node.pause();
  const cache = service.cache('products', load);
  await cluster.until(() => reports.includes('cache'), 'the report', 120_000);
  for (const node of cluster.nodes) node.resume();
  await cluster.advance(20_000);
  await cluster.run(cache.get('a'));
  await cluster.run(cache.get('a'));
  expect(loads).toEqual(['a']);
});
