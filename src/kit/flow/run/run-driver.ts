/**
 * RunDriver does the work of a run while its function is idle: it delivers results, performs
 * repairs, ends waits, and stores the journal.
 */
import type { RunRepairs } from '../repair/run-repairs.ts';
import type { Replay } from './replay/replay.ts';
import type { RunHold } from './replay/run-hold.ts';
import type { RunCalls } from './run-calls.ts';
import type { FailedRun, OwnedRun, RunOwner } from './run-types.ts';
import type { RunWaits } from './waits/run-waits.ts';

interface DrivenRun extends OwnedRun, Pick<FailedRun, 'journal' | 'save' | 'report'> {
  readonly replay: Replay;
  readonly repairs: RunRepairs;
  /** The run has its journal. */
  readonly isLoaded: boolean;
  /** Revision at which the journal was read. */
  readonly readAt: number;
  readonly hasLeft: boolean;
  /** The function has no outcome, and no undo has begun. */
  readonly runsForward: boolean;
}

interface DriverParts {
  readonly calls: RunCalls;
  readonly waits: RunWaits;
  readonly hold: RunHold;
}

/** Pause after an error, for example of a read of messages. */
const RETRY_MS = 1000;

export class RunDriver {
  readonly #owner: RunOwner;
  readonly #run: DrivenRun;
  readonly #calls: RunCalls;
  readonly #waits: RunWaits;
  readonly #hold: RunHold;
  #isBusy = false;
  /** Something has happened while the driver was busy. */
  #isCheckDue = false;
  #cancelCheck: (() => void) | null = null;

  constructor(owner: RunOwner, run: DrivenRun, { calls, waits, hold }: DriverParts) {
    this.#owner = owner;
    this.#run = run;
    this.#calls = calls;
    this.#waits = waits;
    this.#hold = hold;
  }

  /** Looks for something to do when the function has reacted to its last result. */
  check(): void {
    if (this.#run.hasLeft || this.#cancelCheck !== null) return;
    this.#cancelCheck = this.#owner.context.environment.after(0, () => {
      this.#cancelCheck = null;
      if (this.#run.hasLeft || !this.#run.isLoaded) return;
      if (this.#run.replay.order.quiet()) this.check();
      else if (this.#isBusy) this.#isCheckDue = true;
      else if (this.#run.runsForward || this.#run.repairs.hasRequests) void this.#advance();
    });
  }

  /**
   * A step begins, and stores the journal first. Cancels the check if it would do nothing else: its
   * timer would wake the process during the commit of each step.
   */
  stepBegins(): void {
    const { replay, repairs } = this.#run;
    if (!replay.isFree || replay.order.hasAvailable || this.#waits.hasAny || repairs.hasRequests) return;
    this.stop();
  }

  /** Cancels the next check. */
  stop(): void {
    this.#cancelCheck?.();
    this.#cancelCheck = null;
  }

  async #advance(): Promise<void> {
    this.#isBusy = true;
    this.#isCheckDue = false;
    try {
      if (await this.#advanceOnce()) this.#isCheckDue = true;
    } catch (error) {
      this.#run.report(error);
      this.#owner.wakeAt(this.#owner.context.environment.wallNow() + RETRY_MS, this.#run);
    } finally {
      this.#isBusy = false;
      if (this.#isCheckDue) this.check();
    }
  }

  /** Returns whether there may be more to do. */
  async #advanceOnce(): Promise<boolean> {
    if (this.#run.repairs.hasRequests && !this.#owner.stopping.aborted) {
      await this.#run.repairs.read(this.#run.journal, this.#run.readAt);
      this.#run.repairs.advance();
      if (!(await this.#run.save())) return false;
    }
    if (!this.#run.runsForward) return false;
    if (this.#owner.stopping.aborted) {
      if (!this.#calls.hasOpenStep && (await this.#run.save())) this.#run.leave();
      return false;
    }
    const state = this.#run.replay.advance(this.#calls.hasOpenStep);
    if (this.#run.repairs.isCancelDue || this.#run.journal.record.isCancelled === true) return false;
    if (typeof state === 'object') await this.#hold.hold(state.held);
    if (state !== 'free') return false;
    if (await this.#waits.advance(this.#calls.hasOpenStep)) return true;
    if (!this.#calls.hasOpenStep && !this.#waits.isEmpty) {
      this.#run.journal.survived();
      return await this.#waits.save();
    }
    await this.#run.save();
    return false;
  }
}
