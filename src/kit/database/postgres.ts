/** PostgreSQL by `pg`, as the database of a service. */
import { Backoff } from '../../base/backoff.ts';
import { sleep } from '../../base/environment.ts';
import { checkFence, claimFence, type Shard } from '../../client/index.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { Bulkhead } from '../../base/bulkhead.ts';
import { checkOptions } from '../options.ts';
import { realEnvironment, type DatabaseEnvironment } from './database-environment.ts';
import { checkIsolation, checkText, IDLE_TIMEOUT_MS, idleTransaction, OpenTransaction } from './open-transaction.ts';
import { checkOrm, originalOf, withOrm, type Orm, type TransactionOf } from './shared-pool.ts';
import { SpareConnection, URGENT_QUERY } from './spare-connection.ts';
import { TableLocations } from './table-locations.ts';
import { checkSchema, DEFAULT_SCHEMA, kitTables, type Table } from './tables.ts';
import { PLAIN_QUERY } from './types.ts';
import type { BeginOptions, Database, DatabaseOptions, QueryResult, Sql } from './types.ts';

interface PostgresResult {
  readonly rows: readonly unknown[];
  readonly rowCount: number | null;
  readonly command: string;
}

interface ErrorEmitter {
  on(event: 'error', listener: (error: Error) => void): unknown;
  off(event: 'error', listener: (error: Error) => void): unknown;
  listenerCount(event: 'error'): number;
}

/** Part of a `PoolClient` of `pg` that the kit uses. */
export interface PostgresConnection extends ErrorEmitter {
  query(text: string, values?: unknown[]): Promise<PostgresResult>;
  /** True: closes the connection instead of keeping it. */
  release(destroy?: boolean): void;
}

/** Part of a `Pool` of `pg` that the kit uses. */
export interface PostgresPool extends ErrorEmitter {
  /** `max`: number of connections. If the pool does not state it, the kit assumes 10. */
  readonly options?: { readonly max?: number | undefined } | undefined;
  connect(callback: (error: Error | undefined, connection: PostgresConnection | undefined) => void): void;
  query(text: string, values?: unknown[]): Promise<PostgresResult>;
}

export interface PostgresOptions<O> extends DatabaseOptions {
  /**
   * Client of Drizzle, Kysely, Prisma or Knex, or a DataSource of TypeORM. `tx.db` is then its
   * transaction. The ORM and `postgres` must get the same `sharedPool`.
   */
  readonly orm?: O | undefined;
  /**
   * Schema of the kit's tables, which `start()` creates if it is missing. By default, existing
   * tables stay where the `search_path` finds them, and otherwise they are in the schema `kvorum`,
   * which tools such as `drizzle-kit push` and `prisma db push` do not drop. A pool whose
   * `search_path` begins with another schema than `public` needs this option for new tables.
   *
   * If the tables are elsewhere, `start()` fails with ERR_CONFIG, and prints statements that move
   * them: stop all instances before you run these. Give the schema to `kvorum kit tables` as
   * `--schema`, and to `kvorum cells move` as `?options=-csearch_path=NAME` in the URL. Your own
   * fences use the table `kvorum_fence` on your `search_path`, which you create yourself.
   */
  readonly schema?: string | undefined;
}

/** SQLSTATE: serialization failure, deadlock. */
const CONFLICTS = ['40001', '40P01'];
/** A transaction that conflicts again and again needs another isolation level or shorter locks. */
const MAX_ATTEMPTS = 20;
const CONFLICT_PAUSE = { baseMs: 5, maxMs: 500 };
const IDLE_IN_TRANSACTION = '25P03';
const INSUFFICIENT_PRIVILEGE = '42501';
/**
 * SQLSTATE: connection errors, insufficient resources, shutdown and start; a server that has become
 * a replica. With 53400, only one statement has exceeded a limit such as `temp_file_limit`.
 */
const UNAVAILABLE = /^(?:08|53(?!400)|57P0|25006)/u;
/** SQLSTATE of a wrong number of parameters. PgBouncer uses it for all errors of its own. */
const PROTOCOL_VIOLATION = '08P01';
/** SQLSTATE of a write on a replica. The connection stays there, even if its host name moves on. */
const READ_ONLY = '25006';
/** SQLSTATE of the server. Five-letter codes of Node.js, such as EPIPE, are none. */
const SQLSTATE = /^(?!E[A-Z]{4})[0-9A-Z]{5}$/u;
/**
 * SQLSTATE that leaves the outcome of a commit open: connection errors, also those of a proxy; the
 * end of the session; "statement completion unknown".
 */
