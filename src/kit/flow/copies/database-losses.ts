/**
 * DatabaseLosses detects that the database has lost commits, and has the journals copied again.
 *
 * For example, PostgreSQL fails over to an asynchronous replica that lacks the last copy of a run.
 * If that run now sleeps for a month, it writes nothing that would reveal the loss, and a restore
 * of the cluster in that month would make it decide again.
 *
 * So one instance checks a row of kit_done every `CHECK_MS`. Either of two signs means a loss:
 *
 * - The column `result` identifies the server process and the table's file that had all copies. It
 *   no longer matches after a failover, a restart or a restored dump, however little was lost.
 * - The column `at` is the "pulse": a counter that an instance raises after it has written copies,
 *   first in the database and then in the cluster. If the database has a lower pulse than the
 *   cluster, the database has gone back. This also reveals an older file of SQLite.
 */
import { pause, within } from '../../../base/environment.ts';
import { isTransient } from '../../../base/retry.ts';
import { KvorumError } from '../../../errors.ts';
import type { Database } from '../../database/types.ts';
import { doneKey } from '../../tx/done.ts';
import type { KitContext } from '../../types.ts';
import { refusalOf } from '../record/runs-table.ts';
import { BacklogNotes } from './backlog-notes.ts';
import { hasCopies } from './copies-table.ts';

export interface LossOptions {
  readonly stop: AbortSignal;
  /** Whether runs of this instance have gone on without their copies or rows. */
  readonly hasBacklog: () => boolean;
  readonly report: (error: unknown) => void;
}

/** Stores again what the cluster has and the database lacks. `isFirst`: see `copyAgain`. */
type CopyAgain = (isFirst: boolean) => Promise<void>;

/** Shortest time between two pulses of an instance. No backup is restored that quickly. */
const PULSE_MS = 1000;
/** Time after which a statement is given up. Its connection may be dead. */
const TIMEOUT_MS = 30_000;
const CHECK_MS = 5000;
/** Pause after the database has refused a table. */
const REFUSED_MS = 60_000;
/** SQL for the identity of the server: its start time, and the file of kit_done. */
const SERVER = {
  postgres: `concat(extract(epoch from pg_postmaster_start_time()), ' ',
    pg_relation_filepath(pg_typeof(kit_done)::text::regclass))`,
  sqlite: `'sqlite'`,
} as const;
/**
 * Value of `result` that matches no server, and so requests a comparison of all runs with their
 * copies. Until the first comparison has ended, null serves that purpose.
 */
const NO_SERVER = '';

export class DatabaseLosses {
  /** This instance has found a loss, and has not copied everything again yet. */
  isCopyingAgain = false;
  readonly notes: BacklogNotes;
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #options: LossOptions;
  #isPulseDue = false;
  #isPulsing = false;

