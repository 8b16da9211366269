/** Types of `tx.db`. Each expected error shows that the type is not `any`. Never executed. */
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { Knex } from 'knex';
import type { Kysely } from 'kysely';
import type pg from 'pg';
import type { DataSource } from 'typeorm';
import { z } from 'zod';

import { postgres, service, topic } from '../../../src/kit/index.ts';
import type { Run, Service, ServiceOptions } from '../../../src/kit/index.ts';
import type { PrismaClient } from './fixtures/prisma/client.ts';
import { orders } from './orms.ts';
import type { Order } from './orms.ts';

declare const pool: pg.Pool;
declare const options: ServiceOptions;
declare const drizzle: NodePgDatabase<{ orders: typeof orders }>;
declare const kysely: Kysely<{ orders: Order }>;
declare const prisma: PrismaClient;
declare const typeorm: DataSource;
declare const knex: Knex;

const events = topic('orders', { paid: z.object({ id: z.string() }) }, { key: 'id' });
const shop = service('shop', { ...options, db: postgres(pool, { orm: drizzle }) });
shop satisfies Service;
(await shop.tx((tx) => tx.db.query.orders.findFirst())) satisfies Order | undefined;
// @ts-expect-error: the id is text
await shop.tx((tx) => tx.db.insert(orders).values({ id: 1, total: 1 }));
shop.on(events.paid, ({ data }, tx) => tx.db.insert(orders).values({ id: data.id, total: 1 }));
shop.flow(
  'typed',
  (run, id: string) =>
    run.tx('write', (tx) => tx.db.insert(orders).values({ id, total: 1 }).returning(), {
      undo: (tx, { result }) => tx.db.insert(orders).values(result),
    }),
  { version: 2, earlier: { 1: (run) => run.tx('write', (tx) => tx.db.delete(orders)) } },
);
shop.flow('untyped', (run: Run<string>) => run.tx('write', (tx) => tx.query('select 1')));

// @ts-expect-error: no such table
await service('shop', { db: postgres(pool, { orm: kysely }) }).tx((tx) => tx.db.selectFrom('order'));
// @ts-expect-error: no such model
await service('shop', { db: postgres(pool, { orm: prisma }) }).tx((tx) => tx.db.order);
// @ts-expect-error: no such method
await service('shop', { db: postgres(pool, { orm: typeorm }) }).tx((tx) => tx.db.order);
// @ts-expect-error: no such method
await service('shop', { db: postgres(pool, { orm: knex }) }).tx((tx) => tx.db.order);
// @ts-expect-error: no ORM
await service('shop', { db: postgres(pool) }).tx((tx) => tx.db.insert);

const extended = prisma.$extends({
  result: { orders: { twice: { needs: { total: true }, compute: ({ total }) => 2 * total } } },
});
await service('shop', { db: postgres(pool, { orm: extended }) }).tx(async (tx) => {
  (await tx.db.orders.findFirstOrThrow()).twice satisfies number;
  // @ts-expect-error: no such model
  return tx.db.order;
});
