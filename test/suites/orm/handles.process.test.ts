/** ORMs and `better-sqlite3` behave on the handle of `withFence` as in a bare transaction. */
import Database from 'better-sqlite3';
import { sql } from 'drizzle-orm';
import { drizzle as drizzleOnSqlite } from 'drizzle-orm/better-sqlite3';
import { drizzle as drizzleOnPg } from 'drizzle-orm/node-postgres';
import { integer, pgTable, type PgDatabase, type PgQueryResultHKT } from 'drizzle-orm/pg-core';
import { drizzle as drizzleOnPostgres } from 'drizzle-orm/postgres-js';
import knex, { type Knex } from 'knex';
import { Kysely, PostgresDialect, sql as kyselySql } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, onTestFinished, test } from 'vitest';

import { FENCE_SQL, withFence } from '../../../src/client/index.ts';
import { BOOK, compareSides, OWN_ERROR, sqliteSide, type Side } from '../../integration/handle-programs.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { needs } from '../../support/needs.ts';

type Drizzle = PgDatabase<PgQueryResultHKT>;

const HOLDER = { name: 'book', token: 1 };
const book = pgTable('book', { n: integer().primaryKey() });

test('better-sqlite3, also under Drizzle', () =>
  compareSides((isFenced): Side<Database.Database> => {
    const db = new Database(':memory:');
    onTestFinished(() => void db.close());
    db.exec(FENCE_SQL.table);
    const side = sqliteSide(db, isFenced ? (work) => withFence(db, HOLDER, work) : null, () => db.inTransaction);
    const insert = (own: Database.Database, n: number): unknown => own.prepare('insert into book values (?)').run(n);
    const acts: typeof side.acts = {
      plucks: (own) => own.prepare('select n from book').pluck().all(),
      'leads back': (own) => own.prepare('select 1').database === own,
      pragma: (own) => own.pragma('user_version'),
      'has a transaction': (own, n) => own.transaction(insert)(own, n),
      'returns from a transaction': (own, n) =>
        Promise.resolve()
          .then(own.transaction(() => [insert(own, n), insert(own, n)]))
          .catch(String),
      'fails beside an iterator'(own) {
        const rows = own.prepare('select 1 union select 2').iterate();
        rows.next();
        // Without the fence, the program has to close it before the rollback.
        if (!isFenced) rows.return!();
        throw OWN_ERROR;
      },
      drizzle: (own, n) =>
        drizzleOnSqlite(own).transaction((tx) => tx.all(sql`insert into book values (${n}) returning n`)),
    };
    return { ...side, acts: { ...side.acts, ...acts } };
  }));

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
    const admin = postgres(server.url);
    await admin.unsafe(FENCE_SQL.table);
    await admin.end();
  });
  afterAll(() => server.stop());

  async function openPool(): Promise<pg.Pool> {
    const pool = new pg.Pool({ connectionString: server.url, max: 1 });
    onTestFinished(() => pool.end());
    await pool.query(BOOK);
    return pool;
  }

  function drizzleSide(orm: Drizzle, fenced: Side<Drizzle>['transaction'] | null): Side<Drizzle> {
    const insert = (db: Drizzle, n: number): Promise<unknown> => db.insert(book).values({ n }).returning();
    return {
      transaction: fenced ?? ((work) => orm.transaction(work)),
      // The fence refuses a bare rollback after an inner transaction.
      send: (db, text) => text === 'rollback' || db.execute(text),
      acts: {
        writes: insert,
        reads: (db) => db.select().from(book).orderBy(book.n),
        'parses a date': (db) =>
          db
            .select({ at: sql`timestamptz '2020-01-02Z'` })
            .from(book)
            .limit(1),
        nests: (db, n) => db.transaction((tx) => tx.transaction((inner) => insert(inner, n))),
        'returns from a transaction': (db, n) =>
          db.transaction((tx) => insert(tx, n).then(() => tx.rollback())).catch(String),
        fails: (db, n) => insert(db, n).then(() => insert(db, n)),
      },
      after: () => orm.select().from(book).orderBy(book.n),
    };
  }

  test('Drizzle on pg', () =>
    compareSides(async (isFenced) => {
      const pool = await openPool();
      const fenced: Side<Drizzle>['transaction'] = (work) => withFence(pool, HOLDER, (own) => work(drizzleOnPg(own)));
      return drizzleSide(drizzleOnPg(pool), isFenced ? fenced : null);
    }));

  test.for([
    ['3', postgres3 as unknown as typeof postgres],
    ['4', postgres],
  ] as const)('Drizzle on postgres %s', ([, driver]) =>
    compareSides(async (isFenced) => {
      const pool = driver(server.url, { max: 1, onnotice: () => undefined });
      onTestFinished(() => pool.end({ timeout: 0 }));
      await pool.unsafe(BOOK);
      const fenced: Side<Drizzle>['transaction'] = (work) =>
        withFence(pool, HOLDER, (own) => work(drizzleOnPostgres(own as unknown as postgres.Sql)));
      return drizzleSide(drizzleOnPostgres(pool), isFenced ? fenced : null);
    }),
  );

  test('Knex', () =>
    compareSides(async (isFenced): Promise<Side<Knex>> => {
      const pool = await openPool();
      const orm = knex({ client: 'pg', connectionPool: pool });
      // Knex needs a transaction of its own around a connection. Its end leaves that of the fence.
      const on = (connection: pg.PoolClient, work: (db: Knex) => Promise<unknown>): Promise<unknown> =>
        orm.transaction(work, { connection });
      return {
        transaction: (work) => (isFenced ? withFence(pool, HOLDER, (own) => on(own, work)) : orm.transaction(work)),
        send: () => null,
        acts: {
          writes: (db, n) => db('book').insert({ n }).returning('n'),
          nests: (db, n) => db.transaction((inner) => inner('book').insert({ n }).returning('n')),
          'returns from a transaction': (db, n) =>
            db.transaction((inner) => inner('book').insert([{ n }, { n }])).catch(String),
          fails: (db) => db('missing').select(),
        },
        after: () => orm('book').orderBy('n'),
      };
    }));

  test('Kysely', () =>
    compareSides(async (isFenced): Promise<Side<Kysely<{ book: { n: number } }>>> => {
      const pool = await openPool();
      const on = (source: Pick<pg.Pool, 'connect'>): Kysely<{ book: { n: number } }> =>
        new Kysely({ dialect: new PostgresDialect({ pool: source as pg.Pool }) });
      const orm = on(pool);
      return {
        transaction: (work) =>
          isFenced
            ? withFence(pool, HOLDER, (own) => work(on({ connect: async () => own })))
            : orm.transaction().execute(work),
        send: (db, text) => kyselySql.raw(text).execute(db),
        acts: {
          writes: (db, n) => db.insertInto('book').values({ n }).returningAll().execute(),
          reads: (db) => db.selectFrom('book').selectAll().orderBy('n').execute(),
          fails: (db, n) => db.insertInto('book').values([{ n }, { n }]).execute(),
        },
        after: () => orm.selectFrom('book').selectAll().orderBy('n').execute(),
      };
    }));
});
