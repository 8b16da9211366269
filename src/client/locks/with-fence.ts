/** `withFence` and its types. Its code, in fenced-transaction.ts, is loaded on first use. */
import type { PostgresDatabase, SqliteDatabase, TokenHolder } from './fence.ts';
import { withLockRuntime } from './lock-loader.ts';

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
 * Rejects with ERR_LOCK_LOST or ERR_SHARD_LOST, and has written nothing then. Errors of the driver
 * pass unchanged: if the connection breaks during the commit, the outcome is unknown. `work` is
 * never repeated, and has the default isolation level of the connection.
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
