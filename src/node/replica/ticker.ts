/**
 * Ticker drives the ticks and the periodic tasks of a member with one timer. It sleeps through
 * ticks without an effect, since a wake-up costs more than the work of a tick (ADR 0035).
 */
import { DueTimer } from '../platform/due-timer.ts';
import type { Environment } from '../platform/env.ts';

/** Longest sleep. It also limits the ticks that are counted for a pause of the process. */
export const MAX_SLEEP_MS = 200;

export interface TickerOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly tickMs: number;
  /** Number of ticks up to the first one that may have an effect, at least 1. */
  readonly ticksUntilDue: () => number;
  /** Delivers ticks that have no effect. */
  readonly count: (ticks: number) => void;
  /** Delivers one tick that may have an effect. */
  readonly tick: () => void;
  /** The timer has fired this long after its time. */
  readonly woke?: ((lateMs: number) => void) | undefined;
}

interface PeriodicTask {
  readonly intervalMs: () => number;
  readonly run: () => void;
  ranMs: number;
}

export class Ticker {
  readonly #options: TickerOptions;
  readonly #timer: DueTimer;
  readonly #maxTicks: number;
  readonly #tasks: PeriodicTask[] = [];
  /** Time of the last delivered tick. */
  #tickedMs = 0;
  /** Number of ticks from `#tickedMs` to the tick that the timer delivers. */
  #plannedTicks = 1;
  #isRunning = false;

  constructor(options: TickerOptions) {
    this.#options = options;
    this.#maxTicks = Math.max(1, Math.floor(MAX_SLEEP_MS / options.tickMs));
    this.#timer = new DueTimer({
      env: options.env,
      due: () => this.#tasks.reduce((first, task) => Math.min(first, dueMsOf(task)), this.#tickDueMs),
      run: (lateMs) => {
        options.woke?.(lateMs);
        // A timer of Node.js can fire up to a millisecond early.
        this.#wake(options.env.now() - Math.min(lateMs, 0));
      },
    });
  }

  start(): void {
    this.#isRunning = true;
    this.#tickedMs = this.#options.env.now();
    this.#timer.arm();
  }

  stop(): void {
    this.#isRunning = false;
    this.#plannedTicks = 1;
    this.#timer.cancel();
  }

  /** Runs a task until `stop`: every `intervalMs`, or earlier if that saves a wake-up. */
  every(intervalMs: () => number, run: () => void): void {
    this.#tasks.push({ intervalMs, run, ranMs: this.#options.env.now() });
    if (this.#isRunning) this.#timer.arm();
  }

  /** Delivers the ticks that have passed during the sleep. Call it before each input. */
  catchUp(): void {
    if (this.#plannedTicks > 1) this.#countUntil(this.#options.env.now());
  }

  /** Shortens the sleep if an earlier tick has an effect now. Call it after the inputs. */
  replan(): void {
    if (this.#plannedTicks === 1) return;
    const ticks = this.#options.ticksUntilDue();
    if (ticks >= this.#plannedTicks) return;
    this.#plannedTicks = ticks;
    this.#timer.arm();
  }

  get #tickDueMs(): number {
    return this.#tickedMs + this.#plannedTicks * this.#options.tickMs;
  }

  #countUntil(nowMs: number): void {
    const { tickMs, count } = this.#options;
    const ticks = Math.min(Math.floor((nowMs - this.#tickedMs) / tickMs), this.#plannedTicks - 1);
    if (ticks <= 0) return;
    this.#tickedMs += ticks * tickMs;
    this.#plannedTicks -= ticks;
    count(ticks);
  }

  #wake(nowMs: number): void {
    const { tickMs, tick, ticksUntilDue } = this.#options;
    const dueMs = this.#tickDueMs;
    this.#countUntil(nowMs);
    if (nowMs >= dueMs) {
      // The ticks that a pause has missed are never delivered (ADR 0001).
      this.#tickedMs = nowMs - dueMs < tickMs ? dueMs : nowMs;
      tick();
      if (this.#isRunning) this.#plannedTicks = Math.min(ticksUntilDue(), this.#maxTicks);
    }
    if (!this.#isRunning) return;
    const due = this.#tasks.filter((task) => dueMsOf(task) < this.#tickDueMs);
    for (const task of due) task.ranMs = nowMs;
    this.#timer.arm();
    for (const task of due) if (this.#isRunning) task.run();
  }
}

function dueMsOf({ ranMs, intervalMs }: PeriodicTask): number {
  return ranMs + intervalMs();
}
