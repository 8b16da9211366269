/**
 * Generated workloads fill the quota or the heap, and then only finish their work and delete. All
 * runs must end before the keys and leases are deleted.
 */
import { expect, onTestFinished, test } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { KvorumError } from '../../../src/errors.ts';
import { oneAtATime, service, type Run, type Service } from '../../../src/kit/index.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../../src/testing/index.ts';
import { TEST_SEED } from '../../support/seed.ts';

const MIB = 2 ** 20;
const LIMITS: Readonly<Record<string, SimClusterOptions>> = {
  quota: { store: { quotaBytes: 1.5 * MIB } },
  // That leaves 2.1 MiB to the state.
  heap: { platform: (_, platform) => ({ ...platform, heapBytes: 35 * MIB }) },
};
const SEEDS = Number(process.env['KVORUM_FULL_STORE_SEEDS'] ?? 3);
const QUEUES = ['north', 'south', 'west'];
/** Refusals in a row after which a kind of data counts as full. */
const REFUSALS = 5;
const FINISH_MS = 600_000;

interface Order {
  readonly steps: number;
  readonly children: number;
  readonly call: Call;
}

/** Name of the call that a step makes through the kit. */
type Call = keyof typeof CALLS;

const CALLS = {
  nothing: () => undefined,
  transact: (shop: Service, key: string) => shop.transact((tx) => tx.add('booked', 1), { once: key }),
  // The key of a limit is created at its first use, and grows with its numbers.
  permit: (shop: Service, key: string) =>
    shop.rateLimit(`bank ${key.length % 5}`, { limit: 1000, interval: '1s' }).acquire(),
};

/** Adds one item. Rejects if the store is full. */
type Filler = (id: string) => Promise<unknown>;

async function startShop(cluster: SimCluster, finished: Set<string>) {
  return await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    // A step that ERR_QUOTA reaches would need an operator, because it has only one attempt.
    const ask = (run: Run, call: Call) =>
      run.step('ask', async ({ key }) => void (await CALLS[call](shop, key)), { attempts: 1, irreversible: true });
    const parcel = shop.flow('parcel', (run) => run.step('pack', () => 'packed'));
    const order = shop.flow('order', async (run, { steps, children, call }: Order) => {
      await run.waitFor('go');
      await ask(run, call);
      for (let step = 0; step < steps; step++) await run.step(`step ${step}`, () => 'x'.repeat(50));
      const parcels = Array.from({ length: children }, (_, at) => ({ id: `${run.id}-${at}`, input: null }));
      if (children > 0) await run.children('parcels', parcel, parcels);
      finished.add(run.id);
    });
    const payout = shop.flow('payout', async (run, { call }: { call: Call; note?: string }) => {
      if (QUEUES.includes(run.id)) await run.waitFor('go');
      await run.step('pay', () => 'paid');
      await ask(run, call);
      finished.add(run.id);
    });
    const payouts = oneAtATime('payouts', payout);
    shop.flow(payouts, payouts.loop);
    await shop.start();
    return { shop, order, payout, payouts };
  });
}

/** Resolves with false if the store has no room for the call. */
async function fits(call: Promise<unknown>): Promise<boolean> {
  try {
    await call;
    return true;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_QUOTA') || KvorumError.is(error, 'ERR_OVERLOADED')) return false;
    throw error;
  }
}

