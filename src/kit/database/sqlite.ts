/** SQLite by `node:sqlite`, as the database of a service. */
import { Backoff } from '../../base/backoff.ts';
import { sleep } from '../../base/environment.ts';
import { checkFence, claimFence, type Shard } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { checkOptions } from '../options.ts';
import { ConnectionTurns } from './connection-turns.ts';
import { realEnvironment, type DatabaseEnvironment } from './database-environment.ts';
import { checkText, IDLE_TIMEOUT_MS, idleTransaction, OpenTransaction } from './open-transaction.ts';
import { countParameters, PreparedStatement, withKeptStatements, withNotedErrors } from './sqlite-statement.ts';
import type { SqliteConnection } from './sqlite-statement.ts';
import { kitTableStatements } from './tables.ts';
import type { BeginOptions, Database, DatabaseOptions, QueryResult, Sql } from './types.ts';

/** Time for which another process may lock the database before a call fails. */
const BUSY_TIMEOUT_MS = 30_000;
/** Pauses while another process writes. A commit takes a few milliseconds. */
const BUSY_PAUSE = { baseMs: 2, maxMs: 10 };
/** Limits of the transactions that share a commit. Other processes wait meanwhile. */
const MAX_GROUP = 100;
const MAX_GROUP_MS = 20;
/** Pause between two groups, in which another process can lock the database. */
const GROUP_PAUSE_MS = 2;
/**
 * Time after which consecutive small groups make a pause. Pauses cost this process 2 % of its time.
 * Another process, which tries every few milliseconds, gets the lock within a second.
 */
const MAX_SERIES_MS = 100;
/** Prepared statements that are kept. */
const MAX_STATEMENTS = 200;

/** Savepoint of each transaction in a group. No savepoint of the user must have this name. */
const SAVEPOINT = 'kvorum_group_member';

/** Result codes of SQLite: the low byte of `errcode`. */
const BUSY = [5, 6];
const CONSTRAINT = 19;
/** Also I/O error, full disk, and a file that cannot be opened. */
const UNAVAILABLE = [...BUSY, 10, 13, 14];

/**
 * Uses a SQLite file as the database of a service. The parameters of statements are `$1`, `$2` and
 * so on, as in PostgreSQL.
 *
 * The kit needs the connection for itself, since its transactions stay open while a function waits:
 * open another one for your own queries. The transactions of a process run one after the other.
 * Waiting transactions share a commit, which waits for the disk (`synchronous=full`).
 *
 * @example
 * import { DatabaseSync } from 'node:sqlite';
 *
 * const orders = service('orders', { db: sqlite(new DatabaseSync('orders.db')) });
 */
export function sqlite(db: SqliteConnection, options: DatabaseOptions = {}): Database {
  if (typeof (db as SqliteConnection | undefined)?.prepare !== 'function') {
    throw new KvorumError('ERR_INVALID_ARGUMENT', "sqlite needs a connection: sqlite(new DatabaseSync('orders.db'))");
  }
  checkOptions('sqlite', options, { environment: true });
  return new SqliteDatabase(db, options.environment ?? realEnvironment());
}

/** Transactions that are committed together. Each is a savepoint, and resolves after the commit. */
interface Group {
  readonly start: number;
  size: number;
  /** Error with which SQLite has rolled the whole transaction back, for example a full disk. */
  failure?: Error;
  readonly committed: PromiseWithResolvers<void>;
}

/**
 * A transaction of the group has violated a deferred constraint, or its error has rolled the whole
 * group back. Each transaction of the group is repeated alone.
 */
class SharedCommitError extends Error {}

class SqliteDatabase implements Database {
  readonly dialect = 'sqlite';
  readonly #db: SqliteConnection;
  readonly #environment: DatabaseEnvironment;
  /** The connection for `checkFence`, which prepares the same statement for each transaction. */
  readonly #fences: SqliteConnection;
  readonly #statements = new Map<string, PreparedStatement>();
  /** Errors of this database that say that it was unavailable. */
  readonly #outages = new WeakSet<Error>();
  readonly #turns: ConnectionTurns;
  #isUsed = false;
  /** Commits wait for the disk. */
  #isDurable = false;
  /** Null if no transaction is open. */
  #group: Group | null = null;
  /** `#commitSoon` was called in this turn. */
  #isCommitDue = false;
  /** Other processes may wait for the end of the last group, which was full. */
  #isPauseDue = false;
  /** Start of the first group since the last pause. Other processes may wait since then. */
  #seriesStart = -Infinity;
  /** End of the last group. */
  #lastEnd = -Infinity;

