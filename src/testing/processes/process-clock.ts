/**
 * Clock and timers of the services in a simulated process. `skip` lets a time pass for them that is
 * not simulated.
 */
import type { KitEnvironment } from '../../kit/types.ts';
import type { VirtualProcess } from '../virtual-time.ts';

interface Timer {
  readonly due: number;
  readonly task: () => void;
  cancel: () => void;
}

export class ProcessClock {
  /** The clock as services use it. */
  readonly environment: KitEnvironment;
  readonly #process: VirtualProcess;
  readonly #run: (task: () => void) => void;
  readonly #timers = new Set<Timer>();
  #skippedMs = 0;
  /** Lead of the wall clock, and the sum of its jumps forward. */
  #offsetMs = 0;
  #forwardMs = 0;

  /** `run`: runs the task of each timer. */
  constructor(process: VirtualProcess, run: (task: () => void) => void) {
    this.#process = process;
    this.#run = run;
    this.environment = {
      now: () => this.#now(),
      // Leases do not end in a time that is skipped, as if they were renewed all the time.
      leaseNow: () => process.now() + this.#forwardMs,
      wallNow: () => process.wallTime() + this.#skippedMs + this.#offsetMs,
      random: () => process.random(),
      after: (delayMs, task) => this.#after(delayMs, task),
    };
  }

  /** Sets all clocks forward. Timers that are due then end after `holdMs`, in their order. */
  skip(ms: number, holdMs = 0): void {
    this.#skippedMs += ms;
    for (const timer of [...this.#timers].toSorted((a, b) => a.due - b.due)) {
      timer.cancel();
      this.#set(timer, holdMs);
    }
  }

  /** Moves the wall clock alone. As with the real clocks, leases take a jump forward for sleep. */
  jump(ms: number): void {
    this.#offsetMs += ms;
    this.#forwardMs += Math.max(0, ms);
  }

  #now(): number {
    return this.#process.now() + this.#skippedMs;
  }

  #after(delayMs: number, task: () => void): () => void {
    const timer: Timer = { due: this.#now() + delayMs, task, cancel: () => undefined };
    this.#timers.add(timer);
    this.#set(timer);
    return () => {
      this.#timers.delete(timer);
      timer.cancel();
    };
  }

  #set(timer: Timer, minDelayMs = 0): void {
    timer.cancel = this.#process.after(Math.max(minDelayMs, timer.due - this.#now()), () => {
      this.#timers.delete(timer);
      this.#run(timer.task);
    });
  }
}
