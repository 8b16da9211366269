/** The calls that a step makes through the kit while the store is full. */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { KvorumError } from '../../../src/errors.ts';
import {
  oneAtATime,
  service,
  topic,
  type Flow,
  type Service,
  type ServiceOptions,
  type ServiceTransaction,
  type StepOptions,
} from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';

const other: Flow<string, void> = { name: 'other' };
const events = topic('shop', { paid: z.object({ id: z.string(), note: z.string() }) }, { key: 'id' });

/** Each call writes about as many bytes as `text` has. */
const CALLS = {
  transact: (shop: Service, text: string) => shop.transact((tx) => tx.put('booking', text)),
  startRun: (shop: Service, text: string) => shop.startRun(other, 'o', text),
  execute: (shop: Service, text: string) => shop.execute(other, 'o', text),
  send: (shop: Service, text: string) => shop.send(other, 'later', 'note', text),
  publish: (shop: Service, text: string) => shop.publish(events.paid, { id: '1', note: text }),
  setting: (shop: Service, text: string) => shop.setting('motto', z.string(), '').set(text),
};
const SMALL_CALLS = {
  ...CALLS,
  acquire: (shop: Service) => shop.rateLimit('bank', { limit: 5, interval: '1s' }).acquire(),
  tryAcquire: (shop: Service) => shop.rateLimit('bank', { limit: 5, interval: '1s' }).tryAcquire(),
  invalidate: (shop: Service) => shop.cache('prices', () => 1).invalidate('cup'),
};
/** More than the share of a small run. */
const LARGE = 'x'.repeat(30_000);

/** Fills the store, and lets a step of an open run make the call. */
async function callInFullStore(
  call: (shop: Service, now: () => number) => Promise<unknown>,
  options: StepOptions<void> = {},
) {
  const cluster = await simCluster({ seed: 7, nodes: 1, store: { quotaBytes: 2 ** 21 } });
  onTestFinished(() => cluster.close());
  const counts = { attempts: 0 };
  const app = await cluster.startProcess(async (given) => {
    const shop = service('shop', given);
    shop.flow(other, () => undefined);
    const order = shop.flow('order', async (run) => {
      await run.waitFor('go');
      await run.step('book', async () => void (counts.attempts++, await call(shop, () => cluster.now)), {
        attempts: 1,
        ...options,
      });
    });
    await shop.start();
    return { shop, order };
  });
  await app.run(({ shop, order }) => shop.startRun(order, '1', null));
  await app.run(({ shop }) => shop.execute(other, 'first', ''));
  await cluster.advance('10s');
  const client = cluster.client();
  for (let size = 200_000, count = 0; size >= 1; count++) {
    const error = await cluster.run(client.put(`data/${count}`, 'x'.repeat(size)).catch((reason: unknown) => reason));
    if (KvorumError.is(error, 'ERR_QUOTA')) size >>= 1;
  }
  await app.run(({ shop, order }) => shop.send(order, '1', 'go'));
  await cluster.advance('1m');
  const state = async () => (await app.run(({ shop, order }) => shop.run(order, '1')))!.state;
  const makeRoom = async (): Promise<void> => {
    await cluster.run(client.deleteRange({ prefix: 'data/' }));
    await cluster.advance('30s');
  };
  return { cluster, app, client, counts, state, makeRoom };
}

test.for(Object.keys(SMALL_CALLS))('%s in a step has the share of its run', async (name) => {
  const call = SMALL_CALLS[name as keyof typeof SMALL_CALLS];
  const { counts, state } = await callInFullStore((shop) => call(shop, 'x'.repeat(100)));
  expect([await state(), counts.attempts]).toEqual(['finished', 1]);
});

test.for(Object.keys(CALLS))('%s beyond that share waits for room within its attempt', async (name) => {
  const { app, counts, state, makeRoom } = await callInFullStore((shop) => CALLS[name as 'send'](shop, LARGE));
  expect(await state()).toBe('running');
  expect(app.errors).toContainEqual(expect.objectContaining({ code: 'ERR_QUOTA' }));
  await makeRoom();
  expect([await state(), counts.attempts]).toEqual(['finished', 1]);
});

test('a transaction with a timeout of its own stops waiting, and its step can go on', async () => {
  const codes: unknown[] = [];
  const book = (shop: Service) => shop.transact((tx) => tx.put('booking', LARGE), { timeout: '2s' });
  const { state } = await callInFullStore((shop) => book(shop).catch(({ code }: KvorumError) => codes.push(code)));
  expect([await state(), codes]).toEqual(['finished', ['ERR_QUOTA']]);
});

