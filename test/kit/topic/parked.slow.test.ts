import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import type { Database } from '../../../src/kit/database/types.ts';
import { json } from '../../../src/client/index.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { ServiceKeys, shardOf, TopicKeys } from '../../../src/kit/keys.ts';
import { listParked, requestParked } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { Publisher } from './publisher.ts';
import { keysOfOneShard, orderEvents, SqliteSubscribers } from './sqlite-subscriber.ts';
import type { Subscriber } from './sqlite-subscriber.ts';

let cluster: SimCluster;
let publisher: Publisher;
let subscribers: SqliteSubscribers;

beforeEach(async () => {
  cluster = await simCluster({ seed: 37, nodes: 1 });
  publisher = new Publisher(cluster.client());
  subscribers = new SqliteSubscribers();
});

afterEach(() => {
  cluster.close();
  subscribers.close();
});

/** Publishes events in one commit. */
const publish = (...keys: readonly string[]): Promise<void> =>
  cluster.run(publisher.publish(orderEvents.paid, ...keys.map((order) => ({ order }))));

/** Returns a database with other methods in place of its own. */
function changed(database: Database, methods: Partial<Database>): Database {
  return {
    dialect: database.dialect,
    createTables: () => database.createTables(),
    query: (text, values) => database.query(text, values),
    transaction: (work, options) => database.transaction(work, options),
    claim: (shard) => database.claim(shard),
    isUnavailable: (error) => database.isUnavailable(error),
    ...methods,
  };
}

test('an event whose commit the database refuses is parked, and the others of its shard continue', async () => {
  const [refused, broken, good] = keysOfOneShard(3) as [string, string, string];
  subscribers.connect().exec(`create table item (id int primary key);
    create table line (item int references item deferrable initially deferred)`);
  const handled: string[] = [];
  let failures = 0;
  await subscribers.start(cluster, {
    handler: async (key, tx) => {
      if (key === refused) await tx.query('insert into line values (7)');
      else if (key === broken && failures++ < 2) throw new Error('out of stock');
      else handled.push(key);
    },
  });
  await publish(refused, broken, good);
  await cluster.until(() => handled.length === 2, 'the other events', 20_000);
  await cluster.advance(100);
  const parked = subscribers.connect().prepare('select key, error from kit_parked').all();
  expect(parked).toEqual([{ key: refused, error: 'FOREIGN KEY constraint failed' }]);
  expect(handled).toEqual([good, broken]);
});

test('an event whose handler exceeds the time of a transaction is parked', async () => {
  const [slow, good] = keysOfOneShard(2) as [string, string];
  const handled: string[] = [];
  await subscribers.start(cluster, {
    handler: async (key, _, { process }) => {
      if (key === slow) await new Promise<void>((resolve) => process.environment.after(6000, resolve));
      else handled.push(key);
    },
  });
  await publish(slow, good);
  await cluster.until(() => handled.length === 1, 'the other event', 20_000);
  expect(subscribers.errors[0]).toContain('issued no statement for 5 s');
});

test('an event is parked if its handler fails because another database is not available', async () => {
  const [broken, good] = keysOfOneShard(2) as [string, string];
  const handled: string[] = [];
  await subscribers.start(cluster, {
    handler: (key) => {
      if (key === broken) new DatabaseSync('/no-such-directory/other.db').close();
      handled.push(key);
    },
  });
  await publish(broken, good);
  await cluster.until(() => handled.length === 1, 'the other event', 20_000);
  const parked = subscribers.connect().prepare('select key, error from kit_parked').all();
  expect(parked).toEqual([{ key: broken, error: 'unable to open database file' }]);
});

/** Loses the response to a commit if `isLost` returns true after it. */
function losingCommits(database: Database, isLost: () => boolean): Database {
  return changed(database, {
    transaction: async (work, options) => {
      const result = await database.transaction(work, options);
      if (isLost()) throw new KvorumError('ERR_UNAVAILABLE', 'the connection was lost', { outcome: 'unknown' });
      return result;
    },
  });
}

