/** Services whose transactions change their search path, role and settings, on a real server. */
import { setImmediate as turn, setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import type { KvorumError } from '../../../src/errors.ts';
import { kitTables } from '../../../src/kit/database/tables.ts';
import { kitTableStatements, postgres, topic } from '../../../src/kit/index.ts';
import type { Transaction } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { needs } from '../../support/needs.ts';
import { history, LAST_RELEASE, releasedVersion } from '../../support/processes/released-version.ts';
import { releasedKit } from '../flow/generated/released-kit.ts';
import { simService } from '../sim.ts';
import { orderEvents } from '../topic/sqlite-subscriber.ts';

const TABLES = "select schemaname || '.' || tablename as name from pg_tables where tablename ~ '^(kit|kvorum)_'";
/** Creates the tables on the search path. */
const STATEMENTS = kitTables('postgres').flatMap(({ statements }) => statements);

/** Row of a handler, with the setting and the number of locks that it has found. */
interface Visit {
  readonly kind: string;
  readonly tx: string;
  readonly found: string;
  readonly locks: number;
}

/** Each test gets a database of its own on the server at `url`. */
export function tenantSuite(url: () => string): void {
  let databases = 0;

  async function newPool(setup: string, options: pg.PoolConfig = {}): Promise<pg.Pool> {
    const name = `tenants_${databases++}`;
    const admin = new pg.Pool({ connectionString: url() });
    onTestFinished(() => admin.end());
    await admin.query(`create database ${name}`);
    const connectionString = Object.assign(new URL(url()), { pathname: name }).href;
    const pool = new pg.Pool({ connectionString, ...options });
    onTestFinished(() => pool.end());
    await pool.query(setup);
    return pool;
  }

  async function newShop(pool: pg.Pool, schema?: string) {
    const cluster = await simCluster({ seed: 52, nodes: 1 });
    const errors: unknown[] = [];
    const shop = simService(cluster, 'shop', {
      db: postgres(pool, { schema }),
      onError: (error) => errors.push(error),
    });
    const run = <T>(promise: Promise<T>): Promise<T> => runWithPools(cluster, promise, [pool]);
    onTestFinished(() => run(shop.close()).finally(() => cluster.close()));
    return { shop, run, errors };
  }

  test.each([undefined, 'Our "kit"'])(
    'the kit reaches its tables from any search path and role of a function (schema: %s)',
    async (schema) => {
      const role = `tenant_${databases}`;
      const pool = await newPool(`create role ${role}; create table orders (id text); grant all on orders to ${role};
        create table checks (role text); grant all on checks to ${role};
        create function note() returns trigger language plpgsql as
          $$ begin insert into public.checks values (current_user); return null; end $$;
        create constraint trigger noted after insert on orders initially deferred for each row execute function note();
        create function log_in() returns void language plpgsql as $$ begin set local role ${role}; end $$;
        begin; create schema decoy; set local search_path = decoy; ${kitTableStatements('postgres').join(';')}; commit`);
      const { shop, run, errors } = await newShop(pool, schema);
      const changes = ['set local search_path = decoy', "set local search_path = ''", 'select log_in()'];
      const write = async (tx: Transaction, id: string): Promise<string> => {
        await tx.query(changes[Number(id)]!);
        await tx.query('insert into public.orders values ($1)', [id]);
        return id;
      };
      const handled = new Set<string>();
      const { promise: allHandled, resolve } = Promise.withResolvers<void>();
      const flow = shop.flow('checkout', async (flowRun) => {
        const pay = async (tx: Transaction): Promise<void> =>
          tx.publish(orderEvents.paid, { order: await write(tx, flowRun.id) });
        await flowRun.tx('pay', pay, { undo: (tx) => write(tx, flowRun.id) });
        throw new Error('refused');
      });
      shop.on(orderEvents.paid, async ({ key }, tx) => {
        if (handled.add(await write(tx, key)).size === changes.length) resolve();
      });
      await run(shop.start());
      for (const id of ['0', '1', '2']) {
        const place = async (tx: Transaction): Promise<string> => {
          tx.start(flow, id, undefined);
          return await write(tx, id);
        };
        for (let i = 0; i < 2; i++) expect(await run(shop.tx(place, { once: id }))).toBe(id);
        await expect(run(shop.execute(flow, id, undefined))).rejects.toThrow('refused');
      }
      await run(allHandled);
      await run(shop.close());

      // The request, the step, its undo and the handler.
      expect((await pool.query('select count(*)::int from orders group by id')).rows).toEqual(
        changes.map(() => ({ count: 4 })),
      );
      expect((await pool.query('select 1 from checks where role = $1', [role])).rowCount).toBe(4);
      expect((await pool.query('select 1 from decoy.kit_outbox union all select 1 from decoy.kit_done')).rows).toEqual(
        [],
      );
      const places = (await pool.query<{ name: string }>(TABLES)).rows.map(({ name }) => name.split('.')[0]);
      expect(new Set(places)).toEqual(new Set(['decoy', schema ?? 'kvorum']));
      expect(errors.map(String).filter((error) => !error.includes('refused'))).toEqual([]);
    },
  );

  test.each([1, 2])('a handler finds no lock or setting of another, unless both share (seed %i)', async (seed) => {
    const pool = await newPool('create table visits (key text, kind text, tx text, found text, locks int)');
    const { shop, run, errors } = await newShop(pool);
    const kinds = ['own', 'sharing', 'silent', 'late'] as const;
    const data = z.object({ shard: z.string(), n: z.number() });
    const events = topic('visits', { own: data, sharing: data, silent: data, late: data }, { key: 'shard' });
    const EVENTS = 80;
    const handled = new Set<number>();
    const { promise: allHandled, resolve } = Promise.withResolvers<void>();
    const count = (n: number): void => void (handled.add(n).size === EVENTS && resolve());
    const refusals: unknown[] = [];
    let lateCall: (() => Promise<unknown>) | null = null;
    for (const kind of ['own', 'sharing'] as const) {
      const visit = async ({ data: { n } }: { data: { n: number } }, tx: Transaction): Promise<void> => {
        // An earlier handler has not awaited its work, which goes on now.
        if (lateCall !== null) refusals.push(await lateCall().catch((error: KvorumError) => error.code));
        // Handlers take exclusive locks. The shared locks are the marks of the transaction's fence.
        await tx.query(
          `insert into visits values ($1, $2, txid_current(), coalesce(current_setting('app.kind', true), ''),
            (select count(*) from pg_locks
              where locktype = 'advisory' and mode = 'ExclusiveLock' and pid = pg_backend_pid()))`,
          [n, kind],
        );
        await tx.query("select set_config('app.kind', $1, true), pg_advisory_xact_lock($2)", [kind, n]);
        count(n);
      };
      shop.on(events[kind], visit, { sharesTransaction: kind === 'sharing' });
    }
    shop.on(events.silent, ({ data: { n } }) => count(n));
    shop.on(events.late, ({ data: { n } }, tx) => {
      lateCall = () => tx.query("select set_config('app.kind', 'late', true)");
      count(n);
    });
    await run(shop.start());
    let state = seed;
    const chosen = Array.from({ length: EVENTS }, () => kinds[((state = (state * 48_271) % 2_147_483_647) >> 4) % 4]!);
    await run(shop.tx((tx) => chosen.forEach((kind, n) => tx.publish(events[kind], { shard: 'a', n }))));
    await run(allHandled);
    await run(shop.close());

    const { rows } = await pool.query<Visit>('select * from visits order by key::int');
    expect(rows.map(({ kind }) => kind)).toEqual(chosen.filter((kind) => kind === 'own' || kind === 'sharing'));
    const own = rows.filter(({ kind }) => kind === 'own');
    const isAlone = (visit: Visit): boolean => rows.every((other) => other === visit || other.tx !== visit.tx);
    expect(own.filter((visit) => !isAlone(visit) || visit.found !== '' || visit.locks > 0)).toEqual([]);
    expect(new Set(rows.map(({ found }) => found))).toEqual(new Set(['', 'sharing']));
    expect(new Set(refusals)).toEqual(new Set(['ERR_CLOSED']));
    expect(errors).toEqual([]);
  });

  test('a result is stored although row-level security hides its row from the role of the function', async () => {
    const pool = await newPool(`create role visitor; ${kitTableStatements('postgres').join(';')};
      grant usage on schema kvorum to visitor; grant all on kvorum.kit_done to visitor;
      alter table kvorum.kit_done enable row level security`);
    const { shop, run } = await newShop(pool);
    await run(shop.start());
    const place = (tx: Transaction): Promise<number> => tx.query('set local role visitor').then(() => 7);
    for (let i = 0; i < 2; i++) expect(await run(shop.tx(place, { once: 'a' }))).toBe(7);
    // The statements of the function itself get no further rights.
    const read = (tx: Transaction) => place(tx).then(() => tx.query('select * from kvorum.kit_done'));
    expect((await run(shop.tx(read))).rows).toEqual([]);
  });

  test('tables of an earlier release are used where the search path finds them', async () => {
    const old = STATEMENTS.filter((statement) => !statement.includes('kit_runs'));
    const pool = await newPool(`${old.join(';')}; create schema first`, { options: '-c search_path=first,public' });
    await pool.query("insert into kit_done values ('shop', 'a', null, 0)");
    const database = postgres(pool);
    await database.createTables();
    const count = await database.transaction(async (sql) => {
      await sql.query("set local search_path = ''");
      return (await sql.query("select 'from kit_done' as text from kit_done union all select id from kit_runs")).rows;
    });
    expect(count).toEqual([{ text: 'from kit_done' }]);
    expect((await pool.query(`${TABLES} and schemaname = 'first'`)).rows).toEqual([{ name: 'first.kit_runs' }]);
  });

  test('the option schema leaves no tables behind, and its error says how to move them', async () => {
    const pool = await newPool(`${STATEMENTS.join(';')}; insert into kit_done values ('', '', '', 0)`);
    const database = postgres(pool, { schema: 'kvorum' });
    const error = (await database.createTables().catch((caught: unknown) => caught)) as Error;
    expect(error).toMatchObject({ code: 'ERR_CONFIG', details: { option: 'schema' } });
    await pool.query(/create schema .*;/u.exec(error.message)![0]);
    await database.createTables();
    expect((await database.query('select * from kit_done')).rowCount).toBe(1);
    expect((await pool.query(`${TABLES} and schemaname = 'public'`)).rows).toEqual([]);
    expect(() => postgres(pool, { schema: '' })).toThrow('schema must be the name of a schema');
  });

  const schemasOf = async (pool: pg.Pool): Promise<string[]> => [
    ...new Set((await pool.query<{ name: string }>(TABLES)).rows.map(({ name }) => name.split('.')[0]!)),
  ];

  test.each([
    ['an empty database', 'select 1', undefined, 'kvorum'],
    ['the tables of 0.10.0', STATEMENTS.slice(0, -1).join(';'), undefined, 'public'],
    ['the option schema', 'select 1', 'public', 'public'],
    ['an unusual schema', 'select 1', "Ann's", "Ann's"],
  ])('with %s, the start and the migration agree on one set of tables', async (_, setup, schema, expected) => {
    for (const isMigrated of [false, true]) {
      const pool = await newPool(setup, { max: 1 });
      const migrate = (): Promise<unknown> => pool.query(kitTableStatements('postgres', { schema }).join(';'));
      if (isMigrated) await migrate();
      await postgres(pool, { schema }).createTables();
      await migrate();
      expect(await schemasOf(pool)).toEqual([expected]);
      expect((await pool.query(TABLES)).rowCount).toBe(kitTables('postgres').length);
      expect((await pool.query('select current_schema()::text')).rows).toEqual([{ current_schema: 'public' }]);
    }
  });

  test.each(['created', 'migrated', 'moved'])('a table in kvorum is dropped only with cascade: %s', async (way) => {
    const tables = kitTables('postgres').map(({ name }) => name);
    const moves = tables.map((name) => `alter table ${name} set schema kvorum`);
    const pool = await newPool(way === 'moved' ? [...STATEMENTS, 'create schema kvorum', ...moves].join(';') : '');
    if (way === 'migrated') await pool.query(kitTableStatements('postgres').join(';'));
    else await postgres(pool).createTables();
    for (const name of tables) {
      await expect(pool.query(`drop table kvorum.${name}`)).rejects.toThrow('other objects depend on it');
    }
    await pool.query('alter table kvorum.kit_done add column later int not null default 0');
    await pool.query('drop table kvorum.kit_runs cascade');
    await postgres(pool).createTables();
    await expect(pool.query('drop table kvorum.kit_runs')).rejects.toThrow('other objects depend on it');
  });

  test('instances that start at once create one set of tables, even if they read from snapshots', async () => {
    const pool = await newPool('select 1', { options: '-c default_transaction_isolation=serializable' });
    await Promise.all(Array.from({ length: 8 }, () => postgres(pool).createTables()));
    expect(await schemasOf(pool)).toEqual(['kvorum']);
  });

  test('the start is refused if it cannot tell which tables are meant', async () => {
    const refused = { code: 'ERR_CONFIG', details: { option: 'schema' } };
    const twice = await newPool(`${STATEMENTS.join(';')}; ${kitTableStatements('postgres', { schema: 'kvorum' })[0]}`);
    await expect(postgres(twice).createTables()).rejects.toMatchObject(refused);
    await postgres(twice, { schema: 'public' }).createTables();
    const tenant = await newPool('create schema tenant', { options: '-c search_path=tenant' });
    await expect(postgres(tenant).createTables()).rejects.toMatchObject(refused);
    expect(await schemasOf(tenant)).toEqual([]);
  });

  test('the tables leave the schema kvorum only by the statements of the error', async () => {
    const pool = await newPool('select 1');
    await postgres(pool).createTables();
    const database = postgres(pool, { schema: 'public' });
    const error = (await database.createTables().catch((caught: unknown) => caught)) as Error;
    await pool.query(/create schema .*;/u.exec(error.message)![0]);
    await database.createTables();
    expect(await schemasOf(pool)).toEqual(['public']);
  });

  test('a user who may not create the schema kvorum does not start, and gets no tables in public', async () => {
    const admin = await newPool('create role builder login; grant create on schema public to builder');
    const url = Object.assign(new URL(admin.options.connectionString!), { username: 'builder' });
    const pool = new pg.Pool({ connectionString: url.href });
    onTestFinished(() => pool.end());
    await expect(postgres(pool).createTables()).rejects.toThrow('cannot create the tables of the kit in the schema');
    expect(await schemasOf(admin)).toEqual([]);
    await admin.query('create schema kvorum authorization builder');
    await postgres(pool).createTables();
    expect(await schemasOf(admin)).toEqual(['kvorum']);
  });

  test('the schema kvorum does not hide the tables of a program whose user has that name', async () => {
    const admin = await newPool('create role kvorum login superuser');
    const url = Object.assign(new URL(admin.options.connectionString!), { username: 'kvorum' });
    const pool = new pg.Pool({ connectionString: url.href });
    onTestFinished(() => pool.end());
    const createOrders = (): Promise<unknown> => pool.query('create table if not exists orders (id text)');
    await createOrders();
    await pool.query("insert into orders values ('paid')");
    const results = [
      await postgres(pool).createTables().catch(String),
      await pool.query(kitTableStatements('postgres').join(';')).catch(String),
    ];
    await createOrders();
    expect((await pool.query('select id from orders')).rows).toEqual([{ id: 'paid' }]);
    expect(results).toEqual(results.map(() => expect.stringContaining('option schema') as unknown));
    await postgres(pool, { schema: 'kvorum_kit' }).createTables();
    expect(await schemasOf(admin)).toEqual(['kvorum_kit']);
  });

  test('the last release never creates a second set of tables', needs(history(LAST_RELEASE.commit)), async () => {
    const released = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => released.remove());
    const old = await releasedKit(released);
    for (const first of ['old', 'new', 'neither']) {
      const pool = await newPool('select 1');
      const [startOld, startNew] = [() => old.postgres(pool).createTables(), () => postgres(pool).createTables()];
      if (first !== 'neither') await (first === 'old' ? startOld() : startNew());
      const [{ status }] = await Promise.allSettled([startOld(), startNew()]);
      await startNew();
      expect(await schemasOf(pool)).toEqual([status === 'fulfilled' ? 'public' : 'kvorum']);
      if (first !== 'neither') expect(status).toBe(first === 'old' ? 'fulfilled' : 'rejected');
      if (status === 'rejected') await old.postgres(pool, { schema: 'kvorum' }).createTables();
    }
  });
}

/** The database works in real time, and the cluster in virtual time. */
export async function runWithPools<T>(cluster: SimCluster, promise: Promise<T>, pools: readonly pg.Pool[]): Promise<T> {
  let isSettled = false;
  const mark = (): void => {
    isSettled = true;
  };
  promise.then(mark, mark);
  while (!isSettled) {
    await cluster.advance(1);
    // Virtual time must not outrun a query, whose time limit would end on a busy machine.
    await (pools.some((pool) => pool.idleCount < pool.totalCount) ? sleep(1) : turn());
  }
  return await promise;
}
