/** Writes the journal of a run to the cluster, one commit after the other, and copies each. */
import { MAX_TXN_OPERATIONS } from '../../../../api/client-limits.ts';
import type { Operation } from '../../../../client/index.ts';
import type { RunName } from '../../stored/records.ts';
import type { Journal } from '../../stored/journal.ts';
import type { LabelKeeper } from '../labels/label-keeper.ts';
import type { RunOwner } from '../run-types.ts';

export class JournalWriter {
  readonly #journal: Journal;
  readonly #name: RunName;
  readonly #owner: RunOwner;
  readonly #labels: Pick<LabelKeeper, 'update'>;
  readonly #isEnding: () => boolean;
  readonly #onLoss: () => void;
  #last: Promise<boolean> = Promise.resolve(true);
  #isClosed = false;

  /** `isEnding`: see `RunOwner.write`. `onLoss` is called when the next owner has to continue. */
  constructor(
    owner: RunOwner,
    name: RunName,
    journal: Journal,
    labels: Pick<LabelKeeper, 'update'>,
    isEnding: () => boolean,
    onLoss: () => void,
  ) {
    this.#labels = labels;
    this.#owner = owner;
    this.#name = name;
    this.#journal = journal;
    this.#isEnding = isEnding;
    this.#onLoss = onLoss;
  }

  /**
   * Writes everything that is not in the cluster. Resolves with false if the shard was lost or the
   * run has ended.
   */
  async save(): Promise<boolean> {
    this.#labels.update();
    // The commit that is under way may not contain the newest results.
    while (this.#journal.hasUnwritten) if (!(await this.write([]))) return false;
    return await this.#last;
  }

  /** Like `save`. The last commit contains `operations`. */
  write(operations: readonly Operation[]): Promise<boolean> {
    if (this.#isClosed) return Promise.resolve(false);
    const before = this.#last;
    this.#last = this.#write(before, operations);
    return this.#last;
  }

  /**
   * The run ends, and its journal is deleted: a later write would get into that of the next run.
   * Resolves when no commit is under way.
   */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#last;
  }

  /** The end of the run is late, after `close`. A further `close` waits for these commits. */
  writeRest(): void {
    this.#last = this.#last.then((isWritten) => isWritten && this.#writeUncopied(null));
  }

  async #write(before: Promise<boolean>, operations: readonly Operation[]): Promise<boolean> {
    if (!(await before)) return false;
    const { ends, history, shard, stopping } = this.#owner;
    for (;;) {
      this.#labels.update();
      const batch = this.#journal.write(history && ends.now());
      const isLast = batch.isComplete && batch.operations.length + operations.length <= MAX_TXN_OPERATIONS;
      const all = isLast ? [...batch.operations, ...operations] : batch.operations;
      const copy = (): Promise<boolean> => history!.copies.change(this.#name, { commit: batch.copied! });
      // A step whose signal has aborted may have returned without its work.
      const beside = batch.mayCopyBeside && !shard.signal.aborted ? copy() : null;
      if (all.length > 0 && !(await this.#owner.write(all, this.#isEnding))) {
        this.#onLoss();
        return false;
      }
      batch.written();
      if (batch.copied !== null) {
        const { copies } = history!;
        const copyNow = (): Promise<boolean> => copies.awaited(copy());
        const copied = beside === null ? copyNow() : copies.awaited(beside).then((hasParts) => hasParts || copyNow());
        if (!(await copies.mayAct(this.#name, batch.copied.stamp, copied, stopping))) {
          // A step that was under way may have ended meanwhile.
          if (stopping.aborted) await this.#writeUncopied(ends.now());
          this.#onLoss();
          return false;
        }
      }
      if (isLast) return true;
    }
  }

  /**
   * Writes outcomes that the next owner would otherwise repeat, without waiting for the database.
   * That owner copies the journal before it acts. `now`: null keeps the version stamp.
   */
  async #writeUncopied(now: number | null): Promise<boolean> {
    while (this.#journal.hasUnwritten && !this.#owner.shard.signal.aborted) {
      const batch = this.#journal.write(now);
      if (batch.operations.length > 0 && !(await this.#owner.write(batch.operations, this.#isEnding))) return false;
      batch.written();
    }
    return true;
  }
}
