/**
 * Entry of this instance in the service registry. It uses the lease of the shards, so that both end
 * together, and is made again when the instance has a new lease. Its status follows the health of
 * the database, so that callers avoid an instance whose work would fail.
 */
import { pause } from '../base/environment.ts';
import type { RegisterOptions, Registration } from '../client/index.ts';
import { KvorumError } from '../errors.ts';
import { NO_DATABASE, type Readiness } from './health/readiness.ts';
import type { KitContext, KitInstance } from './types.ts';

/** Interval at which a lost registration is tried again. */
const RETRY_MS = 250;
/** Interval at which the database is checked. Only a changed status is written to the cluster. */
const CHECK_MS = 5000;
/** Interval after a failed check. */
const RECHECK_MS = 1000;
/** Failures in a row after which the instance is critical. One success makes it passing. */
const FAILURES = 3;

export type RegistryEntry = Pick<RegisterOptions, 'address' | 'version' | 'weight'>;

export class InstanceRegistration {
  readonly #context: KitContext;
  readonly #instance: KitInstance;
  readonly #entry: RegistryEntry;
  readonly #readiness: Pick<Readiness, 'databaseAnswer'>;
  readonly #closed = new AbortController();
  #registration: Registration | null = null;
  #isCritical = false;
  #running: Promise<void> = Promise.resolve();
  #wake: () => void = () => undefined;

  constructor(
    context: KitContext,
    instance: KitInstance,
    entry: RegistryEntry,
    readiness: Pick<Readiness, 'databaseAnswer'>,
  ) {
    this.#context = context;
    this.#instance = instance;
    this.#entry = entry;
    this.#readiness = readiness;
  }

  async begin(): Promise<void> {
    for (;;) {
      try {
        await this.#register();
        break;
      } catch (error) {
        // The lease has ended in an outage. The instance joins again with a new one.
        const hasEnded = KvorumError.is(error, 'ERR_LEASE_NOT_FOUND');
        if (!hasEnded || this.#isClosed || this.#instance.signal.aborted) throw error;
        this.#context.report(error, { part: 'registration' });
        await pause(this.#context.environment, RETRY_MS, this.#instance.signal);
      }
    }
    this.#running = this.#follow();
    void this.#checkHealth();
  }

  /**
   * Registers again if the instance has a new lease. The client's own check would notice the end of
   * the old lease only after up to 15 s.
   */
  checkLease(): void {
    this.#wake();
  }

  /** Ends the entry first, so that no more requests come while the shards are handed over. */
  async close(): Promise<void> {
    this.#closed.abort();
    await this.#registration?.close();
    await this.#running;
    // A registration may have been on its way.
    await this.#registration?.close();
  }

  get #isClosed(): boolean {
    return this.#closed.signal.aborted;
  }

  async #register(): Promise<void> {
    const { client, service } = this.#context;
    this.#registration = await client.services.register(service, {
      ...this.#entry,
      instance: this.#instance.name,
      lease: this.#instance.lease,
    });
    if (this.#isCritical) this.#report();
  }

  /** Registers again whenever the lease was lost. Ends with the registration. */
  async #follow(): Promise<void> {
    const { environment } = this.#context;
    while (this.#registration !== null) {
      await this.#untilLost(this.#registration);
      if (this.#isClosed || this.#instance.signal.aborted) return;
      if (this.#instance.withdrawal !== null) {
        await pause(environment, RETRY_MS, this.#instance.signal);
        continue;
      }
      try {
        await this.#register();
        // `close` may have been called meanwhile. It ends the new entry.
        if (this.#isClosed) return;
      } catch (error) {
        // The instance has not joined again yet, or the cluster cannot be reached.
        this.#context.report(error, { part: 'registration' });
        await pause(environment, RETRY_MS, this.#instance.signal);
      }
    }
  }

  /** Resolves when the registration has ended. Closes it if the instance has a new lease. */
  async #untilLost(registration: Registration): Promise<void> {
    const { signal, lease } = registration;
    if (signal.aborted) return;
    signal.addEventListener('abort', () => this.#wake(), { once: true });
    while (!registration.signal.aborted && lease === this.#instance.lease) {
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    await registration.close().catch((error: unknown) => this.#context.report(error, { part: 'registration' }));
  }

  /**
   * Only an error of the database is a failure. Instances share a database: if a slow one made them
   * critical, callers would have no instance left. Never rejects.
   */
  async #checkHealth(): Promise<void> {
    const { database, environment } = this.#context;
    let failures = 0;
    while (database !== null) {
      await pause(environment, failures === 0 ? CHECK_MS : RECHECK_MS, this.#closed.signal);
      const isHealthy = this.#isClosed || (await this.#readiness.databaseAnswer()) === null;
      if (this.#isClosed) return;
      failures = isHealthy ? 0 : failures + 1;
      if (this.#isCritical ? !isHealthy : failures < FAILURES) continue;
      this.#isCritical = !isHealthy;
      this.#report();
    }
  }

  /** Does not wait: the client repeats the write until it succeeds, or the registration is lost. */
  #report(): void {
    const [status, note] = this.#isCritical ? (['critical', NO_DATABASE] as const) : (['passing'] as const);
    this.#registration?.report(status, note).catch((error: unknown) => {
      if (!KvorumError.is(error, 'ERR_REGISTRATION_LOST')) this.#context.report(error, { part: 'registration' });
    });
  }
}
