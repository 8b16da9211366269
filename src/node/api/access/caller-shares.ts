/**
 * Counts the connections and requests of each caller, over HTTP or at the peer port, and refuses
 * those above its limits.
 */
import type { KvorumError } from '../../../errors.ts';
import type { Principal } from '../../../machine/access/policy.ts';
import { callerKey, type CallerLimits } from '../../../api/caller-limits.ts';
import { GROUP_CALLS } from '../../../api/call-table.ts';

/**
 * Calls that are never refused, by their name in the OpenAPI document. A limited service keeps its
 * leases, locks and shards, so that its load does not move to another one, and can free them for
 * others.
 */
const UNLIMITED: ReadonlyMap<string, number> = new Map([
  ['renewLease', GROUP_CALLS.leases.renew.number],
  ['renewLock', GROUP_CALLS.locks.renew.number],
  ['syncShards', GROUP_CALLS.shards.sync.number],
  ['revokeLease', GROUP_CALLS.leases.revoke.number],
  ['releaseLock', GROUP_CALLS.locks.release.number],
  ['resign', GROUP_CALLS.elections.resign.number],
  ['leaveShardSpace', GROUP_CALLS.shards.leave.number],
]);
const UNLIMITED_METHODS: ReadonlySet<number> = new Set(UNLIMITED.values());

/** `call`: its name in the OpenAPI document, or its number in the protocol for remote callers. */
export function isUnlimited(call: string | number | undefined): boolean {
  if (typeof call === 'number') return UNLIMITED_METHODS.has(call);
  return call !== undefined && UNLIMITED.has(call);
}

/** Usage of a caller, shared by all its connections. */
export interface CallerShare {
  readonly key: string;
  connections: number;
  requests: number;
}

/** Numbers of places that no caller uses. */
export interface FreePlaces {
  requests(): number;
  connections(): number;
}

export class CallerShares {
  readonly #limits: () => CallerLimits | null;
  readonly #free: FreePlaces;
  readonly #shares = new Map<string, CallerShare>();

  constructor(limits: () => CallerLimits | null, free: FreePlaces) {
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
    let share = this.#shares.get(key);
    if (share === undefined) this.#shares.set(key, (share = { key, connections: 0, requests: 0 }));
    return share;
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
