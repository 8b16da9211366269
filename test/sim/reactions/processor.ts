/**
 * Processor gives work a cost in virtual time. Without it, a simulated member answers any number of
 * requests at once, and an overload cannot show.
 */
import type { VirtualTime } from '../../../src/testing/virtual-time.ts';

interface Job {
  readonly costMs: number;
  readonly task: () => void;
}

/** Runs jobs one after the other, in the order of their arrival, as an event loop does. */
export class Processor {
  /** Share of a core that the process gets. */
  speed = 1;
  readonly #time: VirtualTime;
  #jobs: Job[] = [];
  #next = 0;
  #isBusy = false;

  constructor(time: VirtualTime) {
    this.#time = time;
  }

  /** Runs `task` after the earlier jobs, and after `costMs` of work on a whole core. */
  run(costMs: number, task: () => void): void {
    this.#jobs.push({ costMs, task });
    if (!this.#isBusy) this.#work();
  }

  spend(costMs: number): Promise<void> {
    return new Promise((resolve) => this.run(costMs, resolve));
  }

  #work(): void {
    const job = this.#jobs[this.#next++];
    this.#isBusy = job !== undefined;
    if (job === undefined) {
      this.#jobs = [];
      this.#next = 0;
      return;
    }
    this.#time.schedule(job.costMs / this.speed, () => {
      job.task();
      this.#work();
    });
  }
}
