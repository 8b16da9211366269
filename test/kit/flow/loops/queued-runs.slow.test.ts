/** Tests the look-up and the cancel of runs that wait in a queue of `oneAtATime`. */
import { expect, onTestFinished, test } from 'vitest';

import { cellOfKey } from '../../../../src/kit/cells/cell-place.ts';
import { repairAcceptedRun } from '../../../../src/kit/flow/loops/queued-runs.ts';
import { NonRetryableError, oneAtATime, service } from '../../../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions } from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import { crashEverywhere, simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';

/** A slow order waits for the message `go` after its charge. */
type Order = 'quick' | 'slow' | 'refused';

const checkout: Flow<Order, void> = { name: 'checkout' };
const checkouts = oneAtATime('checkouts', checkout);

const KEYS = new ServiceKeys('shop');

async function startShop(cluster: SimCluster, hasDatabase: boolean) {
  /** Idempotency key → id of the order. */
  const charges = new Map<string, string>();
  const main = async (options: ServiceOptions): Promise<Service> => {
    const shop = service('shop', options);
    shop.flow(checkout, async (run, order) => {
      await run.step('charge', ({ key }) => void charges.set(key, run.id), { undo: () => undefined });
      if (order === 'slow') await run.waitFor('go');
      if (order === 'refused') throw new NonRetryableError('the card was declined');
    });
    shop.flow(checkouts, checkouts.loop);
    await shop.start();
    return shop;
  };
  const app = await cluster.startProcess(main, hasDatabase ? { db: cluster.database() } : {});
  // The instance gets its shards.
  await cluster.advance('5s');
  const clients = cluster.cells.map((cell) => cell.client());
  return {
    cluster,
    app,
    charged: () => [...charges.values()],
    add: (id: string, order: Order = 'quick') => app.run((shop) => checkouts.add(shop, 'ann', id, order)),
    find: (id: string) => app.run((shop) => shop.run(checkout, id)),
    cancel: (id: string) => app.run((shop) => shop.cancel(checkout, id)),
    go: async (id: string) => {
      await app.run((shop) => shop.send(checkout, id, 'go', null, { once: 'go' }));
      await cluster.advance('20s');
    },
    /** Lets two days pass. A skip ends no lease, so the results are deleted by hand. */
    skipDays: async () => {
      await cluster.advance('20s');
      await cluster.jumpClocks('2d');
      for (const client of clients) await cluster.run(client.deleteRange({ prefix: KEYS.allResults }));
      await cluster.advance('10s');
    },
    /** Keys of runs, messages and timers. */
    openKeys: async () => {
      const lists = clients.flatMap((client) =>
        [KEYS.allRuns, KEYS.allTimers].map((prefix) => client.keys({ prefix })),
      );
      return (await cluster.run(Promise.all(lists))).flatMap(({ entries }) => entries.map(({ key }) => key));
    },
  };
}

async function openShop({ cells = 1, hasDatabase = false } = {}) {
  const cluster = await simCluster({ seed: 5, nodes: 1, cells });
  onTestFinished(() => cluster.close());
  return await startShop(cluster, hasDatabase);
}

test.for([
  ['a service', 1],
  ['a service', 2],
  ['a transaction', 1],
  ['a transaction', 2],
] as const)('a run that %s has queued in %i cells is found and cancelled', async ([via, cells]) => {
  const { cluster, app, add, find, cancel, go, charged, openKeys } = await openShop({ cells, hasDatabase: true });
  const ids = ['2', '3', '4', '5', '6', '7'];
  const cancelled = ids.slice(1, 5);
  expect(new Set(cancelled.map((id) => cellOfKey(id, cells))).size).toBe(cells);
  await add('1', 'slow');
  if (via === 'a service') for (const id of ids) await add(id);
  else {
    await app.run((shop) => shop.tx((tx) => ids.forEach((id) => checkouts.add(tx, 'ann', id, 'quick'))));
    await cluster.advance('3s');
  }
  const parent = { flow: 'checkouts', id: 'ann' };
  for (const id of cancelled) {
    expect(await find(id)).toMatchObject({ state: 'waiting', input: 'quick', startedAt: null, steps: [], parent });
    expect(await cancel(id)).toEqual({ isApplied: true });
  }
  await go('1');
  expect(charged()).toEqual(['1', '2', '7']);
  expect(await find('3')).toMatchObject({ state: 'cancelled', steps: [], parent, repairs: [{ action: 'cancel' }] });
  expect(await find('2')).not.toHaveProperty('unreadMessages');
  expect([await openKeys(), app.errors]).toEqual([[], []]);
});

