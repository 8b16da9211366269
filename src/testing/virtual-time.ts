/**
 * A virtual clock and event loop. Time stands still until the test advances it from one event to
 * the next. Each process has its own view of the time, and can be paused, stopped, drift and jump.
 */
import type { Environment } from '../node/platform/env.ts';
import { EventQueue } from './event-queue.ts';

/**
 * Turns of the microtask queue after each event, so that everything the event resolved is handled
 * before the next event.
 */
const MICROTASK_TURNS = 16;
/**
 * Shortest step of the clock before which all pending promise callbacks run. Otherwise a long chain
 * of promises would take the longer, the fewer events a cluster at rest has.
 */
const LONG_STEP_MS = 2;
/** Turns of Node's event loop after an event for which `letCallbacksRun` was called. */
const CALLBACK_TURNS = 3;
/** Number of times that the queue must be empty before the simulation counts as finished. */
const MAX_IDLE = 16;
/** Pause between two calls of an asynchronous condition, each of which may send requests. */
const POLL_MS = 10;

/** Clock and timers of a simulation. Time passes only by running the next event. */
export class VirtualTime {
  readonly #events = new EventQueue();
  #executed = 0;
  #hasCallbacks = false;

  /** Virtual time in milliseconds. */
  get now(): number {
    return this.#events.now;
  }

  /** Number of events run so far. */
  get executed(): number {
    return this.#executed;
  }

  /**
   * Runs `task` after `delayMs`. Tasks of the same time run in the order in which they were
   * scheduled. Returns a function that cancels the task.
   */
  schedule(delayMs: number, task: () => void): () => void {
    const item = this.#events.after(Math.max(0, delayMs), task);
    return () => {
      item.run = null;
    };
  }

  /**
   * Lets callbacks of Node run before the next event, for example those of streams. For code that
   * is not written for virtual time.
   */
  letCallbacksRun(): void {
    this.#hasCallbacks = true;
  }

  /**
   * Runs events until `done` returns true. Throws if that takes more than `limitMs` of virtual
   * time. If `done` returns a promise, events also run while that promise is pending.
   */
  run(done: () => boolean | PromiseLike<boolean>, limitMs: number): Promise<void> {
    return this.#run(done, this.now + limitMs, limitMs);
  }

  /** `end`: time at which the limit is reached. */
  async #run(done: () => boolean | PromiseLike<boolean>, end: number, limitMs: number): Promise<void> {
    // A function called just before may not have scheduled its first event yet.
    await settleMicrotasks();
    let idle = 0;
    let isDrained = false;
    let result;
    while (!(result = done())) {
      const at = this.#events.nextAt;
      if (at === Infinity) {
        // If all other nodes are down, a starting node may need even longer to schedule its first
        // event.
        if (++idle === MAX_IDLE) throw new Error('no events left');
        await drainMicrotasks();
        continue;
      }
      idle = 0;
      if (!isDrained && at - this.now >= LONG_STEP_MS) {
        await drainMicrotasks();
        isDrained = true;
        continue;
      }
      isDrained = false;
      if (at > end) throw limitError(limitMs);
      this.#executed++;
      this.#events.step();
      await settleMicrotasks();
      if (this.#hasCallbacks) {
        this.#hasCallbacks = false;
        for (let i = 0; i < CALLBACK_TURNS; i++) await new Promise((resolve) => nextTurn(resolve));
      }
    }
    if (typeof result === 'object' && 'then' in result) await this.#poll(result, done, end, limitMs);
  }

  /** Calls an asynchronous condition until it is true. `first`: result of its first call. */
  async #poll(
    first: PromiseLike<boolean>,
    done: () => boolean | PromiseLike<boolean>,
    end: number,
    limitMs: number,
  ): Promise<void> {
    for (let result = Promise.resolve(first); ; result = Promise.resolve(done())) {
      await this.#run(trackSettled(result), end, limitMs);
      if (await result) return;
      if (this.now >= end) throw limitError(limitMs);
      await this.pass(Math.min(POLL_MS, end - this.now));
    }
  }

  /** Runs all events of the next `ms` virtual milliseconds. */
  async pass(ms: number): Promise<void> {
    let over = false;
    this.schedule(ms, () => {
      over = true;
    });
    await this.run(() => over, ms);
  }

  /** Runs events until the promise settles, and returns its result. */
  async settle<T>(promise: Promise<T>, limitMs = 10_000): Promise<T> {
    await this.run(trackSettled(promise), limitMs);
    return promise;
  }

  process(random: () => number, clock: ProcessClock = {}): VirtualProcess {
    return new VirtualProcess(this, random, clock);
  }
}

/** Returns a function that tells whether the promise has settled. */
function trackSettled(promise: Promise<unknown>): () => boolean {
  let isSettled = false;
  const mark = (): void => {
    isSettled = true;
  };
  promise.then(mark, mark);
  return () => isSettled;
}

/** A wait has reached its limit of virtual time. */
export class TimeLimitError extends Error {}

function limitError(limitMs: number): Error {
  return new TimeLimitError(`not reached within ${limitMs} virtual milliseconds`);
}

const RESOLVED = Promise.resolve();
/** Tests may replace the global function by that of a fake clock. */
const nextTurn = setImmediate;
const nextTick = process.nextTick.bind(process);

