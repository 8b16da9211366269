/**
 * AttemptPermits gets a permit of the option `rateLimit` for each attempt of a step or undo.
 *
 * Suppose that a payout waits for its first permit, and the process dies. If the journal said that
 * the step had begun, its outcome would be unknown, and a cancel would repeat it in order to undo
 * it. So the journal says that only once the step has its permit. That commit can take seconds in a
 * failover. If the permit is stale by then, the start is taken back, and the step waits again.
 */
import type { RateLimit, UsePermit } from '../../../rate-limit/rate-limit.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import type { FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import type { AttemptOptions } from './attempt-types.ts';
import type { StepFailures } from './step-failures.ts';

interface PermitParts {
  readonly owner: Pick<RunOwner, 'context' | 'stopping'>;
  readonly run: Pick<OwnedRun, 'flow' | 'id' | 'resident'> & Pick<FailedRun, 'save'>;
  readonly control: AttemptControl;
  readonly failures: StepFailures;
}

export class AttemptPermits {
  readonly #parts: PermitParts;
  readonly #limit: RateLimit;
  /** Undefined once an attempt has begun. */
  #storeStart: AttemptOptions['storeStart'];
  #isStartStored = false;
  #use: UsePermit | null = null;
  /** Time since which the next attempt has waited. */
  #since: number | null = null;

  constructor(parts: PermitParts, limit: RateLimit, storeStart: AttemptOptions['storeStart']) {
    this.#parts = parts;
    this.#limit = limit;
    this.#storeStart = storeStart;
    parts.control.beforeFailure = () => void this.takeBackStart();
  }

  get isUnattempted(): boolean {
    return this.#storeStart !== undefined;
  }

  /** If this returns true, the attempt must begin at once. Otherwise `prepare` follows. */
  use(): boolean {
    if (this.#use === null || (this.isUnattempted && !this.#isStartStored)) return false;
    const isFresh = this.#use();
    this.#use = null;
    if (!isFresh) return false;
    this.#storeStart = undefined;
    this.#since = null;
    return true;
  }

  /** Waits for a permit, or else stores the start. Resolves with false if the run has left. */
  async prepare(): Promise<boolean> {
    const { control, failures, owner, run } = this.#parts;
    const { environment, keys } = owner.context;
    const beganAt = environment.now();
    let isSaved = true;
    if (this.#use === null) {
      if (this.takeBackStart()) void run.save();
      const since = (this.#since ??= beganAt);
      const request = { priority: run.resident.priority, since, run: keys.run(run.flow.name, run.id) };
      this.#use = await control.waitForPermit((signal) => this.#limit.forAttempt(request, signal), owner.stopping);
    } else {
      this.#storeStart!((this.#isStartStored = true));
      isSaved = await run.save();
    }
    failures.waited(environment.now() - beganAt);
    return isSaved;
  }

  /** The first attempt does not begin now. Returns whether that changes the journal. */
  takeBackStart(): boolean {
    if (this.#storeStart === undefined || !this.#isStartStored || this.#parts.control.hasLeft) return false;
    this.#storeStart((this.#isStartStored = false));
    return true;
  }
}
