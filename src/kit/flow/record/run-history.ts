/**
 * RunHistory keeps the finished runs of a service in the table kit_runs. The owner stores the row
 * before the commit that deletes the journal, and waits for the database for as long as it takes.
 *
 * If the database did not answer, releases up to 0.10.0 put the row into the cluster instead. Such
 * "deferred rows" are still read, and moved to the database.
 */
import { Backoff } from '../../../base/backoff.ts';
import { pause, reasonOf, within } from '../../../base/environment.ts';
import { isTransient } from '../../../base/retry.ts';
import { del, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { firstShardOf } from '../../cells/cell-place.ts';
import { Bulkhead } from '../../../base/bulkhead.ts';
import { urgently } from '../../database/spare-connection.ts';
import type { Database, Sql } from '../../database/types.ts';
import { joined } from '../../keys.ts';
import { CLEANING_MS } from '../../tx/cleaner.ts';
import type { KitContext, ServicePart, ShardWork } from '../../types.ts';
import type { StoredCopy } from '../copies/copies-table.ts';
import { copyAgain, dropOldCopies, type Term } from '../copies/copy-again.ts';
import { DatabaseLosses } from '../copies/database-losses.ts';
import { JournalCopies } from '../copies/journal-copies.ts';
import { reportDoubt } from './doubts.ts';
import type { FinishedRun, RunName } from '../stored/records.ts';
import { originOf } from '../stored/run-id.ts';
import { storedMessage } from '../stored/stored-error.ts';
import { describeFinishedRun } from './describe-run.ts';
import { FinishedIds } from './finished-ids.ts';
import { deleteOldRuns } from './old-runs.ts';
import { rowSource, tagSource } from './row-search.ts';
import type { RunFilter } from './run-filter.ts';
import { infoOfEnded, type RunInfo } from './run-list.ts';
import type { RunSource } from './run-pages.ts';
import { recordedEnd, type StoredRun } from './recorded-end.ts';
import type { RunDescription } from '../stored/run-description.ts';
import { insertRuns, refusalOf, selectNewest, selectRows, selectRun, withLockTimeout } from './runs-table.ts';
import type { EndedRow, RunRow } from './runs-table.ts';

interface WaitingRow {
  readonly row: RunRow;
  /** Gets false if the database has not answered. */
  readonly resolve: (isSettled: boolean) => void;
}

/** Default of `ServiceOptions.keepRuns`. */
export const KEEP_RUNS = '30d';
/** Rows of one commit. */
const MAX_ROWS = 50;
/** Time after which an insert is given up. Its connection may be dead. */
const INSERT_TIMEOUT_MS = 30_000;
/** Longest wait of a repeated statement for a locked table, which then frees its connection. */
const LOCK_TIMEOUT_MS = 5000;
/** Connections that runs use to look for their recorded ends. The pool of `pg` has ten. */
const MAX_LOOK_UPS = 3;
/** Time after which such a look-up is given up. Its connection may be dead. */
const LOOK_UP_TIMEOUT_MS = 30_000;
const MOVE_BACKOFF = { baseMs: 200, maxMs: 5000 };
/** Shortest time between two reports of the same kind. */
const REPORT_MS = 600_000;

export class RunHistory implements ServicePart {
  readonly copies: JournalCopies;
  readonly finishedIds: FinishedIds;
  readonly #keepMs: number;
  readonly #losses: DatabaseLosses;
  readonly #context: KitContext;
  readonly #database: Database;
  /** For the statements for which runs wait. */
  readonly #urgent: Database;
  /** Rows whose last insert the database has refused. */
  readonly #refusedRows = new WeakSet<RunRow>();
  readonly #end = new AbortController();
  readonly #waiting: WaitingRow[] = [];
  readonly #lookUps = new Bulkhead('look-ups in kit_runs', MAX_LOOK_UPS, Infinity);
  /** A look-up has had no answer. Further ones must not keep their connections too. */
  #mayBeLocked = false;
  #isInserting = false;
  /** The last insert has failed. If the table is locked, each attempt would keep a connection. */
  #hasFailed = false;
  #isMoving = false;
  /** Rows may have been deferred since the last read of them began. */
  #isMoveDue = false;
  /** Kind of a report → its time. */
  readonly #reportedAt = new Map<string, number>();

  constructor(context: KitContext, database: Database, keepMs: number) {
    this.#context = context;
    this.#database = database;
    this.#urgent = urgently(database);
    this.finishedIds = new FinishedIds(context, (select) => this.read(select, this.#end.signal));
    this.#keepMs = keepMs;
    const report = (kind: string, error: unknown, key?: string): void =>
      this.#report(`copies: ${kind}`, error, key, 'kit_journals');
    this.#losses = new DatabaseLosses(context, database, {
      stop: this.#end.signal,
      hasBacklog: () => this.copies.uncopied > 0,
      report: (error) => report('losses', error),
    });
    this.copies = new JournalCopies(context, this.#urgent, this.#end.signal, report, (isCopied) => {
      if (isCopied) this.#losses.copied();
      this.#losses.notes.update();
    });
  }

  /** See `JournalCopies.uncopied`. Above 0 until the database has all that it may lack. */
  get uncopied(): number {
    return Math.max(this.copies.uncopied, Number(this.#losses.isCopyingAgain || this.#losses.notes.hasOthers));
  }

  /**
   * Stores the row of a run that ends. Resolves with false if `stop` aborts before. Never rejects.
   */
  store(row: RunRow, stop: AbortSignal, onLate?: () => void): Promise<boolean> {
    return this.copies.waits.until(row, this.#insist(row, stop), stop, onLate);
  }

  /** Stores rows that the database may have lost. Rejects while it does not answer. */
  storeAgain(rows: readonly RunRow[], stop: AbortSignal): Promise<void> {
    return this.#limited(() => this.#insert(rows, LOCK_TIMEOUT_MS), stop);
  }

  /** Moves all deferred rows of the service to the database, as soon as that answers. */
  #moveDeferred(): void {
    this.#isMoveDue = true;
    if (!this.#isMoving) void this.#moveUntilDone();
  }

  /** Returns the run of this id that has ended last. Null if there is none. */
  async find(name: RunName): Promise<RunDescription | null> {
    const { client, service } = this.#context;
    // Before the table: a deferred row is deleted after its insert.
    const { entries } = await client.list({ prefix: this.#deferredPrefix(name), limit: MAX_ROWS });
    const newest = entries.at(-1);
    const deferred = newest && describeFinishedRun(name, (JSON.parse(newest.value) as RunRow).record);
    try {
      const stored = await selectRun(this.#database, service, name);
      return deferred === undefined || (stored !== null && stored.endedAt! > deferred.endedAt!) ? stored : deferred;
    } catch (error) {
      if (deferred !== undefined) return deferred;
      if (refusalOf(error) !== 'table') throw error;
      this.#tableRefused(error);
      return null;
    }
  }

  /** Suggests ended runs for a page: those with the tag `term`, or else those of the filter. */
  source(filter: RunFilter, term: string | undefined): RunSource {
    const { service } = this.#context;
    const source =
      term === undefined ? rowSource(this.#database, service, filter) : tagSource(this.#database, service, term);
    return (after, count) =>
      source(after, count).catch((error: unknown) => {
        throw refusalOf(error) === 'table'
          ? tableError(term === undefined ? 'kit_runs' : 'kit_run_tags', error)
          : error;
      });
  }

  async readInfos(names: readonly RunName[]): Promise<readonly RunInfo[]> {
    return (await selectNewest(this.#database, this.#context.service, names)).map(infoOfEnded);
  }

  /** Rejects with ERR_CONFIG if the tags of runs could not be stored or deleted. */
  async checkTagTable(): Promise<void> {
    try {
      await this.#database.query('insert into kit_run_tags select * from kit_run_tags where false');
      await this.#database.query('update kit_run_tags set ended_at = 0 where false');
      await this.#database.query('delete from kit_run_tags where false');
    } catch (error) {
      throw refusalOf(error) === 'table' ? tableError('kit_run_tags', error) : error;
    }
  }

  /**
   * Resolves with the recorded end of a run that the cluster has as open, or with null. Rejects
   * while the database does not answer: to go on would be a guess.
   */
  async endOf(name: RunName, run: StoredRun, stop: AbortSignal): Promise<FinishedRun | null> {
    const rows = await this.#rowsOf(name, stop);
    const end = recordedEnd(rows, run);
    // The relay reports a start that meets a result. But the cluster may have been lost just then.
    const isLateStart = end !== null && haveEndedBefore(rows, originOf(run.record), run.record.firstSentAt ?? 0);
    if (isLateStart) reportDoubt(this.#context, 'repeated_id', name);
    return end;
  }

  /** Whether a run of another start than `origin` has ended before `at`. Rejects like `endOf`. */
  async hasEndedBefore(name: RunName, origin: string, at: number): Promise<boolean> {
    return haveEndedBefore(await this.#rowsOf(name, this.#end.signal), origin, at);
  }

  /** Whether the run of a copy has ended. Rejects like `endOf`. */
  async hasEnded(stored: StoredCopy, run: StoredRun, stop: AbortSignal): Promise<boolean> {
    // Before the table: a deferred row is deleted after its insert.
    const { entries } = await this.#context.client.list({ prefix: this.#deferredPrefix(stored), limit: MAX_ROWS });
    if (entries.some(({ value }) => (JSON.parse(value) as RunRow).origin === originOf(run.record))) return true;
    const rows = await this.#rowsOf(stored, stop);
    // Older versions store no origin.
    const isLater = ({ record, description }: EndedRow): boolean =>
      record?.origin === undefined && description.endedAt! >= stored.number;
    return rows.some(isLater) || recordedEnd(rows, run) !== null;
  }

  async #rowsOf(name: RunName, stop: AbortSignal): Promise<readonly EndedRow[]> {
    try {
      return await this.read((sql) => selectRows(sql, this.#context.service, name, MAX_ROWS), stop);
    } catch (error) {
      if (refusalOf(error) !== 'table') throw error;
      this.#tableRefused(error);
      return [];
    }
  }

  /** Makes a look-up for which a run waits. Few of them use a connection at the same time. */
  read<T>(select: (sql: Sql) => Promise<T>, stop: AbortSignal): Promise<T> {
    const call = (): Promise<T> =>
      withLockTimeout(this.#urgent, this.#mayBeLocked ? LOCK_TIMEOUT_MS : undefined, select);
    const answer = this.#limited(call, stop);
    return answer.catch((cause: unknown) => {
      if (refusalOf(cause) !== 'table') throw cause;
      // Callers go on without a table that is refused, but not after this error.
      const message =
        `the runs wait for kit_runs and kit_journals: ${storedMessage(cause)}. Apply the ` +
        'statements of `kvorum kit tables` and grant access to the tables';
      throw new KvorumError('ERR_CONFIG', message, { cause });
    });
  }

  async #limited<T>(call: () => Promise<T>, stop: AbortSignal): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const onStop = (): void => reject(reasonOf(stop));
    stop.addEventListener('abort', onStop);
    this.#lookUps.run(stop, () => this.#select(call)).then(resolve, reject);
    try {
      return await promise;
    } finally {
      stop.removeEventListener('abort', onStop);
    }
  }

  async #select<T>(call: () => Promise<T>): Promise<T> {
    const { environment } = this.#context;
    const rows = call();
    let hasAnswered = false;
    const mark = (): boolean => (hasAnswered = true);
    await within(environment, LOOK_UP_TIMEOUT_MS, rows.then(mark, mark));
    if (!hasAnswered) {
      this.#mayBeLocked = true;
      throw new KvorumError(
        'ERR_TIMEOUT',
        `kit_runs or kit_journals has not answered within ${LOOK_UP_TIMEOUT_MS / 1000} s, so the run waits`,
      );
    }
    const answer = await rows;
    this.#mayBeLocked = false;
    return answer;
  }

  /**
   * The owner of the first shard deletes old rows, moves deferred rows of other instances, and
   * stores again what the database has lost.
   */
  acquire(shard: Shard): Promise<ShardWork> {
    if (shard.number !== firstShardOf(this.#context.cell)) return Promise.resolve({ stop: () => Promise.resolve() });
    const end = new AbortController();
    const term = { grant: shard, stop: end.signal };
    void this.#clean(term);
    void this.#losses.watch((isFirst) => copyAgain(this.#context, this, isFirst, term), end.signal);
    // A deletion may wait for a lock, and does no harm beside the next owner.
    return Promise.resolve({ stop: () => Promise.resolve(end.abort()) });
  }

  /** Waits for a second at most, since the database may hang. */
  async stop(): Promise<void> {
    await this.#losses.lastPulse();
    this.#end.abort();
  }

  #deferredPrefix({ flow, id }: RunName): string {
    return `${this.#context.keys.deferredRows}${joined(flow, id)}/`;
  }

  /** Repeats an insert. Resolves with false if `stop` aborts before its success. */
  async #insist(row: RunRow, stop: AbortSignal): Promise<boolean> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment, MOVE_BACKOFF);
    while (!(await this.#enqueue(row)) || this.#refusedRows.delete(row)) {
      await pause(environment, backoff.next(), stop);
      if (stop.aborted) return false;
    }
    return true;
  }

  #enqueue(row: RunRow): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    this.#waiting.push({ row, resolve });
    if (!this.#isInserting) void this.#insertWaiting();
    return promise;
  }

  /** Rows that come during a commit share the next one. */
  async #insertWaiting(): Promise<void> {
    this.#isInserting = true;
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, MAX_ROWS);
      const rows = batch.map(({ row }) => row);
      const isSettled = await this.#settles(this.#insert(rows, this.#hasFailed ? LOCK_TIMEOUT_MS : undefined));
      this.#hasFailed = !isSettled;
      for (const { resolve } of isSettled ? batch : [...batch, ...this.#waiting.splice(0)]) resolve(isSettled);
    }
    this.#isInserting = false;
  }

  /** Resolves with true if each row is stored, or refused for good. Never rejects. */
  async #settles(inserting: Promise<void>): Promise<boolean> {
    let isSettled = false;
    const insert = inserting.then(
      () => (isSettled = true),
      // Other parts of the service report an outage.
      (error: unknown) => this.#database.isUnavailable(error) || this.#report('insert', error),
    );
    await within(this.#context.environment, INSERT_TIMEOUT_MS, insert);
    return isSettled;
  }

  async #insert(rows: readonly RunRow[], lockTimeoutMs?: number): Promise<void> {
    try {
      await insertRuns(this.#urgent, this.#context.service, rows, lockTimeoutMs);
    } catch (error) {
      const refusal = refusalOf(error);
      if (refusal === null) throw error;
      if (refusal === 'table' || rows.length === 1) for (const row of rows) this.#refusedRows.add(row);
      if (refusal === 'table') this.#tableRefused(error);
      else if (rows.length === 1) this.#report('row', error, rows[0]!.id);
      else for (const row of rows) await this.#insert([row], lockTimeoutMs);
    }
  }

  async #moveUntilDone(): Promise<void> {
    const { environment } = this.#context;
    const { signal } = this.#end;
    const backoff = new Backoff(environment, MOVE_BACKOFF);
    this.#isMoving = true;
    while (this.#isMoveDue && !signal.aborted) {
      this.#isMoveDue = false;
      try {
        if (await this.#moveBatch()) continue;
      } catch (error) {
        const isOutage = this.#database.isUnavailable(error) || (KvorumError.is(error) && isTransient(error));
        if (!isOutage) this.#report('move', error);
      }
      this.#isMoveDue = true;
      await pause(environment, backoff.next(), signal);
    }
    this.#isMoving = false;
  }

  /** Resolves with false if the database does not answer. */
  async #moveBatch(): Promise<boolean> {
    const { client, keys } = this.#context;
    const { signal } = this.#end;
    const { entries } = await client.list({ prefix: keys.deferredRows, limit: MAX_ROWS, signal });
    if (entries.length === 0) return true;
    const rows = entries.map(({ value }) => JSON.parse(value) as RunRow);
    if (!(await this.#settles(this.#insert(rows, LOCK_TIMEOUT_MS)))) return false;
    await client.txn({ then: entries.map(({ key }) => del(key)) }, { signal });
    this.#isMoveDue = true;
    return true;
  }

  async #clean(term: Term): Promise<void> {
    const { environment } = this.#context;
    const { stop: signal } = term;
    while (!signal.aborted) {
      // An instance may have ended before it could move its rows.
      this.#moveDeferred();
      await pause(environment, CLEANING_MS, signal);
      try {
        await deleteOldRuns(this.#context, this.#database, this.#keepMs, signal);
        await dropOldCopies(this.#context, this, this.#keepMs, term);
      } catch (error) {
        if (signal.aborted || (KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_SHARD_LOST')))
          continue;
        // The next insert reports a missing table. Old rows do no harm until the next attempt.
        if (refusalOf(error) !== 'table' && !this.#database.isUnavailable(error)) this.#report('deletion', error);
      }
    }
  }

  #tableRefused(cause: unknown): void {
    this.#report('table', tableError('kit_runs', cause));
  }

  #report(kind: string, error: unknown, key?: string, table = 'kit_runs'): void {
    const now = this.#context.environment.now();
    if (this.#end.signal.aborted || now < (this.#reportedAt.get(kind) ?? -Infinity) + REPORT_MS) return;
    this.#reportedAt.set(kind, now);
    this.#context.report(error, { part: `table ${table}`, ...(key !== undefined && { key }) });
  }
}

function tableError(table: string, cause: unknown): KvorumError {
  const message =
    `cannot use the table ${table}: ${storedMessage(cause)}. Apply the statements of \`kvorum kit tables\` and ` +
    'grant access to the table, or set the option keepRuns to 0';
  return new KvorumError('ERR_CONFIG', message, { cause });
}

function haveEndedBefore(rows: readonly EndedRow[], origin: string, at: number): boolean {
  return (
    rows.length > 0 && rows.every(({ record, description }) => record?.origin !== origin && description.endedAt! < at)
  );
}
