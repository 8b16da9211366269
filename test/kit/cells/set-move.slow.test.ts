/** `kvorum cells move` on simulated clusters: services with open work move into a new set. */
import { expect, onTestFinished, test } from 'vitest';

import { seedCluster } from '../../../bench/stored-runs.ts';
import { cellOfName } from '../../../src/client/cells/cell-hash.ts';
import { put } from '../../../src/client/index.ts';
import type { Client, ShardSpace } from '../../../src/client/index.ts';
import { cellOfKey } from '../../../src/kit/cells/cell-place.ts';
import { findRuns } from '../../../src/kit/flow/record/find-runs.ts';
import { indexKeys } from '../../../src/kit/flow/stored/run-labels.ts';
import { service } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import { survey } from '../../../src/kit/move/kit-copy.ts';
import type { Names } from '../../../src/kit/move/named-copy.ts';
import { moveSet } from '../../../src/kit/move/set-move.ts';
import { KillSwitch, MovingShop, WriteHook } from './sets.ts';
import type { CellSet } from './sets.ts';
import { clientOf, orderEvents } from './shop.ts';

const IDS = ['1', '2', '3', '4', '5', '6'];

async function open(...sizes: number[]): Promise<[MovingShop, CellSet, CellSet, ...CellSet[]]> {
  const shop = await MovingShop.open(...sizes);
  onTestFinished(() => shop.cluster.close());
  return [shop, ...(shop.sets as [CellSet, CellSet])];
}

function inCluster<T>(shop: MovingShop, index: number, work: (client: Client) => Promise<T>): Promise<T> {
  return shop.operate((given) => work(clientOf(given, index)));
}

test('open runs, parked events and lagging subscribers move to two cells, to four, and back to one cluster', async () => {
  const [shop, ...sets] = await open(1, 2, 4, 1);
  shop.unbillable.add('2');
  let app = await shop.start(sets[0]);
  await app.run(({ vat }) => vat.set(21));
  await shop.order(app, ...IDS);
  await shop.cluster.advance('1s');
  await shop.sendNotes(app, ...IDS);
  for (const [at, to] of sets.slice(1).entries()) {
    const from = sets[at]!;
    // The parts of a service write some keys only after seconds.
    await shop.cluster.advance('6s');
    await app.run(({ search }) => search.close());
    await shop.order(app, ...IDS, `ahead-${at}`);
    await expect(shop.move(from, to)).rejects.toThrow(/in use by 1 instance of billing, 1 instance of orders\. Stop/u);
    await shop.order(app, ...IDS);
    await shop.stop(app);
    await shop.order(app, ...IDS, `paused-${at}`);
    await shop.move(from, to);
    await shop.order(app, ...IDS, `moved-${at}`);
    await expect(shop.start(from)).rejects.toThrow(`has moved to clusters ${to.join()}: pass those endpoints`);
    const next = await shop.start(to);
    // Events of a key keep their order while producers of both sets run.
    for (const id of IDS) for (const producer of [app, next]) await shop.order(producer, id);
    app.crash();
    app = next;
  }
  await shop.expectAllOnce(app, 21);
});

test('a message that the last relay has delivered without noting it is not delivered again', async () => {
  const [shop, from, to] = await open(2, 1);
  const app = await shop.start(from);
  await shop.order(app, ...IDS);
  await shop.cluster.advance('1s');
  await shop.stop(app);
  // The relays have performed their items, and died before the commit of the events and of `o`.
  for (const index of from) {
    await inCluster(shop, index, async (client) => {
      for (const prefix of ['kit/s/orders/cell/o', 'kit/s/orders/published/']) await client.deleteRange({ prefix });
    });
  }
  shop.db.exec('delete from kit_outbox where topic is not null');
  await shop.move(from, to);
  await shop.expectAllOnce(await shop.start(to));
});

test('events that a service without a database has accepted keep their order', async () => {
  const [shop, from, to] = await open(1, 2);
  await shop.operate(async (given) => {
    const client = clientOf(given, from[0]!);
    const options = { ...given, db: undefined, cluster: client };
    for (const name of ['orders', 'search']) {
      const each = service(name, options);
      if (name === 'search') each.on(orderEvents.paid, () => undefined);
      await each.start();
      await each.close();
    }
    // The clock of each publisher is behind that of the publisher before.
    for (const n of [1, 2, 3]) {
      for (const key of IDS) {
        const event = { event: 'paid', key, data: { order: key, n }, at: 0 };
        await client.put(`kit/s/orders/i/${9 - n}-${key}`, JSON.stringify({ topic: 'orders', event }));
      }
    }
  });
  await shop.move(from, to, { databases: new Map(Object.entries({ orders: null, search: null })) });
  await shop.start(to);
  await shop.cluster.advance('2s');
  for (const id of IDS) expect(shop.effects.get(`indexed ${id}`)).toEqual([1, 2, 3]);
});

