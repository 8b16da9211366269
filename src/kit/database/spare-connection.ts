/**
 * SpareConnection keeps the runs of a service moving while its pool has no free connection.
 *
 * Such a run takes no step without its copy in the database. If steps or requests hold all
 * connections while they wait for runs, as in `execute`, each side would wait for the other for
 * ever. To reserve a connection would leave a pool of one with none. So while the pool is
 * exhausted, the statements for which runs wait use a second pool of one connection.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import type { Database, OrmSql } from './types.ts';

/** `config` of a statement for which runs wait. */
export const URGENT_QUERY: object = {};

/** Time after which the unused connection closes. So nothing has to end its pool. */
const IDLE_MS = 1000;
/** Time after which a statement or a connect fails, and so frees the place of a dead connection. */
const TIMEOUT_MS = 30_000;
/** Time without the spare after the server has refused a further connection. */
const REST_MS = 5000;
/** SQLSTATE of that refusal: too many connections, also at PgBouncer; invalid authorization. */
const NO_CONNECTION = /^(?:53300|08P01|08004|28)/u;

/** Part of a `Pool` of `pg`. A pool without the counts gets no spare. */
interface CountedPool {
  readonly options?: { readonly max?: number; readonly password?: unknown };
  readonly totalCount: number;
  readonly idleCount: number;
  readonly waitingCount: number;
  on(event: string, listener: (...args: unknown[]) => void): unknown;
  emit(event: string, ...args: unknown[]): unknown;
}

/** Returns a database whose statements do not wait for an exhausted pool. */
export function urgently(database: Database): Database {
  if (database.dialect !== 'postgres') return database;
  return {
    dialect: database.dialect,
    query: (text, values) => (database as OrmSql).query(text, values, URGENT_QUERY),
    transaction: (work, options) => database.transaction(work, { ...options, isUrgent: true }),
    createTables: () => database.createTables(),
    claim: (shard) => database.claim(shard),
    isUnavailable: (error) => database.isUnavailable(error),
  };
}

export class SpareConnection<Pool extends object> {
  readonly #pool: Pool & CountedPool;
  readonly #environment: ClientEnvironment;
  #spare: (Pool & CountedPool) | null = null;
  #restsUntil = -Infinity;

  constructor(pool: Pool, environment: ClientEnvironment) {
    this.#pool = pool as Pool & CountedPool;
    this.#environment = environment;
  }

  /** Calls `work` with the pool of the user, or with the spare if that pool would make it wait. */
  async use<T>(work: (pool: Pool) => Promise<T>): Promise<T> {
    const { totalCount, idleCount, waitingCount, options } = this.#pool;
    const isExhausted = totalCount - idleCount + waitingCount >= (options?.max ?? Infinity);
    if (!isExhausted || this.#environment.now() < this.#restsUntil) return await work(this.#pool);
    try {
      return await work((this.#spare ??= this.#open()));
    } catch (error) {
      if (NO_CONNECTION.test(String((error as { readonly code?: unknown } | null)?.code)))
        this.#restsUntil = this.#environment.now() + REST_MS;
      throw error;
    }
  }

  #open(): Pool & CountedPool {
    const pool = this.#pool;
    const spare = new (pool.constructor as new (options: object) => Pool & CountedPool)({
      query_timeout: TIMEOUT_MS,
      connectionTimeoutMillis: TIMEOUT_MS,
      ...pool.options,
      // Not enumerable.
      password: pool.options?.password,
      max: 1,
      min: 0,
      idleTimeoutMillis: IDLE_MS,
      allowExitOnIdle: true,
    });
    // The program may set the role of each new connection.
    spare.on('connect', (connection) => pool.emit('connect', connection));
    // The server has closed the idle connection. The next statement opens another.
    spare.on('error', () => undefined);
    return spare;
  }
}