const OUTCOME_OPEN = /^(?:08|57P|25P0[34]|40003)/u;
/**
 * SQLSTATE of a failure of the statement or of the whole server: insufficient resources, system
 * errors, internal errors.
 */
const SERVER_FAILURE = /^(?:53|58|XX)/u;
/** Errors of the connection, from Node.js. */
const NETWORK = /^(?:ECONN|EPIPE|ETIMEDOUT|EHOST|ENET|ENOTFOUND|EAI_AGAIN)/u;
/** Errors of `pg` and `pg-pool` without a code. */
const LOST = /^Connection terminated|not queryable$|^timeout exceeded when trying to connect|^Query read timeout/u;
/**
 * Ends a transaction whose process was paused or whose host has vanished. Others may wait for it.
 * The second timeout applies while the server sends a result.
 */
const LIMITS = `set local idle_in_transaction_session_timeout = ${IDLE_TIMEOUT_MS}; set local tcp_user_timeout = ${IDLE_TIMEOUT_MS}`;

/** Statements of a return to a savepoint, with those of `SavepointMarks`. */
const UNWINDING = /^\s*(?:rollback|release)\b|kvorum\.outgoing/iu;
/** Lock for creating the tables: `create table if not exists` fails if two callers create one. */
const CREATE_LOCK = 7_527_184_301;
/** Default of `max` in `pg`. */
const POOL_SIZE = 10;
/** Share of a pool for steps and handlers. The statements of all others are mostly short. */
const BACKGROUND_SHARE = 0.8;

/** By pool, since several services may use one. */
const backgroundShares = new WeakMap<PostgresPool, Bulkhead>();

/**
 * Uses PostgreSQL as the database of a service. The pool must lead to the primary, and its commits
 * must wait for the disk (`synchronous_commit`, on by default). Steps and handlers use up to four
 * fifths of the connections, and leave the others to requests. With `query_timeout`, the service
 * continues soon after a network failure that closes no connection.
 *
 * The kit does not see the queries that a step sends to the pool itself: limit those with the
 * `concurrency` of the flow.
 *
 * A transaction may use `set local search_path` and `set local role`, for example for its tenant.
 * The kit's statements keep the tables and the role that the pool had at `start()`. If your role
 * has no access to a table of the kit, PostgreSQL refuses the kit's statement the first time, and
 * the kit runs your function again. From then on, the kit switches roles around each of its
 * statements in such a transaction, which costs up to two more round trips.
 *
 * @example
 * import pg from 'pg';
 *
 * const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, query_timeout: 30_000 });
 * const orders = service('orders', { db: postgres(pool) });
 */
export function postgres<O extends Orm | undefined = undefined>(
  pool: PostgresPool,
  options: PostgresOptions<O> = {},
): Database<TransactionOf<O>> {
  if (typeof (pool as PostgresPool | undefined)?.connect !== 'function') {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'postgres needs a pool: postgres(new pg.Pool({ connectionString }))');
  }
  checkOptions('postgres', options, { environment: true, orm: true, schema: true });
  const { orm, schema, environment = realEnvironment() } = options;
  if (schema !== undefined) checkSchema(schema);
  if (orm !== undefined) checkOrm(orm, pool);
  const database: Database = new PostgresDatabase(pool, environment, orm, new TableLocations(schema));
  return database as Database<TransactionOf<O>>;
}

type Session = Pick<PostgresConnection, 'query'>;

/** A statement of the kit was refused, perhaps because the function has taken another role. */
class RoleRefusal extends Error {}

class PostgresDatabase implements Database {
  readonly dialect = 'postgres';
  readonly withOrm: Database['withOrm'];
  readonly #pool: PostgresPool;
  readonly #background: Bulkhead;
  readonly #spare: SpareConnection<PostgresPool>;
  readonly #environment: DatabaseEnvironment;
  /** Errors of this database that say that it was unavailable. */
  readonly #outages = new WeakSet<object>();
  readonly #locations: TableLocations;
  /**
   * Functions of this service change their role. To ask for the role costs a round trip, so the
   * other services never do.
   */
  #hasRoles = false;

