import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { sqlite } from '../../../src/kit/index.ts';
import type { Database, Sql } from '../../../src/kit/index.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { shardOwner } from '../shard-owner.ts';

const open: DatabaseSync[] = [];

afterEach(() => {
  for (const connection of open.splice(0)) connection.close();
});

function connect(file = ':memory:'): DatabaseSync {
  const connection = new DatabaseSync(file);
  open.push(connection);
  return connection;
}

function temporaryFile(): string {
  return path.join(testDirectory(), 'orders.db');
}

/** Time that the test advances. */
function virtualEnvironment(time: VirtualTime) {
  return {
    now: () => time.now,
    random: () => 0.5,
    after: (delayMs: number, task: () => void) => time.schedule(delayMs, task),
  };
}

/** Stops the clock by which a group of transactions ends after 20 ms. Timers stay real. */
function stopClock(): void {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now());
  onTestFinished(() => clock.mockRestore());
}

async function withItems(connection = connect()): Promise<Database> {
  const db = sqlite(connection);
  await db.createTables();
  await db.query('create table if not exists item (id text primary key, count int, data text)');
  return db;
}

const invalid = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }) as unknown;

test('parameters are numbered as in PostgreSQL, and values are converted as pg does', async () => {
  const db = await withItems();
  const values = ['a', 7, { state: 'paid' }];
  expect(await db.query('insert into item values ($1, $2, $3)', values)).toEqual({ rows: [], rowCount: 1 });
  const { rows, rowCount } = await db.query(
    "select $2 as later, $1 as first, $2 || $1 as both, '$9 ? ;' as quoted, $3 as none -- ? $4 ;\n",
    ['x', new Date(0), undefined],
  );
  const later = '1970-01-01T00:00:00.000Z';
  expect(rows).toEqual([{ later, first: 'x', both: `${later}x`, quoted: '$9 ? ;', none: null }]);
  expect(rowCount).toBe(1);
  const changed = await db.query('update item set count = count + $1 where id = $2 returning count, data', [true, 'a']);
  expect(changed).toEqual({ rows: [{ count: 8, data: '{"state":"paid"}' }], rowCount: 1 });
});

test('a statement with ? or with too few values is refused', async () => {
  const db = await withItems();
  await expect(db.query('select ?', [1])).rejects.toEqual(invalid);
  await expect(db.query('select $1, $2', [1])).rejects.toThrow('has 2 parameters, but 1 values');
  await expect(db.query('select $1; select 2', [1])).rejects.toEqual(invalid);
  await expect(db.query('select $1', [() => 1])).rejects.toEqual(invalid);
  await db.query("insert into item (id) values ('a;b'); insert into item (id) values ('c') ; -- two");
  expect((await db.query('select id from item')).rowCount).toBe(2);
});

test('transactions run one after the other, and an error rolls back', async () => {
  const db = await withItems();
  await db.query("insert into item values ('a', 0, null)");
  const add = async (sql: Sql): Promise<void> => {
    const { rows } = await sql.query<{ count: number }>('select count from item');
    await turn();
    await sql.query('update item set count = $1', [rows[0]!.count + 1]);
  };
  const failing = db.transaction(async (sql) => {
    await add(sql);
    throw new Error('stop');
  });
  await Promise.all([expect(failing).rejects.toThrow('stop'), ...Array.from({ length: 5 }, () => db.transaction(add))]);
  expect((await db.query('select count from item')).rows).toEqual([{ count: 5 }]);
});

test('a transaction includes statements that were not awaited, and refuses later ones', async () => {
  const db = await withItems();
  let late: Sql | undefined;
  await db.transaction((sql) => {
    late = sql;
    void sql.query("insert into item (id) values ('a')");
    return Promise.resolve();
  });
  expect((await db.query('select id from item')).rowCount).toBe(1);
  await expect(late!.query("insert into item (id) values ('b')")).rejects.toMatchObject({ code: 'ERR_CLOSED' });
});

