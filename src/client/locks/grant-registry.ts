/**
 * GrantRegistry gives each grant at most one live handle.
 *
 * The cluster answers all requests of a lease for a name with the same grant, so that a retry or a
 * restarted process finds its lock again. It cannot tell a retry from a second caller. So a caller
 * first takes the *entry* for the pair of lease and name in this registry of its client.
 *
 * A grant can outlast its handle, because a shared lease goes on: the handle was lost, its release
 * failed, or its caller gave up before the answer. The entry then stays until the next caller takes
 * it over, or until its sweep has released the grant.
 */
import { leaseNow, type ClientEnvironment } from '../../base/environment.ts';

/** Cleanup of a grant without a handle. */
export interface Sweep {
  /** Time before each attempt. */
  readonly afterMs: number;
  /** Resolves with whether the sweep is complete. Never rejects. */
  run(entry: GrantEntry): Promise<boolean>;
}

export class GrantRegistry {
  readonly #entries = new Map<string, GrantEntry>();

  /** Returns null if another caller has the entry. */
  take(environment: ClientEnvironment, key: string): GrantEntry | null {
    const earlier = this.#entries.get(key);
    if (earlier?.isBusy === true) return null;
    earlier?.drop();
    const entry = new GrantEntry(environment, earlier, () => this.#entries.delete(key));
    this.#entries.set(key, entry);
    return entry;
  }

  /** Cancels all sweeps, since the client is closed. Other clients may still use its leases. */
  close(): void {
    for (const entry of this.#entries.values()) entry.endSweeps();
  }
}

export class GrantEntry {
  /**
   * Token of a grant whose handle has ended. No other handle may get that grant: a release of the
   * token may still be on its way.
   */
  spentToken: number | null;
  /** True if an earlier caller may have left a grant or a waiter behind. */
  readonly isInherited: boolean;
  readonly #environment: ClientEnvironment;
  readonly #onDrop: () => void;
  #busyUntil = Infinity;
  #isDropped = false;
  #maySweep = true;
  #cancelSweep: (() => void) | null = null;

  constructor(environment: ClientEnvironment, earlier: GrantEntry | undefined, onDrop: () => void) {
    this.spentToken = earlier?.spentToken ?? null;
    this.isInherited = earlier !== undefined;
    this.#environment = environment;
    this.#onDrop = onDrop;
  }

  get isBusy(): boolean {
    return leaseNow(this.#environment) < this.#busyUntil;
  }

  /** True once the grant has ended, or another caller has taken over. */
  get isDropped(): boolean {
    return this.#isDropped;
  }

  /** Ends the entry. The lease holds nothing that needs a sweep. */
  drop(): void {
    if (this.#isDropped) return;
    this.#isDropped = true;
    this.endSweeps();
    this.#onDrop();
  }

  endSweeps(): void {
    this.#maySweep = false;
    this.#cancelSweep?.();
  }

  /** Leaves a grant that may still exist. The next caller can take over after `delayMs`. */
  leave(sweep: Sweep, delayMs = 0): void {
    if (this.#isDropped) return;
    this.#busyUntil = Math.min(this.#busyUntil, leaseNow(this.#environment) + delayMs);
    if (this.#cancelSweep === null) this.#schedule(sweep);
  }

  #schedule(sweep: Sweep): void {
    if (!this.#maySweep) return;
    const attempt = async (): Promise<void> => {
      if (await sweep.run(this)) this.drop();
      else this.#schedule(sweep);
    };
    this.#cancelSweep = this.#environment.after(sweep.afterMs, () => void attempt(), true);
  }
}
