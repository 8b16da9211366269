/**
 * StatementGate lets a statement of `withFence` run inside the fenced transaction, or not at all.
 *
 * A connection outlives its transaction. If one branch of a `Promise.all` throws, the others send
 * their writes after the rollback, and the database commits each by itself, past the fence. The
 * `commit` of a helper's own transaction has the same effect. So the function gets a handle in
 * place of the connection, and the handle of each driver passes all statements through this gate.
 *
 * A `commit` or `rollback` without a `begin` is real, because its caller may act on it at once. It
 * ends the fence too, so no further statement passes.
 */
import { isControl, mayControl, statementsOf, type SqlDialect, type SqlStatement } from '../../base/sql-statements.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { isInTransaction } from './sql-drivers.ts';

const BEGIN = /^(?:begin(?: deferred| immediate| exclusive)?(?: work| transaction)?|start transaction)(?<modes>.*)$/u;
const COMMIT = /^(?:commit|end)(?: work| transaction)?$/u;
const ROLLBACK = /^(?:rollback|abort)(?: work| transaction)?$/u;
const SAVEPOINT = 'savepoint kvorum_inner';

/**
 * Turns of the microtask queue within which a function that has got a result sends its next
 * statement, even through an ORM. A timer would never fire in a test that fakes timers.
 */
const REACTION_TURNS = 100;

/** The holder of a fence, as far as the function's statements concern it. */
export interface Committer {
  /** Throws if the holder knows that it has lost its lock or shard. */
  guard(): void;
  readonly onResult?: ((rows: unknown) => void) | undefined;
  commitFailed(error: unknown): void;
  /** Returns the reason why a statement must not run, or null. */
  objectionTo(text: string): string | null;
}

export class StatementGate {
  /** Cursors and streams that the function has opened, each with the call that closes it. */
  readonly streams = new Set<() => unknown>();
  /** The call of `withFence` rejects, so branches of its function may still be running. */
  hasFailed = false;
  /** The driver has given up on a statement, which the server may still be executing. */
  hasTimedOut = false;
  readonly committer: Committer;
  readonly #dialect: SqlDialect;
  readonly #connection: object;
  readonly #running = new Set<Promise<unknown>>();
  #admitted = 0;
  #hasEnded = false;
  /** The function has sent a `commit` or `rollback` without a `begin`, which must be its last. */
  #isConcluded = false;
  #hasCommitted = false;
  /** The statement that was admitted last has that `commit`. */
  #isCommitting = false;
  /** Number of open inner transactions. */
  #depth = 0;
  /** Number of inner transactions that have begun since `#depth` last left 0. */
  #overlapping = 0;
  /** Refusal that forbids the commit, even if the function has caught it. */
  #refusal: Error | null = null;

