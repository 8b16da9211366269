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
