/**
 * ProducerClock tells a producer the time of the cluster, for `run.acceptedAt`. If the producer's
 * machine were 14 minutes behind, a customer would have one of 15 minutes to pay.
 *
 * An instance reads that time at each renewal of its lease (service-clock.ts). A producer has no
 * lease, may be frozen between two requests, and must accept orders while the cluster is down. So
 * it keeps the difference to its own wall clock, and no call waits for a reading.
 */
import type { Client } from '../client/index.ts';
import { MAX_SKEW_MS } from './service-clock.ts';
import type { KitEnvironment } from './types.ts';

/** Age after which the next start of a run causes a new reading. */
const REFRESH_MS = 60_000;
/** Time limit of a reading, and so its largest error. It may keep a finished process alive. */
const READ_MS = 1000;

export class ProducerClock {
  readonly #environment: KitEnvironment;
  readonly #client: () => Client;
  /** `leadMs`: cluster minus wall clock. `bootMs`: wall clock minus monotonic clock. */
  #reading: { readonly leadMs: number; readonly bootMs: number } | null = null;
  #askedAt = -Infinity;

  constructor(environment: KitEnvironment, client: () => Client) {
    this.#environment = environment;
    this.#client = client;
  }

  /** Returns null without a reading, and if the wall clock has jumped since the reading. */
  now(): number | null {
    const own = this.#environment.wallNow();
    if (Math.abs(own - this.#askedAt) >= (this.#reading === null ? READ_MS : REFRESH_MS)) void this.read();
    if (this.#reading === null) return null;
    const { leadMs, bootMs } = this.#reading;
    if (Math.abs(own - this.#environment.now() - bootMs) <= MAX_SKEW_MS) return own + leadMs;
    this.#reading = null;
    return null;
  }

  /** Never rejects. */
  async read(): Promise<void> {
    const environment = this.#environment;
    const [askedAt, began] = [environment.wallNow(), environment.now()];
    this.#askedAt = askedAt;
    try {
      const { clockMs } = await this.#client().cluster({ timeout: READ_MS });
      if (clockMs === undefined) return;
      const leadMs = Math.abs(clockMs - askedAt) <= MAX_SKEW_MS ? 0 : clockMs - askedAt;
      this.#reading = { leadMs, bootMs: askedAt - began };
    } catch {
      // The calls of the producer report an outage. Without a reading, a worker dates the run.
    }
  }
}
