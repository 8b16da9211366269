/** `withFence` and its types. Its code, in fenced-transaction.ts, is loaded on first use. */
import type { TokenHolder } from './fence.ts';
import type { PostgresDatabase, SqliteDatabase } from './sql-drivers.ts';
import { withLockRuntime } from '../locks/lock-loader.ts';

/** A lock, a term as leader, a shard, or a set of locks. */
export type FenceHolder = TokenHolder | { readonly locks: readonly TokenHolder[] };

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
 * `work` gets a handle of the connection. Its statements run inside the transaction, or not at all:
 *
 * - After `work` has thrown, they are refused with ERR_CLOSED, prepared writes too. After it
 *   has returned, the commit waits for running statements, and for those that follow them at once.
 * - SQLite: prepare statements through the handle. Others are not refused after the end.
 * - An inner transaction becomes a savepoint. Await it before other statements, which its rollback
 *   would undo too. If inner transactions overlap and one rolls back, the whole call fails.
 * - A `commit` or `rollback` without a `begin` must be the last statement. Such a commit takes
 *   effect when `work` has returned.
 *
 * Rejects with ERR_LOCK_LOST or ERR_SHARD_LOST, or with ERR_TIMEOUT if PostgreSQL has ended an idle
 * transaction, and has written nothing then. Other errors of the driver pass unchanged: if the
 * connection breaks during the commit, the outcome is unknown. A shard is then released, so that
 * its owner loads it anew, and so it is if the database has lost its claim. `work` is never
 * repeated, and has the default isolation level of the connection.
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
  return withLockRuntime((runtime) => runtime.runFenced(db, holder, work));
}
