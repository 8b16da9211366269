/** Database of a service, as the kit uses it. Each driver has its own module. */
import type { ClientEnvironment } from '../../base/environment.ts';
import type { Shard } from '../../client/index.ts';

/** Result of an SQL statement. */
export interface QueryResult<Row> {
  readonly rows: readonly Row[];
  /** Number of rows that the statement returned or changed. */
  readonly rowCount: number;
}

/** Runs statements. The parameters are `$1`, `$2` and so on, in every database. */
export interface Sql {
  /** Runs one statement, with `values` for its parameters. */
  query<Row = Record<string, unknown>>(text: string, values?: readonly unknown[]): Promise<QueryResult<Row>>;
}

/** `config` of a statement that comes from `tx.query`. */
export const PLAIN_QUERY: object = {};

/** Statements of a transaction, as the kit passes them on. */
export interface OrmSql extends Sql {
  /**
   * `config` marks a statement of the user: `PLAIN_QUERY`, or the further fields of an ORM's query
   * of `pg`, whose result is then that of `pg`. All other statements are the kit's own.
   */
  query<Row = Record<string, unknown>>(
    text: string,
    values?: readonly unknown[],
    config?: object,
  ): Promise<QueryResult<Row>>;
}

export const ISOLATION_LEVELS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface IsolationOptions {
  /**
   * Isolation level of the transaction. Default: that of the server, usually `read committed`. The
   * kit repeats the transaction after a conflict or deadlock, up to 20 times. The undo of `run.tx`
   * has the same level. SQLite is always serializable.
   */
  readonly isolation?: (typeof ISOLATION_LEVELS)[number] | undefined;
}

export interface BeginOptions extends IsolationOptions {
  readonly shard?: Shard | undefined;
  /**
   * The transaction belongs to a step or handler. Such transactions get only a share of the
   * connections, so that requests and the kit's own statements do not wait behind them.
   */
  readonly isBackground?: boolean | undefined;
  /** @internal Runs wait for the transaction: see spare-connection.ts. */
  readonly isUrgent?: boolean | undefined;
}

/** `Db`: type of `tx.db`. */
export interface Database<Db = unknown> extends Sql {
  readonly dialect: 'postgres' | 'sqlite';
  /** Calls `work` with a transaction of the ORM on `sql`. Absent without an ORM. */
  readonly withOrm?: (<T>(sql: Sql, work: (db: Db) => Promise<T>) => Promise<T>) | undefined;
  /** Creates the tables of the kit that do not exist. Rejects if the ORM uses another pool. */
  createTables(): Promise<void>;
  /**
   * Runs `work` in a transaction. Commits when it resolves, and rolls back when it rejects. Repeats
   * it after a serialization failure or a deadlock, so `work` must have no other effects.
   *
   * With a `shard`, the transaction begins with the check of its fence, and fails with
   * ERR_SHARD_LOST if another instance has claimed it.
   */
  transaction<T>(work: (sql: Sql) => Promise<T>, options?: BeginOptions): Promise<T>;
  /** Excludes earlier owners of the shard from the database. */
  claim(shard: Shard): Promise<void>;
  /**
   * Whether the error comes from this database, and says that it cannot be reached or is starting.
   * Work that fails so waits, and does not count as an attempt.
   */
  isUnavailable(error: unknown): boolean;
}

/** Options that `postgres` and `sqlite` share. */
export interface DatabaseOptions {
  /** Clock, timers and random numbers, for tests. Default: the real ones. */
  readonly environment?: ClientEnvironment | undefined;
}