test('a parked event is done if the response to the commit that removes it is lost', async () => {
  const handled: string[] = [];
  let attempts = 0;
  let isLost = false;
  const takeLoss = (): boolean => {
    const before = isLost;
    isLost = false;
    return before;
  };
  await subscribers.start(cluster, {
    wrap: (database) => losingCommits(database, takeLoss),
    handler: (key) => {
      attempts++;
      if (attempts === 1) throw new Error('out of stock');
      isLost = attempts === 2;
      handled.push(key);
    },
  });
  await publish('a');
  await cluster.until(() => handled.length === 1, 'the second attempt', 20_000);
  await cluster.advance(10_000);
  await publish('a');
  await cluster.until(() => handled.length === 2, 'the next event of the key', 20_000);
  await cluster.advance(60_000);
  expect(attempts).toBe(3);

  // The same for an event that an operator drops.
  attempts = 0;
  await publish('a');
  await cluster.until(() => attempts === 1, 'the first attempt');
  await cluster.advance(500);
  isLost = true;
  const request = { service: 'billing', topic: 'orders', key: 'a' };
  expect(await cluster.run(requestParked(cluster.client(), 'drop', request, 30_000))).toBe(true);
  expect([isLost, attempts]).toEqual([false, 1]);
  await publish('a');
  await cluster.until(() => attempts === 2, 'the event after the dropped one', 20_000);
});

test('a subscriber with 1,000 parked events in a shard takes no further ones of the shard', async () => {
  const [broken, good] = keysOfOneShard(2) as [string, string];
  let isBroken = true;
  const handled: string[] = [];
  await subscribers.start(cluster, {
    handler: (key) => {
      if (isBroken && key === broken) throw new Error('out of stock');
      handled.push(key);
    },
  });
  for (let i = 0; i < 11; i++) await publish(...Array.from({ length: 100 }, () => broken));
  await publish(good);
  const count = subscribers.connect().prepare('select count(*) as count from kit_parked');
  const parked = (): number => Number(count.get()!['count']);
  await cluster.until(() => parked() >= 1000, '1,000 parked events', 60_000);
  await cluster.advance(5000);
  expect(parked()).toBeLessThan(1032);
  expect(handled).toEqual([]);
  expect(subscribers.errors.filter((message) => message.includes('takes no further ones'))).toHaveLength(1);
  isBroken = false;
  await cluster.until(() => handled.includes(good), 'the other key', 600_000);
});

/**
 * Runs transactions at the same time, as PostgreSQL does. Each statement is committed by itself, so
 * only functions that fail before their first write are rolled back.
 */
function concurrent(database: Database): Database {
  return changed(database, { transaction: (work) => work(database) });
}

test('events of a key keep their order if its parked event is done while a transaction runs', async () => {
  const [key, other] = keysOfOneShard(2) as [string, string];
  const handled: string[] = [];
  let attempts = 0;
  const hasOtherBegun = Promise.withResolvers<void>();
  await subscribers.start(cluster, {
    wrap: concurrent,
    handler: async (eventKey, _, { process }, id) => {
      if (eventKey === other) {
        hasOtherBegun.resolve();
        // Until the transaction of the parked event is committed.
        await new Promise<void>((resolve) => process.environment.after(10, resolve));
        return;
      }
      if (id === '1001' && ++attempts === 1) throw new Error('out of stock');
      if (id === '1001') await hasOtherBegun.promise;
      handled.push(id);
    },
  });
  await publish(key);
  await cluster.until(() => attempts === 2, 'the second attempt', 20_000);
  await publish(key, other, key);
  await cluster.until(() => handled.length === 3, 'all events', 20_000);
  expect(handled).toEqual(['1001', '1002', '1004']);
});

test.each(['with', 'without'])('each attempt gets the data of the event %s a database', async (variant) => {
  const schema = { type: 'object', required: ['order', 'total'] } as const;
  const carts = topic('carts', { closed: schema }, { key: 'order' });
  const totals: unknown[] = [];
  const environment = kitEnvironment(cluster);
  const db = variant === 'with' ? sqlite(subscribers.connect(), { environment }) : undefined;
  const billing = simService(cluster, 'billing', { db, onError: () => undefined });
  billing.on(carts.closed, ({ data }) => {
    totals.push(data['total']);
    data['total'] = Number(data['total']) * 2;
    if (totals.length < 4) throw new Error('out of stock');
  });
  await cluster.run(billing.start());
  await cluster.run(publisher.publish(carts.closed, { order: 'a', total: 100 }));
  await cluster.until(() => totals.length === 4, 'the last attempt', 60_000);
  expect(totals).toEqual([100, 100, 100, 100]);
});

