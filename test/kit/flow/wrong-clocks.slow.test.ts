/** Tests a shop whose instances and members have clocks that are days off. */
import type { DatabaseSync } from 'node:sqlite';
import { afterEach, expect, test } from 'vitest';

import { service, topic } from '../../../src/kit/index.ts';
import type { ServiceOptions } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';

const DAY_MS = 86_400_000;
/** Wall clock of the simulation at virtual time 0. */
const START_MS = 1_700_000_000_000;
const NAP_MS = 20_000;
const events = topic('orders', { placed: { type: 'object' } }, { key: 'order' });

let cluster: SimCluster;
let db: DatabaseSync;
/** Ids of the orders whose wait has timed out. */
let timedOut: string[];
/** Duration of the sleep of each order. */
let naps: Map<string, number>;
/** Number of attempts of each event. */
let attempts: Map<unknown, number>;

afterEach(() => cluster.close());

async function begin(seed: number, nodes: number): Promise<void> {
  cluster = await simCluster({ seed, nodes });
  db = cluster.database();
  db.exec('create table orders (id text) strict; create table sales (id text) strict');
  [timedOut, naps, attempts] = [[], new Map(), new Map()];
}

/** An order is stored once, sleeps, and waits two days. The first attempt of its event fails. */
async function shopMain(options: ServiceOptions) {
  const shop = service('shop', { ...options, publishes: [events] });
  const checkout = shop.flow('checkout', async (run, id: string) => {
    const since = await run.step('begin', () => cluster.now);
    await run.sleep(NAP_MS);
    await run.step('wake', () => void naps.set(id, naps.get(id) ?? cluster.now - since));
  });
  const pack = shop.flow('pack', async (run, id: string) => {
    if ((await run.waitFor('packed', { timeout: '2d' })) === null) timedOut.push(id);
  });
  shop.on(events.placed, async ({ data: { order } }, tx) => {
    attempts.set(order, (attempts.get(order) ?? 0) + 1);
    if (attempts.get(order) === 1) throw new Error('a short failure');
    await tx.query('insert into sales values ($1)', [order]);
  });
  const place = (id: string): Promise<void> =>
    shop.tx(
      async (tx) => {
        await tx.query('insert into orders values ($1)', [id]);
        tx.publish(events.placed, { order: id });
        tx.start(checkout, id, id);
        tx.start(pack, id, id);
      },
      { once: id },
    );
  await shop.start();
  return { shop, place };
}

type Shop = SimProcess<Awaited<ReturnType<typeof shopMain>>>;

const idsIn = (table: string): unknown[] =>
  db
    .prepare(`select id from ${table} order by id`)
    .all()
    .map(({ id }) => id);

/** Lets the cleaner run, and checks each promise that depends on a time. */
async function expectRightTimes(app: Shop, ids: readonly string[]): Promise<void> {
  await cluster.advance('70s');
  expect(timedOut).toEqual([]);
  expect(idsIn('sales')).toEqual(ids);
  expect(ids.filter((id) => !((naps.get(id) ?? 0) > NAP_MS - 1000))).toEqual([]);
  for (const id of ids) await app.run(({ place }) => place(id));
  expect(idsIn('orders')).toEqual(ids);
}

async function gaugeOf(app: Shop, name: string, labels: object = {}): Promise<number | undefined> {
  const { values } = await app.run(({ shop }) => shop.registry.getSingleMetric(`kvorum_kit_${name}`)!.get());
  return values.find((value) => Object.entries(labels).every(([key, is]) => value.labels[key] === is))?.value;
}

/** Subscribes the service `audit`, and ends its process for good. */
async function addDeadSubscriber(): Promise<void> {
  const audit = await cluster.startProcess(async (options) => {
    const subscriber = service('audit', options);
    subscriber.on(events.placed, () => undefined);
    await subscriber.start();
  });
  audit.crash();
}

