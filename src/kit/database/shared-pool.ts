/**
 * A shared pool lets an ORM write in the transactions of the kit. The kit begins and commits. It
 * lends its connection to one transaction of the ORM, whose own BEGIN and COMMIT do nothing. So the
 * kit sees each statement and the errors of the driver, as with `tx.query`.
 *
 * The async context only decides which `connect` gets the lent connection. It never routes a
 * statement: Prisma sends the calls of several requests in the context of the first.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { EventEmitter } from 'node:events';

import { invalidArgument, invalidOption, KvorumError } from '../../errors.ts';
import { hasEnded } from './open-transaction.ts';
import type { OrmSql } from './types.ts';

/** Client of Prisma; or of Drizzle, Knex, Kysely or TypeORM. */
export type Orm = { $transaction(...args: never[]): unknown } | { transaction(...args: never[]): unknown };

/** Type of the transactions of an ORM: of Prisma, Kysely, TypeORM, and of Drizzle and Knex. */
export type TransactionOf<O> = O extends { $transaction(work: (db: infer Db) => never): unknown }
  ? Db
  : O extends { transaction(): { execute(work: (db: infer Db) => never): unknown } }
    ? Db
    : O extends { readonly manager: infer Db }
      ? Db
      : O extends { transaction(work: (db: infer Db) => never): unknown }
        ? Db
        : unknown;

type Work = (db: unknown) => Promise<void>;

/** The calls of all ORMs that begin a transaction. Each ORM has one of them. */
interface OrmCalls {
  $transaction(work: Work, options: object): Promise<unknown>;
  transaction(work: Work): Promise<unknown>;
  transaction(): { execute(work: Work): Promise<unknown> };
}

/** First argument of `query` of `pg`. A cursor has `submit`. */
type PgQuery = string | { readonly text: string; readonly values?: unknown[]; readonly submit?: unknown };

const BEGIN = /^\s*(?:begin|start transaction)\s*;?\s*$/iu;
const END = /^\s*(commit|rollback)\s*;?\s*$/iu;
/** Prisma would end a transaction after 5 s in all. The kit limits the time between statements. */
const PRISMA_LIMITS = { timeout: 2 ** 31 - 1, maxWait: 2 ** 31 - 1 };

const loans = new AsyncLocalStorage<Loan | undefined>();
const originals = new WeakMap<object, object>();

/**
 * Returns the pool for both `postgres` and your ORM. Outside of a transaction of the kit, it works
 * like the given pool. Inside, it refuses calls, since they would not be part of the transaction.
 *
 * `start()` rejects with ERR_INVALID_ARGUMENT if the ORM has connections of its own. The loader of
 * a `cache` may use the ORM: it runs outside of the transaction that asks for the value.
 *
 * @example
 * const pool = sharedPool(new pg.Pool({ connectionString }));
 * const orm = drizzle(pool, { schema });
 * const shop = service('shop', { db: postgres(pool, { orm }) });
 * await shop.tx(async (tx) => void (await tx.db.insert(orders).values(order)));
 */
export function sharedPool<Pool extends { connect(...args: never[]): unknown }>(pool: Pool): Pool {
  if (typeof (pool as Pool | undefined)?.connect !== 'function') {
    throw invalidArgument('pool', 'sharedPool needs a pool of pg: sharedPool(new pg.Pool({ connectionString }))');
  }
  if (originals.has(pool)) return pool;
  const shared = new Proxy(pool, {
    get(_, name) {
      const member: unknown = Reflect.get(pool, name);
      // The other methods may be classes, such as `Client`.
      if (typeof member !== 'function' || (name !== 'query' && name !== 'connect')) return member;
      return (...args: unknown[]): unknown => {
        const loan = loans.getStore();
        if (loan?.pool !== shared || !loan.intercepts(args[0])) return Reflect.apply(member, pool, args);
        if (name === 'connect' && !loan.isTaken) return answer(args, Promise.resolve(loan.take()), () => undefined);
        const problem = 'the pool was called inside of a transaction, and would not be part of it: use `tx.db`';
        return answer(args, Promise.reject(invalidArgument('pool', problem)));
      };
    },
  });
  originals.set(shared, pool);
  return shared;
}

/** Calls a function that belongs to no transaction, also if a transaction waits for it. */
export function outsideOfLoan<T>(work: () => T | Promise<T>): T | Promise<T> {
  // The query of an ORM is sent when it is awaited, and in that context.
  return loans.getStore() === undefined ? work() : loans.run(undefined, async () => await work());
}

/** Returns the pool behind a shared pool, and any other pool itself. */
export function originalOf<Pool extends object>(pool: Pool): Pool {
  return (originals.get(pool) as Pool | undefined) ?? pool;
}