test('a transaction with a failed statement is rolled back, whoever looks at the error', async () => {
  const db = await withItems();
  const insert = (sql: Sql, id: string): Promise<unknown> => sql.query('insert into item (id) values ($1)', [id]);
  const careless = db.transaction(async (sql) => {
    await insert(sql, 'a');
    void insert(sql, 'a');
    await turn();
    await insert(sql, 'b');
  });
  await expect(careless).rejects.toThrow('so it can only be rolled back: UNIQUE constraint failed');
  const ending = db.transaction(async (sql) => {
    await insert(sql, 'c');
    void sql.query('commit');
  });
  await expect(ending).rejects.toEqual(invalid);
  const lost: Promise<unknown>[] = [];
  const forgetful = db.transaction(async (sql) => {
    await insert(sql, 'd');
    const audit = async (): Promise<void> => void (await insert(sql, 'd'));
    // As with a handler of unhandled rejections.
    lost.push(audit().catch((error: unknown) => error));
  });
  await expect(forgetful).rejects.toThrow('UNIQUE');
  expect(await Promise.all(lost)).toEqual([expect.objectContaining({ errcode: 1555 })]);
  expect((await db.query('select id from item')).rows).toEqual([]);
});

test('a transaction continues after a failed statement at a savepoint, as on PostgreSQL', async () => {
  const db = await withItems();
  await db.transaction(async (sql) => {
    const insert = (): Promise<unknown> => sql.query("insert into item (id) values ('a')");
    await insert();
    await sql.query('savepoint before');
    await expect(insert()).rejects.toThrow('UNIQUE');
    await expect(sql.query('savepoint later')).rejects.toThrow('an earlier statement of the transaction has failed');
    await sql.query('rollback to savepoint before');
    await sql.query("insert into item (id) values ('b')");
  });
  expect((await db.query('select id from item')).rows).toEqual([{ id: 'a' }, { id: 'b' }]);
});

test('a transaction includes all statements of functions that were not awaited', async () => {
  const db = await withItems();
  await db.transaction(async (sql) => {
    const add = async (id: string): Promise<void> => {
      await sql.query('insert into item values ($1, 0, null)', [id]);
      for (let i = 0; i < 5; i++) await sql.query('update item set count = count + 1 where id = $1', [id]);
    };
    for (const id of ['a', 'b', 'c']) void add(id);
  });
  const { rows } = await db.query('select id, count from item');
  expect(rows).toEqual(['a', 'b', 'c'].map((id) => ({ id, count: 5 })));
});

test('a transaction cannot be ended by its function or contain another one', async () => {
  const db = await withItems();
  const insert = "insert into item (id) values ('a;b')";
  const texts = ['commit', ' ROLLBACK', 'begin immediate', 'end;', '/* done */ commit', '-- done\n;end'];
  for (const text of [...texts, `${insert}; commit`, `${insert}; /* ; */ rollback; begin`]) {
    await expect(
      db.transaction((sql) => sql.query(text)),
      text,
    ).rejects.toEqual(invalid);
  }
  await expect(db.transaction(() => db.transaction((sql) => sql.query('select 1')))).rejects.toEqual(invalid);
  await expect(db.transaction(() => db.query('select 1'))).rejects.toEqual(invalid);
  await db.transaction(async (sql) => {
    await sql.query('savepoint before');
    await sql.query("insert into item (id) values ('a')");
    await sql.query('rollback to before');
  });
  expect((await db.query('select id from item')).rowCount).toBe(0);
  // A call that was started inside, but runs after the end, is a new transaction.
  let later: Promise<unknown> | undefined;
  await db.transaction(() => {
    later = turn().then(() => db.query('select 1'));
    return Promise.resolve();
  });
  await later;
});

test('a transaction waits while another process writes, and the event loop continues', async () => {
  const file = temporaryFile();
  const other = connect(file);
  const db = await withItems(connect(file));
  other.exec("begin immediate; insert into item values ('a', 1, null)");
  let isDone = false;
  const writing = db
    .transaction((sql) => sql.query('update item set count = count + 1 returning count'))
    .finally(() => {
      isDone = true;
    });
  for (let i = 0; i < 10; i++) await turn();
  expect(isDone).toBe(false);
  other.exec('commit');
  expect((await writing).rows).toEqual([{ count: 2 }]);
});

test('other processes can lock the database between transactions that follow each other', async () => {
  const time = new VirtualTime();
  const connection = connect();
  const db = sqlite(connection, { environment: virtualEnvironment(time) });
  await time.settle(db.createTables());
  const exec = connection.exec.bind(connection);
  let freeSince = time.now;
  let pauses = 0;
  vi.spyOn(connection, 'exec').mockImplementation((text) => {
    if (text === 'commit') freeSince = time.now;
    if (text === 'begin immediate' && time.now - freeSince >= 2) pauses++;
    exec(text);
  });
  for (let i = 0; i < 100; i++) {
    await time.settle(db.transaction(() => new Promise<void>((resolve) => time.schedule(3, resolve))));
  }
  // 300 ms of transactions, with a pause after each 102 ms.
  expect(pauses).toBe(2);
});

