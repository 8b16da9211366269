/**
 * AttemptPermits gets a permit of the option `rateLimit` for each attempt of a step or undo.
 *
 * Suppose that a payout waits for its first permit, and the process dies. If the journal said that
 * the step had begun, its outcome would be unknown, and a cancel would repeat it in order to undo
 * it. So the journal says that only once the step has its permit. That commit can take seconds in a
 * failover. If the permit is stale by then, the start is taken back, and the step waits again.
 *
 * A step that a circuit breaker has refused is tried again about once a second. A permit for each
 * try would cost commits, and be missed by other steps. So the step first asks that breaker.
 */
import type { KvorumError } from '../../../../errors.ts';
import type { TrackedRequest } from '../../../calls/attempt-calls.ts';
import type { RateLimit, UsePermit } from '../../../rate-limit/rate-limit.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import type { FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import type { AttemptOptions } from './attempt-types.ts';
import type { StepFailures } from './step-failures.ts';

/**
 * Number of tries, about 5 minutes, after which the function is called despite the breaker. It may
 * use another client by now, while an operator keeps this breaker open.
 */
const MAX_SKIPS = 300;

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
  /** Has refused the last call of the function. */
  #breaker: TrackedRequest['breaker'];
  #skips = 0;

  constructor(parts: PermitParts, limit: RateLimit, storeStart: AttemptOptions['storeStart']) {
    this.#parts = parts;
    this.#limit = limit;
    this.#storeStart = storeStart;
    parts.control.beforeFailure = () => void this.takeBackStart();
  }

  get isUnattempted(): boolean {
    return this.#storeStart !== undefined;
  }

  refusedBy({ breaker }: TrackedRequest): void {
    this.#breaker = breaker;
    this.#skips = 0;
  }

  /** Returns the error with which the next try fails without a permit, if the breaker is open. */
  refusal(): KvorumError | null {
    return this.#skips++ < MAX_SKIPS ? (this.#breaker?.refusal() ?? null) : null;
  }

  /** If this returns true, the attempt must begin at once. Otherwise `prepare` follows. */
  use(): boolean {
    if (this.#use === null || (this.isUnattempted && !this.#isStartStored)) return false;
    const isFresh = this.#use();
    this.#use = null;
    if (!isFresh) return false;
    this.#storeStart = undefined;
    this.#since = null;
    this.#breaker = undefined;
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
