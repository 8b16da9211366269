/**
 * Counts the connections and requests of each caller, over HTTP or at the peer port, and refuses
 * those above its limits.
 */
import type { KvorumError } from '../../../errors.ts';
import type { Principal } from '../../../machine/access/policy.ts';
import { callerKey, type CallerLimits } from '../../../api/caller-limits.ts';

/** Usage of a caller, shared by all its connections. */
export interface CallerShare {
  readonly key: string;
  connections: number;
  requests: number;
}

/** Numbers of slots that no caller uses. */
export interface FreeSlots {
  requests(): number;
  connections(): number;
}

export class CallerShares {
  readonly #limits: () => CallerLimits | null;
  readonly #free: FreeSlots;
  readonly #shares = new Map<string, CallerShare>();

  constructor(limits: () => CallerLimits | null, free: FreeSlots) {
    this.#limits = limits;
    this.#free = free;
  }

  /** False: there is no policy, and so no limit. */
  get active(): boolean {
    return this.#limits()?.active === true;
  }

  /**
   * Returns the share of a caller, which is valid while it has a connection or request. `from`:
   * address or connection.
   */
  of(caller: Principal | null, from: string): CallerShare {
    const key = callerKey(caller, from);
    return this.#shares.getOrInsert(key, { key, connections: 0, requests: 0 });
  }

  /** Counts a request of any kind for the rates by principal. */
  count(caller: Principal | null): void {
    this.#limits()?.count(caller);
  }

  /** Forgets a share without connections and requests. */
  release(share: CallerShare): void {
    if (share.connections === 0 && share.requests === 0) this.#shares.delete(share.key);
  }

  /** Returns the error for another connection of a caller; null if it is admitted. */
  connectionRefusal(caller: Principal | null, from: string): KvorumError | null {
    const own = this.#shares.get(callerKey(caller, from))?.connections ?? 0;
    return this.#limits()?.connectionRefusal(caller, { own, free: this.#free.connections() }) ?? null;
  }

  /** Returns the error for the next request of a caller; null if it is admitted. */
  requestRefusal(caller: Principal | null, from: string, { requests: own }: CallerShare): KvorumError | null {
    return this.#limits()?.refusal(caller, from, { own, free: this.#free.requests() }) ?? null;
  }
}
