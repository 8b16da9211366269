/** An open transaction, as the function of the user sees it. */
import { AsyncLocalStorage } from 'node:async_hooks';

import { isControl, mayControl, returnsToSavepoint, statementsOf, type SqlDialect } from '../../base/sql-statements.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { DatabaseEnvironment } from './database-environment.ts';
import { ISOLATION_LEVELS } from './types.ts';
import type { Database, IsolationOptions, OrmSql, QueryResult, Sql } from './types.ts';

const current = new AsyncLocalStorage<OpenTransaction>();

type Run = (text: string, values: readonly unknown[], config?: object) => Promise<QueryResult<unknown>>;

/** Longest time between two statements of a transaction, since others may wait for it. */
export const IDLE_TIMEOUT_MS = 5000;

/**
 * OpenTransaction runs the statements of a transaction one after the other. All of them must
 * succeed, whether their callers look at the result or not: a function without `await` may have
 * lost the error. As on PostgreSQL, only a rollback to a savepoint continues after a failure.
 */
export class OpenTransaction implements OrmSql {
  readonly #database: Database;
  readonly #environment: DatabaseEnvironment;
  readonly #run: Run;
  #isOpen = true;
  #running = 0;
  #last: Promise<unknown> = Promise.resolve();
  /** Error after which the transaction cannot be committed, unless it returns to a savepoint. */
  #abortedBy: Error | null = null;

  constructor(database: Database, environment: DatabaseEnvironment, run: Run) {
    this.#database = database;
    this.#environment = environment;
    this.#run = run;
  }

  /**
   * First error of a statement since the last return to a savepoint, also if the function has
   * caught it. Null if there is none.
   */
  get failure(): Error | null {
    return this.#abortedBy;
  }

  /** Calls the function of the transaction. Rejects if one of its statements has failed. */
  async call<T>(work: (sql: Sql) => Promise<T>): Promise<T> {
    let result: T;
    try {
      result = await current.run(this, work, this);
    } finally {
      await this.#idle();
      // A statement may have been sent since.
      while (this.#running > 0) await this.#last;
      this.#isOpen = false;
    }
    if (this.#abortedBy !== null) throw this.#abortedBy;
    return result;
  }

  /** Refuses all further statements. */
  end(): void {
    this.#isOpen = false;
  }

  /** Statements run one after the other, also if the caller does not wait for each. */
  query<Row = Record<string, unknown>>(
    text: string,
    values: readonly unknown[] = [],
    config?: object,
  ): Promise<QueryResult<Row>> {
    if (!this.#isOpen) return Promise.reject(hasEnded());
    const before = this.#running++ === 0 ? null : this.#last;
    const result = this.#after(before, text, values, config);
    // The transaction fails with the error, so an ignored rejection must not end the process.
    this.#last = result.catch(() => undefined);
    return result as Promise<QueryResult<Row>>;
  }

  async #after(
    before: Promise<unknown> | null,
    text: string,
    values: readonly unknown[],
    config?: object,
  ): Promise<unknown> {
    try {
      if (before !== null) await before;
      checkText(text);
      const { dialect } = this.#database;
      const continues = this.#abortedBy !== null && beginsAtSavepoint(text, dialect);
      if (this.#abortedBy !== null && !continues) throw hasFailed(this.#abortedBy);
      refuseControl(text, dialect);
      const result = await this.#run(text, values, config);
      if (continues) this.#abortedBy = null;
      return result;
    } catch (error) {
      this.#abortedBy ??= error as Error;
      throw error;
    } finally {
      this.#running--;
    }
  }

  /** Resolves when no function that was called without `await` sends statements any more. */
  async #idle(): Promise<void> {
    do {
      while (this.#running > 0) await this.#last;
      // A function that was waiting for the last statement may send another one.
      if (this.#environment.promisesHandled !== undefined) await this.#environment.promisesHandled();
    } while (this.#running > 0);
  }

  /**
   * Ends a function that is only a part of the transaction in which the caller runs: waits for its
   * statements, and rejects if one has failed.
   */
  static async settle(): Promise<void> {
    const transaction = current.getStore();
    if (transaction === undefined || !transaction.#isOpen) return;
    await transaction.#idle();
    if (transaction.#abortedBy !== null) throw transaction.#abortedBy;
  }

  /** Whether the caller runs inside of a transaction of any database. */
  static get isInside(): boolean {
    const outer = current.getStore();
    return outer !== undefined && outer.#isOpen;
  }

  /**
   * Throws if the caller runs inside of a transaction of the same database: both could wait for
   * each other for ever.
   */
  static refuseNested(database: Database): void {
    const outer = current.getStore();
    if (outer === undefined || !outer.#isOpen || outer.#database !== database) return;
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      'the database was called inside of a transaction, which would wait for itself: use the `tx` of the function',
    );
  }
}

/** Error for a call that comes too late to be part of the transaction. */
export function hasEnded(): KvorumError {
  return new KvorumError(
    'ERR_CLOSED',
    'the transaction has ended: await everything that uses it before its function returns',
  );
}

function hasFailed(cause: Error): KvorumError {
  return new KvorumError(
    'ERR_INVALID_ARGUMENT',
    `an earlier statement of the transaction has failed, so it can only be rolled back: ${cause.message}`,
    { cause },
  );
}

/** Throws for a query object of `pg`, in which the kit would not find a COMMIT. */
export function checkText(text: unknown): void {
  if (typeof text === 'string') return;
  throw new KvorumError(
    'ERR_INVALID_ARGUMENT',
    `query needs the text of a statement, not a value of type ${typeof text}; ` +
      'for an ORM, pass postgres(sharedPool(pool), { orm }) and use `tx.db`',
    { details: { option: 'text' } },
  );
}

/** Throws for an unknown isolation level. */
export function checkIsolation({ isolation }: IsolationOptions): void {
  if (isolation === undefined || ISOLATION_LEVELS.includes(isolation)) return;
  throw invalidOption(
    'isolation',
    `must be one of '${ISOLATION_LEVELS.join("', '")}', not ${JSON.stringify(isolation)}`,
  );
}

function beginsAtSavepoint(text: string, dialect: SqlDialect): boolean {
  const first = statementsOf(text, dialect).find(({ words }) => words !== '');
  return first !== undefined && returnsToSavepoint(first);
}

/** Throws for a statement that ends the transaction, or begins another one. */
function refuseControl(text: string, dialect: SqlDialect): void {
  const statement = mayControl(text) ? statementsOf(text, dialect).find(isControl)?.text : undefined;
  if (statement === undefined) return;
  throw new KvorumError(
    'ERR_INVALID_ARGUMENT',
    `the kit begins and ends the transaction: ${JSON.stringify(statement.trim().slice(0, 40))} is not allowed; ` +
      'throw an error to roll back',
  );
}

/** The transaction has exceeded IDLE_TIMEOUT_MS. */
export function idleTransaction(cause?: unknown): KvorumError {
  return new KvorumError(
    'ERR_TIMEOUT',
    `the transaction was rolled back: its function issued no statement for ${IDLE_TIMEOUT_MS / 1000} s; ` +
      'call other systems before the transaction, or in a step of a flow, and await no other transaction inside of it',
    { cause },
  );
}
