/** ObservedAttempt is the argument of a step's function. It notes which fields are read. */
import type { AttemptCalls } from '../../../calls/attempt-calls.ts';
import type { StepAttempt, StepContext } from '../../api/types.ts';
import { uuidOfKey } from '../../../calls/short-keys.ts';
import type { StepScope } from '../../../calls/step-scope.ts';

type GivenAttempt = Omit<StepAttempt, 'shortKey'>;
type AttemptReads = Pick<AttemptCalls, 'isKeyRead' | 'isSignalRead'>;

export class ObservedAttempt implements StepContext {
  /**
   * Own properties, so that a spread copies them. All attempts share the getters: the getters of an
   * object literal are made anew for each step, and add to the work of the garbage collector.
   */
  static readonly #properties: PropertyDescriptorMap = {
    signal: {
      enumerable: true,
      configurable: true,
      get(this: ObservedAttempt): AbortSignal {
        this.#reads.isSignalRead = true;
        return this.#given.signal;
      },
    },
    key: {
      enumerable: true,
      configurable: true,
      get(this: ObservedAttempt): string {
        this.#reads.isKeyRead = true;
        return this.#given.key;
      },
    },
    shortKey: {
      enumerable: true,
      configurable: true,
      get(this: ObservedAttempt): string {
        return uuidOfKey(this.key);
      },
    },
  };

  declare readonly signal: AbortSignal;
  declare readonly key: string;
  declare readonly shortKey: string;
  readonly attempt: number;
  readonly #given: GivenAttempt;
  readonly #reads: AttemptReads;
  readonly #step: Pick<StepScope, 'cancelSignal'>;

  constructor(given: GivenAttempt, reads: AttemptReads, step: Pick<StepScope, 'cancelSignal'>) {
    this.#step = step;
    this.#given = given;
    this.attempt = given.attempt;
    this.#reads = reads;
    Object.defineProperties(this, ObservedAttempt.#properties);
  }

  get cancelSignal(): AbortSignal {
    return this.#step.cancelSignal;
  }
}
