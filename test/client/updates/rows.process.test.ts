/** Entities in a real PostgreSQL, beside other writers. */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import postgres from 'postgres';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import {
  FENCE_SQL,
  KvorumError,
  type Entities,
  type EntityOptions,
  type ShardInstance,
} from '../../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { needs } from '../../support/needs.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { ListHistory } from '../generated/list-history.ts';

const LOAD = 'select items from lists where id = $1';
const SAVE = 'insert into lists values ($1, $2) on conflict (id) do update set items = $2';
const APPEND =
  'insert into lists values ($1, $2) on conflict (id) do update set items = lists.items || $2 returning items';

type Lists = EntityOptions<number[]>;

describe('entities in PostgreSQL', needs('postgres'), () => {
  const dataDir = suiteDirectory();
  let node: EmbeddedNode;
  let server: PostgresServer;
  let pool: pg.Pool;
  let spaces = 0;

  beforeAll(async () => {
    [node, server] = await Promise.all([startNode({ dataDir }), PostgresServer.start()]);
    pool = new pg.Pool({ connectionString: server.url });
  });
  afterAll(async () => {
    await Promise.all([node.close(), pool.end()]);
    await server.stop();
  });
  beforeEach(async () => {
    await pool.query(`drop schema public cascade; create schema public; ${FENCE_SQL.table};
      create table lists (id int primary key, items int[])`);
    await node.client().shards(`space-${++spaces}`).create({ shards: 16, stabilizationTime: 1, maxMovingRatio: 1 });
  });

  async function join(): Promise<ShardInstance> {
    const client = node.client();
    onTestFinished(() => client.close());
    const instance = await client.shards(`space-${spaces}`).join();
    await expect.poll(() => instance.owned.length).toBeGreaterThan(0);
    return instance;
  }

  const tableIn = (db: object, save = SAVE): Lists => ({
    db,
    load: async (connection: pg.PoolClient, id) =>
      (await connection.query<{ items: number[] }>(LOAD, [id])).rows[0]?.items,
    save: (connection: pg.PoolClient, id, items) => connection.query(save, [id, items]),
  });

  function tableOfPostgresJs(): Lists {
    const db = postgres(server.url);
    onTestFinished(() => db.end());
    return {
      db,
      load: async (sql: postgres.Sql, id) => (await sql.unsafe<{ items: number[] }[]>(LOAD, [id]))[0]?.items,
      save: (sql: postgres.Sql, id, items) => sql.unsafe(SAVE, [id, items]),
    };
  }

  /** Returns a pool whose connections sometimes break in a commit, which takes effect later. */
  function withLateCommits(random: Random, chance = (): number => 0.04): object {
    return {
      async connect() {
        const connection = await pool.connect();
        let late: Promise<unknown> | null = null;
        return {
          query(text: string, values?: unknown[]): Promise<unknown> {
            if (text === 'commit' && random.chance(chance()))
              late = sleep(random.float() * 200).then(() => connection.query(text));
            return late === null
              ? connection.query(text, values)
              : Promise.reject(new Error('the connection has broken'));
          },
          release: () => void Promise.resolve(late).finally(() => connection.release()),
        };
      },
    };
  }

  /** Appends in a transaction that keeps its row locked for a while. */
  async function append(key: string, id: number, lockMs = 0): Promise<number[]> {
    const connection = await pool.connect();
    try {
      await connection.query('begin');
      const { rows } = await connection.query<{ items: number[] }>(APPEND, [key, [id]]);
      await sleep(lockMs);
      await connection.query('commit');
      return rows[0]!.items;
    } finally {
      connection.release();
    }
  }

  const stored = async (key: string): Promise<number[]> =>
    (await pool.query<{ items: number[] }>(LOAD, [key])).rows[0]!.items;

  test(`generated histories lose no change, and read nothing stale (seed ${TEST_SEED})`, async () => {
    const random = new Random(TEST_SEED).fork();
    const history = new ListHistory();
    const tables = [tableIn(withLateCommits(random.fork())), tableOfPostgresJs()];
    const open = async (table: Lists): Promise<{ instance: ShardInstance; lists: Entities<number[]> }> => {
      const instance = await join();
      return { instance, lists: instance.entities(table) };
    };
    const programs = [await open(tables[0]!), await open(tables[1]!)];
    const calls: Promise<unknown>[] = [];
    let updates = 0;
    const call = (key: string, way: 'add' | 'throw' | 'get'): void => {
      // Both spellings name one row, but each has its own owner and cache.
      const id = random.pick([key, key, `0${key}`]);
      for (const { lists } of programs) {
        const result = history.record({ key, way }, (change) =>
          way === 'get' ? lists.get(id) : lists.update(id, change).then((list) => (updates++, list)),
        );
        calls.push(result);
      }
    };
    const write = (key: string): unknown =>
      calls.push(history.record({ key, way: 'add' }, (_, id) => append(key, id, random.float() * 10)));
    for (let round = 0; round < 3; round++) {
      // Entities only read row 3, so its cached value has time to grow old.
      for (let left = 80; left > 0; left--) {
        const key = random.pick(['1', '2', '3']);
        if (random.chance(0.3)) write(key);
        else call(key, key === '3' ? 'get' : random.pick(['add', 'add', 'throw', 'get'] as const));
        await sleep(random.pick([0, 2, 50]));
      }
      if (round === 0) for (const shard of random.pick(programs).instance.owned) shard.release();
      if (round === 1) {
        const at = random.pick([0, 1]);
        calls.push(programs[at]!.instance.close().then(() => null));
        programs[at] = await open(tables[at]!);
      }
    }
    const errors = await Promise.all(calls);
    const isExpected = (error: unknown): boolean =>
      error === null || error instanceof RangeError || KvorumError.is(error);
    // A commit of a call that changes nothing may break too.
    expect(errors.filter((error) => !isExpected(error) && !/has broken/u.test(String(error)))).toEqual([]);
    await expect.poll(() => pool.idleCount).toBe(pool.totalCount);
    for (const key of ['1', '2', '3']) expect([...history.faults(key, await stored(key))]).toEqual([]);
    expect(updates).toBeGreaterThan(10);
  });

  test.for([
    { row: 'an updated row', first: [1], save: SAVE },
    { row: 'a new row, for an upsert', first: null, save: SAVE },
    { row: 'a new row, for a plain insert', first: null, save: null },
  ])('the change runs again if another writer comes between load and save of $row', async ({ first, save }) => {
    if (first !== null) await pool.query(SAVE, [1, first]);
    let loads = 0;
    const lists = (await join()).entities<number[]>({
      db: pool,
      async load(connection: pg.PoolClient, id) {
        const { rows } = await connection.query<{ items: number[] }>(LOAD, [id]);
        if (++loads === 1) await append(id, 2);
        return rows[0]?.items;
      },
      save: (connection: pg.PoolClient, id, items) =>
        connection.query(save ?? (loads === 1 ? 'insert into lists values ($1, $2)' : SAVE), [id, items]),
    });
    const expected = [...(first ?? []), 2, 3];
    expect([await lists.update('1', (list) => [...(list ?? []), 3]), await stored('1')]).toEqual([expected, expected]);
  });

  test('a unique violation of another row fails its change', async () => {
    await pool.query('create unique index on lists (items); insert into lists values (2, array[7])');
    await expect((await join()).entities(tableIn(pool)).update('1', () => [7])).rejects.toMatchObject({
      code: '23505',
    });
  });

  test.for([
    { standard: 'read committed', used: 'repeatable read' },
    { standard: 'serializable', used: 'serializable' },
  ])('an update has the level $used if the default is $standard', async ({ standard, used }) => {
    const options = `-c default_transaction_isolation=${standard.replace(' ', '\\ ')}`;
    const db = new pg.Pool({ connectionString: server.url, options });
    onTestFinished(() => db.end());
    const load = async (connection: pg.PoolClient): Promise<unknown> =>
      (await connection.query('show transaction_isolation')).rows[0];
    const levels = (await join()).entities({ db, load, save: () => null });
    expect(await levels.update('1', (level) => level as object)).toEqual({ transaction_isolation: used });
  });

  test.for(['pg', 'postgres'])('on %s, an update to the fallback of load creates the row once', async (driver) => {
    const table = (driver === 'pg' ? tableIn(pool) : tableOfPostgresJs()) as Extract<Lists, { db: object }>;
    const save = vi.spyOn(table, 'save');
    const load = async (connection: unknown, id: string): Promise<number[]> =>
      (await table.load(connection, id)) ?? [0];
    const lists = (await join()).entities({ ...table, load });
    for (let left = 2; left > 0; left--) await lists.update('1', () => [0]);
    expect([await stored('1'), save.mock.calls.length]).toEqual([[0], 1]);
  });

  test('a row that load reads with forEach of postgres.js is no fallback', async () => {
    const table = tableOfPostgresJs() as Extract<Lists, { db: object }>;
    await pool.query(SAVE, ['1', [0]]);
    const save = vi.spyOn(table, 'save');
    const load = async (sql: postgres.Sql, id: string): Promise<number[]> => {
      const items: number[] = [];
      await sql.unsafe<{ items: number[] }[]>(LOAD, [id]).forEach((row) => items.push(...row.items));
      return items;
    };
    await (await join()).entities({ ...table, load }).update('1', () => [0]);
    expect(save).not.toHaveBeenCalled();
  });

  test('a row that load inserts into another table does not hide its fallback', async () => {
    await pool.query('create table reads (id text)');
    const table = tableOfPostgresJs() as Extract<Lists, { db: object }>;
    const load = async (sql: postgres.Sql, id: string): Promise<number[]> => {
      await sql.unsafe('insert into reads values ($1)', [id]);
      return (await table.load(sql, id)) ?? [0];
    };
    await (await join()).entities({ ...table, load }).update('1', () => [0]);
    expect(await stored('1')).toEqual([0]);
  });

  test('with soleWriter, a save that locks a row and counts does not overbook', async () => {
    await pool.query('create table courses (seats int); insert into courses values (3)');
    const bookings = (await join()).entities<number[]>({
      ...tableIn(pool),
      soleWriter: true,
      async save(connection: pg.PoolClient, id, items) {
        const { rows } = await connection.query<{ seats: number }>('select seats from courses for update');
        if ((await connection.query('select from lists')).rowCount! >= rows[0]!.seats) throw new Error('full');
        await connection.query(SAVE, [id, items]);
      },
    });
    await Promise.allSettled(Array.from({ length: 20 }, (_, id) => bookings.update(`${id}`, () => [])));
    expect((await pool.query('select from lists')).rowCount).toBe(3);
  });

  test('a row that all saves change causes conflicts and one warning, unless with soleWriter', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
    onTestFinished(() => warn.mockRestore());
    const warnings = (): unknown[] => warn.mock.calls.filter(([text]) => String(text).includes('conflicts'));
    await pool.query('create table totals (n int); insert into totals values (0)');
    const instance = await join();
    const savesOf = async (soleWriter: boolean): Promise<number> => {
      let saves = 0;
      const add = 'update totals set n = n + 1';
      const save = async (connection: pg.PoolClient): Promise<unknown> => {
        if (++saves <= 6) await pool.query(add);
        return await connection.query(add);
      };
      await instance.entities<number[]>({ ...tableIn(pool), soleWriter, save }).update('1', () => []);
      return saves;
    };
    expect([await savesOf(true), warnings()]).toEqual([1, []]);
    expect([await savesOf(false), await savesOf(false)]).toEqual([7, 7]);
    expect(warnings()).toEqual([[expect.stringContaining('soleWriter: true'), 'KvorumWarning']]);
  });

  test('a sole writer needs three round trips of pg for an update', async () => {
    const db = new pg.Pool({ connectionString: server.url, max: 1 });
    onTestFinished(() => db.end());
    const lists = (await join()).entities({ ...tableIn(db), soleWriter: true });
    await lists.update('1', () => [1]);
    const connection = await db.connect();
    const query = vi.spyOn(connection, 'query');
    connection.release();
    await lists.update('1', () => [2]);
    expect(query).toHaveBeenCalledTimes(3);
  });

  test.for(['pg', 'postgres'])(
    'on %s, a newer claim refuses a sole writer, whatever its space is called',
    async (driver) => {
      const client = node.client().scoped(String.raw`o'neil\$2/`);
      onTestFinished(() => client.close());
      const instance = await client.shards(driver).join({ shards: 16 });
      await expect.poll(() => instance.owned).toHaveLength(16);
      const lists = instance.entities({ ...(driver === 'pg' ? tableIn(pool) : tableOfPostgresJs()), soleWriter: true });
      await lists.update('1', () => [1]);
      await pool.query('update kvorum_fence set token = token + 1');
      await expect(lists.update('1', () => [2])).rejects.toMatchObject({ code: 'ERR_SHARD_LOST' });
      expect(await stored('1')).toEqual([1]);
    },
  );

  test('a sole writer reads no old value after a commit that has broken and takes effect later', async () => {
    let chance = 0;
    const db = withLateCommits(new Random(TEST_SEED), () => chance);
    const lists = (await join()).entities({ ...tableIn(db), soleWriter: true });
    await lists.update('1', () => [1]);
    await expect(lists.update('1', () => ((chance = 1), [2]))).rejects.toMatchObject({ outcome: 'unknown' });
    chance = 0;
    // Reads fail until the shard is claimed again.
    expect(await vi.waitFor(() => lists.get('1'), { timeout: 30_000, interval: 5 })).toEqual([2]);
  });

  test('a sole writer answers a read from memory while its database is away', async () => {
    await pool.query(SAVE, [1, [7]]);
    const db = new pg.Pool({ connectionString: server.url });
    const lists = (await join()).entities({ ...tableIn(db), soleWriter: true });
    await lists.get('1');
    await db.end();
    const readAt = performance.now();
    await expect
      .poll(async () => [await lists.get('1'), performance.now() - readAt > 1100], { timeout: 5000 })
      .toEqual([[7], true]);
  });

  test('a change of one column leaves dates, times and bytes as they are, in any time zone', async () => {
    vi.stubEnv('TZ', 'Europe/Berlin');
    onTestFinished(() => void vi.unstubAllEnvs());
    await pool.query(`create table bills (due date, sent timestamp, seal bytea, views int);
      insert into bills values ('2027-03-10', '2027-03-01 12:00', 'ok', 0)`);
    const bills = (await join()).entities<Record<string, unknown>>({
      db: pool,
      load: async (connection: pg.PoolClient) =>
        (await connection.query<Record<string, unknown>>('select * from bills')).rows[0],
      save: (connection: pg.PoolClient, _, bill) =>
        connection.query('update bills set due = $1, sent = $2, seal = $3, views = $4', Object.values(bill!)),
    });
    await bills.update('1', (bill) => ({ ...bill, views: 1 }));
    expect((await pool.query('select bills::text from bills')).rows).toEqual([
      { bills: String.raw`(2027-03-10,"2027-03-01 12:00:00","\\x6f6b",1)` },
    ]);
  });
});
