/** The guarantees of a limit that is reached: its windows, its rate, its fairness and its costs. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { RateLimitOptions, Service } from '../../../src/kit/index.ts';
import { RateLimit } from '../../../src/kit/rate-limit/rate-limit.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { acquireFor, fullestWindow } from './permit-times.ts';

const BANK = { limit: 50, interval: 1000 };

async function newCluster(nodes = 3): Promise<SimCluster> {
  const cluster = await simCluster({ seed: 41, nodes });
  onTestFinished(() => cluster.close());
  return cluster;
}

async function started(cluster: SimCluster, service: Service): Promise<Service> {
  await cluster.run(service.start());
  return service;
}

/** Limits without a service, so that the client makes no other requests. */
function instances(cluster: SimCluster, count: number, options: RateLimitOptions) {
  const clients = Array.from({ length: count }, () => cluster.client());
  const spies = clients.flatMap((client) => [vi.spyOn(client, 'get'), vi.spyOn(client, 'txn')]);
  const limits = clients.map((client) => {
    const context = { client, environment: kitEnvironment(cluster) } as KitContext;
    return new RateLimit(context, 'bank', 'bank').configure(options);
  });
  return { clients, limits, requests: () => spies.reduce((sum, { mock }) => sum + mock.calls.length, 0) };
}

test.each([
  { count: 1, limit: 50, interval: 1000, rounds: 20 },
  { count: 3, limit: 50, interval: 1000, rounds: 20 },
  { count: 10, limit: 50, interval: 1000, rounds: 20 },
  { count: 3, limit: 2000, interval: 1000, rounds: 10 },
  { count: 2, limit: 1, interval: 500, rounds: 80 },
  { count: 3, limit: 100, interval: 20_000, rounds: 6 },
])('$count instances share $limit permits in $interval ms fairly, and use 90 % of them', async (given) => {
  const { count, limit, interval, rounds } = given;
  const cluster = await newCluster();
  const { limits, requests } = instances(cluster, count, { limit, interval });
  const all = Promise.all(limits.map((each) => acquireFor(cluster, each, rounds * interval)));
  const times = await cluster.run(all, 2 * rounds * interval);
  const total = times.flat().length;
  expect(fullestWindow(times.flat(), interval)).toBe(limit);
  // The time from each permit to its successor leaves out the burst at the start.
  const sorted = times.flat().toSorted((a, b) => a - b);
  const cycles = sorted.slice(limit).map((time, i) => time - sorted[i]!);
  expect((interval * cycles.length) / cycles.reduce((sum, ms) => sum + ms)).toBeGreaterThan(0.9);
  expect(total).toBeGreaterThan(0.9 * limit * rounds);
  for (const { length } of times) expect(length).toBeGreaterThan(total / count / 2);
  expect(requests() / count / rounds).toBeLessThan(60);
});

test('permits that are taken at the end of an interval count in the next one', async () => {
  const cluster = await newCluster();
  const { limits } = instances(cluster, 2, BANK);
  await cluster.run(limits[0]!.acquire());
  await cluster.advance(850);
  const times = await cluster.run(Promise.all(limits.map((limit) => acquireFor(cluster, limit, 3000))));
  expect(fullestWindow(times.flat(), 1000)).toBe(50);
});

test('the permits of a late response are not used, and a slow cluster still gives permits', async () => {
  const cluster = await newCluster();
  const { clients, limits } = instances(cluster, 2, { limit: 5, interval: 500 });
  const slow = clients[0]!;
  const txn = vi.mocked(slow.txn);
  const real = cluster.client();
  const delay = (): Promise<void> => new Promise((resolve) => void cluster.time.schedule(700, resolve));
  txn.mockImplementation((transaction) => real.txn(transaction).finally(delay));
  const late = acquireFor(cluster, limits[0]!, 10_000);
  await cluster.advance(100);
  const others = await cluster.run(acquireFor(cluster, limits[1]!, 3000));
  const times = await cluster.run(late);
  expect(fullestWindow([...times, ...others], 500)).toBe(5);
  expect(times.length).toBeGreaterThan(1);
});

