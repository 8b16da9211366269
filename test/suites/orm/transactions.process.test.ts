/** Each ORM in the transactions of a service, on a real PostgreSQL and a real node. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PrismaPg } from '@prisma/adapter-pg';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { startNode } from '../../../src/index.ts';
import { NonRetryableError, postgres, service, sharedPool, topic } from '../../../src/kit/index.ts';
import type { Flow, Service, Transaction } from '../../../src/kit/index.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { until } from '../../../src/lab/until.ts';
import { canRun, needs } from '../../support/needs.ts';
import { PrismaClient } from './fixtures/prisma/client.ts';
import { ORMS, TABLE } from './orms.ts';
import type { OpenOrm, Order, OrmOpener } from './orms.ts';
import { CuttingProxy, pgbouncer, startPgBouncer } from './proxies.ts';

const FAILURE = new Error('out of stock');
/** An order with its event and its start. */
const WHOLE = { rows: 1, sent: 2 };
const NOTHING = { rows: 0, sent: 0 };

/** Returns a function that resolves when two callers have called it, and at once from then on. */
function meeting(): () => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let count = 0;
  return () => {
    if (++count === 2) resolve();
    return promise;
  };
}

/** Returns the messages of an error and its causes. */
function messagesOf(error: unknown): string {
  return error instanceof Error ? `${error.message}\n${messagesOf(error.cause)}` : '';
}