test('the parked events of a service that gets a database stay parked, in their order', async () => {
  const handled: string[] = [];
  let isBroken = true;
  const start = async (db?: Database): Promise<Service> => {
    const billing = simService(cluster, 'billing', { db, onError: () => undefined });
    billing.on(orderEvents.paid, ({ id }) => {
      if (isBroken) throw new Error('out of stock');
      handled.push(id);
    });
    await cluster.run(billing.start());
    return billing;
  };
  const before = await start();
  await publish('a', 'a', 'b');
  await cluster.advance(5000);
  expect(await cluster.run(listParked(cluster.client(), 'billing'))).toHaveLength(2);
  await cluster.run(before.close());
  const after = await start(sqlite(subscribers.connect(), { environment: kitEnvironment(cluster) }));
  await cluster.advance(10_000);
  const parked = await cluster.run(listParked(cluster.client(), 'billing'));
  expect(Object.fromEntries(parked.map(({ key, waiting }) => [key, waiting]))).toEqual({ a: 1, b: 0 });
  isBroken = false;
  await cluster.advance(60_000);
  expect(handled.toSorted()).toEqual(['1001', '1002', '1003']);
  expect(handled.indexOf('1001')).toBeLessThan(handled.indexOf('1002'));
  await cluster.run(after.close());
});

test('a service that gets a database in a rolling deploy processes each event once', async () => {
  const handled: string[] = [];
  const start = async (db?: Database): Promise<Service> => {
    const billing = simService(cluster, 'billing', { db });
    billing.on(orderEvents.paid, ({ id }) => void handled.push(id));
    await cluster.run(billing.start());
    return billing;
  };
  const before = await start();
  const after = await start(sqlite(subscribers.connect(), { environment: kitEnvironment(cluster) }));
  const orders = Array.from({ length: 100 }, (_, i) => `o${i}`);
  await publish(...orders);
  await cluster.advance(5000);
  await cluster.run(before.close());
  await publish(...orders);
  await cluster.advance(10_000);
  expect(handled).toHaveLength(200);
  expect(new Set(handled).size).toBe(200);
  await cluster.run(after.close());
});

test('a shard with many parked events does not stop the reports of the others', async () => {
  const handler = (): void => undefined;
  const { service } = await subscribers.start(cluster, { handler });
  await cluster.run(service.close());
  // As after the loss of the cluster, which has no copies of them.
  const insert = subscribers.connect().prepare(`insert into kit_parked
    (service, topic, shard, position, key, body, attempts) values ('billing', 'orders', ?, ?, ?, ?, 10)`);
  for (const [i, key] of keysOfOneShard(200).entries()) {
    const body = { event: 'paid', key, data: { order: key, note: 'x'.repeat(i < 40 ? 60_000 : 10) }, at: 0 };
    insert.run(shardOf(key), i + 1, key, JSON.stringify(body));
  }
  await subscribers.start(cluster, { handler });
  await cluster.advance(6000);
  await publish('b');
  await cluster.advance(6000);
  const client = cluster.client();
  const position = new TopicKeys('orders').position('billing', shardOf('b'));
  expect(subscribers.errors).toEqual([]);
  expect((await cluster.run(client.with(json()).get(position)))?.value).toMatchObject({ position: 1001 });
  expect(await cluster.run(client.count({ prefix: new ServiceKeys('billing').allParked }))).toBe(200);
  expect(subscribers.errors).toEqual([]);
});

test('the events of a failed transaction are not suspected when the process is killed', async () => {
  const [first, broken, last] = keysOfOneShard(3) as [string, string, string];
  const handled: string[] = [];
  let failures = 0;
  let kills = 0;
  const handler = async (key: string, _: unknown, { kill }: Subscriber): Promise<void> => {
    if (key === broken && failures++ === 0) throw new Error('out of stock');
    if (key === last && kills++ === 0) await kill();
    handled.push(key);
  };
  await subscribers.start(cluster, { handler });
  await publish(first, broken, last);
  await cluster.until(() => kills === 1, 'the kill', 10_000);
  await subscribers.start(cluster, { handler });
  await cluster.until(() => handled.includes(last), 'the event of the killed process', 20_000);
  expect(subscribers.connect().prepare('select * from kit_parked').all()).toEqual([]);
});

test('an owner counts its start once, also if the database fails in between', async () => {
  const outage = new Error('disk I/O error');
  const wrap = (database: Database): Database => changed(database, { isUnavailable: (error) => error === outage });
  let attempts = 0;
  let isHandled = false;
  const handler = async (_: string, __: unknown, { kill }: Subscriber): Promise<void> => {
    attempts++;
    if (attempts < 4) throw outage;
    if (attempts === 4) await kill();
    isHandled = true;
  };
  await subscribers.start(cluster, { handler, wrap });
  await publish('a');
  await cluster.until(() => attempts === 4, 'the kill', 20_000);
  await subscribers.start(cluster, { handler, wrap });
  await cluster.until(() => isHandled, 'the event', 20_000);
  expect(attempts).toBe(5);
});
