/** Transactions of steps and handlers leave connections to callers. Time is virtual. */
import { EventEmitter } from 'node:events';
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { sleep } from '../../../src/base/environment.ts';
import type { PostgresPool } from '../../../src/kit/database/postgres.ts';
import { postgres, sqlite } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

const WORK_MS = 200;

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 3, nodes: 1 });
});

afterEach(() => cluster.close());

const wait = (ms: number): Promise<void> => sleep(kitEnvironment(cluster), ms);

/** Pool that serves its callers in their order, like that of `pg`. */
function poolOf(size: number, options?: { readonly max: number }): PostgresPool {
  const query = () => Promise.resolve({ rows: [], rowCount: 0, command: 'COMMIT' });
  const waiting: (() => void)[] = [];
  let free = size;
  const release = (): void => (waiting.shift() ?? (() => void free++))();
  const connect: PostgresPool['connect'] = (callback) => {
    const give = (): void => callback(undefined, Object.assign(new EventEmitter(), { query, release }));
    if (free === 0) return void waiting.push(give);
    free--;
    give();
  };
  return Object.assign(new EventEmitter(), { options, connect, query });
}

const onPool = (pool: PostgresPool): Database => postgres(pool, { environment: kitEnvironment(cluster) });
const onSqlite = (): Database => sqlite(new DatabaseSync(':memory:'), { environment: kitEnvironment(cluster) });

/** Begins 100 transactions in the background, and counts them. */
function burst(databases: readonly Database[], work = (): Promise<unknown> => wait(WORK_MS)) {
  const counts = { open: 0, most: 0, ended: 0 };
  const counted = async (): Promise<void> => {
    counts.most = Math.max(counts.most, ++counts.open);
    await work();
    counts.open--;
    counts.ended++;
  };
  const all = Array.from({ length: 100 }, (_, i) =>
    databases[i % databases.length]!.transaction(counted, { isBackground: true }),
  );
  return { counts, done: Promise.all(all) };
}

test.each([
  ['a pool of 1', () => [onPool(poolOf(1, { max: 1 }))], 1, 1],
  ['a pool of 2', () => [onPool(poolOf(2, { max: 2 }))], 1, 0],
  ['a pool of 50', () => [onPool(poolOf(50, { max: 50 }))], 40, 0],
  ['a pool of unknown size', () => [onPool(poolOf(10))], 8, 0],
  ['a pool of two services', () => [poolOf(10, { max: 10 })].flatMap((pool) => [onPool(pool), onPool(pool)]), 8, 0],
  ['SQLite', () => [onSqlite()], 1, 1],
])('with %s, a caller does not wait behind a burst of steps', async (_, open, share, passed) => {
  const databases = open();
  const { counts, done } = burst(databases);
  await cluster.advance(1.5 * WORK_MS);
  const before = counts.ended;
  expect(await cluster.run(databases[0]!.transaction(() => Promise.resolve(counts.ended - before)))).toBe(passed);
  await cluster.run(done);
  expect(counts).toEqual({ open: 0, most: share, ended: 100 });
});

test.each([
  ['a pool of 1', () => onPool(poolOf(1, { max: 1 }))],
  ['SQLite', onSqlite],
])('with %s, steps end although callers never pause', async (_, open) => {
  const database = open();
  const { counts } = burst([database], () => wait(5));
  const call = async (): Promise<void> => {
    while (counts.ended < 100) await database.transaction(() => wait(5));
  };
  await cluster.run(Promise.all([call(), call(), call()]));
  expect(counts.ended).toBe(100);
});

test('a step may use a transaction of another service on the same pool', async () => {
  const pool = poolOf(2, { max: 2 });
  const [own, other] = [onPool(pool), onPool(pool)];
  const { counts, done } = burst([own], () => other.transaction(() => wait(1), { isBackground: true }));
  await cluster.run(done);
  expect(counts.ended).toBe(100);
});

test.each(['run.tx', 'a step'])('a request does not wait for the due transactions of %s', async (kind) => {
  const shop = simService(cluster, 'shop', { db: onSqlite() });
  let booked = 0;
  const book = (): Promise<void> => wait(WORK_MS).then(() => void booked++);
  const invoice = shop.flow('invoice', (run) =>
    kind === 'run.tx' ? run.tx('book', book) : run.step('book', () => shop.tx(book)),
  );
  await cluster.run(shop.start());
  await cluster.run(shop.tx((tx) => Array.from({ length: 60 }, (_, i) => tx.start(invoice, String(i), null))));
  await cluster.until(() => booked === 20, 'the first invoices');
  expect(await cluster.run(shop.tx(() => booked))).toBeLessThanOrEqual(21);
  await cluster.until(() => booked === 60, 'all invoices');
  await cluster.run(shop.close());
});
