/**
 * AcquireGate lets an instance call `onAcquire` for a few shards at a time. An instance that starts
 * may get all shards at once. If each opened a connection or sent a query at that moment, a small
 * process or its database would answer none of them in time.
 */
import type { ClientEnvironment } from '../../base/environment.ts';

/** Calls that run at the same time. */
const SLOTS = 32;
/** Time after which a running call leaves its slot to the next shard: it may hang for good. */
const SLOT_MS = 1000;

export class AcquireGate {
  readonly #environment: ClientEnvironment;
  readonly #waiting = new Set<() => void>();
  #taken = 0;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /**
   * Waits for a slot, and resolves with the function that leaves it. If `signal` aborts meanwhile,
   * it resolves at once, without a slot.
   */
  enter(signal: AbortSignal): Promise<() => void> {
    return new Promise((resolve) => {
      const giveUp = (): void => {
        this.#waiting.delete(admit);
        resolve(() => undefined);
      };
      const admit = (): void => {
        signal.removeEventListener('abort', giveUp);
        this.#waiting.delete(admit);
        resolve(this.#take());
      };
      if (signal.aborted) return giveUp();
      if (this.#taken < SLOTS) return admit();
      this.#waiting.add(admit);
      signal.addEventListener('abort', giveUp, { once: true });
    });
  }

  #take(): () => void {
    let hasLeft = false;
    const leave = (): void => {
      if (hasLeft) return;
      hasLeft = true;
      cancel();
      this.#taken--;
      const [next] = this.#waiting;
      next?.();
    };
    const cancel = this.#environment.after(SLOT_MS, leave, true);
    this.#taken++;
    return leave;
  }
}