  constructor(dialect: SqlDialect, connection: object, committer: Committer) {
    this.committer = committer;
    this.#dialect = dialect;
    this.#connection = connection;
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** A statement or a stream may not have ended. */
  get isBusy(): boolean {
    return this.#running.size > 0 || this.streams.size > 0 || this.hasTimedOut;
  }

  get isConcluded(): boolean {
    return this.#isConcluded;
  }

  /** The function has sent its own `commit`. */
  get hasCommitted(): boolean {
    return this.#hasCommitted;
  }

  /** Returns the text to send, in which an inner transaction is a savepoint. Throws to refuse. */
  admit(text = ''): string {
    if (this.#hasEnded) throw transactionEnded();
    if (this.#refusal !== null) throw this.#refusal;
    this.inspect(text);
    // After some errors, SQLite rolls back by itself.
    if (!this.#isConcluded && isInTransaction(this.#connection) === false) this.#refuseAfterEnd();
    this.#admitted++;
    if (!mayControl(text)) return this.#isConcluded ? this.#refuseAfterEnd() : text;
    return statementsOf(text, this.#dialect)
      .map((statement) => this.#translate(statement))
      .join(';');
  }

  /** Fails the transaction if the holder objects to a statement, or to a fragment of one. */
  inspect(text: string): void {
    const objection = this.committer.objectionTo(text);
    if (objection !== null) this.#refuse(objection);
  }

  /** Like `admit`, for a text that cannot be replaced. */
  admitPlain(text: string): void {
    if (!this.#hasEnded && mayControl(text) && statementsOf(text, this.#dialect).some(isControl))
      this.#refuse('a cursor, stream or batch cannot begin or end a transaction');
    this.admit(text);
  }

  /** Makes `settle` wait for an admitted statement. */
  track(result: PromiseLike<unknown>, onDone?: (done: unknown) => void): void {
    const forget = (): boolean => this.#running.delete(ended);
    const judged = this.#isCommitting ? this.#judgeCommit(result) : Promise.resolve(result);
    const ended: Promise<unknown> = judged.then((done) => (onDone?.(done), forget()), forget);
    this.#running.add(ended);
  }

  /**
   * Waits for the statements that the function has not awaited, as in `items.forEach(async …)`,
   * and for those that follow them at once. Then calls `finish`.
   */
  async settle(): Promise<void> {
    for (let before = -1; before !== this.#admitted;) {
      before = this.#admitted;
      await Promise.all(this.#running);
      for (let turn = 0; turn < REACTION_TURNS; turn++) await Promise.resolve();
    }
    this.finish();
  }

  /** Refuses further statements. Throws if the transaction must not be committed. */
  finish(): void {
    this.end();
    if (this.#refusal !== null) throw this.#refusal;
    if (this.#depth > 0) this.#refuse('an inner transaction is still open: await its end');
  }

  /** Refuses further statements. */
  end(): void {
    this.#hasEnded = true;
  }

  /** If the function's own commit fails, so does the call, even if the function goes on. */
  async #judgeCommit(result: PromiseLike<unknown>): Promise<void> {
    this.#isCommitting = false;
    try {
      if (((await result) as { readonly command?: string } | null)?.command === 'ROLLBACK')
        this.#refusal = rolledBack();
    } catch (error) {
      this.committer.commitFailed(error);
      this.#refusal = error as Error;
    }
  }

  #translate(statement: SqlStatement): string {
    const { text, words } = statement;
    const isCommit = COMMIT.test(words);
    const isEnd = isCommit || ROLLBACK.test(words);
    // A `catch` may roll back after the commit.
    if (this.#isConcluded && words !== '') return isEnd ? this.#ending(isCommit) : this.#refuseAfterEnd();
    if (!isControl(statement)) return text;
    const modes = BEGIN.exec(words)?.groups?.['modes'];
    if (modes !== undefined) {
      this.#overlapping = this.#depth++ === 0 ? 1 : this.#overlapping + 1;
      // The server refuses an isolation level that the fenced transaction lacks.
      return modes === '' ? SAVEPOINT : `${SAVEPOINT}; set transaction${modes}`;
    }
    if (!isEnd) this.#refuse(`only withFence() may end it, not "${words.slice(0, 40)}"`);
    if (!isCommit && (this.#overlapping > 1 || this.#overlapping > this.#depth)) {
      this.#refuse('the rollback of an inner transaction would undo other work: await each before the next');
    }
    if (this.#depth === 0) {
      if (isCommit) this.committer.guard();
      this.#isConcluded = true;
      this.#hasCommitted = this.#isCommitting = isCommit;
      return this.#ending(isCommit);
    }
    this.#depth--;
    return `${isCommit ? 'release' : 'rollback to'} ${SAVEPOINT}`;
  }

  /**
   * Version 3 of `postgres` gives a connection without a transaction to the next caller, and later
   * sends its own `commit` there. So PostgreSQL begins an empty transaction.
   */
  #ending(isCommit: boolean): string {
    return `${isCommit ? 'commit' : 'rollback'}${this.#dialect === 'postgres' ? ' and chain' : ''}`;
  }

  #refuseAfterEnd(): never {
    this.#refuse('a statement follows a commit or rollback: return to commit, and throw to roll back');
  }

  #refuse(reason: string): never {
    this.#isCommitting = false;
    throw (this.#refusal = invalid(`the transaction of withFence() has failed, because ${reason}`));
  }
}

export function rolledBack(): KvorumError {
  return invalid(
    'PostgreSQL has rolled the transaction back: the function of withFence() has caught the error of a statement. ' +
      'Throw it, or use a savepoint',
  );
}

export function transactionEnded(): KvorumError {
  return new KvorumError(
    'ERR_CLOSED',
    'the transaction of withFence() has ended: await everything that uses its connection before the function returns. ' +
      'In a queue, bind each job with AsyncResource.bind()',
  );
}