test.each([
  [-40, 0],
  [1, 0],
  [0, 40],
])(
  'orders of an instance that is %i days off keep their times with an instance that is %i days off',
  async (...days) => {
    await begin(1, 1);
    const first = await cluster.startProcess(shopMain, { db, clockOffsetMs: days[0] * DAY_MS });
    await addDeadSubscriber();
    await first.run(({ place }) => place('a'));
    await cluster.until(() => attempts.size > 0, 'the first attempt has failed');
    await cluster.advance(50);
    await first.run(({ shop }) => shop.close());
    const second = await cluster.startProcess(shopMain, { db, clockOffsetMs: days[1] * DAY_MS });
    await expectRightTimes(second, ['a']);
    expect(await gaugeOf(second, 'clock_offset_seconds')).toBe((days[1] * DAY_MS) / 1000);
    // The publisher measures every 30 s.
    const lag = await gaugeOf(second, 'subscriber_lag_seconds', { subscriber: 'audit' });
    expect(lag).toSatisfy((seconds: number) => seconds > 30 && seconds < 100);
  },
);

test.each((IS_THOROUGH ? [1, 2] : [1]).map((i) => TEST_SEED * 10 + i))(
  'orders keep their times while clocks jump, instances restart and leaders change: seed %i',
  async (seed) => {
    await begin(seed, 3);
    const random = new Random(seed);
    const someError = (): number => random.pick([-40, -3, -1, 1, 3, 40]) * DAY_MS;
    const apps = [await cluster.startProcess(shopMain, { db }), await cluster.startProcess(shopMain, { db })];
    const ids = ['a', 'b', 'c', 'd', 'e'];
    for (const id of ids) {
      const member = random.chance(0.6) ? cluster.leader! : random.pick(cluster.nodes);
      const errorMs = someError();
      member.jumpClock(errorMs);
      const app = random.pick(apps);
      app.jumpClock(someError());
      if (random.chance(0.4)) {
        app.crash();
        await cluster.run(app.start());
      }
      await app.run(({ place }) => place(id));
      if (random.chance(0.4)) await cluster.run(member.node.transferLeadership());
      await cluster.advance(random.between(2000, 7000));
      member.jumpClock(-errorMs);
      await cluster.advance(500);
    }
    // Of the members, only a minority may be wrong.
    cluster.leader!.jumpClock(3 * DAY_MS);
    // By the clock of the last instance, all keys and waits have ended.
    for (const app of apps) app.crash();
    await expectRightTimes(await cluster.startProcess(shopMain, { db, clockOffsetMs: 400 * DAY_MS }), ids);
  },
);

test('a key of a transaction that ran before the instance knew the time of the cluster stays 30 days', async () => {
  await begin(1, 1);
  // Creates the tables.
  const first = await cluster.startProcess(shopMain, { db });
  await first.run(({ shop }) => shop.close());
  const app = await cluster.startProcess(
    async (options) => {
      const shop = service('shop', options);
      const place = () => shop.tx((tx) => tx.query(`insert into orders values ('a')`).then(() => 1), { once: 'a' });
      const started = shop.start();
      await Promise.resolve();
      await Promise.all([place(), started]);
      return place;
    },
    { db, clockOffsetMs: -40 * DAY_MS },
  );
  await cluster.advance('65s');
  await app.run((place) => place());
  expect(idsIn('orders')).toEqual(['a']);
  await cluster.jumpClocks('31d');
  await cluster.advance('1s');
  expect(db.prepare('select key from kit_done').all()).toEqual([]);
});

test('a dead subscriber has a lag although an earlier release has given positions a day ahead', async () => {
  await begin(1, 1);
  await cluster.run(cluster.client().put('kit/s/shop/o', String((START_MS + DAY_MS) * 1000)));
  const app = await cluster.startProcess(shopMain, { db });
  await addDeadSubscriber();
  await app.run(({ place }) => place('a'));
  await cluster.advance('35s');
  expect(await gaugeOf(app, 'subscriber_lag_seconds', { subscriber: 'audit' })).toBeGreaterThan(15);
});

test('an event that an earlier release has parked for days is tried by the next owner at once', async () => {
  await begin(1, 1);
  const first = await cluster.startProcess(shopMain, { db });
  await first.run(({ place }) => place('a'));
  await cluster.until(() => db.prepare('select 1 from kit_parked').get() !== undefined, 'the event is parked');
  first.crash();
  db.exec(`update kit_parked set due = due + ${3 * DAY_MS}`);
  await cluster.startProcess(shopMain, { db });
  await cluster.advance('15s');
  expect(idsIn('sales')).toEqual(['a']);
});