  constructor(pool: PostgresPool, environment: DatabaseEnvironment, orm: Orm | undefined, locations: TableLocations) {
    this.#locations = locations;
    if (orm !== undefined) this.withOrm = (sql, work) => withOrm(orm, pool, sql, work);
    this.#pool = originalOf(pool);
    this.#spare = new SpareConnection(this.#pool, environment);
    this.#background = backgroundShareOf(this.#pool);
    this.#environment = environment;
    // The pool reports each idle connection that the server closes, and would end the process.
    if (pool.listenerCount('error') === 0) pool.on('error', () => undefined);
  }

  async createTables(): Promise<void> {
    const tables = kitTables('postgres');
    try {
      await this.#create(tables);
    } catch (error) {
      if (codeOf(error) !== INSUFFICIENT_PRIVILEGE) throw error;
      // Fails again unless only optional tables are missing. Their users report that.
      await this.#create(tables.filter(({ isOptional }) => isOptional !== true)).catch((cause: unknown) => {
        throw codeOf(cause) === INSUFFICIENT_PRIVILEGE && this.#locations.isDefault ? missingRight(cause) : cause;
      });
    }
  }

  async #create(tables: readonly Table[]): Promise<void> {
    const isComplete = await this.transaction(async (sql) => {
      const isFound = await this.#locations.find(sql, tables);
      // After a statement, as with `once`: an ORM that sets its own isolation level then fails.
      await this.withOrm?.(sql, () => Promise.resolve());
      return isFound;
    });
    // A service whose user may not create tables needs a migration, and then starts.
    if (isComplete) return;
    const create = async (sql: Sql): Promise<void> => {
      await sql.query('select pg_advisory_xact_lock($1)', [CREATE_LOCK]);
      await this.#locations.create(sql, tables);
    };
    // A snapshot from before the lock would hide the tables that another instance has just created.
    await this.transaction(create, { isolation: 'read committed' });
  }

  async query<Row = Record<string, unknown>>(
    text: string,
    values: readonly unknown[] = [],
    config?: object,
  ): Promise<QueryResult<Row>> {
    OpenTransaction.refuseNested(this);
    checkText(text);
    const run = (pool: PostgresPool): Promise<PostgresResult> =>
      this.#noted(() => this.#qualified(pool).query(text, [...values]));
    return resultOf(await (config === URGENT_QUERY ? this.#spare.use(run) : run(this.#pool))) as QueryResult<Row>;
  }

  async transaction<T>(work: (sql: Sql) => Promise<T>, options: BeginOptions = {}): Promise<T> {
    checkIsolation(options);
    OpenTransaction.refuseNested(this);
    const backoff = new Backoff(this.#environment, CONFLICT_PAUSE);
    // An outer transaction of another service may have the slot for which this one would wait.
    const isLimited = options.isBackground === true && !OpenTransaction.isInside;
    const run = (): Promise<T> => this.#attempt(work, options);
    for (let attempt = 1; ; attempt++) {
      try {
        return await (isLimited ? this.#background.run(null, run) : run());
      } catch (error) {
        if (error instanceof RoleRefusal) continue;
        if (!CONFLICTS.includes(codeOf(error)) || attempt >= MAX_ATTEMPTS) throw error;
      }
      await sleep(this.#environment, backoff.next());
    }
  }

  async claim(shard: Shard): Promise<void> {
    await this.#noted(() => claimFence(this.#qualified(this.#pool), shard));
  }

  isUnavailable(error: unknown): boolean {
    return typeof error === 'object' && error !== null && this.#outages.has(error);
  }

  #qualified(target: Pick<PostgresPool, 'query'>): Pick<PostgresPool, 'query'> {
    return { query: (text, values) => target.query(this.#locations.qualify(text), values) };
  }

  /**
   * Calls the server, and notes an outage. The errors of other clients, for example of an HTTP
   * request, have the same codes.
   */
  async #noted<T>(call: () => Promise<T>): Promise<T> {
    try {
      return await call();
    } catch (error) {
      if (isOutage(error)) this.#outages.add(error);
      throw error;
    }
  }

  async #attempt<T>(work: (sql: Sql) => Promise<T>, options: BeginOptions): Promise<T> {
    let lost: Error | null = null;
    const onError = (error: Error): void => {
      lost ??= error;
    };
    const connect = (pool: PostgresPool): Promise<PostgresConnection> =>
      this.#noted(() => this.#connect(pool, onError));
    const connection = await (options.isUrgent === true ? this.#spare.use(connect) : connect(this.#pool));
    let isUsable = false;
    let isReadOnly = false;
    // The function of the transaction may catch the error, or wrap it.
    const query: Session['query'] = (text, values) =>
      connection.query(text, values).catch((error: unknown) => {
        isReadOnly ||= codeOf(error) === READ_ONLY;
        throw error;
      });
    try {
      const result = await this.#run({ query }, work, options);
      isUsable = !isReadOnly;
      return result;
    } catch (error) {
      isUsable = (await rolledBack(connection)) && !isReadOnly;
      throw codeOf(lost) === IDLE_IN_TRANSACTION ? idleTransaction(lost) : error;
    } finally {
      connection.release(!isUsable);
      // A connection that is being closed may report more errors.
      if (isUsable) connection.off('error', onError);
    }
  }

  /**
   * Without a listener, the loss of the connection would end the process. It is added in the
   * callback, because the server can close a connection as soon as it is open: one chunk of the
   * socket then has both, and the code after an `await` would run too late.
   */
  async #connect(pool: PostgresPool, onError: (error: Error) => void): Promise<PostgresConnection> {
    return await new Promise((resolve, reject) => {
      pool.connect((error, connection) => {
        if (connection === undefined) return reject(error ?? new Error('the pool gave no connection'));
        connection.on('error', onError);
        resolve(connection);
      });
    });
  }

  async #run<T>(connection: Session, work: (sql: Sql) => Promise<T>, { shard, isolation }: BeginOptions): Promise<T> {
    await this.#noted(async () => {
      await connection.query(`begin${isolation === undefined ? '' : ` isolation level ${isolation}`}; ${LIMITS}`);
      if (shard !== undefined) await checkFence(this.#qualified(connection), shard);
    });
    // Conflict or outage after which the function has at most returned to a savepoint.
    let setback = null as Error | null;
    let hasUserStatement = false;
    const route = (text: string, values: readonly unknown[], config?: object): Promise<QueryResult<unknown>> => {
      hasUserStatement ||= config !== undefined;
      if (config !== undefined) return send(connection, text, values, config);
      const own = (): Promise<QueryResult<unknown>> => send(connection, this.#locations.qualify(text), values);
      // The marks of savepoints need no rights.
      return hasUserStatement && !UNWINDING.test(text) ? this.#afterUser(connection, own) : own();
    };
    const transaction = new OpenTransaction(this, this.#environment, async (text, values, config) => {
      try {
        const answer = await this.#noted(() => route(text, values, config));
        if (setback !== null && !UNWINDING.test(text)) setback = null;
        return answer;
      } catch (error) {
        if (CONFLICTS.includes(codeOf(error)) || this.isUnavailable(error)) setback = error as Error;
        throw error;
      }
    });
    let result: T;
    try {
      result = await transaction.call(work);
    } catch (error) {
      if (transaction.failure instanceof RoleRefusal) throw transaction.failure;
      // The function or its ORM may have wrapped the conflict or the outage in an error of its own.
      if (setback !== null && CONFLICTS.includes(codeOf(setback))) throw setback;
      if (setback !== null && error instanceof Error) this.#outages.add(error);
      throw error;
    }
    await this.#noted(() => commit(connection));
    return result;
  }

  /**
   * Sends a statement of the kit that follows statements of the user, with the role of the pool.
   * The role of the user then holds again, since deferred triggers run with it at the commit.
   */
  async #afterUser(connection: Session, own: () => Promise<QueryResult<unknown>>): Promise<QueryResult<unknown>> {
    let first: QueryResult<unknown> | null = null;
    if (!this.#hasRoles) {
      first = await own().catch((error: unknown) => {
        if (codeOf(error) !== INSUFFICIENT_PRIVILEGE) throw error;
        this.#hasRoles = true;
        throw new RoleRefusal();
      });
      // Row-level security hides rows from a role without an error.
      if (first.rowCount > 0) return first;
    }
    const role = await changeRole(connection, this.#locations.role);
    if (role === this.#locations.role) return first ?? (await own());
    const result = await own();
    await changeRole(connection, role);
    return result;
  }
}

function missingRight(cause: unknown): KvorumError {
  const message =
    `cannot create the tables of the kit in the schema ${DEFAULT_SCHEMA}: ${messageOf(cause)}. Let the user create ` +
    'that schema, or apply the output of `kvorum kit tables postgres`, or name another schema with the option schema';
  return new KvorumError('ERR_CONFIG', message, { cause, details: { option: 'schema' } });
}

function backgroundShareOf(pool: PostgresPool): Bulkhead {
  const max = Number(pool.options?.max);
  const limit = Math.max(1, Math.floor((max >= 1 ? max : POOL_SIZE) * BACKGROUND_SHARE));
  const share = backgroundShares.getOrInsertComputed(
    pool,
    () => new Bulkhead('transactions of steps and handlers', limit, Infinity),
  );
  return share;
}

/** Sets the role for the rest of the transaction, and returns the earlier one. */
async function changeRole(connection: Session, role: string): Promise<string> {
  const { rows } = await connection.query("select current_setting('role') as role, set_config('role', $1, true)", [
    role,
  ]);
  return (rows[0] as { readonly role: string }).role;
}

/** Sends a text of a transaction. See `OrmSql` for `config`. */
async function send(
  connection: Session,
  text: string,
  values: readonly unknown[],
  config: object = PLAIN_QUERY,
): Promise<QueryResult<unknown>> {
  const parameters = values.length === 0 ? undefined : [...values];
  if (config === PLAIN_QUERY) return resultOf(await connection.query(text, parameters));
  // `pg` takes an object in place of the text.
  return (await connection.query({ ...config, text } as unknown as string, parameters)) as QueryResult<unknown>;
}

async function commit(connection: Session): Promise<void> {
  let command: string;
  try {
    ({ command } = await connection.query('commit'));
  } catch (error) {
    if (await isRefusedCommit(error, connection)) throw error;
    throw new KvorumError(
      'ERR_UNAVAILABLE',
      'the connection to the database was lost during the commit, which may have taken effect or not',
      { outcome: 'unknown', cause: error },
    );
  }
  // PostgreSQL answers a commit after a failed statement with a rollback, not with an error.
  if (command !== 'COMMIT') throw new KvorumError('ERR_INTERNAL', `the database answered the commit with ${command}`);
}

/**
 * Whether the server has refused the commit, for example because of a deferred constraint. SQLSTATE
 * decides: the server translates the message and the severity.
 */
async function isRefusedCommit(error: unknown, connection: Session): Promise<boolean> {
  const code = codeOf(error);
  if (!SQLSTATE.test(code) || OUTCOME_OPEN.test(code)) return false;
  // A server that fails may have written the commit. It then ends the session.
  return !SERVER_FAILURE.test(code) || (await rolledBack(connection));
}

/** Returns whether the connection can be used again. */
async function rolledBack(connection: Session): Promise<boolean> {
  try {
    await connection.query('rollback');
    return true;
  } catch {
    // The connection is lost, and the server rolls back itself.
    return false;
  }
}

/** A text with several statements has several results. */
function resultOf(result: PostgresResult | readonly PostgresResult[]): QueryResult<unknown> {
  if (!('rows' in result)) return { rows: [], rowCount: 0 };
  return { rows: result.rows, rowCount: result.rowCount ?? 0 };
}

/** Whether an error of the server or of its connection says that the server is unavailable. */
function isOutage(error: unknown): error is object {
  if (KvorumError.is(error)) return error.code === 'ERR_UNAVAILABLE';
  const code = codeOf(error);
  if (code === '') return error instanceof Error && LOST.test(error.message);
  // Only PostgreSQL itself names the routine that has failed.
  if (code === PROTOCOL_VIOLATION) return (error as { readonly routine?: unknown }).routine === undefined;
  return UNAVAILABLE.test(code) || NETWORK.test(code);
}

/** SQLSTATE or code of Node.js; empty if the error has none. */
function codeOf(error: unknown): string {
  const code = (error as { readonly code?: unknown } | null)?.code;
  return typeof code === 'string' ? code : '';
}