test('a long outbox is written while it is read, so its events are not all in memory', async () => {
  const [shop, from, to] = await open(1, 1);
  const keyOf = (n: number): string => `kit/s/orders/i/${1000 + n}`;
  const value = JSON.stringify({ topic: 'orders', event: { event: 'paid', key: '1', data: {}, at: 0 } });
  await inCluster(shop, from[0]!, async (client) => {
    for (let n = 0; n < 1200; n += 100) {
      await client.txn({ then: Array.from({ length: 100 }, (_, i) => put(keyOf(n + i), value)) });
    }
  });
  const totals = { get: 0, put: 0 };
  let mostAhead = 0;
  const hook = new WriteHook((name, perform, [transaction]) => {
    const operations = name === 'txn' ? (transaction as { then: { type: 'get' | 'put'; key: string }[] }).then : [];
    for (const { type, key } of operations) if (key?.includes('/i/')) totals[type]++;
    mostAhead = Math.max(mostAhead, totals.get - totals.put);
    return perform();
  });
  await shop.move(from, to, { databases: new Map([['orders', null]]) }, hook);
  expect(totals).toEqual({ get: 1200, put: 1200 });
  expect(mostAhead).toBeLessThan(200);
});

test('moved results keep their order of age, by which a full store deletes them', async () => {
  const [shop, from, to] = await open(1, 2);
  const prefix = 'kit/s/orders/d/7/checkout/';
  // The youngest result has the first name.
  const oldestFirst = Array.from({ length: 16 }, (_, i) => `${prefix}${99 - i}`);
  await inCluster(shop, from[0]!, async (client) => {
    for (const key of oldestFirst) await client.put(key, '{}', { ttl: '20h' });
  });
  await shop.move(from, to, { databases: new Map([['orders', null]]) });
  const { entries } = await inCluster(shop, to[1]!, (client) => client.keys({ prefix }));
  const deleted = entries.toSorted((one, other) => one.modRevision - other.modRevision).map(({ key }) => key);
  for (const older of [8, 12, 14, 15]) {
    expect(new Set(deleted.slice(0, older))).toEqual(new Set(oldestFirst.slice(0, older)));
  }
});

test('a run that has ended before the move keeps its result, and does not run again', async () => {
  const [shop, from, to] = await open(1, 2);
  const app = await shop.start(from);
  await shop.order(app, ...IDS);
  await shop.expectAllOnce(app);
  await shop.stop(app);
  await shop.move(from, to);
  const next = await shop.start(to);
  for (const id of IDS) expect(await next.run((own) => own.orders.execute(own.checkout, id, null))).toHaveLength(3);
  expect(IDS.map((id) => shop.effects.get(`charge ${id}`))).toEqual(IDS.map(() => [null]));
  const { entries } = await inCluster(shop, to[0]!, (client) => client.keys({ prefix: 'kit/s/orders/d/' }));
  expect(new Set(entries.map(({ lease }) => lease === null))).toEqual(new Set([false]));
});

test('the old set refuses starts, messages and events of a producer after the move', async () => {
  const [shop, from, to] = await open(1, 2);
  await shop.stop(await shop.start(from));
  await inCluster(shop, from[0]!, (client) => client.put('other', ''));
  const producer = await shop.operate(async (given) => {
    const orders = service('orders', { ...given, db: undefined, cluster: clientOf(given, from[0]!) });
    await orders.start({ producer: true });
    return orders;
  });
  expect(await shop.move(from, to)).toMatchObject({ keysLeft: 1 });
  for (const call of [
    () => producer.startRun({ name: 'checkout' }, 'late', null),
    () => producer.send({ name: 'checkout' }, 'late', 'packed'),
    () => producer.publish(orderEvents.paid, { order: 'late', n: 1 }),
  ]) {
    await expect(shop.operate(call)).rejects.toThrow(/orders has moved to clusters 1,2/u);
  }
});