test('a producer finds and cancels a queued run while no instance runs', async () => {
  const { cluster, app, charged, find, openKeys } = await openShop();
  await app.run((shop) => shop.close());
  app.crash();
  const producer = await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    await shop.start({ producer: true });
    return shop;
  });
  for (const id of ['1', '2', '3']) await producer.run((shop) => checkouts.add(shop, 'ann', id, 'quick'));
  expect(await producer.run((shop) => shop.run(checkout, '1'))).toMatchObject({ state: 'waiting' });
  expect(await producer.run((shop) => shop.cancel(checkout, '1'))).toEqual({ isApplied: false });
  await cluster.run(app.start());
  await cluster.advance('20s');
  expect([charged(), (await find('1'))?.state]).toEqual([['2', '3'], 'cancelled']);
  expect([await openKeys(), app.errors]).toEqual([[], []]);
});

test('a queue that takes days still finds its runs, and passes a cancelled run whose result has expired', async () => {
  const { app, add, find, cancel, go, skipDays, charged, openKeys } = await openShop();
  await add('1', 'slow');
  for (const id of ['2', '3']) await add(id);
  await cancel('2');
  await skipDays();
  await skipDays();
  await add('2');
  expect([await find('2'), (await find('3'))?.state]).toEqual([null, 'waiting']);
  await go('1');
  expect([charged(), await openKeys(), app.errors]).toEqual([['1', '3'], [], []]);
});

test('a cancel that races the turn of its run either prevents the charge or finds it begun', async () => {
  const { cluster, app, add, find, charged } = await openShop();
  const outcomes = new Set<boolean>();
  for (let delayMs = 0; delayMs < 60; delayMs += 2) {
    const [first, id] = [`before ${delayMs}`, `after ${delayMs}`];
    await add(first, 'slow');
    await add(id, 'slow');
    await cluster.until(() => charged().includes(first), 'the first charge');
    await app.run((shop) => shop.send(checkout, first, 'go'));
    await cluster.advance(delayMs);
    const wasCharged = await app.run((shop) => shop.cancel(checkout, id).then(() => charged().includes(id)));
    await cluster.advance('6s');
    expect([charged().includes(id), (await find(id))?.state]).toEqual([wasCharged, 'cancelled']);
    outcomes.add(wasCharged);
  }
  expect([outcomes.size, app.errors]).toEqual([2, []]);
});

test('a run that starts between the reads and the commit of its cancel is undone', async () => {
  const { cluster, add, find, go } = await openShop();
  for (const id of ['1', '2']) await add(id, 'slow');
  const client = cluster.client();
  const turn = Promise.withResolvers<void>();
  // The cancel has read the marker when it asks for the client of the loop.
  const clientOf = (id: string) => (id === 'ann' ? turn.promise.then(() => client) : client);
  const settings = { author: 'ada', environment: kitEnvironment(cluster) };
  const run = { service: 'shop', flow: checkout.name, id: '2' };
  const cancelling = repairAcceptedRun(clientOf, run, { action: 'cancel' }, settings);
  await cluster.advance('1s');
  await go('1');
  turn.resolve();
  expect(await cluster.run(cancelling)).toEqual({ isApplied: true });
  await cluster.advance('1s');
  expect(await find('2')).toMatchObject({ state: 'cancelled', undoneSteps: ['charge'] });
});

test('a cancelled run is not charged, wherever the process crashes', async () => {
  await crashEverywhere(async (cluster) => {
    const { app, add, cancel, go, skipDays, charged } = await startShop(cluster, false);
    await add('1', 'slow');
    await add('2');
    await cancel('2');
    await skipDays();
    await go('1');
    expect([charged(), await app.run((shop) => shop.run(checkouts, 'ann'))]).toEqual([['1'], null]);
  });
});

test('a queued run refuses other repairs, and a restart after its cancel keeps its place', async () => {
  const { app, add, cancel, go, charged, openKeys } = await openShop();
  await add('1', 'slow');
  for (const id of ['2', '3']) await add(id);
  await expect(app.run((shop) => shop.restart(checkout, '2'))).rejects.toMatchObject({
    code: 'ERR_CAS_FAILED',
    message: 'cannot restart the run 2 of checkout: it waits for its turn in checkouts',
  });
  await expect(cancel('unknown')).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });
  await cancel('2');
  expect(await cancel('2')).toEqual({ isApplied: true });
  await app.run((shop) => shop.restart(checkout, '2'));
  await go('1');
  expect([charged(), await openKeys(), app.errors]).toEqual([['1', '2', '3'], [], []]);
});

