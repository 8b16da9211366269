/**
 * Generates programs, runs each on a bare transaction and on the handle of `withFence`, and
 * compares all that the program can see: results, errors, and the rows afterwards.
 */
import { inspect } from 'node:util';
import { expect, vi } from 'vitest';

import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

/** `n` is a number that the program has not used before. */
export type Act<Db> = (db: Db, n: number) => unknown;

/** One connection, with its own empty table `book (n int primary key)`. */
export interface Side<Db> {
  readonly transaction: (work: (db: Db) => Promise<unknown>) => Promise<unknown>;
  /** Sends a text in the transaction of `db`. */
  readonly send: (db: Db, text: string) => unknown;
  readonly acts: Readonly<Record<string, Act<Db>>>;
  /** Runs after each transaction, and returns the rows of the table. */
  readonly after: (n: number) => unknown;
}

export const BOOK = 'create temp table book (n int primary key)';
export const OWN_ERROR = new Error('out of stock');
const PROGRAMS = 60;
const ENDS = ['return', 'return', 'throw', 'commit', 'commit and throw', 'rollback'] as const;

/** Connections and handles that a program has set up. A failed call retires its handle. */
const SET_UP = new WeakSet<object>();

/** `open` is called twice. It gets true for the side that uses `withFence`. */
export async function compareSides<Db>(open: (isFenced: boolean) => Side<Db> | Promise<Side<Db>>): Promise<void> {
  const [bare, fenced] = [await open(false), await open(true)];
  const succeeded = new Set<string>();
  for (let program = 0; program < PROGRAMS; program++) {
    const seed = TEST_SEED * PROGRAMS + program;
    const expected = await play(bare, seed, program * 100, succeeded);
    expect(await play(fenced, seed, program * 100, new Set()), `seed ${seed}`).toEqual(expected);
  }
  // Two equal mistakes of the test would pass too.
  const working = Object.keys(bare.acts).filter((name) => !name.startsWith('fails'));
  expect([...succeeded].toSorted()).toEqual(working.toSorted());
}

async function play<Db>(side: Side<Db>, seed: number, first: number, succeeded: Set<string>): Promise<string[]> {
  const random = new Random(seed).fork();
  const log: string[] = [];
  const note = (what: string, value: unknown): unknown => log.push(`${what}: ${JSON.stringify(value)}`);
  const end = random.pick(ENDS);
  let used: Db | undefined;
  const call = side.transaction(async (db) => {
    used = db;
    for (let at = random.between(1, 6); at > 0; at--) {
      const name = random.pick(Object.keys(side.acts));
      note(name, await side.acts[name]!(db, first + 10 * at));
      succeeded.add(name);
    }
    if (end !== 'return' && end !== 'throw') await side.send(db, end.split(' ')[0]!);
    if (end.endsWith('throw')) throw OWN_ERROR;
    return end;
  });
  note(end, await call.catch((error: Error) => (SET_UP.delete(used as object), inspect(error.message))));
  note('rows', await side.after(first));
  return log;
}

/** Acts that treat the connection as an object. `method` sends a text, as `send` does. */
export function objectActs<Db extends object>(method: string, send: Side<Db>['send']): Record<string, Act<Db>> {
  const methodsOf = (db: Db) => db as Record<string, (...args: unknown[]) => unknown>;
  return {
    'compares a method': (db) => new Set([methodsOf(db)[method], methodsOf(db)[method]]).size,
    async 'wraps a method'(db, n) {
      const original = methodsOf(db)[method]!;
      let calls = 0;
      methodsOf(db)[method] = (...args) => (calls++, original.apply(db, args));
      await send(db, `insert into book values (${n})`);
      methodsOf(db)[method] = original;
      await send(db, 'select 1');
      return calls;
    },
    async 'spies on a method'(db, n) {
      using spy = vi.spyOn(methodsOf(db), method);
      await send(db, `insert into book values (${n})`);
      return spy.mock.calls.length;
    },
    'notes a value on it': (db) => (
      Reflect.set(db, 'uses', Number(Reflect.get(db, 'uses') ?? 0) + 1),
      Reflect.get(db, 'uses') as number
    ),
    'sets it up once': (db) => SET_UP.has(db) || void SET_UP.add(db),
  };
}

interface SqliteLike {
  exec(text: string): unknown;
  prepare(text: string): {
    run(...values: unknown[]): unknown;
    all(...values: unknown[]): unknown[];
    iterate(...values: unknown[]): Iterable<unknown>;
  };
}

/** A side on either driver of SQLite. `fenced` is null for the bare side. */
export function sqliteSide<Db extends SqliteLike>(
  db: Db,
  fenced: Side<Db>['transaction'] | null,
  isOpen: () => boolean,
): Side<Db> {
  db.exec(BOOK);
  const send = (own: Db, text: string): void => void own.exec(text);
  let kept: ReturnType<SqliteLike['prepare']> | undefined;
  const bare: Side<Db>['transaction'] = async (work) => {
    db.exec('begin');
    try {
      const result = await work(db);
      if (isOpen()) db.exec('commit');
      return result;
    } finally {
      if (isOpen()) db.exec('rollback');
    }
  };
  return {
    transaction: fenced ?? bare,
    send,
    acts: {
      ...objectActs('exec', send),
      writes: (own, n) => own.prepare('insert into book values (?)').run(n),
      'keeps a statement': (own, n) => (kept ??= own.prepare('insert into book values (?)')).run(n),
      iterates: (own) => [...own.prepare('select n from book').iterate()],
      'has its class': (own) => [own instanceof db.constructor, own.constructor.name],
      'returns to a savepoint': (own, n) => send(own, `savepoint a; insert into book values (${n}); rollback to a`),
      fails: (own) => own.prepare('select * from missing'),
    },
    after: (n) => [kept?.run(n), db.prepare('select n from book').all()],
  };
}
