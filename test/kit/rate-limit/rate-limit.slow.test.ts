import { afterEach, beforeEach, expect, test } from 'vitest';

import type { KitEnvironment, RateLimit, Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

let cluster: SimCluster;
let services: Service[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 41 });
  services = [];
});

afterEach(async () => {
  await cluster.run(Promise.all(services.map((service) => service.close())));
  cluster.close();
});

async function started(environment: Partial<KitEnvironment> = {}): Promise<Service> {
  const service = simService(cluster, 'orders', { environment: { ...kitEnvironment(cluster), ...environment } });
  services.push(service);
  await cluster.run(service.start());
  return service;
}

/** Acquires permits without a pause until `ms` have passed. Returns the times. */
function acquireFor(limit: RateLimit, ms: number): { readonly times: number[]; readonly done: Promise<void> } {
  const times: number[] = [];
  const end = cluster.now + ms;
  const work = async (): Promise<void> => {
    while (cluster.now < end) {
      await limit.acquire({ timeout: '1h' });
      times.push(cluster.now);
    }
  };
  return { times, done: Promise.all([work(), work(), work()]).then(() => undefined) };
}

test('all instances together keep to the limit and use it, although their clocks differ', async () => {
  const wallNow = (ms: number) => (): number => Date.UTC(2026, 0, 1) + ms + cluster.time.now;
  const clocks = [{}, { wallNow: wallNow(-3_600_000) }, { wallNow: wallNow(3_600_000), now: () => cluster.now + 5e6 }];
  const limits: RateLimit[] = [];
  for (const clock of clocks) limits.push((await started(clock)).rateLimit('bank', { limit: 50, interval: '1s' }));
  const began = cluster.now;
  const workers = limits.map((limit) => acquireFor(limit, 8000));
  await cluster.run(Promise.all(workers.map(({ done }) => done)));
  const total = workers.reduce((sum, { times }) => sum + times.length, 0);
  const seconds = (cluster.now - began) / 1000;
  expect(total).toBeLessThanOrEqual(50 * (Math.floor(seconds) + 1));
  expect(total).toBeGreaterThan(50 * seconds * 0.95);
  // No instance is left out.
  for (const { times } of workers) expect(times.length).toBeGreaterThan(total / 10);
});

test('no instance is left out if there are more of them than shares', async () => {
  const limits: RateLimit[] = [];
  for (let i = 0; i < 15; i++) limits.push((await started()).rateLimit('bank', { limit: 50, interval: '1s' }));
  const workers = limits.map((limit) => acquireFor(limit, 10_000));
  await cluster.run(Promise.all(workers.map(({ done }) => done)));
  const counts = workers.map(({ times }) => times.length);
  expect(Math.min(...counts), counts.join(' ')).toBeGreaterThan(10);
});

test('the callers of an instance get their permits in order, and no more than the limit at once', async () => {
  const limit = (await started()).rateLimit('bank', { limit: 3, interval: '10s' });
  const order: number[] = [];
  const began = cluster.now;
  const calls = Array.from({ length: 7 }, async (_, index) => {
    await limit.acquire({ timeout: '1m' });
    order.push(index, Math.floor((cluster.now - began) / 10_000));
  });
  await cluster.run(Promise.all(calls));
  expect(order).toEqual([0, 0, 1, 0, 2, 0, 3, 1, 4, 1, 5, 1, 6, 2]);
});

test('acquire rejects after its timeout, and tryAcquire answers at once', async () => {
  const [first, second] = [await started(), await started()].map((service) =>
    service.rateLimit('bank', { limit: 2, interval: '1m' }),
  );
  expect([await cluster.run(first!.tryAcquire()), await cluster.run(second!.tryAcquire())]).toEqual([true, true]);
  const began = cluster.now;
  expect([await cluster.run(first!.tryAcquire()), await cluster.run(second!.tryAcquire())]).toEqual([false, false]);
  expect(cluster.now - began).toBeLessThan(100);
  await expect(cluster.run(first!.acquire({ timeout: '5s' }))).rejects.toMatchObject({ code: 'ERR_RATE_LIMITED' });
  expect(cluster.now - began).toBeLessThan(5100);
  const caller = new AbortController();
  const waiting = first!.acquire({ timeout: '5m', signal: caller.signal });
  caller.abort(new Error('gave up'));
  await expect(waiting).rejects.toThrow('gave up');
  await cluster.advance(60_000);
  expect(await cluster.run(second!.tryAcquire())).toBe(true);
});

test('instances that start again within an interval continue it', async () => {
  const began = cluster.now;
  let granted = 0;
  while (cluster.now - began < 130_000) {
    const service = await started();
    const limit = service.rateLimit('bank', { limit: 5, interval: '1m' });
    while (await cluster.run(limit.tryAcquire())) granted++;
    await cluster.advance(20_000);
    if (await cluster.run(limit.tryAcquire())) granted++;
    await cluster.run(service.close());
  }
  expect(granted).toBeGreaterThanOrEqual(10);
  expect(granted).toBeLessThanOrEqual(20);
});

test('without the cluster, callers get its error, and continue afterwards', async () => {
  const limit = (await started()).rateLimit('bank', { limit: 10, interval: '1s' });
  for (const node of cluster.nodes) node.pause();
  const calls = [limit.tryAcquire(), limit.acquire({ timeout: '20s' }), limit.acquire({ timeout: '5m' })];
  const results = Promise.allSettled(calls);
  await cluster.advance(30_000);
  for (const node of cluster.nodes) node.resume();
  const [immediate, late, patient] = await cluster.run(results);
  for (const result of [immediate, late]) {
    expect(result).toMatchObject({ status: 'rejected', reason: { retryable: true } });
    expect(result).not.toMatchObject({ reason: { code: 'ERR_RATE_LIMITED' } });
  }
  expect(patient).toMatchObject({ status: 'fulfilled' });
});

test('a closed service ends the wait, and wrong options are refused', async () => {
  const service = await started();
  const limit = service.rateLimit('bank', { limit: 1, interval: '1d' });
  await cluster.run(limit.acquire());
  const waiting = limit.acquire({ timeout: '1d' });
  const closing = service.close();
  await expect(cluster.run(waiting)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  await cluster.run(closing);
  await expect(cluster.run(limit.acquire())).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  const invalid = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' });
  for (const options of [
    { limit: 0, interval: '1s' },
    { limit: 1.5, interval: '1s' },
    { limit: 1, interval: 1 },
  ]) {
    expect(() => service.rateLimit('other', options)).toThrow(invalid);
  }
  expect(() => service.rateLimit('', { limit: 1, interval: '1s' })).toThrow(invalid);
});