test('a database that stays locked fails after 30 s, as unavailable', async () => {
  const time = new VirtualTime();
  const file = temporaryFile();
  const db = sqlite(connect(file), { environment: virtualEnvironment(time) });
  await time.settle(db.createTables());
  connect(file).exec('begin immediate');
  const error = await time.settle(
    db.transaction((sql) => sql.query('select 1')).catch((reason: unknown) => reason),
    60_000,
  );
  expect(error).toMatchObject({ message: expect.stringContaining('locked') as unknown });
  expect(db.isUnavailable(error)).toBe(true);
  expect(db.isUnavailable(new Error('other'))).toBe(false);
  expect(time.now).toBeGreaterThan(30_000);
});

test('a file that another process has locked opens, and its commits wait for the disk', async () => {
  const time = new VirtualTime();
  const file = temporaryFile();
  const [own, other] = [connect(file), connect(file)];
  other.exec('begin exclusive');
  const db = sqlite(own, { environment: virtualEnvironment(time) });
  time.schedule(100, () => other.exec('commit'));
  expect((await time.settle(db.query('pragma synchronous'))).rows).toEqual([{ synchronous: 2 }]);
});

test('a transaction whose function never ends is rolled back after 5 s', async () => {
  const time = new VirtualTime();
  const db = sqlite(connect(), { environment: virtualEnvironment(time) });
  await time.settle(db.createTables());
  const hanging = db.transaction(async (sql) => {
    await new Promise<void>((resolve) => time.schedule(4000, resolve));
    await sql.query("insert into kit_done (service, key, at) values ('a', 'b', 0)");
    await new Promise<void>(() => undefined);
  });
  const next = db.transaction((sql) => sql.query('select key from kit_done'));
  await expect(time.settle(hanging)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
  expect(time.now).toBe(9000);
  expect((await time.settle(next)).rowCount).toBe(0);
});

test('a transaction that waits for another one fails with the reason, and the other one is committed', async () => {
  const time = new VirtualTime();
  const db = sqlite(connect(), { environment: virtualEnvironment(time) });
  await time.settle(db.createTables());
  const first = db.transaction((sql) => sql.query("insert into kit_done (service, key, at) values ('a', 'b', 0)"));
  const waiting = db.transaction(() => first);
  await expect(time.settle(waiting)).rejects.toThrow('await no other transaction');
  await time.settle(first);
  expect((await time.settle(db.query('select key from kit_done'))).rowCount).toBe(1);
});

test('a claim excludes the earlier owner of the shard', async () => {
  const db = await withItems();
  const [paused, next] = [shardOwner({ number: 3, token: 8 }), shardOwner({ number: 3, token: 9 })];
  const write = (shard: typeof paused): Promise<unknown> =>
    db.transaction((sql) => sql.query('insert into item (id) values ($1)', [shard.token]), { shard });
  await db.claim(paused);
  await write(paused);
  await db.claim(next);
  await expect(write(paused)).rejects.toMatchObject({ code: 'ERR_SHARD_LOST' });
  await write(next);
  expect((await db.query('select id from item')).rows).toEqual([{ id: '8' }, { id: '9' }]);
});

test('waiting transactions share a commit, and a failed one leaves no trace', async () => {
  stopClock();
  const connection = connect();
  const db = await withItems(connection);
  const commits = vi.spyOn(connection, 'exec');
  const results = await Promise.allSettled(
    Array.from({ length: 50 }, (_, i) =>
      db.transaction(async (sql) => {
        await sql.query('insert into item (id) values ($1)', [`item-${i}`]);
        if (i % 10 === 3) throw new Error('no');
        return i;
      }),
    ),
  );
  expect(results.filter(({ status }) => status === 'rejected')).toHaveLength(5);
  expect((await db.query('select id from item')).rows).toHaveLength(45);
  expect(commits.mock.calls.filter(([text]) => text === 'commit').length).toBeLessThan(10);
});

test('callers that repeat a transaction share each commit', async () => {
  stopClock();
  const connection = connect();
  const db = await withItems(connection);
  const exec = vi.spyOn(connection, 'exec');
  const repeat = async (caller: number): Promise<void> => {
    for (let i = 0; i < 5; i++) {
      await db.transaction((sql) => sql.query('insert into item (id) values ($1)', [`${caller}-${i}`]));
    }
  };
  await Promise.all(Array.from({ length: 20 }, (_, caller) => repeat(caller)));
  expect(exec.mock.calls.filter(([text]) => text === 'commit')).toHaveLength(5);
});

test('if the shared commit fails, all its transactions fail, also those that an earlier one has refused', async () => {
  const connection = connect();
  const db = await withItems(connection);
  const exec = connection.exec.bind(connection);
  vi.spyOn(connection, 'exec').mockImplementation((text) => {
    if (text === 'commit') throw new Error('the disk is full');
    exec(text);
  });
  const insert = (): Promise<unknown> => db.transaction((sql) => sql.query("insert into item (id) values ('a')"));
  const results = await Promise.allSettled([insert(), insert()]);
  const failed = { status: 'rejected', reason: expect.objectContaining({ message: 'the disk is full' }) as unknown };
  expect(results).toEqual([failed, failed]);
  vi.restoreAllMocks();
  expect((await db.query('select id from item')).rows).toEqual([]);
  await insert();
});

test('a transaction fails if the connection is closed before its commit', async () => {
  const connection = new DatabaseSync(':memory:');
  const db = await withItems(connection);
  const writing = db.transaction(async (sql) => {
    await sql.query("insert into item (id) values ('a')");
    connection.close();
  });
  await expect(writing).rejects.toThrow('not open');
  // An error of the commit itself must not end the process.
  await turn();
});

test('a transaction that ends the shared one fails alone', async () => {
  const db = await withItems();
  await db.query("insert into item (id) values ('taken')");
  const insert = (text: string): Promise<unknown> => db.transaction((sql) => sql.query(text));
  const results = await Promise.allSettled([
    insert("insert into item (id) values ('a')"),
    insert("insert or rollback into item (id) values ('taken')"),
    insert("insert into item (id) values ('b')"),
  ]);
  expect(results.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled']);
  expect(results[1]).toMatchObject({ reason: { message: expect.stringContaining('UNIQUE') as unknown } });
  const { rows } = await db.query<{ id: string }>('select id from item order by id');
  expect(rows.map(({ id }) => id)).toEqual(['a', 'b', 'taken']);
  const refusing = db.transaction(async (sql) => {
    await sql.query("insert or rollback into item (id) values ('taken')").catch(() => undefined);
    throw new Error('taken');
  });
  await expect(refusing).rejects.toThrow(/^taken$/u);
});

test('a transaction may create a trigger, whose text has the word end', async () => {
  const db = await withItems();
  await db.transaction((sql) =>
    sql.query(`create trigger twice after insert on item when new.count = 1
  begin update item set count = 2 where id = new.id; select 1; end; insert into item values ('a', 1, null)`),
  );
  expect((await db.query('select count from item')).rows).toEqual([{ count: 2 }]);
});

test('a transaction that another user of the connection has committed is not repeated', async () => {
  stopClock();
  const connection = connect();
  const db = await withItems(connection);
  const calls: string[] = [];
  const insert = (id: string, work = (): void => undefined): Promise<unknown> =>
    db.transaction(async (sql) => {
      calls.push(id);
      await sql.query('insert into item (id) values ($1)', [id]);
      work();
    });
  const results = await Promise.allSettled([insert('a'), insert('b', () => connection.exec('commit'))]);
  const failed = { status: 'rejected', reason: expect.objectContaining({ outcome: 'unknown' }) as unknown };
  expect(results).toEqual([failed, failed]);
  expect(calls).toEqual(['a', 'b']);
  await insert('c');
  expect((await db.query('select id from item')).rowCount).toBe(3);
});

test('a violated deferred constraint fails its own transaction only', async () => {
  const db = await withItems();
  await db.query('create table part (item text references item (id) deferrable initially deferred)');
  const insert = (text: string): Promise<unknown> => db.transaction((sql) => sql.query(text));
  const results = await Promise.allSettled([
    insert("insert into item (id) values ('a')"),
    insert("insert into part values ('missing')"),
    insert("insert into item (id) values ('b')"),
  ]);
  expect(results.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled']);
  expect((await db.query('select id from item')).rows).toEqual([{ id: 'a' }, { id: 'b' }]);
});
