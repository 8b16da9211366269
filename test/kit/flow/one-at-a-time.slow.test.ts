/** Tests `oneAtATime`, and the report of the lock that it replaces. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { NonRetryableError, oneAtATime, service } from '../../../src/kit/index.ts';
import type { Flow } from '../../../src/kit/index.ts';
import { ServiceKeys, shardOf } from '../../../src/kit/keys.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';

const payout: Flow<{ seller: string; isRefused?: boolean; ms?: number }, void> = { name: 'payout' };
const payouts = oneAtATime('payouts', payout);

const KEYS = new ServiceKeys('shop');

let cluster: SimCluster;
/** Seller → first attempts of the steps, in their order. */
let effects: Record<string, string[]>;

beforeEach(async () => {
  cluster = await simCluster({ seed: 5, nodes: 1 });
  effects = {};
});

afterEach(() => cluster.close());

function startWorker() {
  const db = cluster.database();
  const keys = new Set<string>();
  return cluster.startProcess(
    async (options) => {
      const shop = service('shop', options);
      shop.flow(payout, async (run, { seller, isRefused = false, ms = 300 }) => {
        const effect =
          (name: string) =>
          ({ key }: { key: string }) => {
            if (!keys.has(key)) (effects[seller] ??= []).push(`${name} ${run.id}`);
            keys.add(key);
          };
        await run.step('begin', effect('begin'), { undo: effect('undo') });
        await run.sleep(ms);
        if (isRefused) throw new NonRetryableError('the account is closed');
        await run.step('end', effect('end'));
      });
      shop.flow(payouts, payouts.loop);
      await shop.start();
      return shop;
    },
    { db },
  );
}

const whole = (...ids: string[]): string[] => ids.flatMap((id) => [`begin ${id}`, `end ${id}`]);

test('the runs of a key follow each other in their order, over crashes and deploys', async () => {
  const app = await startWorker();
  const idsOf = (seller: string): string[] => Array.from({ length: 12 }, (_, i) => `${seller}${11 - i}`);
  for (const ids of [idsOf('a').slice(0, 4), idsOf('a').slice(4)]) {
    await app.run((shop) => shop.tx((tx) => ids.forEach((id) => payouts.add(tx, 'a', id, { seller: 'a' }))));
    await cluster.advance(200);
  }
  for (const id of idsOf('b')) await app.run((shop) => payouts.add(shop, 'b', id, { seller: 'b' }));
  for (let i = 0; i < 4; i++) {
    const count = effects['a']?.length ?? 0;
    await cluster.until(() => (effects['a']?.length ?? 0) > count + i, 'a further effect');
    if (i % 2 === 0) await app.run((shop) => shop.close());
    app.crash();
    await cluster.run(app.start());
  }
  // The keys do not wait for each other.
  expect(Math.abs(effects['a']!.length - effects['b']!.length)).toBeLessThan(6);
  await cluster.until(() => Object.values(effects).flat().length >= 48, 'all payouts');
  expect(effects).toEqual({ a: whole(...idsOf('a')), b: whole(...idsOf('b')) });
  expect(app.errors).toEqual([]);
});

test('the loop passes a repeated id, a failed run, a cancelled run and a wrong message', async () => {
  const app = await startWorker();
  await app.run((shop) =>
    shop.tx((tx) => {
      for (const id of ['1', '2', '1', '3']) payouts.add(tx, 'a', id, { seller: 'a', isRefused: id === '2' });
      tx.send(payouts, 'a', 'next', null);
      payouts.add(tx, 'a', '4', { seller: 'a' });
    }),
  );
  await cluster.until(() => effects['a']?.at(-1) === 'begin 3', 'the third payout');
  await app.run((shop) => shop.cancel(payout, '3'));
  await cluster.advance('5s');
  expect(effects['a']).toEqual([...whole('1'), 'begin 2', 'undo 2', 'begin 3', 'undo 3', ...whole('4')]);
  expect(app.errors.map(String)).toEqual([
    expect.stringContaining('the run 2 of payout has failed: the account is closed'),
    expect.stringContaining('id must be'),
  ]);
});

test('wrong arguments are refused', () => {
  const invalid = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }) as Error;
  expect(() => oneAtATime('payout', payout)).toThrow(invalid);
  expect(() => oneAtATime('payouts', 'payout' as never)).toThrow(invalid);
  expect(() => payouts.add('a' as never, 'a', '1', { seller: 'a' })).toThrow(invalid);
});

test('a lock between steps is reported once, and a lock inside of a step or outside of runs is not', async () => {
  const app = await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    const client = options.cluster as Client;
    shop.flow('around', (run) => client.withLock('seller', () => run.step('pay', () => null)));
    shop.flow('inside', (run) => run.step('pay', () => client.withLock('seller', () => null)));
    await shop.start();
    return { shop, client };
  });
  await app.run(({ shop }) => shop.execute({ name: 'inside' }, '1'));
  await app.run(({ client }) => client.withLock('seller', () => null));
  expect(app.errors).toEqual([]);
  for (const id of ['1', '2']) await app.run(({ shop }) => shop.execute({ name: 'around' }, id));
  expect(app.errors.map(String)).toEqual([expect.stringContaining('takes the lock "seller" outside of a step')]);
});