test('a request handler makes few requests, whether it gets permits or not', async () => {
  for (const limit of [10, 100_000]) {
    const cluster = await newCluster(1);
    const { limits, requests } = instances(cluster, 1, { limit, interval: 1000 });
    const answers: Promise<boolean>[] = [];
    for (let ms = 0; ms < 2000; ms++) await cluster.advance(1).then(() => void answers.push(limits[0]!.tryAcquire()));
    const granted = (await cluster.run(Promise.all(answers))).filter(Boolean).length;
    expect(granted).toBe(Math.min(2000, 2 * limit));
    expect(requests()).toBeLessThan(100);
  }
});

test('the unused permits of a dead instance are free after little more than an interval', async () => {
  const cluster = await newCluster();
  const [dead, other] = instances(cluster, 2, { limit: 1, interval: 10_000 }).limits;
  await cluster.run(dead!.forAttempt({ priority: 0, since: 0, run: undefined }, new AbortController().signal));
  const diedAt = cluster.now;
  await cluster.run(other!.acquire({ timeout: '1m' }));
  expect(cluster.now - diedAt).toSatisfy((ms: number) => ms > 10_000 && ms < 12_000);
});

test('services share a limit only with the option service, and then keep to the lower numbers', async () => {
  const cluster = await newCluster(1);
  const payouts = await started(cluster, simService(cluster, 'payouts'));
  const refunds = await started(cluster, simService(cluster, 'refunds'));
  const limits = [
    payouts.rateLimit('bank', { limit: 20, interval: '1s' }),
    refunds.rateLimit('bank', { ...BANK, service: 'payouts' }),
    refunds.rateLimit('bank', BANK),
    refunds.rateLimit('payouts/bank', BANK),
  ];
  await cluster.run(limits[0]!.acquire());
  const [strict, lax, ...own] = await cluster.run(Promise.all(limits.map((each) => acquireFor(cluster, each, 5000))));
  expect([[...strict!, ...lax!], ...own].map((times) => fullestWindow(times, 1000))).toEqual([20, 50, 50]);
  expect(Math.min(strict!.length, lax!.length)).toBeGreaterThan(20);
  expect(payouts.rateLimit('bank', { ...BANK, service: 'payouts' })).toBe(limits[0]);
  expect(() => refunds.rateLimit('bank', { ...BANK, service: '' })).toThrow('service');
});

test('under an access policy, a step waits until its service may write the key of a shared limit', async () => {
  const cluster = await newCluster(1);
  const node = cluster.node('n1');
  const access = accessOf(node.node)!;
  const permit = (...more: string[]): Promise<unknown> => {
    const refunds = { write: ['refunds/', 'kit/s/refunds/', ...more], keyRoles: ['refunds'] };
    const keyRoles = { refunds: [{ access: 'readwrite', key: 'refunds' }] };
    return cluster.run(access.apply({ enforce: true, principals: { refunds }, keyRoles }));
  };
  await permit();
  const principal = access.authenticate((await cluster.run(access.createToken('refunds'))).token);
  const call: SimNode['call'] = (action) => node.call((each) => runAs(principal, () => action(each)));
  const guarded = new Proxy(node, { get: (_, name): unknown => (name === 'call' ? call : Reflect.get(node, name)) });
  const client = createClient([new SimTransport(guarded)], text, { environment: kitEnvironment(cluster) });
  const errors: unknown[] = [];
  const refunds = simService(cluster, 'refunds', { cluster: client, onError: (error) => void errors.push(error) });
  const rateLimit = refunds.rateLimit('bank', { ...BANK, service: 'payouts' });
  const refund = refunds.flow('refund', (run) => run.step('pay', () => 'paid', { rateLimit, attempts: 1 }));
  await started(cluster, refunds);
  await expect(cluster.run(rateLimit.acquire())).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  await cluster.run(refunds.startRun(refund, '1'));
  await cluster.advance('20s');
  expect(errors).toMatchObject([{ code: 'ERR_FORBIDDEN' }]);
  await permit('kit/s/payouts/r/bank');
  expect(await cluster.run(refunds.execute(refund, '1'))).toBe('paid');
});
