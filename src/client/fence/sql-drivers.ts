/** The drivers that a fence knows, and what each tells about its transaction. */

/** A connection of `better-sqlite3`, `node:sqlite` or `bun:sqlite`. */
export interface SqliteDatabase {
  prepare(text: string): { all(...values: unknown[]): unknown[] };
}

/** PostgreSQL by `pg` or `postgres`. For another driver, pass an object with a function `query`. */
export type PostgresDatabase =
  | { query(text: string, values: unknown[]): PromiseLike<readonly unknown[] | { readonly rows: readonly unknown[] }> }
  | { unsafe(text: string, values: never[]): PromiseLike<readonly unknown[]> };

export function hasMethod(db: unknown, name: string): boolean {
  return typeof (db as Record<string, unknown> | null)?.[name] === 'function';
}

export function isSqlite(db: object): db is SqliteDatabase {
  // A transaction of `postgres` has a `prepare` of its own.
  return hasMethod(db, 'prepare') && !hasMethod(db, 'unsafe');
}

/**
 * Whether this is a transaction or a reserved connection of version 3 of `postgres`, also inside of
 * Drizzle. In version 4 and in `withFence`, these have `begin` or `cancel`.
 */
export function isPostgres3(db: object): boolean {
  const sql = (db as { readonly session?: { readonly client?: unknown } } | null)?.session?.client ?? db;
  const has = (name: string): boolean => hasMethod(sql, name);
  return has('unsafe') && (has('savepoint') || has('release')) && !has('begin') && !has('cancel');
}

/** Undefined if the driver does not tell. */
export function isInTransaction(db: object): boolean | undefined {
  // `pg`: a client, and a pool, which may run each statement on another connection.
  if ('getTransactionStatus' in db) {
    const status = (db as { getTransactionStatus(): string | null }).getTransactionStatus();
    return status === null ? undefined : status !== 'I';
  }
  if ('totalCount' in db) return false;
  // `postgres`: a transaction, and a pool.
  if ('savepoint' in db) return true;
  if ('begin' in db) return false;
  // `node:sqlite`, and `better-sqlite3` or `bun:sqlite`.
  if ('isTransaction' in db) return db.isTransaction === true;
  if ('inTransaction' in db) return db.inTransaction === true;
  // TypeORM: without a query runner, each statement takes a connection of the pool.
  const { manager = db } = db as { readonly manager?: object };
  if (hasMethod(manager, 'getTreeRepository')) {
    const { queryRunner } = manager as { readonly queryRunner?: { readonly isTransactionActive: boolean } };
    return queryRunner === undefined ? false : queryRunner.isTransactionActive || undefined;
  }
  return undefined;
}

/** Whether PostgreSQL has answered with this SQLSTATE. */
export function hasSqlState(error: unknown, state: string): boolean {
  return hasCause(error, ({ code, originalCode }) => (originalCode ?? code) === state);
}

/** Whether `pg` has stopped waiting after its `query_timeout`. That error has no code. */
export function isQueryTimeout(error: unknown): boolean {
  return hasCause(error, ({ message }) => String(message).endsWith('Query read timeout'));
}

/** Whether an imitation of PostgreSQL, such as pg-mem, lacks a function or a part of the syntax. */
export function isUnknownSql(error: unknown): boolean {
  return hasCause(error, ({ message }) => /function \S+ does not exist|failed to parse/u.test(String(message)));
}

/** Tests an error, and the errors that an ORM has wrapped in it. */
function hasCause(error: unknown, test: (fields: Readonly<Record<string, unknown>>) => boolean, depth = 4): boolean {
  if (depth === 0 || typeof error !== 'object' || error === null) return false;
  const fields = error as Readonly<Record<string, unknown>>;
  const { cause, original, meta, driverAdapterError } = fields;
  return test(fields) || [cause, original, meta, driverAdapterError].some((each) => hasCause(each, test, depth - 1));
}

/** SQLSTATE of a write on a replica. The connection stays there, even if its host name moves on. */
export const READ_ONLY = '25006';
