/**
 * Circuit breaker: after several failures in a row, no more calls are sent for a while. Then a
 * single call is a trial: its result closes the breaker or keeps it open. All time is that of the
 * environment, which `cockatiel` cannot use.
 */
import type { ClientEnvironment } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { FailureStreak, type TrackedCall } from './failure-streak.ts';

/**
 * Result of a call. `ignored`: says nothing about the health of the receiver, for example because
 * the caller gave up.
 */
export type CallResult = 'succeeded' | 'failed' | 'ignored';

export interface BreakerCall {
  readonly isTrial: boolean;
  end(result: CallResult): void;
}

export interface CircuitBreakerOptions {
  /** Name in errors. */
  readonly name: string;
  /** Failures in a row that open the breaker, in the order in which the calls began. */
  readonly failures: number;
  /** Time after which an open breaker permits a trial. */
  readonly resetMs: number;
  /** Called when the breaker opens or closes, and after each failed trial. */
  readonly onChange: (isOpen: boolean) => void;
}

export class CircuitBreaker {
  readonly #environment: ClientEnvironment;
  readonly #options: CircuitBreakerOptions;
  #failures = new FailureStreak();
  /** Time of the next trial; null while the breaker is closed. */
  #trialAt: number | null = null;
  #hasTrial = false;
  #isForced = false;
  /** Incremented by each change, so that results of earlier calls have no effect. */
  #epoch = 0;

  constructor(environment: ClientEnvironment, options: CircuitBreakerOptions) {
    this.#environment = environment;
    this.#options = options;
  }

  get isOpen(): boolean {
    return this.#isForced || this.#trialAt !== null;
  }

  /** Keeps the breaker open for as long as an operator wants it. */
  force(isForced: boolean): void {
    const before = this.isOpen;
    this.#isForced = isForced;
    if (this.isOpen !== before) this.#options.onChange(this.isOpen);
  }

  /** Returns ERR_BREAKER_OPEN (`details.retryAfterMs`) if no call may be sent now. */
  refusal(): KvorumError | null {
    const { name, resetMs } = this.#options;
    const what = `the circuit breaker of ${JSON.stringify(name)} is open`;
    if (this.#isForced) return rejection(name, `${what}: an operator has opened it`, resetMs);
    if (this.#trialAt === null) return null;
    const leftMs = Math.max(0, Math.ceil(this.#trialAt - this.#environment.now()));
    if (leftMs > 0) return rejection(name, `${what} for ${leftMs} ms`, leftMs);
    return this.#hasTrial ? rejection(name, `${what}: a trial is in progress`, resetMs) : null;
  }

  /** Throws the error of `refusal`. */
  check(): void {
    const refusal = this.refusal();
    if (refusal !== null) throw refusal;
  }

  /** Begins a call. Throws like `check`. */
  enter(): BreakerCall {
    this.check();
    const epoch = this.#epoch;
    const isTrial = this.#trialAt !== null;
    this.#hasTrial = isTrial;
    const call = this.#failures.begin();
    return {
      isTrial,
      end: (result) => {
        if (epoch === this.#epoch) this.#report(call, result);
      },
    };
  }

  #report(call: TrackedCall, result: CallResult): void {
    const { failures } = this.#options;
    const isTrial = this.#hasTrial;
    this.#hasTrial = false;
    if (result === 'succeeded') {
      this.#failures.succeed(call);
      if (isTrial) this.#set(null);
    } else if (result === 'ignored') {
      this.#failures.ignore(call);
    } else if (this.#failures.fail(call, failures) >= failures || isTrial) {
      this.#set(this.#environment.now() + this.#options.resetMs);
    }
  }

  #set(trialAt: number | null): void {
    this.#epoch++;
    this.#failures = new FailureStreak();
    this.#trialAt = trialAt;
    this.#options.onChange(this.isOpen);
  }
}

function rejection(name: string, message: string, retryAfterMs: number): KvorumError {
  return new KvorumError('ERR_BREAKER_OPEN', message, { details: { retryAfterMs, refusedBy: `breaker ${name}` } });
}
