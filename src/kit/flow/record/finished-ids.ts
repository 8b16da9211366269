/**
 * FinishedIds finds out whether the id of a new run has finished before.
 *
 * The cluster refuses a second start only while it has the result: for a day, and until a restore.
 * A webhook that is repeated later would charge again, although kit_runs knows the order. So the
 * owner looks each new id up there. The runs that begin during a statement share the next one.
 */
import { reasonOf } from '../../../base/environment.ts';
import type { Sql } from '../../database/types.ts';
import type { KitContext } from '../../types.ts';
import { reportDoubt } from './doubts.ts';
import { isSameRun } from '../stored/loop-messages.ts';
import { inputVersionOf, restartsOf, type FinishedRun, type ParentLink, type RunName } from '../stored/records.ts';
import { idInUse, inputMismatch } from '../requests/same-input.ts';
import { finishedRunOf, type StoredRun } from './recorded-end.ts';
import { selectRevisions, selectRows, type EndedRow } from './runs-table.ts';

type Read = <T>(select: (sql: Sql) => Promise<T>) => Promise<T>;
/** Resolves with the revisions of the rows of an id. */
type LookUp = RunName & PromiseWithResolvers<readonly number[]>;

/** Ids in one statement, and rows that are read of one id. */
const MAX_IDS = 500;
const MAX_ROWS = 50;

export class FinishedIds {
  readonly #context: KitContext;
  readonly #read: Read;
  readonly #waiting: LookUp[] = [];
  #isReading = false;

  constructor(context: KitContext, read: Read) {
    this.#context = context;
    this.#read = read;
  }

  /**
   * Resolves with the end that a run gets in place of its execution, or with null. Rejects while
   * the database does not answer.
   */
  async endOf(name: RunName, { record, entries }: StoredRun, stop: AbortSignal): Promise<FinishedRun | null> {
    const hasBegun = entries.size > 0 || record.origin !== undefined || record.failure !== undefined;
    if (hasBegun || restartsOf(record.run).count > 0) return null;
    stop.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<EndedRow | null>();
    const onStop = (): void => reject(reasonOf(stop));
    stop.addEventListener('abort', onStop);
    this.#find(name, record.parent).then(resolve, reject);
    const row = await promise.finally(() => stop.removeEventListener('abort', onStop));
    if (row === null) return null;
    const end = finishedRunOf(row, record);
    const mismatch = inputMismatch({ ...name, input: record.input, startVersion: inputVersionOf(record) }, end);
    // Only `execute` and a parent wait for the outcome, and get an error of their own.
    if (mismatch !== null && record.awaited === undefined && record.parent === undefined) {
      this.#context.report(mismatch, { part: `flow ${name.flow}`, key: name.id });
    }
    // The messages that have come for this start are unread, whatever release has stored the row.
    return { messageIds: [], ...end, ...(record.parent && { errorForParent: idInUse(name) }) };
  }

  /** Reports a finished id, and returns its newest row. */
  async #find(name: RunName, parent: ParentLink | undefined): Promise<EndedRow | null> {
    const revisions = await this.#revisionsOf(name);
    if (revisions.length === 0) return null;
    const all = await this.#read((sql) => selectRows(sql, this.#context.service, name, MAX_ROWS));
    const rows = all.filter(({ revision }) => revisions.includes(revision));
    // After a restart or `continueAsNew`, a parent may use the ids of its children again.
    const isOfParent = parent !== undefined && rows.some(({ description }) => isSameRun(description.parent, parent));
    if (rows.length === 0 || isOfParent) return null;
    reportDoubt(this.#context, 'repeated_id', name);
    return rows[0]!;
  }

  #revisionsOf(name: RunName): Promise<readonly number[]> {
    const lookUp: LookUp = { ...name, ...Promise.withResolvers() };
    this.#waiting.push(lookUp);
    if (!this.#isReading) {
      this.#isReading = true;
      process.nextTick(() => void this.#readWaiting());
    }
    return lookUp.promise;
  }

  async #readWaiting(): Promise<void> {
    const { database, service } = this.#context;
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, MAX_IDS);
      try {
        const revisions = batch.map((): number[] => []);
        const rows = await this.#read((sql) => selectRevisions(sql, database!.dialect, service, batch));
        for (const [index, revision] of rows) revisions[index]!.push(revision);
        for (const [index, { resolve }] of batch.entries()) resolve(revisions[index]!);
      } catch (error) {
        for (const { reject } of batch) reject(error);
      }
    }
    this.#isReading = false;
  }
}
