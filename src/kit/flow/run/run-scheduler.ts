/**
 * RunScheduler has the timers of a run in memory, and lets one check work at a time. A check comes
 * in the next turn of the event loop, when the function has reacted to its last result.
 */
import type { KitEnvironment } from '../../types.ts';

interface ScheduledRun {
  /** Returns whether the function is quiet, so that `work` may follow. */
  look(): boolean;
  /** Never rejects. */
  work(): Promise<void>;
}

export class RunScheduler {
  readonly #environment: KitEnvironment;
  readonly #run: ScheduledRun;
  /** `due`: something has happened during the work of a check. */
  #work: 'none' | 'busy' | 'due' = 'none';
  #cancelCheck: (() => void) | null = null;
  #cancelStill: (() => void) | null = null;
  #cancelReplay: (() => void) | null = null;
  #isStopped = false;

  constructor(environment: KitEnvironment, run: ScheduledRun) {
    this.#environment = environment;
    this.#run = run;
  }

  /** The timer of a check is set: the function may have moved since the last check. */
  get hasCheck(): boolean {
    return this.#cancelCheck !== null;
  }

  /** A further check will come. */
  get isDue(): boolean {
    return this.hasCheck || this.#work === 'due';
  }

  get isWorking(): boolean {
    return this.#work !== 'none';
  }

  check(): void {
    if (this.#isStopped || this.hasCheck) return;
    this.#cancelCheck = this.#environment.after(0, () => {
      this.#cancelCheck = null;
      if (this.#isStopped || !this.#run.look()) return;
      const wasWorking = this.isWorking;
      this.#work = wasWorking ? 'due' : 'busy';
      if (!wasWorking) void this.#run.work();
    });
  }

  /** Called at the end of `work`, without a further turn of the event queue. */
  worked(): void {
    if (this.#work === 'due') this.check();
    this.#work = 'none';
  }

  cancelCheck(): void {
    this.#cancelCheck?.();
    this.#cancelCheck = null;
  }

  /** Calls `task` if the function does not move for `ms`. */
  whenStill(ms: number, task: () => void): void {
    this.#cancelStill ??= this.#environment.after(ms, () => {
      this.#cancelStill = null;
      task();
    });
  }

  moved(): void {
    this.#cancelStill?.();
    this.#cancelStill = null;
  }

  /** Sets the timer after which a held run is replayed, unless it is set. */
  replayAfter(delayMs: number, task: () => void): void {
    this.#cancelReplay ??= this.#environment.after(delayMs, task, true);
  }

  cancelReplay(): void {
    this.#cancelReplay?.();
    this.#cancelReplay = null;
  }

  /** The run has left the memory. */
  stop(): void {
    this.#isStopped = true;
    for (const cancel of [this.#cancelCheck, this.#cancelStill, this.#cancelReplay]) cancel?.();
  }
}