/** Keys of the loops in the cluster, without the ids that deleted loops have left. */
async function loopKeys(): Promise<string[]> {
  const { entries } = await cluster.run(cluster.client().keys({ prefix: 'kit/s/shop/' }));
  return entries.map(({ key }) => key).filter((key) => key.includes('/payouts/') && !key.startsWith(KEYS.allKeptIds));
}

test('a restarted run takes its turn, also after it was cancelled while it waited', async () => {
  const app = await startWorker();
  await app.run((shop) => payouts.add(shop, 'a', '1', { seller: 'a', isRefused: true }));
  await cluster.advance('10s');
  await app.run((shop) => payouts.add(shop, 'a', '2', { seller: 'a', ms: 30_000 }));
  await app.run((shop) => shop.restart(payout, '1'));
  await app.run((shop) => shop.cancel(payout, '1'));
  await cluster.advance('1s');
  await app.run((shop) => shop.restart(payout, '1', { input: { seller: 'a' } }));
  await app.run((shop) => payouts.add(shop, 'a', '3', { seller: 'a' }));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(payout, '1'))).toMatchObject({ state: 'waiting' });
  await cluster.advance('50s');
  expect(effects['a']).toEqual(['begin 1', 'undo 1', ...whole('2', '1', '3')]);
  expect(await app.run((shop) => shop.run(payout, '1'))).toMatchObject({
    state: 'finished',
    parent: { flow: 'payouts', id: 'a' },
    repairs: [{ action: 'restart' }],
  });
  expect(app.errors.map(String)).toEqual([expect.stringContaining('the run 1 of payout has failed')]);
  expect(await loopKeys()).toEqual([]);
});

test('a key without work has no run, and its ids are still ignored after their results have expired', async () => {
  const app = await startWorker();
  const add = (id: string): Promise<void> => app.run((shop) => payouts.add(shop, 'a', id, { seller: 'a' }));
  await add('1');
  await cluster.advance('5s');
  expect(await loopKeys()).toEqual([]);
  const first = await app.run((shop) => shop.run(payout, '1'));
  for (const id of ['2', '3']) {
    await add('1');
    await add(id);
    await cluster.advance('5s');
    expect(await app.run((shop) => shop.run(payout, '1'))).toEqual(first);
    await cluster.jumpClocks('2d');
    await cluster.advance('5s');
  }
  expect(effects['a']).toEqual(whole('1', '2', '3'));
  expect([await loopKeys(), app.errors]).toEqual([[], []]);
});

test('a message that finds no loop starts one, also if it comes while no instance runs', async () => {
  const app = await startWorker();
  const producer = await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    await shop.start({ producer: true });
    return shop;
  });
  // The second commit of `add`.
  const send = (id: string): Promise<void> =>
    producer.run((shop) => shop.send(payouts, 'a', 'next', { id, input: { seller: 'a' } }));
  await cluster.advance('3s');
  await send('1');
  await cluster.advance('5s');
  expect(effects['a']).toEqual(whole('1'));
  await app.run((shop) => shop.close());
  app.crash();
  await send('2');
  await cluster.run(app.start());
  await cluster.advance('10s');
  expect(effects['a']).toEqual(whole('1', '2'));
  expect([await loopKeys(), app.errors]).toEqual([[], []]);
});

/** Starts a service without a database. `add` returns the ids that ran, and deletes all results. */
async function startForgetful(): Promise<(key: string, ids: readonly string[]) => Promise<string[]>> {
  const paid: string[] = [];
  const app = await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    shop.flow(payout, (run) => run.step('pay', () => void paid.push(run.id)));
    shop.flow(payouts, payouts.loop);
    await shop.start();
    return shop;
  });
  return async (seller, ids) => {
    for (const id of ids) await app.run((shop) => payouts.add(shop, seller, id, { seller }));
    await cluster.advance('10s');
    expect([await loopKeys(), app.errors]).toEqual([[], []]);
    await cluster.run(cluster.client().deleteRange({ prefix: KEYS.allResults }));
    return paid.splice(0);
  };
}

test('without a database, the last 100 ids of a key are ignored over several idle times', async () => {
  const add = await startForgetful();
  const ids = Array.from({ length: 100 }, (_, i) => String(i));
  expect(await add('a', ids.slice(0, 60))).toEqual(ids.slice(0, 60));
  expect(await add('a', ids.slice(55))).toEqual(ids.slice(60));
  expect(await add('a', ['0', '99', 'new'])).toEqual(['new']);
  expect(await add('a', ['1', 'new', '0'])).toEqual(['0']);
  expect(await add('b', ['50'])).toEqual(['50']);
});

test('the kept ids of a shard are bounded, and the keys that were idle longest go first', async () => {
  const client = cluster.client();
  const sellers = Array.from({ length: 9000 }, (_, i) => `s${i}`)
    .filter((key) => shardOf(key) === 7)
    .slice(0, 15);
  const ids = Array.from({ length: 100 }, (_, i) => String(i).padEnd(250, '-'));
  const keys = sellers.map((seller) => KEYS.keptIds('payouts', seller));
  for (const key of keys) await cluster.run(client.put(key, JSON.stringify(ids)));
  const add = await startForgetful();
  expect(await add(sellers[0]!, [ids[0]!, 'new'])).toEqual(['new']);
  const { entries } = await cluster.run(client.keys({ prefix: KEYS.allKeptIds }));
  expect(new Set(entries.map(({ key }) => key))).toEqual(new Set([keys[0], ...keys.slice(6)]));
});