async function play(seed: number, limit: string): Promise<void> {
  const cluster = await simCluster({ seed, ...LIMITS[limit] });
  onTestFinished(() => cluster.close());
  const random = cluster.random.fork();
  const [finished, accepted] = [new Set<string>(), new Set(QUEUES)];
  const app = await startShop(cluster, finished);
  await cluster.advance('10s');
  const holder = cluster.client();
  const held = await cluster.run(Promise.all([holder.lock('door'), holder.election('chief').campaign()]));
  await cluster.run(holder.put('stock', '500'));
  for (const queue of QUEUES)
    await app.run(({ shop, payouts }) => payouts.add(shop, queue, queue, { call: 'nothing' }));

  const { node } = cluster.nodes[0]!;
  const [orders, leases]: [string[], string[]] = [[], []];
  const grant = async (): Promise<string> => {
    const { id } = await node.leases.grant({ ttlMs: 86_400_000, owner: random.chance(0.5) ? 'cache' : null });
    leases.push(id);
    return id;
  };
  const value = (): string => 'v'.repeat(random.pick([0, 100, 2000]));
  const calls = random.pick<readonly Call[]>([['transact'], ['permit'], ['nothing', 'transact', 'permit']]);
  let bookings = 0;
  const accept = (id: string, call: Call): void => {
    accepted.add(id);
    if (call === 'transact') bookings++;
  };
  const fillers: Readonly<Record<string, Filler>> = {
    keys: (id) => node.put(`${random.pick(['data', '_data'])}/${id}`.padEnd(random.pick([10, 1000]), 'k'), value()),
    leases: async (id) => node.put(`data/${id}`, value(), { lease: await grant() }),
    runs: async (id) => {
      const input = { steps: random.between(0, 3), children: random.pick([0, 0, 0, 1, 3]), call: random.pick(calls) };
      await app.call(({ shop, order }) => shop.startRun(order, id, input));
      accept(id, input.call);
      orders.push(id);
    },
    queues: async (id) => {
      const input = { call: random.pick(calls), note: value().slice(0, 100) };
      await app.call(({ shop, payouts }) => payouts.add(shop, random.pick(QUEUES), id, input));
      accept(id, input.call);
    },
    ...(limit === 'heap' && { bareLeases: grant, counters: (id: string) => node.counters.add(id, 1) }),
  };
  const kinds = Object.keys(fillers).filter((kind) => kind === 'keys' || random.chance(0.7));
  const refusals = new Map(kinds.map((kind) => [kind, 0]));
  let serial = 0;
  const fill = async (kind: string): Promise<void> => {
    while (refusals.get(kind)! < REFUSALS) {
      refusals.set(kind, (await fits(fillers[kind]!(`${kind}-${serial++}`))) ? 0 : refusals.get(kind)! + 1);
    }
  };
  const callers = kinds.flatMap((kind) => Array.from({ length: random.pick([1, 4, 16]) }, () => kind));
  await cluster.run(Promise.all(callers.map(fill)), FINISH_MS);

  // New processes need new sessions, and a new lease for their results.
  app.crash();
  await cluster.run(app.start());
  const newcomer: Client = cluster.client();
  await cluster.run(newcomer.withLock('other door', () => newcomer.put('stock', '499')));
  for (const id of QUEUES) await app.run(({ shop, payout }) => shop.send(payout, id, 'go'));
  const pause = (ms: number): Promise<void> => new Promise((resolve) => cluster.time.schedule(ms, resolve));
  const waiting = orders.values();
  const sendAll = async (): Promise<void> => {
    for (const id of waiting) {
      while (!(await fits(app.call(({ shop, order }) => shop.send(order, id, 'go'))))) await pause(1000);
    }
  };
  // An order leaves results that are larger than it was. This stands in for their expiry after a
  // day. A queued payout is larger than its result, so queues must drain without it. The records
  // of `once` expire after a day too.
  const expireResults = async (): Promise<void> => {
    while (finished.size < accepted.size) {
      await pause(2000);
      if (orders.length > 0) await newcomer.deleteRange({ prefix: 'kit/s/shop/d/' });
      await newcomer.deleteRange({ prefix: 'kit/s/shop/once/' });
    }
  };
  await cluster.run(Promise.all([expireResults(), ...Array.from({ length: 8 }, sendAll)]), FINISH_MS);
  await cluster.advance('1m');
  expect(finished).toEqual(accepted);
  expect((await cluster.run(newcomer.get('booked')))?.value ?? '0').toBe(String(bookings));
  expect(await cluster.run(newcomer.count({ prefix: 'kit/s/shop/f/' }))).toBeLessThan(10 * QUEUES.length);

  for (const prefix of ['data/', '_data/']) await cluster.run(newcomer.deleteRange({ prefix }, { inParts: true }));
  await cluster.run(Promise.all(leases.map((id) => node.leases.revoke(id))));
  await cluster.run(newcomer.put('again', 'v'.repeat(2000)));
  expect(held.map(({ signal }) => signal.aborted)).toEqual([false, false]);
}

const cases = Object.keys(LIMITS).flatMap((limit) =>
  Array.from({ length: SEEDS }, (_, more) => ({ limit, seed: TEST_SEED + more })),
);

test.for(cases)(
  'a store whose $limit is full works itself free (seed $seed)',
  { timeout: 300_000 },
  ({ limit, seed }) => play(seed, limit),
);