async function settleMicrotasks(): Promise<void> {
  for (let i = 0; i < MICROTASK_TURNS; i++) await RESOLVED;
}

export interface ProcessClock {
  /** Speed of the process's monotonic clock. Default 1. */
  readonly rate?: number | undefined;
  /** Milliseconds since the epoch at virtual time 0. */
  readonly epochMs?: number | undefined;
}

/** A task that waits for the end of a pause. */
interface Held {
  readonly run: () => void;
  readonly apart: boolean;
}

export const EPOCH_MS = 1_700_000_000_000;

/** VirtualProcess has the time, timers and event loop of one process. */
export class VirtualProcess implements Environment {
  readonly random: () => number;
  readonly #time: VirtualTime;
  readonly #rate: number;
  #wallMs: number;
  #stopped = false;
  /** Tasks that arrived during a pause, in order; null if none wait. */
  #held: Held[] | null = null;
  /** The pause has ended, and the tasks in `#held` are being run. */
  #resuming = false;
  /**
   * Callbacks for the end of the current turn while `#held` is being run, and the probability that
   * the turn ends before the next task.
   */
  #ends: Held[] = [];
  #endChance = 0;

  constructor(time: VirtualTime, random: () => number, { rate = 1, epochMs = EPOCH_MS }: ProcessClock) {
    this.#time = time;
    this.random = random;
    this.#rate = rate;
    this.#wallMs = epochMs;
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  get paused(): boolean {
    return this.#held !== null && !this.#resuming;
  }

  now(): number {
    return this.#time.now * this.#rate;
  }

  wallTime(): number {
    return Math.floor(this.#wallMs + this.now());
  }

  /** Sets the wall clock forward or, with a negative number, back. */
  jump(ms: number): void {
    this.#wallMs += ms;
  }

  /**
   * Runs a task that happens to this process: now, when its pause ends, or never if the process has
   * ended. `apart`: the task arrives on a connection of its own, and may overtake earlier ones
   * after a pause.
   */
  enter(run: () => void, { apart = false }: { apart?: boolean | undefined } = {}): void {
    if (this.#stopped) return;
    if (this.#held === null) run();
    else this.#held.push({ run, apart });
  }

  /** Schedules an event from outside that ends in this process: a timer, a write, a frame. */
  schedule(delayMs: number, task: () => void): () => void {
    let cancelled = false;
    const cancel = this.#time.schedule(delayMs, () => {
      this.enter(() => {
        // After a pause, an earlier task may have cancelled this one.
        if (!cancelled) task();
      });
    });
    return () => {
      cancelled = true;
      cancel();
    };
  }

  after(delayMs: number, task: () => void): () => void {
    return this.schedule(delayMs / this.#rate, task);
  }

  every(intervalMs: number, task: () => void): () => void {
    let cancelled = false;
    let cancel: () => void = () => {};
    const next = (): void => {
      // Schedules the next call only when this one has run. So a process that was paused gets one
      // late call instead of all missed ones.
      cancel = this.after(intervalMs, () => {
        if (cancelled) return;
        next();
        task();
      });
    };
    next();
    return () => {
      cancelled = true;
      cancel();
    };
  }

  soon(task: () => void): void {
    this.endOfTurn(task);
  }

  endOfTurn(task: () => void): void {
    this.#time.schedule(0, () => {
      if (this.#resuming) this.#ends.push({ run: task, apart: false });
      else this.enter(task);
    });
  }

  pause(): void {
    this.#resuming = false;
    this.#held = [...this.#ends, ...(this.#held ?? [])];
    this.#ends = [];
  }

  /**
   * Ends the pause. The waiting tasks run in an order in which real sockets could deliver them; new
   * ones follow. The number of tasks in one turn of the event loop is random. So a read that waited
   * may start before or after earlier messages are handled.
   */
  resume(): void {
    if (this.#held === null || this.#resuming) return;
    this.#resuming = true;
    if (this.random() < 0.5) {
      const isApart = ({ apart }: Held): boolean => apart;
      this.#held = [...this.#held.filter(isApart), ...this.#held.filter((held) => !isApart(held))];
    }
    this.#endChance = Math.max(0, 1.5 * this.random() - 0.5);
    this.#time.schedule(0, () => this.#takeHeld());
  }

  #takeHeld(): void {
    const held = this.#held;
    if (held === null || !this.#resuming) return;
    const ends = this.#ends.length > 0 && (held.length === 0 || this.random() < this.#endChance);
    const next = (ends ? this.#ends : held).shift();
    if (next === undefined) {
      this.#held = null;
      this.#resuming = false;
      return;
    }
    next.run();
    // A separate event, so that everything this one resolved is handled before the next.
    this.#time.schedule(0, () => this.#takeHeld());
  }

  /** Ends the process: none of its code runs any more. */
  stop(): void {
    this.#stopped = true;
    this.#held = null;
    this.#ends = [];
    this.#resuming = false;
  }
}

/** Called from a microtask, `process.nextTick` runs its callback when no microtask is left. */
function drainMicrotasks(): Promise<void> {
  return new Promise((resolve) => nextTick(resolve));
}