test('a repeated transaction gets only the rest of its timeout', async () => {
  const ends: unknown[] = [];
  const book = async (shop: Service, now: () => number): Promise<void> => {
    const began = now();
    const work = async (tx: ServiceTransaction): Promise<void> => {
      if (now() - began > 2000) await new Promise(() => undefined);
      tx.put('booking', LARGE);
    };
    await shop
      .transact(work, { timeout: '10s' })
      .catch(({ outcome }: KvorumError) => ends.push(outcome, now() - began));
  };
  await callInFullStore(book);
  expect(ends).toEqual(['none', expect.closeTo(10_000, -2)]);
});

test('a call outside of a step is refused at once', async () => {
  const { app } = await callInFullStore(() => Promise.resolve());
  await expect(app.run(({ shop }) => CALLS.transact(shop, 'x'.repeat(3000)))).rejects.toMatchObject({
    code: 'ERR_QUOTA',
  });
});

test('a transaction outside of a step does not get the share of a step whose commit it joins', async () => {
  const outcomes: unknown[] = [];
  const { cluster, app, client, makeRoom } = await callInFullStore((shop) => shop.transact((tx) => tx.put('a', LARGE)));
  await app.run(async ({ shop }) => {
    const write = (key: string, run?: string) =>
      client.transactForKit(
        (tx, attempt) => (run !== undefined && attempt.writeFor(run), tx.put(key, 'x'.repeat(500)), tx.add('sum', 1)),
        {},
        'once/',
      );
    const { entries } = await client.keys({ prefix: 'kit/s/shop/f/' });
    const both = await Promise.allSettled([write('of step', entries[0]!.key), write('of request')]);
    outcomes.push(shop.name, ...both.map(({ status }) => status));
  });
  expect(outcomes).toEqual(['shop', 'fulfilled', 'rejected']);
  await makeRoom();
  expect(await cluster.run(client.get('sum'))).toMatchObject({ value: '1' });
});

test.for([
  { end: 'its timeout', options: { timeout: '10s' }, other: () => new Promise(() => undefined) },
  { end: 'the error of a parallel call', options: {}, other: () => Promise.reject(new Error('declined')) },
] as const)('a write stops waiting when $end ends the attempt', async ({ options, other: parallel }) => {
  const call = (shop: Service) => Promise.all([CALLS.transact(shop, LARGE), parallel()]);
  const { cluster, client, state, makeRoom } = await callInFullStore(call, options);
  await makeRoom();
  expect([await state(), await cluster.run(client.get('booking'))]).toEqual(['failed', null]);
});

test('a step with attempts: 1 does not pay again if a full store refuses the write of another client', async () => {
  const booking: { write?: () => Promise<unknown> } = {};
  const { promise: isFull, resolve } = Promise.withResolvers<void>();
  const { cluster, client, counts, state } = await callInFullStore(() => isFull.then(() => booking.write!()));
  booking.write = () => client.put('booking', LARGE);
  resolve();
  await cluster.advance('1m');
  expect([counts.attempts, await state()]).toEqual([1, 'failed']);
});

test('a queue drains to its last run, although its records and results outgrow its messages', async () => {
  const cluster = await simCluster({ seed: 7, nodes: 1, store: { quotaBytes: 2 ** 21 } });
  onTestFinished(() => cluster.close());
  const start = async (given: ServiceOptions) => {
    const shop = service('shop', given);
    const payout = shop.flow('payout', async (run, _note: string) => {
      if (run.id === '0') await run.waitFor('go');
      await run.step('book', ({ key }) => shop.transact((tx) => tx.add('paid', 1), { once: key }));
      return 'x'.repeat(500);
    });
    const payouts = oneAtATime('payouts', payout);
    shop.flow(payouts, payouts.loop);
    await shop.start();
    return { shop, payout, payouts };
  };
  const app = await cluster.startProcess(start);
  await cluster.advance('10s');
  const client = cluster.client();
  await app.run(({ shop, payouts }) => payouts.add(shop, 'warm-up', 'first', ''));
  await cluster.advance('5s');
  for (let count = 0; count < 50; count++)
    await app.run(({ shop, payouts }) => payouts.add(shop, 'seller', String(count), 'x'.repeat(1000)));
  for (let size = 200_000, count = 0; size >= 100; count++) {
    const error = await cluster.run(client.put(`data/${count}`, 'x'.repeat(size)).catch((reason: unknown) => reason));
    if (KvorumError.is(error, 'ERR_QUOTA')) size >>= 1;
  }
  await app.run(({ shop, payout }) => shop.send(payout, '0', 'go'));
  await cluster.advance('1m');
  expect(await cluster.run(client.get('paid'))).toMatchObject({ value: '51' });
});
