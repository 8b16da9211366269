/**
 * Holds knows the work under the locks of a client. Neither the client nor a lease ends a lock
 * before it has drained that work (docs/adr/0047).
 */
import { KvorumError } from '../../errors.ts';
import type { GrantRegistry } from './grant-registry.ts';

/** A lease, as the locks on it need it. They are lost when its signal aborts. */
export interface LockLease {
  readonly ttlMs: number;
  readonly signal: AbortSignal;
  guard(): void;
  remaining(): number;
}

/** A lock that cannot simply end with its lease. */
export interface Drainable {
  /** True while a function of `withLock` or `withElection` runs under the lock. */
  isWorking(): boolean;
  /**
   * Signals the work, waits for its end for at most `closeTimeout`, and begins the release.
   * Resolves with false if the work has not ended: its lease must then expire. Never rejects.
   */
  drain(reason: string): Promise<boolean>;
  /** Returns the release that has begun, unless the revocation of `lease` ends the lock anyway. */
  released(lease: string): Promise<void> | null;
}

export class Holds {
  /** Null until the first entry is taken. */
  registry: GrantRegistry | null = null;
  /** Handles of the leases that this client renews or is closing, by id. */
  readonly leases = new Map<string, LockLease>();
  /** Controllers of the acquisitions that wait in a queue. */
  readonly waits = new Set<AbortController>();
  /** Releases in the background, by scope and name. They never reject. */
  readonly releases = new Map<string, Promise<void>>();
  readonly #byLease = new Map<string, Set<Drainable>>();
  #isClosing = false;

  add(lease: string, hold: Drainable): void {
    this.#byLease.getOrInsertComputed(lease, () => new Set()).add(hold);
  }

  delete(lease: string, hold: Drainable): void {
    const holds = this.#byLease.get(lease);
    if (holds?.delete(hold) === true && holds.size === 0) this.#byLease.delete(lease);
  }

  /** Throws ERR_CLOSED once the client has begun to drain its locks. */
  refuseIfClosing(): void {
    if (this.#isClosing) throw new KvorumError('ERR_CLOSED', 'this client was closed');
  }

  /** Returns the locks that have to be drained before a lease is revoked. */
  of(lease: string): readonly Drainable[] {
    return [...(this.#byLease.get(lease) ?? [])];
  }

  /** Refuses new acquisitions, and drains all functions. Null if none runs. */
  close(): Promise<unknown> | null {
    this.#isClosing = true;
    const working = [...this.#byLease.values()].flatMap((holds) => [...holds].filter((hold) => hold.isWorking()));
    if (working.length === 0) return null;
    // A function may wait for another lock.
    const closed = new KvorumError('ERR_CLOSED', 'this client was closed', { outcome: 'unknown' });
    for (const wait of this.waits) wait.abort(closed);
    return drainAll(working, 'its client was closed');
  }
}

/** Resolves with whether all work has ended. */
export async function drainAll(holds: readonly Drainable[], reason: string): Promise<boolean> {
  return (await Promise.all(holds.map((hold) => hold.drain(reason)))).every(Boolean);
}
