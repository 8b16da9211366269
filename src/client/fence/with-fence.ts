/** `withFence` and `claimFence`. */
import { claimInSqlite, type OrmDatabase, type TokenHolder } from './fence.ts';
import { runFenced } from './fenced-transaction.ts';
import { claimInPostgres } from './postgres-claim.ts';
import { isSqlite, type PostgresDatabase, type SqliteDatabase } from './sql-drivers.ts';

/** A lock, a term as leader, a shard, or a set of locks. */
export type FenceHolder = TokenHolder | { readonly locks: readonly TokenHolder[] };

/**
 * Excludes all earlier holders from the database. Call it once after each acquisition, before the
 * first read and outside of any transaction. PostgreSQL then waits for open transactions of earlier
 * holders, and keeps their new ones out. If they block the claim for 10 s, their sessions are
 * ended. `db` is a pool or connection, or the client of an ORM.
 *
 * Throws ERR_LOCK_LOST or ERR_SHARD_LOST if a newer holder has claimed the fence. Throws
 * ERR_TIMEOUT, with the pids of the blocking sessions, after 30 s if it cannot end them.
 *
 * @example
 * const lock = await client.lock('orders/42', { wait: '5s' });
 * await claimFence(pool, lock);
 */
export function claimFence(db: SqliteDatabase, holder: TokenHolder): void;
export function claimFence(db: PostgresDatabase | OrmDatabase, holder: TokenHolder): Promise<void>;
export function claimFence(db: object, holder: TokenHolder): void | Promise<void> {
  return isSqlite(db) ? claimInSqlite(db, holder) : claimInPostgres(db, holder);
}

/**
 * Runs `work` in a SQL transaction that the database refuses after a newer holder has begun.
 * The first call of a holder claims the fence. Each call begins, checks the fence, and commits; if
 * `work` throws, it rolls back. The connection always returns to its pool.
 *
 * `db` is a pool or client of `pg`, the `sql` of `postgres`, or a connection of SQLite. For another
 * driver, pass an object whose `connect()` gives a connection with `query` and `release`. Calls on
 * a single connection take turns, so they cannot be nested. While `work` waits, all other
 * statements on that connection become part of its transaction.
 *
 * `work` gets a handle that behaves like the connection, except that its statements run inside the
 * transaction or not at all. With `pg` and SQLite, a holder keeps its handle of a connection until
 * a call fails.
 *
 * - After `work` has thrown, they are refused with ERR_CLOSED, prepared writes too. After it
 *   has returned, the commit waits for running statements, and for those that follow them at once.
 * - SQLite: prepare statements through the handle. Others are not refused after the end. Code that
 *   `work` has not started may use them outside of the fence.
 * - An inner transaction becomes a savepoint. Await it before other statements, which its rollback
 *   would undo too. If inner transactions overlap and one rolls back, the whole call fails.
 * - A `commit` or `rollback` without a `begin` must be the last statement. It takes effect at once,
 *   and stands even if the call then rejects.
 * - A rollback waits 5 s for running statements, cursors and COPY. A pool of `pg` then replaces
 *   the connection. A single client rolls back later, and is closed only if it is silent without
 *   a running statement. After a return, cursors and COPY have 30 s to end.
 *
 * Rejects with ERR_LOCK_LOST or ERR_SHARD_LOST, or with ERR_TIMEOUT if the claim is blocked or
 * PostgreSQL has ended an idle transaction. It has then written nothing, unless `work` has
 * committed. Other errors of the driver pass unchanged: if the connection breaks during the commit,
 * the outcome is unknown. A shard is then released, so that its owner loads it again. That also
 * happens if the database has lost its claim. `work` is never repeated, and has the default
 * isolation level of the connection.
 *
 * @example
 * await client.withLock('orders/42', (lock) =>
 *   withFence(pool, lock, (connection) => connection.query('delete from orders where id = 42')),
 * );
 */
export function withFence<
  Connection extends {
    query(text: string, values?: unknown[]): PromiseLike<{ readonly rows: readonly unknown[] }>;
    release(): void;
  },
  T,
>(
  db: { connect(): PromiseLike<Connection>; connect(callback: never): unknown },
  holder: FenceHolder,
  work: (connection: Connection) => T | PromiseLike<T>,
): Promise<T>;
export function withFence<Sql extends PostgresDatabase, T>(
  db: { begin(options: string, work: (sql: Sql) => never): unknown },
  holder: FenceHolder,
  work: (sql: Sql) => T | PromiseLike<T>,
): Promise<T>;
export function withFence<Connection extends SqliteDatabase | PostgresDatabase, T>(
  db: Connection,
  holder: FenceHolder,
  work: (connection: Connection) => T | PromiseLike<T>,
): Promise<T>;
export function withFence(db: object, holder: FenceHolder, work: (connection: never) => unknown): Promise<unknown> {
  return runFenced(db, holder, work);
}
