/** Slice is the share of one turn of the event loop for the entries, or for the long reads. */
import { SLICE_MS } from '../../../base/budget.ts';
import { STEP_WORK, type Sliced, type WorkMeter } from '../../../kv/slices.ts';
import type { Environment } from '../../platform/env.ts';

/** Limits a slice by its work too, which bounds the results of one turn to about 8 MiB. */
const STEPS_A_SLICE = 16;

export class Slice {
  readonly #env: Pick<Environment, 'now'>;
  readonly #meter: WorkMeter;
  readonly #untilMs: number;
  #untilWork: number;

  constructor(env: Pick<Environment, 'now'>, meter: WorkMeter, stepWork = STEP_WORK) {
    this.#env = env;
    this.#meter = meter;
    this.#untilMs = env.now() + SLICE_MS;
    this.#untilWork = meter.total + STEPS_A_SLICE * stepWork;
  }

  get isSpent(): boolean {
    return this.#meter.total >= this.#untilWork || this.#env.now() >= this.#untilMs;
  }

  /** Gives up the rest of the slice. */
  end(): void {
    this.#untilWork = 0;
  }

  /** Runs steps until the last one is done, or the slice is spent. Runs at least one. */
  run<T>(steps: Sliced<T>): IteratorResult<void, T> {
    for (;;) {
      const step = steps.next();
      if (step.done === true || this.isSpent) return step;
    }
  }
}