describe('PostgreSQL', needs('postgres'), () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-orm-'));
  let server: PostgresServer;
  let node: Awaited<ReturnType<typeof startNode>>;
  let serverPort: number;

  beforeAll(async () => {
    server = await PostgresServer.start();
    serverPort = Number(new URL(server.url).port);
    node = await startNode({ dataDir, listen: '127.0.0.1:0' });
  });

  afterAll(async () => {
    await node.close();
    await server.stop();
    rmSync(dataDir, { recursive: true });
  });

  const poolOf = (port: number, database: string): pg.Pool =>
    new pg.Pool({ host: '127.0.0.1', port, user: 'postgres', database }).on('error', () => undefined);

  async function createDatabase(name: string): Promise<pg.Pool> {
    const first = poolOf(serverPort, 'postgres');
    await first.query(`create database ${name}`);
    await first.query(`alter database ${name} set deadlock_timeout = '50ms'`);
    await first.end();
    const admin = poolOf(serverPort, name);
    await admin.query(TABLE);
    return admin;
  }

  const setups: (readonly [string, OrmOpener])[] = Object.entries(ORMS);
  const obstacle = pgbouncer === null ? 'PgBouncer is not installed' : null;
  if (canRun({ name: 'pgbouncer', obstacle })) setups.push(['Drizzle through PgBouncer', ORMS.Drizzle]);

  describe.each(setups)('%s', (title, open) => {
    const name = title.toLowerCase().replaceAll(' ', '_');
    const events = topic(name, { placed: z.object({ id: z.string() }) }, { key: 'id' });
    const proxy = new CuttingProxy();
    const ends: (() => unknown)[] = [];
    let admin: pg.Pool;
    let pool: pg.Pool;
    let orm: OpenOrm;
    let shop: Service;
    let checkout: Flow<string, unknown>;
    let refused: Flow<string, unknown>;

    beforeAll(async () => {
      admin = await createDatabase(name);
      const bouncer = title.includes('PgBouncer') ? await startPgBouncer(serverPort) : null;
      pool = sharedPool(poolOf(await proxy.listen(bouncer?.port ?? serverPort), name));
      ends.push(
        () => pool.end(),
        () => admin.end(),
        () => proxy.close(),
        () => bouncer?.stop(),
      );
      orm = await open(pool);
      shop = service(name, { cluster: node.client(), db: orm.database, publishes: [events], onError: () => undefined });
      ends.unshift(() => shop.close());
      checkout = shop.flow('checkout', (run, id: string) =>
        run.tx('write', async (tx) => void (await orm.insert(tx.db, `flow of ${id}`))),
      );
      refused = shop.flow('refused', async (run, id: string) => {
        const note = async (tx: Transaction, what: string): Promise<void> => {
          const { rows } = await tx.query<{ transaction_isolation: string }>('show transaction_isolation');
          await orm.insert(tx.db, `${what} of ${id}, ${rows[0]!.transaction_isolation}`);
        };
        await run.tx('write', (tx) => note(tx, 'step'), { undo: (tx) => note(tx, 'undo'), isolation: 'serializable' });
        throw new NonRetryableError('declined');
      });
      shop.on(events.placed, ({ data }, tx) => orm.insert(tx.db, `handler of ${data.id}`));
      await shop.start();
    });

    afterAll(async () => {
      for (const end of ends) await end();
    });

    const place = async (tx: Transaction, id: string, db = tx.db): Promise<void> => {
      tx.publish(events.placed, { id });
      await orm.insert(db, id);
      tx.start(checkout, id, id);
    };
    const totalOf = async (id: string): Promise<number | undefined> =>
      (await admin.query<Order>('select total from orders where id = $1', [id])).rows[0]?.total;
    const stored = async (id: string): Promise<typeof WHOLE> => ({
      rows: Number((await totalOf(id)) !== undefined),
      sent: (await admin.query('select 1 from kvorum.kit_outbox where body like $1', [`%"${id}"%`])).rows.length,
    });

    test('a row, an event and a start are committed together, and reach the flow and the handler', async () => {
      const seen = await shop.tx(async (tx) => {
        await place(tx, 'a');
        expect(await stored('a')).toEqual(NOTHING);
        const { rows } = await tx.query("select total from orders where id = 'a'");
        return [rows, await orm.update(tx.db, 'a', 7), await orm.total(tx.db, 'a')];
      });
      expect(seen).toEqual([[{ total: 0 }], 1, 7]);
      expect(await stored('a')).toEqual(WHOLE);
      for (const id of ['flow of a', 'handler of a']) await until(() => totalOf(id), { what: id });
    });

    test('an error rolls back the row, the event, the start and the key', async () => {
      const failed = shop.tx((tx) => place(tx, 'b').then(() => Promise.reject(FAILURE)), { once: 'b' });
      await expect(failed).rejects.toBe(FAILURE);
      expect(await stored('b')).toEqual(NOTHING);
      await shop.tx((tx) => place(tx, 'b'), { once: 'b' });
      expect(await stored('b')).toEqual(WHOLE);
    });

    test.each(['read committed', 'serializable'] as const)(
      'requests with one key take effect once: %s',
      async (isolation) => {
        let calls = 0;
        const request = (): Promise<number> =>
          shop.tx((tx) => place(tx, isolation).then(() => ++calls), { once: isolation, isolation });
        const results = await Promise.all([request(), request(), request()]);
        expect(new Set(results)).toEqual(new Set([calls]));
        expect(await stored(isolation)).toEqual(WHOLE);
      },
    );

    test('a step and its undo have the ORM and the isolation level', async () => {
      await expect(shop.execute(refused, 'c', 'c')).rejects.toThrow('declined');
      expect([await totalOf('step of c, serializable'), await totalOf('undo of c, serializable')]).toEqual([0, 0]);
    });

    test('a nested rollback drops its rows, events and starts, and no others', async () => {
      await shop.tx(async (tx) => {
        await place(tx, 'outer');
        const thrown = orm.nested(tx.db, (db) => place(tx, 'thrown', db).then(() => Promise.reject(FAILURE)));
        await expect(thrown).rejects.toBe(FAILURE);
        await expect(orm.nested(tx.db, (db) => place(tx, 'outer', db))).rejects.toThrow(/./u);
        await orm.nested(tx.db, (db) => place(tx, 'kept', db));
      });
      expect(await Promise.all(['outer', 'thrown', 'kept'].map(stored))).toEqual([WHOLE, NOTHING, WHOLE]);
    });

    test('a failed statement fails the transaction, also if the function catches its error', async () => {
      const caught = shop.tx(async (tx) => {
        await place(tx, 'caught');
        await place(tx, 'caught').catch(() => undefined);
      });
      await expect(caught).rejects.toMatchObject({ code: '23505' });
      expect(await stored('caught')).toEqual(NOTHING);
    });

    test.each(['commit', 'rollback'] as const)('a %s through the ORM fails the transaction', async (how) => {
      const ended = shop.tx(async (tx) => {
        await place(tx, `early ${how}`);
        await Promise.allSettled([orm.end(tx.db, how)]);
      });
      await expect(ended).rejects.toThrow('the kit begins and ends the transaction');
      expect(await stored(`early ${how}`)).toEqual(NOTHING);
    });

    test.each(['direct', 'nested'])('concurrent updates conflict, and none is lost: %s', async (id) => {
      await orm.insertOutside(id);
      const meet = meeting();
      let attempts = 0;
      const add = async (db: unknown): Promise<void> => {
        attempts++;
        const total = await orm.total(db, id);
        await meet();
        await orm.update(db, id, total! + 1);
      };
      const work = async (tx: Transaction, index: number): Promise<void> => {
        await place(tx, `${id} ${index}`);
        await (id === 'nested' ? orm.nested(tx.db, add) : add(tx.db));
      };
      await Promise.all([0, 1, 2].map((index) => shop.tx((tx) => work(tx, index), { isolation: 'repeatable read' })));
      expect(attempts).toBeGreaterThan(3);
      expect(await totalOf(id)).toBe(3);
      for (const index of [0, 1, 2]) expect(await stored(`${id} ${index}`)).toEqual(WHOLE);
    });

    test('of two serializable transactions that read what the other writes, one is repeated', async () => {
      const [read, written] = [meeting(), meeting()];
      const book = (own: string, other: string): Promise<void> =>
        shop.tx(
          async (tx) => {
            const isFree = (await orm.total(tx.db, other)) === undefined;
            await read();
            try {
              if (isFree) await place(tx, own);
            } finally {
              // Both have written, so the conflict shows at the latest in a commit.
              await written();
            }
          },
          { isolation: 'serializable' },
        );
      await Promise.all([book('left', 'right'), book('right', 'left')]);
      expect([await stored('left'), await stored('right')]).toEqual(expect.arrayContaining([WHOLE, NOTHING]));
    });

    test('the victim of a deadlock is repeated', async () => {
      for (const id of ['x', 'y']) await orm.insertOutside(id);
      const meet = meeting();
      let attempts = 0;
      const update = (first: string, second: string, total: number): Promise<void> =>
        shop.tx(async (tx) => {
          attempts++;
          await orm.update(tx.db, first, total);
          await meet();
          await orm.update(tx.db, second, total);
        });
      await Promise.all([update('x', 'y', 1), update('y', 'x', 2)]);
      expect(attempts).toBeGreaterThan(2);
      expect(await totalOf('x')).toBe(await totalOf('y'));
    });

    test.each(['commit', 'answer'] as const)(
      'a lost %s leaves the outcome unknown, unless there is a key',
      async (loses) => {
        proxy.cut = { mark: `${loses} lost`, loses };
        const unknown = { code: 'ERR_UNAVAILABLE', outcome: 'unknown' };
        await expect(shop.tx((tx) => place(tx, `${loses} lost`))).rejects.toMatchObject(unknown);
        expect(await stored(`${loses} lost`)).toEqual(loses === 'commit' ? NOTHING : WHOLE);

        proxy.cut = { mark: `${loses} found`, loses };
        let calls = 0;
        const result = await shop.tx((tx) => place(tx, `${loses} found`).then(() => ++calls), { once: `${loses} key` });
        expect([result, proxy.cut]).toEqual([loses === 'commit' ? 2 : 1, null]);
        expect(await stored(`${loses} found`)).toEqual(WHOLE);
      },
    );

    test('the error of the ORM for a lost connection counts as an outage', async () => {
      const error: unknown = await shop
        .tx(async (tx) => {
          const { rows } = await tx.query<{ pid: number }>('select pg_backend_pid() as pid');
          await admin.query('select pg_terminate_backend($1, 60000)', [rows[0]!.pid]);
          await place(tx, 'terminated');
        })
        .catch((caught: unknown) => caught);
      expect(orm.database.isUnavailable(error), messagesOf(error)).toBe(true);
    });

    test('the ordinary client is refused inside of a transaction, and tx.db after it', async () => {
      const error: unknown = await shop.tx(() => orm.insertOutside('beside')).catch((caught: unknown) => caught);
      expect(messagesOf(error)).toContain('use `tx.db`');
      const { db } = await shop.tx((tx) => ({ db: tx.db }));
      await expect(async () => await orm.insert(db, 'late')).rejects.toThrow(/./u);
      expect([await totalOf('beside'), await totalOf('late')]).toEqual([undefined, undefined]);
    });

    test('transactions that continue in the same tick see only their own rows', async () => {
      const meet = meeting();
      const ended = meeting();
      const look = (own: string): Promise<unknown> =>
        shop.tx(async (tx) => {
          await orm.insert(tx.db, own);
          await meet();
          const totals = await Promise.all([orm.total(tx.db, 'p'), orm.total(tx.db, 'q')]);
          await ended();
          return totals;
        });
      expect(await Promise.all([look('p'), look('q')])).toEqual([
        [0, undefined],
        [undefined, 0],
      ]);
    });

    test('start refuses an ORM on another pool', async () => {
      const other = poolOf(serverPort, name);
      onTestFinished(() => other.end());
      for (const ormPool of [other, sharedPool(other)]) {
        const { database } = await open(pool, ormPool);
        await expect(service('faulty', { cluster: node.client(), db: database }).start()).rejects.toMatchObject({
          code: 'ERR_INVALID_ARGUMENT',
          details: { option: 'orm' },
        });
      }
    });
  });

  test('requests that Prisma sends in the tick of a transaction never join it', async () => {
    const pool = sharedPool(await createDatabase('bystanders'));
    onTestFinished(() => pool.end());
    const orm = new PrismaClient({ adapter: new PrismaPg(pool) });
    await using shop = service('bystanders', { cluster: node.client(), db: postgres(pool, { orm }) });
    await shop.start();
    const tick = Promise.withResolvers<void>();
    const written = Promise.withResolvers<void>();
    const served = Promise.withResolvers<void>();
    const inside = shop.tx(async ({ db }) => {
      await db.orders.create({ data: { id: 'dirty', total: 0 } });
      const read = tick.promise.then(() => db.orders.findUnique({ where: { id: 'dirty' } }));
      written.resolve();
      await Promise.all([read, served.promise]);
      throw FAILURE;
    });
    await written.promise;
    const outside = Promise.all([
      tick.promise.then(() => orm.orders.findUnique({ where: { id: 'dirty' } })),
      // Prisma sends it in the context of the transaction.
      expect(
        tick.promise.then(() => orm.$transaction([orm.orders.create({ data: { id: 'batch', total: 0 } })])),
      ).rejects.toThrow('use `tx.db`'),
      tick.promise.then(() => orm.orders.create({ data: { id: 'single', total: 0 } })),
    ]).finally(served.resolve);
    tick.resolve();
    const [[dirty]] = await Promise.all([outside, expect(inside).rejects.toBe(FAILURE)]);
    expect(dirty).toBeNull();
    expect((await orm.orders.findMany({ orderBy: { id: 'asc' } })).map(({ id }) => id)).toEqual(['single']);
  });

  test('a raw select of the ordinary Prisma client is refused inside of a transaction', async () => {
    const pool = sharedPool(await createDatabase('raw'));
    onTestFinished(() => pool.end());
    const orm = new PrismaClient({ adapter: new PrismaPg(pool) });
    const shop = service('raw', { cluster: node.client(), db: postgres(pool, { orm }) });
    await shop.start({ producer: true });
    await expect(shop.tx(() => orm.$executeRaw`SELECT pg_notify('a', 'b')`)).rejects.toThrow('use `tx.db`');
  });

  test('start refuses an ORM that sets an isolation level of its own', async () => {
    const pool = sharedPool(await createDatabase('isolated'));
    onTestFinished(() => pool.end());
    const orm = new PrismaClient({
      adapter: new PrismaPg(pool),
      transactionOptions: { isolationLevel: 'Serializable' },
    });
    const shop = service('isolated', { cluster: node.client(), db: postgres(pool, { orm }) });
    await expect(shop.start()).rejects.toThrow('ISOLATION LEVEL');
  });

  test('a cursor in a transaction is refused', async () => {
    const pool = sharedPool(await createDatabase('cursors'));
    onTestFinished(() => pool.end());
    class Cursor {
      submit(): void {}
      read = (): Promise<never[]> => Promise.resolve([]);
      close = (): Promise<void> => Promise.resolve();
    }
    const orm = new Kysely<{ orders: Order }>({ dialect: new PostgresDialect({ pool, cursor: Cursor }) });
    await using shop = service('cursors', { cluster: node.client(), db: postgres(pool, { orm }) });
    await shop.start();
    await expect(shop.tx((tx) => tx.db.selectFrom('orders').selectAll().stream().next())).rejects.toThrow('no cursors');
  });
});