test('a failed run does not report its marker as an unread message', async () => {
  const { cluster, app, add } = await openShop();
  await add('1', 'refused');
  await cluster.advance('5s');
  expect(app.errors.map(String)).toEqual([expect.stringContaining('the run 1 of checkout has failed')]);
});

test('a repeated id whose result has expired is neither shown as waiting nor cancelled', async () => {
  const { app, add, find, cancel, go, skipDays, charged, openKeys } = await openShop();
  await add('kept');
  await skipDays();
  await add('recent');
  await add('slow', 'slow');
  await skipDays();
  for (const id of ['kept', 'recent']) {
    await add(id);
    expect(await find(id)).toBeNull();
    await expect(cancel(id)).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });
  }
  await go('slow');
  await skipDays();
  expect([charged(), await openKeys(), app.errors]).toEqual([['kept', 'recent', 'slow'], [], []]);
});

test('the cancel of a repeated id that only kit_runs knows leaves the finished run as it is', async () => {
  const { cluster, add, find, cancel, skipDays } = await openShop({ hasDatabase: true });
  await add('1');
  await skipDays();
  await cluster.run(cluster.client().deleteRange({ prefix: KEYS.allKeptIds }));
  await add('slow', 'slow');
  await add('1');
  await expect(cancel('1')).rejects.toMatchObject({ code: 'ERR_RUN_FINISHED' });
  expect(await find('1')).toMatchObject({ state: 'finished' });
});

test('the runs that a cancelled loop has dropped are not found, and their markers expire', async () => {
  const { cluster, app, add, find, skipDays, openKeys } = await openShop();
  await add('1', 'slow');
  await add('2');
  await app.run((shop) => shop.cancel(checkouts, 'ann'));
  await cluster.advance('10s');
  expect(await find('2')).toBeNull();
  await skipDays();
  expect(await openKeys()).toEqual([]);
});

test('a transaction of keys still has room for 60 runs, and each of them is found', async () => {
  const { app, add, find } = await openShop();
  const ids = Array.from({ length: 60 }, (_, i) => `order-${i}`);
  await add('1', 'slow');
  await app.run((shop) => shop.transact((tx) => ids.forEach((id) => checkouts.add(tx as never, 'ann', id, 'quick'))));
  for (const id of ids.toReversed()) expect(await find(id)).toMatchObject({ state: 'waiting' });
  expect(app.errors).toEqual([]);
});

test('a run that a cancel of its loop has dropped is not found after a restart of the loop', async () => {
  const { cluster, app, add, find } = await openShop();
  await add('1', 'slow');
  await add('dropped');
  await app.run((shop) => shop.cancel(checkouts, 'ann'));
  await cluster.advance('5s');
  await expect(add('refused')).rejects.toMatchObject({ code: 'ERR_RUN_FINISHED' });
  await app.run((shop) => shop.restart(checkouts, 'ann'));
  await add('2', 'slow');
  expect([await find('dropped'), await find('refused')]).toEqual([null, null]);
  for (let i = 0; i < 110; i++) await add(`order-${i}`);
  await add('dropped', 'slow');
  expect(await find('dropped')).toMatchObject({ state: 'waiting', input: 'slow' });
});

test('a cancel finds a run whose add was interrupted, and repeated with another input', async () => {
  const { app, add, find, cancel, go, charged } = await openShop();
  await add('1', 'slow');
  await app.run((shop) => shop.send(checkouts, 'ann', 'next', { id: '2', input: 'quick' }, { once: '2' }));
  await add('2', 'slow');
  await cancel('2');
  await go('1');
  expect([charged(), await find('2')]).toMatchObject([['1'], { state: 'cancelled' }]);
});

test('add succeeds while the cell of the run is down, if the cell of its queue works', async () => {
  const { cluster, add } = await openShop({ cells: 2 });
  const down = 1 - cellOfKey('ann', 2);
  const id = ['1', '2', '3', '4', '5', '6'].find((each) => cellOfKey(each, 2) === down)!;
  cluster.cells[down]!.nodes[0]!.crash();
  const began = cluster.now;
  await add(id);
  expect(cluster.now - began).toBeLessThan(1500);
});
