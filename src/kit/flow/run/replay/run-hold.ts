/**
 * RunHold shows that a run is held: its code does not fit its journal. The run stays in memory like
 * a run that waits, and continues if its function still asks for the missing steps.
 */
import { KvorumError } from '../../../../errors.ts';
import { HELD } from '../../records.ts';
import type { Journal } from '../journal.ts';
import type { OwnedRun, RunOwner } from '../run-types.ts';

interface HeldRun extends OwnedRun {
  readonly journal: Journal;
  readonly hasLeft: boolean;
  /** An operator has decided something for the run after its journal was read. */
  readonly hasNewDecision: boolean;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
  report(error: unknown): void;
}

export class RunHold {
  readonly #owner: RunOwner;
  readonly #run: HeldRun;
  #reason: string | null = null;

  constructor(owner: RunOwner, run: HeldRun) {
    this.#owner = owner;
    this.#run = run;
  }

  /** Called whenever the replay finds that the code does not fit. */
  async hold(reason: string): Promise<void> {
    const run = this.#run;
    if (run.hasNewDecision) {
      this.#owner.reload(run);
      return;
    }
    if (reason !== this.#reason) {
      this.#reason = reason;
      run.journal.record = { ...run.journal.record, stuck: HELD + reason };
      run.report(new KvorumError('ERR_RUN_STUCK', `the run is held: ${reason}`));
      await run.saveActive();
    }
    if (!run.hasLeft && this.#reason !== null) this.#owner.idle(run);
  }

  /** The replay has moved. */
  release(): void {
    if (this.#reason === null || this.#run.hasLeft) return;
    this.#reason = null;
    const { stuck: _, ...record } = this.#run.journal.record;
    this.#run.journal.record = record;
    this.#owner.busy(this.#run);
  }
}
