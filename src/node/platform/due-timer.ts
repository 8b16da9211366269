/**
 * Timer of a core that says when it is due next. `arm` sets it again after each call of the core.
 */
import type { Environment } from './env.ts';

export interface DueTimerOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  /** Time at which the core is due, on the clock of `env`; Infinity for never. */
  readonly due: () => number;
  /** Calls the core. `lateMs`: delay since it was due; negative if the timer fires early. */
  readonly run: (lateMs: number) => void;
}

export class DueTimer {
  readonly #options: DueTimerOptions;
  #cancel: (() => void) | null = null;
  #atMs = Infinity;

  constructor(options: DueTimerOptions) {
    this.#options = options;
  }

  arm(): void {
    const { env, due, run } = this.#options;
    const next = due();
    // An early call does nothing, and costs less than a new timer for each message.
    if (this.#cancel !== null && this.#atMs <= next) return;
    this.cancel();
    this.#atMs = next;
    if (next === Infinity) return;
    this.#cancel = env.after(Math.max(0, Math.ceil(next - env.now())), () => {
      this.#cancel = null;
      run(env.now() - this.#atMs);
    });
  }

  cancel(): void {
    this.#cancel?.();
    this.#cancel = null;
  }
}