/** Throws ERR_INVALID_ARGUMENT unless the options of `postgres` have an ORM and a shared pool. */
export function checkOrm(orm: Orm, pool: object): void {
  const calls = orm as Partial<OrmCalls> | null;
  if (typeof (calls?.$transaction ?? calls?.transaction) !== 'function') {
    throw invalidOption('orm', 'must be a client of Drizzle, Kysely, Prisma or Knex, or a DataSource of TypeORM');
  }
  if (!originals.has(pool)) {
    throw invalidOption('orm', 'needs a shared pool: give sharedPool(new pg.Pool(…)) to both postgres and the ORM');
  }
}

/** Calls `work` with a transaction of the ORM, whose statements go to `sql`. */
export async function withOrm<T>(orm: Orm, pool: object, sql: OrmSql, work: (db: unknown) => Promise<T>): Promise<T> {
  const loan = new Loan(pool, sql, '$transaction' in orm);
  // The promise of the ORM does not tell: Knex resolves it at `rollback()`, while `work` goes on.
  let result = null as Promise<T> | null;
  try {
    await loans.run(loan, begin, orm, async (db) => {
      if (!loan.isTaken) throw new Error('it has connections of its own');
      loan.isWorking = true;
      result = work(db).finally(() => (loan.isWorking = false));
      await result;
    });
  } catch (error) {
    if (!loan.isTaken) throw notShared(error);
    await result;
    throw error;
  } finally {
    // Errors of `work` are thrown above and below.
    await result?.catch(() => undefined);
    loan.end();
  }
  if (result === null) throw notShared(new Error('it has not called the function'));
  return await result;
}

async function begin(orm: Orm, work: Work): Promise<void> {
  const calls = orm as OrmCalls;
  if ('$transaction' in orm) await calls.$transaction(work, PRISMA_LIMITS);
  else if ('selectFrom' in orm) await calls.transaction().execute(work);
  else await calls.transaction(work);
}

/** Loan is the connection of a transaction of the kit, as one transaction of the ORM sees it. */
class Loan {
  readonly pool: object;
  /** The ORM has got the connection. */
  isTaken = false;
  /** The function of the user runs. It must not end the transaction through the ORM. */
  isWorking = false;
  readonly #sql: OrmSql;
  readonly #isPrisma: boolean;
  #hasEnded = false;

  constructor(pool: object, sql: OrmSql, isPrisma: boolean) {
    this.pool = pool;
    this.#sql = sql;
    this.#isPrisma = isPrisma;
  }

  /** Whether a call of the pool in the async context of this loan comes from its transaction. */
  intercepts(query: unknown): boolean {
    if (this.#hasEnded) return false;
    // Prisma collects the reads of all requests in one tick, so a read of a model may be that of
    // another. The same holds for `$transaction([…])`, which is rarely judged for the wrong caller.
    const text = (query as { readonly text?: unknown } | undefined)?.text;
    return !(this.#isPrisma && typeof text === 'string' && text.startsWith('SELECT "'));
  }

  /** Returns what stands for a `PoolClient` of `pg`. */
  take(): object {
    this.isTaken = true;
    return Object.assign(new EventEmitter(), {
      query: (...args: [PgQuery, unknown]): unknown => {
        const query = typeof args[0] === 'string' ? { text: args[0] } : args[0];
        if (query.submit !== undefined)
          throw invalidArgument('query', 'tx.db has no cursors or streams: read in pages');
        const { text, values, ...config } = query;
        return answer(args, this.#query(text, Array.isArray(args[1]) ? args[1] : values, config));
      },
      release: () => undefined,
    });
  }

  end(): void {
    this.#hasEnded = true;
  }

  async #query(text: string, values: readonly unknown[] | undefined, config: object): Promise<unknown> {
    if (this.#hasEnded) throw hasEnded();
    const command = this.isWorking ? undefined : BEGIN.test(text) ? 'BEGIN' : END.exec(text)?.[1]?.toUpperCase();
    if (command === undefined) return await this.#sql.query(text, values, config);
    return { command, rows: [], fields: [], rowCount: null };
  }
}

/** Answers as `pg` does: to the callback if the call has one, otherwise with a promise. */
function answer(args: readonly unknown[], result: Promise<unknown>, ...more: unknown[]): unknown {
  const callback = args.at(-1) as (error: unknown, ...values: unknown[]) => void;
  if (typeof callback !== 'function') return result;
  return void result.then((value) => callback(undefined, value, ...more), callback);
}

function notShared(cause: unknown): KvorumError {
  const reason = cause instanceof Error ? cause.message.trim() : String(cause);
  return new KvorumError(
    'ERR_INVALID_ARGUMENT',
    `the ORM has not begun its transaction on the shared pool (${reason}): create it with the pool that postgres gets`,
    { cause, details: { option: 'orm' } },
  );
}