  constructor(db: SqliteConnection, environment: DatabaseEnvironment) {
    this.#db = withNotedErrors(db, (error) => {
      if (UNAVAILABLE.includes(resultCode(error))) this.#outages.add(error as Error);
    });
    this.#environment = environment;
    this.#turns = new ConnectionTurns(environment);
    this.#fences = withKeptStatements(this.#db);
    // To wait inside of SQLite would stop the event loop, and so the renewal of the lease.
    db.exec('pragma busy_timeout = 0');
    try {
      this.#makeDurable();
    } catch (error) {
      // The pragma reads the schema, which another process has locked. The first call repeats it.
      if (!BUSY.includes(resultCode(error))) throw error;
    }
  }

  #makeDurable(): void {
    if (!this.#isDurable) this.#db.exec('pragma synchronous = full');
    this.#isDurable = true;
  }

  async createTables(): Promise<void> {
    await this.#alone(async () => {
      await this.#commit();
      // Changes nothing in a database in memory.
      await this.#whenFree(() => this.#db.exec('pragma journal_mode = wal'));
    });
    await this.#grouped(() => {
      for (const statement of kitTableStatements('sqlite')) this.#db.exec(statement);
    });
  }

  async query<Row = Record<string, unknown>>(text: string, values: readonly unknown[] = []): Promise<QueryResult<Row>> {
    checkText(text);
    const result = await this.#alone(async () => {
      await this.#commit();
      return this.#whenFree(() => this.#run(text, values));
    });
    return result as QueryResult<Row>;
  }

  async transaction<T>(work: (sql: Sql) => Promise<T>, { shard, isBackground }: BeginOptions = {}): Promise<T> {
    return await this.#grouped(() => {
      if (shard !== undefined) checkFence(this.#fences, shard);
      return this.#call(work);
    }, isBackground);
  }

  async claim(shard: Shard): Promise<void> {
    // Without `isTransaction`, which would refuse the claim: this call waits for the commit.
    const db = { prepare: (text: string) => this.#db.prepare(text) };
    await this.#grouped(() => claimFence(db, shard));
  }

  isUnavailable(error: unknown): boolean {
    return error instanceof Error && this.#outages.has(error);
  }

  /** Calls the function of a transaction. Rejects if it issues no statement for a while. */
  async #call<T>(work: (sql: Sql) => Promise<T>): Promise<T> {
    const { promise: idle, reject } = Promise.withResolvers<never>();
    let lastUse = this.#environment.now();
    const transaction = new OpenTransaction(this, this.#environment, (text, values) => {
      lastUse = this.#environment.now();
      if (!this.#db.isTransaction) throw rolledBack();
      try {
        return Promise.resolve(this.#run(text, values));
      } catch (error) {
        this.#noteRollback(error);
        throw error;
      }
    });
    const wait = (): (() => void) =>
      this.#environment.after(lastUse + IDLE_TIMEOUT_MS - this.#environment.now(), () => {
        if (this.#environment.now() - lastUse < IDLE_TIMEOUT_MS) {
          cancel = wait();
          return;
        }
        transaction.end();
        reject(idleTransaction());
      });
    let cancel = wait();
    try {
      return await Promise.race([transaction.call(work), idle]);
    } catch (error) {
      // The function may have replaced the error of SQLite.
      if (this.isUnavailable(transaction.failure) && error instanceof Error) this.#outages.add(error);
      throw error;
    } finally {
      cancel();
    }
  }

  async #grouped<T>(work: () => T | Promise<T>, isBackground = false): Promise<T> {
    try {
      return await this.#member(work, MAX_GROUP, isBackground);
    } catch (error) {
      if (!(error instanceof SharedCommitError)) throw error;
    }
    return await this.#member(work, 1, isBackground);
  }

  /**
   * Runs `work` as a savepoint in a group of up to `maxSize` transactions. Settles after the
   * commit, also with an error of `work`.
   */
  async #member<T>(work: () => T | Promise<T>, maxSize: number, isBackground: boolean): Promise<T> {
    const { group, outcome } = await this.#alone(async () => {
      if (maxSize === 1) await this.#commit();
      const joined = (this.#group ??= await this.#begin());
      joined.size++;
      const settled = await this.#savepoint(work).then(
        (value) => ({ value }),
        (error: unknown) => ({ error }),
      );
      const isFull = joined.size >= maxSize || this.#environment.now() - joined.start >= MAX_GROUP_MS;
      if ('error' in settled) {
        this.#noteRollback(settled.error);
        // The function may have caught the error of SQLite and thrown another error.
        if (joined.failure !== undefined && settled.error instanceof Error) joined.failure = settled.error;
      }
      if (isFull || !this.#db.isTransaction) await this.#commit();
      this.#isPauseDue = isFull && this.#turns.hasWaiting;
      return { group: joined, outcome: settled };
    }, isBackground);
    // An error may come from what another transaction of the group has written.
    await group.committed.promise;
    if ('error' in outcome) throw outcome.error;
    return outcome.value;
  }

  async #savepoint<T>(work: () => T | Promise<T>): Promise<T> {
    this.#db.exec(`savepoint ${SAVEPOINT}`);
    try {
      const result = await work();
      if (!this.#db.isTransaction) throw rolledBack();
      this.#db.exec(`release ${SAVEPOINT}`);
      return result;
    } catch (error) {
      if (this.#db.isTransaction) this.#db.exec(`rollback to ${SAVEPOINT}; release ${SAVEPOINT}`);
      throw error;
    }
  }

  /** Remembers an error with which SQLite has rolled the group back. */
  #noteRollback(error: unknown): void {
    if (this.#group === null || this.#db.isTransaction) return;
    if (error instanceof Error && resultCode(error) !== -1) this.#group.failure ??= error;
  }

  async #begin(): Promise<Group> {
    const now = this.#environment.now();
    const wasFree = now - this.#lastEnd >= GROUP_PAUSE_MS;
    const isPauseDue = !wasFree && (this.#isPauseDue || now - this.#seriesStart >= MAX_SERIES_MS);
    if (isPauseDue) await sleep(this.#environment, GROUP_PAUSE_MS);
    await this.#whenFree(() => this.#db.exec('begin immediate'));
    const start = this.#environment.now();
    if (wasFree || isPauseDue) this.#seriesStart = start;
    const committed = Promise.withResolvers<void>();
    // The transactions of the group report the error.
    committed.promise.catch(() => undefined);
    return { start, size: 0, committed };
  }

  /**
   * Commits the open group at the end of the turn. A commit stops the event loop, so all
   * transactions that begin in this turn share it.
   */
  #commitSoon(): void {
    if (this.#isCommitDue) return;
    this.#isCommitDue = true;
    const commit = (): void => {
      this.#isCommitDue = false;
      // A call that uses the connection now commits, or calls this function again.
      if (!this.#isUsed) void this.#exclusively(() => this.#commit());
    };
    if (this.#environment.atEndOfTurn === undefined) commit();
    else this.#environment.atEndOfTurn(commit);
  }

  /** Commits the open group, if there is one. Never rejects: its transactions do. */
  async #commit(): Promise<void> {
    const group = this.#group;
    if (group === null) return;
    this.#group = null;
    try {
      if (!this.#db.isTransaction) throw group.failure ?? endedByOther();
      await this.#whenFree(() => this.#db.exec('commit'));
      group.committed.resolve();
    } catch (error) {
      this.#rollBack();
      const isShared = group.size > 1 && (group.failure !== undefined || resultCode(error) === CONSTRAINT);
      group.committed.reject(isShared ? new SharedCommitError() : error);
    }
    this.#lastEnd = this.#environment.now();
  }

  #rollBack(): void {
    try {
      if (this.#db.isTransaction) this.#db.exec('rollback');
    } catch {
      // The service has closed the connection, which rolls back.
    }
  }

  #run(text: string, values: readonly unknown[]): QueryResult<unknown> {
    let statement = this.#statements.get(text);
    if (statement === undefined) {
      const parameters = countParameters(text);
      if (parameters === null) return this.#runSeveral(text, values);
      statement = new PreparedStatement(this.#db, text, parameters);
      if (this.#statements.size >= MAX_STATEMENTS) {
        const [oldest] = this.#statements.keys();
        this.#statements.delete(oldest!);
      }
      this.#statements.set(text, statement);
    }
    return statement.run(values);
  }

  #runSeveral(text: string, values: readonly unknown[]): QueryResult<unknown> {
    if (values.length > 0) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'a text with several statements cannot have parameters');
    }
    this.#db.exec(text);
    return { rows: [], rowCount: 0 };
  }

  async #alone<T>(work: () => Promise<T>, isBackground = false): Promise<T> {
    OpenTransaction.refuseNested(this);
    return await this.#exclusively(work, isBackground);
  }

  /** Runs `work` when no other call uses the connection. */
  async #exclusively<T>(work: () => Promise<T>, isBackground = false): Promise<T> {
    if (this.#isUsed) await this.#turns.wait(isBackground);
    this.#isUsed = true;
    try {
      return await work();
    } finally {
      if (!this.#turns.pass()) {
        this.#isUsed = false;
        if (this.#group !== null) this.#commitSoon();
      }
    }
  }

  /** Repeats `work` while another process has locked the database. */
  async #whenFree<T>(work: () => T): Promise<T> {
    const start = this.#environment.now();
    const backoff = new Backoff(this.#environment, BUSY_PAUSE);
    for (;;) {
      try {
        this.#makeDurable();
        return work();
      } catch (error) {
        const isBusy = BUSY.includes(resultCode(error));
        if (!isBusy || this.#environment.now() - start > BUSY_TIMEOUT_MS) throw error;
      }
      await sleep(this.#environment, 1 + backoff.next());
    }
  }
}

function rolledBack(): KvorumError {
  return new KvorumError('ERR_INTERNAL', 'SQLite has rolled the transaction back');
}

/** The group may be committed, so its transactions must not be repeated. */
function endedByOther(): KvorumError {
  return new KvorumError(
    'ERR_INTERNAL',
    'the transaction was ended by a statement that is not from the kit, and may have taken effect or not: ' +
      'open another connection for your own queries',
    { outcome: 'unknown' },
  );
}

/** -1 if the error is not from SQLite. */
function resultCode(error: unknown): number {
  const code = (error as { readonly errcode?: unknown } | null)?.errcode;
  return typeof code === 'number' ? code & 0xff : -1;
}