test('each refusal says what to do, and leaves the old set open', async () => {
  const [shop, older, from, to] = await open(1, 1, 2);
  const app = await shop.start(from);
  await shop.order(app, '1');
  await shop.cluster.advance('6s');
  await shop.stop(app);
  const refused = (message: RegExp, target = to!, more = {}) =>
    expect(shop.move(from, target, more)).rejects.toThrow(message);
  const whileKey = async (index: number, key: string, message: RegExp): Promise<void> => {
    await inCluster(shop, index, (client) => client.put(key, '{}'));
    await refused(message);
    await inCluster(shop, index, (client) => client.delete(key));
  };
  await refused(/fencing tokens of the new set .* create the new clusters again/u, older);
  await refused(/neither one cluster nor all cells of one set/u, [to![0]!]);
  await refused(/has \d+ keys already/u, from);
  await whileKey(to![1]!, 'other', /cell 1 of the new set has 1 key already: move into clusters with empty/u);
  await refused(/name the database of billing, orders, search with --database/u, to, { databases: new Map() });
  const none = new Map(['billing', 'orders', 'search'].map((name) => [name, null]));
  await refused(/cannot move billing: it has a database/u, to, { databases: none });
  shop.db.exec("update kit_outbox set position = -position where service = 'orders'");
  await refused(/events or starts that this database lacks/u);
  shop.db.exec("update kit_outbox set position = -position where service = 'orders'");
  await whileKey(
    from[0]!,
    'kit/s/orders/w/7/+Infinity/checkout/1/cancel-x',
    /a repair of the run 1 of checkout waits/u,
  );
  await whileKey(from[0]!, 'kit/s/orders/future/1', /the key "kit\/s\/orders\/future\/1", whose kind is unknown/u);
  expect(await shop.openServices(from)).toHaveLength(3);
  await expect(shop.start(to!)).rejects.toThrow(/has not finished: wait for its end, or repeat/u);
  await shop.move(from, to!);
  await expect(shop.abort(from, to!)).rejects.toThrow(/is decided, and cannot be given up/u);
  await refused(/has moved to clusters 2,3, and --to names other clusters/u, older);
});

test('a setting with an invalid value keeps its last valid value', async () => {
  const [shop, from, to] = await open(1, 2);
  const app = await shop.start(from);
  await app.run(({ vat }) => vat.set(21));
  await inCluster(shop, from[0]!, (client) => client.put('kit/s/orders/s/vat', '"high"'));
  await shop.cluster.advance('1s');
  await shop.stop(app);
  await shop.move(from, to);
  expect(await (await shop.start(to)).run(({ vat }) => vat.value)).toBe(21);
});

test('an instance that starts while the old set is being closed gets that set back', async () => {
  const [shop, from, to] = await open(1, 2);
  await shop.stop(await shop.start(from));
  const late = shop.operate((given) => {
    const client = clientOf(given, from[0]!);
    const shards = (name: string): ShardSpace => {
      const space = client.shards(name);
      const remove = space.delete.bind(space);
      if (name === 'search') space.delete = () => space.join({ onAcquire: () => undefined }).then(() => remove());
      return space;
    };
    const get = (_: Client, name: keyof Client): unknown =>
      name === 'shards' ? shards : ((client[name] as () => unknown).bind?.(client) ?? client[name]);
    return moveSet({ ...shop.moveOptions(given, from, to), from: [new Proxy(client, { get })] });
  });
  await expect(late).rejects.toThrow('in use by 1 instance of search');
  expect(await shop.openServices(from)).toEqual(['billing', 'orders', 'search']);
});

test('a command that a second command has taken over writes no more', async () => {
  const [shop, from, to] = await open(1, 2);
  const app = await shop.start(from);
  await shop.order(app, ...IDS);
  let first: Promise<unknown> = Promise.resolve();
  await shop.operate(async (given) => {
    first = moveSet({ ...shop.moveOptions(given, from, to), waitMs: Infinity }).catch((error: unknown) => error);
  });
  await shop.cluster.advance('2s');
  await shop.abort(from, to);
  await shop.stop(app);
  expect(await shop.cluster.run(first)).toMatchObject({ code: 'ERR_CAS_FAILED' });
  await shop.expectAllOnce(await shop.start(from));
});

test('keys and counters of cells.of move to the cells of their names, and the old cells refuse their clients', async () => {
  const [shop, from, to] = await open(2, 3);
  const customers = ['a', 'b', 'c', 'd', 'zoé', '東京', '\uFF5E', '🙂'];
  const countersOf = async (client: Client): Promise<Map<string, number>> => {
    const values = await Promise.all(
      customers.map(async (name) => [`n/${name}`, await client.counter(`n/${name}`).get()] as const),
    );
    return new Map(values.filter(([, value]) => value !== 0));
  };
  const move = (nameOf: Names['nameOf']) =>
    shop.move(from, to, { databases: new Map(), names: { nameOf, countersOf } });
  for (const name of customers) {
    await inCluster(shop, from[cellOfName(name, 2)]!, async (client) => {
      await client.put(`carts/${name}`, name, { contentType: 'text/csv' });
      await client.put(`sessions/${name}`, '', { ttl: '1h' });
      await client.put('config', '');
      await client.counter(`n/${name}`).add(-7);
    });
  }
  const nameOf = (key: string): string | null => key.split('/')[1] ?? null;
  await expect(move(() => 'a')).rejects.toThrow(/returns "a", which belongs to cell 1, not to its cell 0/u);
  const lock = await inCluster(shop, from[0]!, (client) => client.lock('carts'));
  await expect(move(nameOf)).rejects.toThrow(/in use by the holder of the lock "carts"/u);
  await shop.operate(() => lock.release());
  await inCluster(shop, from[1]!, (client) => client.delete('carts/a'));
  expect(await move(nameOf)).toMatchObject({ keys: 15, counters: 8, keysLeft: 2 });
  for (const name of customers) {
    await inCluster(shop, to[cellOfName(name, 3)]!, async (client) => {
      const cart = await client.get(`carts/${name}`);
      expect(cart && [cart.value, cart.contentType]).toEqual(name === 'a' ? null : [name, 'text/csv']);
      const { remainingMs } = await client.leaseInfo((await client.get(`sessions/${name}`))!.lease!);
      expect(remainingMs).toBeGreaterThan(3_500_000);
      expect(await client.counter(`n/${name}`).get()).toBe(-7);
      expect((await client.lock(name)).token).toBeGreaterThan(lock.token);
    });
  }
  for (const index of from) expect(await inCluster(shop, index, (client) => client.get('_kvorum/cell'))).toBeNull();
});

