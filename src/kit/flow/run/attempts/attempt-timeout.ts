/**
 * Time limit of an attempt. The kit cannot stop the function of a step, so it stops serving it, and
 * remembers that it may still have an effect.
 */
import { KvorumError } from '../../../../errors.ts';
import type { StepScope } from '../../../calls/step-scope.ts';
import type { KitEnvironment } from '../../../types.ts';

/** Time after its timeout for which an undo waits for a function. It may never end. */
const OVERRUN_MS = 60_000;

/** Functions of steps that go on after their timeout in this instance, also of evicted runs. */
export class Overruns {
  readonly #environment: KitEnvironment;
  /** Idempotency key → number of functions. */
  readonly #counts = new Map<string, number>();

  constructor(environment: KitEnvironment) {
    this.#environment = environment;
  }

  has(key: string): boolean {
    // Mostly empty, and a look-up would hash the long key of each step.
    return this.#counts.size > 0 && this.#counts.has(key);
  }

  /** Resolves when the function no longer counts. */
  add(key: string, call: Promise<unknown>): Promise<void> {
    this.#counts.set(key, (this.#counts.get(key) ?? 0) + 1);
    const { promise, resolve } = Promise.withResolvers<unknown>();
    const cancel = this.#environment.after(OVERRUN_MS, () => resolve(null), true);
    call.then(resolve, resolve);
    return promise.then(() => this.#remove(key, cancel));
  }

  #remove(key: string, cancel: () => void): void {
    cancel();
    const count = this.#counts.get(key)! - 1;
    if (count === 0) this.#counts.delete(key);
    else this.#counts.set(key, count);
  }
}

export interface TimeoutOptions {
  readonly environment: KitEnvironment;
  readonly ms: number;
  readonly step: StepScope;
  /** `call` is the promise of the function. */
  readonly onTimeout: (error: Error, call: Promise<unknown>) => void;
}

/** Rejects at the time, also if the function ignores its signal. */
export async function withTimeout(
  { environment, ms, step, onTimeout }: TimeoutOptions,
  work: (scope: Required<StepScope>) => Promise<unknown>,
): Promise<unknown> {
  const timedOut = new AbortController();
  const { promise, resolve, reject } = Promise.withResolvers<unknown>();
  environment.expectWork?.(ms);
  const cancel = environment.after(ms, () => {
    const message = `an attempt of the step ${decodeURIComponent(step.name)} has not ended within its timeout of ${ms} ms`;
    const error = new KvorumError('ERR_TIMEOUT', message, { outcome: 'unknown' });
    // First: the function may turn the abort into a refusal, or into a result.
    reject(error);
    timedOut.abort(error);
    onTimeout(error, call);
  });
  const call = work(scopeUntil(step, timedOut.signal));
  call.then(resolve, reject);
  try {
    return await promise;
  } finally {
    cancel();
  }
}

/** The calls of an attempt that has timed out must not count for the next attempt. */
function scopeUntil(step: StepScope, timeoutSignal: AbortSignal): Required<StepScope> {
  return {
    timeoutSignal,
    name: step.name,
    mayBeRestored: step.mayBeRestored,
    hadChild: step.hadChild,
    caller: step.caller,
    get cancelSignal() {
      return step.cancelSignal;
    },
    get childSignal() {
      return step.childSignal;
    },
    beforeChild: () => step.beforeChild(),
    lostHashes: step.lostHashes,
    forbidRetry: () => step.forbidRetry(),
    wrote: (write, service) => step.wrote(write, service),
    waitsFor: (call) => (timeoutSignal.aborted ? undefined : step.waitsFor(call)),
  };
}
