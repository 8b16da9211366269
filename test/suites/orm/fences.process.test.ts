/** Fences with the clients and transactions of each ORM, on a real PostgreSQL. */
import { PrismaPg } from '@prisma/adapter-pg';
import { drizzle } from 'drizzle-orm/node-postgres';
import knex from 'knex';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import { Sequelize } from 'sequelize';
import { DataSource } from 'typeorm';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CHECKS } from '../../../src/client/fence/fence.ts';
import { checkFence, claimFence, FENCE_SQL, withFence } from '../../../src/client/index.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { needs } from '../../support/needs.ts';
import { PrismaClient } from './fixtures/prisma/client.ts';
import { orders, TABLE } from './orms.ts';

type Db = Parameters<typeof checkFence>[0];
type Opened = readonly [client: Db, transaction: (work: (tx: Db) => Promise<void>) => Promise<unknown>];

const MISUSE = { code: 'ERR_INVALID_ARGUMENT' };

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  let pool: pg.Pool;
  beforeAll(async () => {
    server = await PostgresServer.start();
    pool = new pg.Pool({ connectionString: server.url }).on('error', () => undefined);
    await pool.query(`${FENCE_SQL.table}; ${TABLE}`);
  });
  afterAll(async () => {
    await pool.end();
    await server.stop();
  });

  const openers: Record<string, (db?: pg.Pool) => Opened | Promise<Opened>> = {
    Drizzle(db = pool) {
      const orm = drizzle(db);
      return [orm, (work) => orm.transaction(work)];
    },
    Kysely(db = pool) {
      const orm = new Kysely({ dialect: new PostgresDialect({ pool: db }) });
      return [orm, (work) => orm.transaction().execute(work)];
    },
    Prisma(db = pool) {
      const orm = new PrismaClient({ adapter: new PrismaPg(db) });
      return [orm, (work) => orm.$transaction(work)];
    },
    async TypeORM({ options: { query_timeout } } = pool) {
      const orm = await new DataSource({ type: 'postgres', url: server.url, extra: { query_timeout } }).initialize();
      onTestFinished(() => orm.destroy());
      return [orm, (work) => orm.transaction(work)];
    },
    Knex(db = pool) {
      const orm = knex({ client: 'pg', connectionPool: db });
      return [orm, (work) => orm.transaction(work)];
    },
    Sequelize({ options: { query_timeout } } = pool) {
      const sequelize = new Sequelize(server.url, { logging: false, dialectOptions: { query_timeout } });
      onTestFinished(() => sequelize.close());
      return [
        sequelize,
        (work) =>
          sequelize.transaction(async (transaction) => {
            await expect(work(transaction as never)).rejects.toMatchObject(MISUSE);
            // The adapter of docs/coordinate/locks.md.
            await work({ query: (text, bind) => sequelize.query(text, { bind, transaction }) });
          }),
      ];
    },
  };

  test.for(Object.entries(openers))(
    '%s: the present holder passes, and a stale one is refused',
    async ([orm, open]) => {
      const [client, transaction] = await open();
      const name = `${orm}: it's \\ $1 ? ü`;
      const [stale, present] = [
        { name, token: 2 ** 50 },
        { name, token: 2 ** 50 + 1 },
      ];
      const lost = { code: 'ERR_LOCK_LOST', details: { claimed: present.token } };
      await claimFence(pool, stale);
      await transaction((tx) => checkFence(tx, stale));
      await claimFence(client, present);
      await transaction(async (tx) => {
        await checkFence(tx, present);
        await expect(pool.query('select from kvorum_fence for update nowait')).rejects.toThrow('could not obtain lock');
      });
      await expect(transaction((tx) => checkFence(tx, stale))).rejects.toMatchObject(lost);
      await expect(claimFence(client, stale)).rejects.toMatchObject(lost);
      await expect(checkFence(client, present)).rejects.toMatchObject(MISUSE);
      await expect(withFence(client as never, present, () => null)).rejects.toMatchObject(MISUSE);
    },
  );

  test('a claim through each ORM ends the session of an earlier holder that blocks it', async () => {
    const claims = Object.entries(openers).map(async ([name, open]) => {
      const [client] = await open();
      const earlier = new pg.Client(server.url).on('error', () => undefined);
      onTestFinished(() => earlier.end());
      await earlier.connect();
      await claimFence(earlier, { name, token: 33 });
      await earlier.query('begin');
      await checkFence(earlier, { name, token: 33 });
      await earlier.query('set local idle_in_transaction_session_timeout = 0');
      await claimFence(client, { name, token: 34 });
      await expect(earlier.query('commit'), name).rejects.toBeInstanceOf(Error);
    });
    await Promise.all(claims);
  });

  test('under a query_timeout, a claim through each ORM ends a session that has only checked', async () => {
    const hasty = new pg.Pool({ connectionString: server.url, query_timeout: 2000, max: 20 });
    onTestFinished(() => hasty.end());
    const earlier = new pg.Client(server.url);
    onTestFinished(() => earlier.end());
    await earlier.connect();
    const takeovers: (() => Promise<void>)[] = [];
    for (const [orm, open] of Object.entries(openers)) {
      CHECKS.last = FENCE_SQL.postgres.check;
      const name = `${orm}, checked`;
      const [client, transaction] = await open(hasty);
      await pool.query(FENCE_SQL.postgres.claim, [name, -1, 33]);
      await transaction(async (tx) => {
        await checkFence(tx, { name, token: 33 });
        expect((await earlier.query("select from pg_locks where locktype = 'advisory'")).rowCount, orm).toBe(3);
      });
      takeovers.push(() => claimFence(client, { name, token: 34 }));
    }
    await earlier.on('error', () => undefined).query('begin');
    for (const orm of Object.keys(openers)) await checkFence(earlier, { name: `${orm}, checked`, token: 33 });
    await earlier.query('set local idle_in_transaction_session_timeout = 0');
    await Promise.all(takeovers.map((claim) => claim()));
    await expect(earlier.query('commit')).rejects.toBeInstanceOf(Error);
  });

  test('transactions of Drizzle and Knex on the handle of withFence end with the fenced one', async () => {
    const failure = new Error('out of stock');
    const write = async (connection: pg.PoolClient): Promise<void> => {
      const [orm, builder] = [drizzle(connection), knex({ client: 'pg', connectionPool: pool })];
      await orm.transaction((tx) => tx.insert(orders).values({ id: 'a', total: 0 }), {
        isolationLevel: 'read committed',
      });
      await expect(orm.transaction((tx) => tx.insert(orders).values({ id: 'a', total: 0 }))).rejects.toThrow('insert');
      await builder('orders').connection(connection).insert({ id: 'b', total: 0 });
      await builder.transaction((tx) => tx('orders').insert({ id: 'c', total: 0 }), { connection });
    };
    const holder = { name: 'handle', token: 1 };
    await expect(withFence(pool, holder, (db) => write(db).then(() => Promise.reject(failure)))).rejects.toBe(failure);
    expect((await pool.query('select from orders')).rowCount).toBe(0);
    await withFence(pool, holder, write);
    expect((await pool.query('select from orders')).rowCount).toBe(3);
  });
});
