/** The same few operations in the words of each ORM. They compile without a cast. */
import { PrismaPg } from '@prisma/adapter-pg';
import { eq } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { integer, pgTable, text } from 'drizzle-orm/pg-core';
import knex from 'knex';
import { Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import { DataSource, EntitySchema } from 'typeorm';

import { postgres } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { PrismaClient } from './fixtures/prisma/client.ts';

export const TABLE = 'create table orders (id text primary key, total int not null)';

export interface Order {
  id: string;
  total: number;
}

interface Operations<Db> {
  /** Inserts an order with the total 0. */
  insert(db: Db, id: string): PromiseLike<unknown>;
  /** Returns the number of changed rows. */
  update(db: Db, id: string, total: number): Promise<number | null | undefined>;
  total(db: Db, id: string): Promise<number | undefined>;
  nested(db: Db, work: (db: Db) => Promise<void>): Promise<unknown>;
  /** Inserts an order with the ordinary client. */
  insertOutside(id: string): PromiseLike<unknown>;
  /** Ends the transaction through the ORM's own means. */
  end(db: Db, how: 'commit' | 'rollback'): PromiseLike<unknown>;
}

export interface OpenOrm<Db = unknown> extends Operations<Db> {
  readonly database: Database<Db>;
}

/** `ormPool`: differs from `pool` only in a faulty setup. */
export type OrmOpener = (pool: pg.Pool, ormPool?: pg.Pool) => Promise<OpenOrm>;

function opened<Db>(database: Database<Db>, operations: Operations<NoInfer<Db>>): Promise<OpenOrm<Db>> {
  return Promise.resolve({ database, ...operations });
}

export const orders = pgTable('orders', { id: text().primaryKey(), total: integer().notNull() });

export const ORMS = {
  Drizzle(pool, ormPool = pool) {
    const orm = drizzle(ormPool, { schema: { orders } });
    return opened(postgres(pool, { orm }), {
      insert: (db, id) => db.insert(orders).values({ id, total: 0 }),
      update: async (db, id, total) => (await db.update(orders).set({ total }).where(eq(orders.id, id))).rowCount,
      total: async (db, id) => (await db.query.orders.findFirst({ where: eq(orders.id, id) }))?.total,
      nested: (db, work) => db.transaction(work),
      insertOutside: (id) => orm.insert(orders).values({ id, total: 0 }),
      end: (db, how) => db.execute(how),
    });
  },

  Kysely(pool, ormPool = pool) {
    const orm = new Kysely<{ orders: Order }>({ dialect: new PostgresDialect({ pool: ormPool }) });
    return opened(postgres(pool, { orm }), {
      insert: (db, id) => db.insertInto('orders').values({ id, total: 0 }).execute(),
      update: async (db, id, total) =>
        Number((await db.updateTable('orders').set({ total }).where('id', '=', id).executeTakeFirst()).numUpdatedRows),
      total: async (db, id) =>
        (await db.selectFrom('orders').select('total').where('id', '=', id).executeTakeFirst())?.total,
      // A `Transaction` of Kysely has no nested transactions.
      async nested(db, work) {
        await sql`savepoint nested`.execute(db);
        try {
          await work(db);
        } catch (error) {
          await sql`rollback to nested`.execute(db);
          throw error;
        }
      },
      insertOutside: (id) => orm.insertInto('orders').values({ id, total: 0 }).execute(),
      end: (db, how) => sql.raw(how).execute(db),
    });
  },

  Prisma(pool, ormPool = pool) {
    const orm = new PrismaClient({ adapter: new PrismaPg(ormPool) });
    return opened(postgres(pool, { orm }), {
      insert: (db, id) => db.orders.create({ data: { id, total: 0 } }),
      update: async (db, id, total) => (await db.orders.updateMany({ where: { id }, data: { total } })).count,
      total: async (db, id) => (await db.orders.findUnique({ where: { id } }))?.total,
      nested: (db, work) => db.$transaction(work),
      insertOutside: (id) => orm.orders.create({ data: { id, total: 0 } }),
      end: (db, how) => db.$executeRawUnsafe(how),
    });
  },

  async TypeORM(pool, ormPool = pool) {
    const columns = { id: { type: 'text', primary: true }, total: { type: 'int' } } as const;
    const entity = new EntitySchema<Order>({ name: 'orders', columns });
    const driver = {
      ...pg,
      Pool: function () {
        return ormPool;
      },
    };
    const orm = await new DataSource({ type: 'postgres', entities: [entity], driver }).initialize();
    return await opened(postgres(pool, { orm }), {
      insert: (db, id) => db.insert(entity, { id, total: 0 }),
      update: async (db, id, total) => (await db.update(entity, id, { total })).affected,
      total: async (db, id) => (await db.findOneBy(entity, { id }))?.total,
      nested: (db, work) => db.transaction(work),
      insertOutside: (id) => orm.manager.save(entity, { id, total: 0 }),
      end: (db, how) => db.queryRunner![`${how}Transaction`](),
    });
  },

  Knex(pool, ormPool = pool) {
    const orm = knex({ client: 'pg', connectionPool: ormPool });
    return opened(postgres(pool, { orm }), {
      insert: (db, id) => db<Order>('orders').insert({ id, total: 0 }),
      update: async (db, id, total) => await db<Order>('orders').where({ id }).update({ total }),
      total: async (db, id) => (await db<Order>('orders').where({ id }).first())?.total,
      nested: (db, work) => db.transaction(work),
      insertOutside: (id) => orm<Order>('orders').insert({ id, total: 0 }),
      end: (db, how) => db[how](),
    });
  },
} satisfies Record<string, OrmOpener>;
