/**
 * AcquireGate lets an instance call `onAcquire` for a few shards at a time. An instance that starts
 * may get all shards at once. If each opened a connection or sent a query at that moment, a small
 * process or its database would answer none of them in time.
 */
import { Bulkhead } from '../../base/bulkhead.ts';
import type { ClientEnvironment } from '../../base/environment.ts';

/** Calls that run at the same time. */
const SLOTS = 32;
/** Time after which a running call leaves its slot to the next shard: it may hang for good. */
const SLOT_MS = 1000;

export class AcquireGate {
  readonly #environment: ClientEnvironment;
  readonly #slots = new Bulkhead('onAcquire', SLOTS, Infinity);

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /**
   * Waits for a slot, and resolves with the function that leaves it. If `signal` aborts meanwhile,
   * it resolves at once, without a slot.
   */
  enter(signal: AbortSignal): Promise<() => void> {
    return new Promise((resolve) => {
      const holdSlot = (): Promise<void> =>
        new Promise((leave) => {
          const cancel = this.#environment.after(SLOT_MS, leave, true);
          resolve(() => {
            cancel();
            leave();
          });
        });
      // The queue has no limit, so only the signal rejects.
      this.#slots.run(signal, holdSlot).catch(() => resolve(() => undefined));
    });
  }
}