/** Stores the record of a `service.transact` with `once`. */
function transactOnce(shop: MovingShop, index: number, once: string): Promise<void> {
  return shop.operate(async (given) => {
    const search = service('search', { cluster: clientOf(given, index), environment: given.environment });
    await search.start({ producer: true });
    await search.transact((tx) => tx.put('orders/1', once), { once });
    await search.close();
  });
}

const RECORDS = { prefix: 'kit/s/search/once/' };

test('a service with records of transact moves to one cluster, and to cells only with the option', async () => {
  const [shop, from, single, two, four] = await open(1, 1, 2, 4);
  await shop.stop(await shop.start(from));
  await transactOnce(shop, from[0]!, 'a');
  await shop.move(from, single);
  const kill = new KillSwitch();
  await expect(shop.move(single, two!, {}, kill)).rejects.toThrow(/^search has 1 record .* --without-transact$/u);
  expect(kill.writes).toBe(0);
  await shop.move(single, two!, { isWithoutTransact: true });
  // A service on cells cannot have made the call since.
  await shop.move(two!, four!);
  const counts = await shop.operate((given) => Promise.all(four!.map((at) => clientOf(given, at).count(RECORDS))));
  expect(counts).toEqual([1, 0, 0, 0]);
});

test('a first call of transact during the copy stops the move before the old set is closed', async () => {
  const [shop, from, to] = await open(1, 2);
  await shop.stop(await shop.start(from));
  const moving = shop.operate((given) => {
    const hook = new WriteHook(async (_, perform) => {
      await clientOf(given, from[0]!).put(`${RECORDS.prefix}a`, '{}');
      return perform();
    });
    return moveSet(shop.moveOptions(given, from, to, hook));
  });
  await expect(moving).rejects.toThrow(/--without-transact\. To stay in the old set, give the move up with --abort/u);
  await shop.stop(await shop.start(from));
});

test('a move keeps no records of transact in memory', async () => {
  const [shop, from] = await open(1, 2);
  const { ranges, others } = await inCluster(shop, from[0]!, async (client) => {
    await client.txn({ then: Array.from({ length: 100 }, (_, i) => put(`${RECORDS.prefix}${i}`, '{}')) });
    return await survey(client);
  });
  expect([[...ranges], others]).toEqual([[RECORDS.prefix], []]);
});

test('keys of the index of runs move page by page to the cells of their runs, with their leases', async () => {
  const [shop, from, to] = await open(1, 2);
  await shop.stop(await shop.start(from));
  const runs = Array.from({ length: 1200 }, (_, i) => ({
    flow: 'pay',
    id: `é/${i}`,
    startedAt: i,
    tags: { seller: 'ann' },
  }));
  const [leased] = indexKeys(new ServiceKeys('orders'), runs[0]!, { at: 0, state: 'failed' });
  await inCluster(shop, from[0]!, async (client) => {
    await seedCluster(
      client,
      'orders',
      runs.map((run) => ({ ...run, state: 'finished' })),
    );
    await client.put(leased!, '', { lease: await client.grantKeyLease(3_600_000) });
    expect((await survey(client)).others.filter(([{ key }]) => key.includes('/x/'))).toEqual([]);
  });
  await shop.move(from, to);
  const query = { tags: { seller: 'ann' }, limit: Infinity };
  for (const [cell, index] of to.entries()) {
    const own = runs.filter(({ id }) => cellOfKey(id, 2) === cell).map(({ id }) => id);
    const found = await inCluster(shop, index, (client) => findRuns([client], 'orders', query));
    expect(found.runs.map(({ id }) => id)).toEqual(own.toReversed());
  }
  const copy = await inCluster(shop, to[cellOfKey(runs[0]!.id, 2)]!, (client) => client.get(leased!));
  expect(copy!.lease).not.toBeNull();
});