  constructor(context: KitContext, database: Database, options: LossOptions) {
    this.#context = context;
    this.#database = database;
    this.#options = options;
    this.notes = new BacklogNotes(context, { ...options, onError: (error) => this.#failed(error, options.stop) });
  }

  /**
   * Called after this instance has changed copies. Raises the pulse, at most once in `PULSE_MS`.
   * After a quiet time it does so at once: the instance may exit soon, and a backup from the quiet
   * time would then have the current pulse but lack these copies.
   */
  copied(): void {
    this.#isPulseDue = true;
    if (this.#isPulsing) return;
    this.#isPulsing = true;
    const next = (): void => {
      this.#isPulsing = false;
      if (this.#isPulseDue) this.copied();
    };
    const pulse = async (): Promise<void> => {
      if (this.#options.stop.aborted) return;
      this.#isPulseDue = false;
      await this.#pulse().catch((error: unknown) => {
        this.#isPulseDue = true;
        this.#failed(error, this.#options.stop);
      });
      this.#context.environment.after(PULSE_MS, next, true);
    };
    void pulse();
  }

  /** Raises the pulse at shutdown, since the last copies may have had none yet. Never rejects. */
  async lastPulse(): Promise<void> {
    if (this.#isPulsing) await within(this.#context.environment, PULSE_MS, this.#pulse());
  }

  /** Looks for losses until `stop` aborts. One instance of a cell does that. Never rejects. */
  async watch(copyAgain: CopyAgain, stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      let isRefused = false;
      try {
        await this.#check(copyAgain, stop);
      } catch (error) {
        isRefused = refusalOf(error) === 'table';
        this.#failed(error, stop);
      }
      await pause(this.#context.environment, isRefused ? REFUSED_MS : CHECK_MS, stop);
    }
    this.isCopyingAgain = false;
    this.notes.abandonedAmong([]);
  }

  /** `$1` and `$2` are the key of the row. */
  async #query<Row>(text: string, ...values: unknown[]): Promise<readonly Row[]> {
    const { cell, service } = this.#context;
    const { key } = doneKey(service, 'pulse', String(cell?.index ?? 0));
    return (await this.#limited(this.#database.query<Row>(text, [service, key, ...values]))).rows;
  }

  async #limited<T>(answer: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const onTimeout = (): void => reject(new KvorumError('ERR_TIMEOUT', 'the database has not answered'));
    const cancel = this.#context.environment.after(TIMEOUT_MS, onTimeout, true);
    answer.then(resolve, reject);
    return await promise.finally(cancel);
  }

  /**
   * Raises the pulse in both stores. If the database is behind the cluster, changes nothing: a
   * raised pulse would hide the loss from `#check`.
   */
  async #pulse(): Promise<void> {
    const { client, keys } = this.#context;
    const last = await client.get(keys.pulse, { signal: this.#options.stop });
    if (last === null) return;
    const rows = await this.#query<{ readonly at: number | string }>(
      `update kit_done set at = case when at < $4 then $4 else at + 1 end
  where service = $1 and key = $2 and at >= $3 returning at`,
      Number(last.value),
      Math.floor(this.#context.environment.wallNow()),
    );
    if (rows.length > 0) await this.#putPulse(Number(rows[0]!.at), this.#options.stop);
  }

  async #check(copyAgain: CopyAgain, stop: AbortSignal): Promise<void> {
    const { client, environment, keys, service } = this.#context;
    // Read the cluster first. Pulses reach the database first, so only a loss makes the row lower.
    const { entries } = await client.list({ prefix: keys.pulse, signal: stop });
    const last = entries[0]?.key === keys.pulse ? Number(entries[0].value) : null;
    // An instance with uncopied runs seems dead (backlog-notes.ts): request a comparison.
    for (const note of this.notes.abandonedAmong(entries.filter(({ key }) => key !== keys.pulse))) {
      await this.#query('update kit_done set result = $3 where service = $1 and key = $2 and result <> $3', NO_SERVER);
      await this.notes.delete(note, stop);
    }
    const [found] = await this.#query<{ server: string; result: string | null; at: number | string | null }>(
      `select ${SERVER[this.#database.dialect]} as server, result, at
  from (select 1) as one left join kit_done on service = $1 and key = $2`,
    );
    const { server, result, at } = found!;
    const isBehind = last === null || at === null || Number(at) < last;
    if (!isBehind && result === server) {
      // An earlier check may have finished its work, and missed the answer to its last statement.
      this.isCopyingAgain = false;
      // A restore lowers the pulse of the cluster. Raise it, or the database could go back that far
      // unnoticed.
      if (Number(at) > last) await this.#putPulse(Number(at), stop);
      return;
    }
    // A new service has nothing to copy again. `hasCopies` also rejects if the table is refused.
    const isNew = !(await this.#limited(hasCopies(this.#database, service))) && last === null;
    const isFirst = last === null || result === null;
    this.isCopyingAgain = !isNew;
    if (isBehind) {
      // The row names the server only when all is copied. If this instance dies before, the next
      // one therefore begins again.
      const next = Math.max(Number(at) + 1, (last ?? 0) + 1, Math.floor(environment.wallNow()));
      await this.#query(
        `insert into kit_done (service, key, result, at) values ($1, $2, $3, $4)
  on conflict (service, key) do update set result = excluded.result, at = excluded.at`,
        isNew ? server : isFirst ? null : NO_SERVER,
        next,
      );
      await this.#putPulse(next, stop);
    }
    if (isNew) return;
    await copyAgain(isFirst);
    await this.#query('update kit_done set result = $3 where service = $1 and key = $2', server);
    this.isCopyingAgain = false;
    this.copied();
  }

  async #putPulse(pulse: number, signal: AbortSignal): Promise<void> {
    const { client, keys } = this.#context;
    await client.put(keys.pulse, String(pulse), { signal });
  }

  /** Other parts of the service report an outage, a full store and a missing table. */
  #failed(error: unknown, stop: AbortSignal): void {
    if (refusalOf(error) === 'table') this.isCopyingAgain = false;
    else if (stop.aborted || this.#database.isUnavailable(error) || KvorumError.is(error, 'ERR_SHARD_LOST')) return;
    else if (!KvorumError.is(error) || !(isTransient(error) || error.code === 'ERR_QUOTA')) this.#options.report(error);
  }
}
