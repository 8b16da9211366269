/** Simulated processes with PostgreSQL, by PGlite. */
import { PGlite } from '@electric-sql/pglite';
import pg from 'pg';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { postgres, service, sharedPool, topic } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { CrashPointError, crashEverywhere, simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';
import { ORMS, TABLE } from './orms.ts';
import type { Order, OrmOpener } from './orms.ts';

const events = topic('orders', { paid: z.object({ id: z.string() }) }, { key: 'id' });
let pglite: PGlite;

beforeAll(async () => {
  pglite = await PGlite.create();
});

afterAll(() => pglite.close());

const reset = (): Promise<unknown> =>
  pglite.exec(`drop schema if exists public, kvorum cascade; create schema public; ${TABLE}`);

/** Places an order. Request, flow and handler each insert a row, which fails if it is repeated. */
async function placeOrder(cluster: SimCluster, open: OrmOpener, once: string | undefined): Promise<void> {
  await reset();
  let isHandled = false;
  const app = await cluster.startProcess(async (options, network) => {
    const pool = sharedPool(new pg.Pool(network.postgres(pglite)));
    const orm = await open(pool);
    const shop = service('shop', { ...options, db: orm.database, publishes: [events] });
    const checkout = shop.flow('checkout', (run, id: string) =>
      run.tx('pay', async (tx) => {
        await orm.insert(tx.db, 'payment');
        tx.publish(events.paid, { id });
      }),
    );
    shop.on(events.paid, async (_, tx) => {
      await orm.insert(tx.db, 'receipt');
      isHandled = true;
    });
    await shop.start();
    return { shop, checkout, orm, pool };
  });
  await app.run(({ shop, checkout, orm }) =>
    shop.tx(
      async (tx) => {
        await orm.insert(tx.db, 'order');
        tx.start(checkout, '42', '42');
      },
      { once },
    ),
  );
  await cluster.until(() => isHandled, 'the handler has run');
  const ids = (): Promise<string[]> =>
    app.run(async ({ pool }) =>
      (await pool.query<Order>('select id from orders order by id')).rows.map(({ id }) => id),
    );
  for (let seconds = 0; seconds < 30 && (await ids()).length < 3; seconds++) await cluster.advance('1s');
  expect(await ids()).toEqual(['order', 'payment', 'receipt']);
  expect(app.errors).toEqual([]);
}

test('with Drizzle, an order takes effect once at every crash point', async () => {
  const points = await crashEverywhere((cluster) => placeOrder(cluster, ORMS.Drizzle, 'click'));
  expect(points).toBeGreaterThan(10);
  expect(points).toBeLessThan(50);
});

test('the crash after a commit shows that a request lacks its key', async () => {
  const error: unknown = await crashEverywhere((cluster) => placeOrder(cluster, ORMS.Drizzle, undefined)).catch(
    (caught: unknown) => caught,
  );
  expect(error).toBeInstanceOf(CrashPointError);
  expect(String(error)).toContain('after a commit of its database');
});

test.each(['Kysely', 'Prisma', 'TypeORM', 'Knex'] as const)('with %s, an order survives a crash', async (name) => {
  const scenario = (cluster: SimCluster): Promise<void> => placeOrder(cluster, ORMS[name], 'click');
  expect(await crashEverywhere(scenario, { crashPoint: 12 })).toBe(12);
});

type App = SimProcess<{ readonly pool: pg.Pool; readonly database: Database }>;

async function twoProcesses(): Promise<readonly [SimCluster, App, App]> {
  await reset();
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const start = (): Promise<App> =>
    cluster.startProcess((_, network) => {
      const pool = new pg.Pool(network.postgres(pglite));
      return { pool, database: postgres(pool) };
    });
  return [cluster, await start(), await start()];
}

test.each(['crash', 'pause'] as const)('the transaction of a process is rolled back after its %s', async (fault) => {
  const [cluster, first, second] = await twoProcesses();
  let hasStopped = false;
  const held = first
    .call(
      ({ database }) =>
        database.transaction(async (sql) => {
          await sql.query("insert into orders values ('held', 0)");
          first[fault]();
          hasStopped = true;
          await sql.query('select 1');
        }),
      { repeat: false },
    )
    .catch((error: unknown) => error);
  await cluster.until(() => hasStopped, 'the process has stopped');
  expect((await second.run(({ database }) => database.query('select * from orders'))).rows).toEqual([]);
  first.resume();
  expect(await cluster.run(held)).toMatchObject({ code: fault === 'crash' ? 'ERR_CLOSED' : 'ERR_UNAVAILABLE' });
});

test('two connections prepare a statement under the same name', async () => {
  const [, first, second] = await twoProcesses();
  for (const app of [first, second, first]) {
    const { rows } = await app.run(({ pool }) => pool.query({ name: 'twice', text: 'select $1::int * 2 as n' }, [4]));
    expect(rows).toEqual([{ n: 8 }]);
  }
});

test('a connection continues after the error of a statement with parameters', async () => {
  const [, app] = await twoProcesses();
  const result = await app.run(({ database }) =>
    database.transaction(async (sql) => {
      await sql.query('savepoint a');
      await expect(sql.query('select 1 / $1::int', [0])).rejects.toMatchObject({ code: '22012' });
      await sql.query('rollback to a');
      return await sql.query('select repeat($1, 3000000) as text', ['ä']);
    }),
  );
  expect(result.rows[0]!['text']).toHaveLength(3_000_000);
});

test('anything but an open PGlite is refused', async () => {
  const [cluster] = await twoProcesses();
  const started = cluster.startProcess((_, network) => network.postgres(Promise.resolve(pglite) as never));
  await expect(started).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'pglite' } });
});
