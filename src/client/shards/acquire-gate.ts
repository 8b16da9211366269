/**
 * AcquireGate lets an instance call `onAcquire` for a few shards at a time. An instance that starts
 * may get all shards at once. If each opened a connection or sent a query at that moment, a small
 * process or its database would answer none of them in time.
 *
 * The calls also cost CPU time. With a tenth of a core, 256 calls of 3 ms outlast the lease, and
 * the instance would lose all that it has just taken. So calls begin only while the event loop
 * turns, and while the lease is renewed in time.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { builtin } from '../transport/builtin.ts';

/** Calls that run at the same time. */
const SLOTS = 32;
/** Time after which a running call leaves its slot to the next shard: it may hang for good. */
const SLOT_MS = 1000;
/** Time for which calls may begin without a turn of the event loop. */
const SLICE_MS = 50;
/** Interval of the looks at a lease whose renewal is late. */
const LOOK_MS = 50;

export class AcquireGate {
  readonly #environment: ClientEnvironment;
  readonly #isRenewalLate: () => boolean;
  /** Functions that begin the waiting calls, the oldest first. */
  readonly #waiting = new Set<() => void>();
  readonly #running = new Set<object>();
  /** Time until which calls may begin. Null unless the timer of the next slice is set. */
  #sliceEndMs: number | null = null;

  constructor(environment: ClientEnvironment, isRenewalLate: () => boolean) {
    this.#environment = environment;
    this.#isRenewalLate = isRenewalLate;
  }

  /** Runs `call` when it is its turn. If `signal` aborts before, resolves at once with null. */
  run<T>(signal: AbortSignal, call: () => Promise<T>): Promise<T | null> {
    if (signal.aborted) return Promise.resolve(null);
    // Otherwise it would run in the async context of the call that leaves its slot.
    const bound = builtin('node:async_hooks')?.AsyncResource.bind(call) ?? call;
    return new Promise((resolve) => {
      const begin = (): void => {
        signal.removeEventListener('abort', giveUp);
        resolve(this.#inSlot(bound));
      };
      const giveUp = (): void => {
        this.#waiting.delete(begin);
        resolve(null);
      };
      signal.addEventListener('abort', giveUp);
      this.#waiting.add(begin);
      this.#admit();
    });
  }

  #admit(): void {
    for (const begin of this.#waiting) {
      if (this.#running.size >= SLOTS || !this.#hasTime()) return;
      // The look at the lease may have ended it, and with it the wait.
      if (this.#waiting.delete(begin)) begin();
    }
  }

  #hasTime(): boolean {
    const nowMs = this.#environment.now();
    if (this.#sliceEndMs === null) {
      const isLate = this.#isRenewalLate();
      this.#sliceEndMs = isLate ? nowMs : nowMs + SLICE_MS;
      this.#nextSliceAfter(isLate ? LOOK_MS : 0);
    }
    return nowMs < this.#sliceEndMs;
  }

  #nextSliceAfter(delayMs: number): void {
    const next = (): void => {
      this.#sliceEndMs = null;
      this.#admit();
    };
    // A fake timer of a test may never fire, and no shard would open again.
    if (this.#environment.realTimeout === undefined) this.#environment.after(delayMs, next);
    else this.#environment.realTimeout(next, delayMs);
  }

  async #inSlot<T>(call: () => Promise<T>): Promise<T> {
    const leave = (): void => {
      if (this.#running.delete(leave)) this.#admit();
    };
    this.#running.add(leave);
    const cancel = this.#environment.after(SLOT_MS, leave, true);
    try {
      return await call();
    } finally {
      cancel();
      leave();
    }
  }
}
