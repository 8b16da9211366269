/** Databases that fail over to a replica which lacks their last commits. */
import type { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { service, topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { countEvents } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';
import { copyToReplica } from './replica.ts';

const orderEvents = topic('orders', { paid: { type: 'object', required: ['order'] } }, { key: 'order' });
const checkout = { name: 'checkout' };

let cluster: SimCluster;
let shopDatabase: DatabaseSync;
let booksDatabase: DatabaseSync;
let shop: SimProcess<Service>;
let books: SimProcess<Service>;
/** Data of the messages that runs have got. */
let messages: unknown[];
/** The next attempts of the handler fail. */
let failures: number;

beforeEach(async () => {
  cluster = await simCluster({ seed: 7, nodes: 1 });
  [shopDatabase, booksDatabase, messages, failures] = [cluster.database(), cluster.database(), [], 0];
  booksDatabase.exec('create table sales (id integer primary key, sale text)');
  shop = await cluster.startProcess(
    async (options) => {
      const instance = service('shop', { ...options, publishes: [orderEvents] });
      instance.flow(checkout.name, async (run) => {
        for (const n of [1, 2]) {
          const message = await run.waitFor('packed');
          await run.step(`note ${n}`, () => void (messages[n - 1] = message?.data));
        }
      });
      await instance.start();
      return instance;
    },
    { db: shopDatabase },
  );
  books = await cluster.startProcess(
    async (options) => {
      const instance = service('books', options);
      instance.on(orderEvents.paid, async ({ key, data }, tx) => {
        if (failures-- > 0) throw new Error('the bank is closed');
        await tx.query('insert into sales values (null, $1)', [(data as { sale?: string }).sale ?? key]);
      });
      await instance.start();
      return instance;
    },
    { db: booksDatabase },
  );
  await cluster.advance('2s');
});

afterEach(() => cluster.close());

const sales = (): string[] =>
  booksDatabase
    .prepare('select sale from sales order by id')
    .all()
    .map(({ sale }) => String(sale));

const publish = (order: string, more: object = {}): Promise<void> =>
  shop.run((instance) => instance.publish(orderEvents.paid, { order, ...more }));

async function sell(order: string, sale = order): Promise<void> {
  await publish(order, { sale });
  await cluster.until(() => sales().includes(sale), sale);
}

async function lostCommits(process: SimProcess<Service>): Promise<Record<string, number>> {
  const { values } = await process.run(({ registry }) =>
    registry.getSingleMetric('kvorum_kit_lost_commits_total')!.get(),
  );
  return Object.fromEntries(values.map(({ labels, value }) => [labels['result'], value]));
}

const keptEvents = (): Promise<number> => cluster.run(countEvents(cluster.client(), 'orders'));

test.each(['keeps running', 'restarts'])(
  'rows that lose their positions take effect once if the publisher %s',
  async (variant) => {
    await shop.run((instance) =>
      instance.tx((tx) => {
        tx.publish(orderEvents.paid, { order: 'first' });
        tx.start(checkout, 'first', null);
        tx.send(checkout, 'first', 'packed', 'parcel');
      }),
    );
    await cluster.until(() => sales().length === 1 && messages.length === 1, 'the event and the message');
    if (variant === 'restarts') shop.crash();
    shopDatabase.exec('update kit_outbox set position = 0');
    if (variant === 'restarts') await cluster.run(shop.start());
    await sell('later');
    await cluster.advance('6s');
    expect([sales().toSorted(), messages, shop.errors]).toEqual([['first', 'later'], ['parcel'], []]);
    expect(await lostCommits(shop)).toEqual({ repaired: 3, unrepaired: 0 });
  },
);

test('each published row whose transaction is lost is reported once, and its id can be used again', async () => {
  await sell('kept');
  const failOver = copyToReplica(cluster, shopDatabase);
  await sell('lost');
  await shop.run((instance) => instance.tx((tx) => tx.start(checkout, 'lost', null)));
  await cluster.advance('1s');
  await failOver();
  await sell('later');
  await cluster.advance('12s');
  expect(sales()).toEqual(['kept', 'lost', 'later']);
  expect(shop.errors).toMatchObject([
    { code: 'ERR_COMMIT_LOST', details: { topic: 'orders', name: 'paid', key: 'lost' } },
    { code: 'ERR_COMMIT_LOST', details: { topic: null, name: 'start of checkout', key: 'lost' } },
  ]);
  expect(await lostCommits(shop)).toEqual({ repaired: 0, unrepaired: 2 });
});

test('an idle publisher reports the period for which the cluster no longer lists its lost rows', async () => {
  await sell('kept');
  const failOver = copyToReplica(cluster, shopDatabase);
  await sell('old');
  await cluster.jumpClocks('6m');
  await sell('new');
  await failOver();
  await cluster.advance('17s');
  expect(shop.errors.map(String)).toEqual([
    expect.stringContaining('may lack their transactions, or take effect twice'),
    expect.stringContaining('the event orders.paid with the key "new"'),
  ]);
});

test.each(['keeps running', 'is down for minutes'])(
  'lost work on events is repeated if the subscriber %s',
  async (variant) => {
    await sell('kept');
    const failOver = copyToReplica(cluster, booksDatabase);
    await sell('lost');
    await cluster.advance('12s');
    if (variant !== 'keeps running') {
      books.crash();
      await cluster.advance('5m');
    }
    await failOver();
    if (variant !== 'keeps running') await cluster.run(books.start());
    await cluster.until(() => sales().length === 2, 'the lost sale');
    expect([sales(), books.errors]).toEqual([['kept', 'lost'], []]);
    expect(await lostCommits(books)).toEqual({ repaired: 1, unrepaired: 0 });
  },
);

test('a parked event whose last attempt is lost comes before the next event of its key', async () => {
  failures = 1;
  await publish('a', { sale: 'first' });
  await cluster.until(() => books.errors.length === 1, 'the failure');
  const failOver = copyToReplica(cluster, booksDatabase);
  await cluster.until(() => sales().length === 1, 'the second attempt');
  await failOver();
  await sell('a', 'second');
  expect(sales()).toEqual(['first', 'second']);
});

test('processed events are deleted after some minutes, and a loss of their work is then reported', async () => {
  const failOver = copyToReplica(cluster, booksDatabase);
  await sell('lost');
  await cluster.advance('100s');
  expect(await keptEvents()).toBe(1);
  await cluster.advance('40s');
  expect(await keptEvents()).toBe(0);
  await failOver();
  await cluster.advance('12s');
  expect(books.errors).toMatchObject([{ code: 'ERR_COMMIT_LOST', details: { topic: 'orders' } }]);
  const condition = /`(?<text>shard = .*)`/u.exec(String(books.errors[0]))!.groups!['text']!;
  expect(shopDatabase.prepare(`select body from kit_outbox where ${condition}`).all()).toMatchObject([
    { body: expect.stringContaining('"lost"') as unknown },
  ]);
});

test('a large topic deletes processed events early, and a loss of their work is reported', async () => {
  const failOver = copyToReplica(cluster, booksDatabase);
  const padding = 'x'.repeat(64_000);
  for (let i = 0; i < 27; i++) {
    await shop.run((instance) =>
      instance.tx((tx) => {
        for (let n = 0; n < 20; n++) tx.publish(orderEvents.paid, { order: 'a', padding });
      }),
    );
    await cluster.advance('1s');
  }
  await cluster.advance('30s');
  expect(sales()).toHaveLength(540);
  expect(await keptEvents()).toSatisfy((kept: number) => kept > 0 && kept < 540);
  expect(await cluster.run(cluster.client().get(new TopicKeys('orders').deletedEarly))).not.toBeNull();
  await failOver();
  await cluster.until(() => books.errors.length > 0, 'the report');
  expect(books.errors).toMatchObject([{ code: 'ERR_COMMIT_LOST' }]);
});

test('events of an instance without a database are no lost commits', async () => {
  await sell('first');
  await shop.run((instance) => instance.close());
  shop.crash();
  const earlier = await cluster.startProcess(async (options) => {
    const instance = service('shop', { ...options, publishes: [orderEvents] });
    await instance.start();
    return instance;
  });
  for (const order of ['second', 'third']) {
    await earlier.run((instance) => instance.publish(orderEvents.paid, { order }));
    await cluster.until(() => sales().includes(order), order);
  }
  await earlier.run((instance) => instance.close());
  await cluster.run(shop.start());
  await sell('last');
  expect([sales(), shop.errors]).toEqual([['first', 'second', 'third', 'last'], []]);
});

test('the list of published rows stays small while positions are ahead of the clock', async () => {
  const client = cluster.client();
  // Positions then grow by 1 for each row.
  await cluster.run(client.put('kit/s/shop/o', String(4e15)));
  await cluster.advance('6s');
  const order = '\u0001'.repeat(200);
  await books.run((instance) => instance.close());
  for (let i = 0; i < 100; i++) {
    await shop.run((instance) =>
      instance.tx((tx) => {
        for (let n = 0; n < 100; n++) tx.publish(orderEvents.paid, { order });
      }),
    );
    await cluster.advance(100);
  }
  let bytes = 0;
  const measure = async (): Promise<void> => {
    for await (const { value } of client.entries({ prefix: 'kit/s/shop/published/' })) bytes += value.length;
  };
  await cluster.run(measure());
  expect(bytes / 2 ** 20).toSatisfy((mebibytes: number) => mebibytes > 7 && mebibytes < 9.5);
});
