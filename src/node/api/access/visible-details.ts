/**
 * Details of locks, elections, counters and leases that the current caller may see. The role
 * `monitor` shows names and numbers only, and no texts of applications: values, owners as holders
 * describe themselves, and notes about the health of a service.
 */
import { needKey, needName, needRole, needsOfLease } from '../../../machine/access/needs.ts';
import { keyOfService, type AccessRules, type Need } from '../../../machine/access/policy.ts';
import type { Lease } from '../../../kv/leases.ts';
import { currentCaller } from '../../platform/caller.ts';
import type { ClusterEvent } from '../../../api/inspect.ts';

const OPERATE = needRole('operate');
const MONITOR = needRole('monitor');

export class VisibleDetails {
  readonly #permits: (needs: readonly Need[]) => boolean;

  /** `permits`: whether the policy lets the current caller do something. Nothing is counted. */
  constructor(permits: (needs: readonly Need[]) => boolean) {
    this.#permits = permits;
  }

  static by(rules: AccessRules | null): VisibleDetails {
    const caller = currentCaller();
    if (caller === null || rules?.enforce !== true) return EVERYTHING;
    return new VisibleDetails((needs) => rules.missing(caller, needs) === null);
  }

  /** Numbers of all names. */
  get hasTotals(): boolean {
    return this.#permits(MONITOR);
  }

  /** Value of this election or counter. */
  hasValueOf(name: string): boolean {
    return this.#permits([needName('read', name)]);
  }

  /** Owners of the holders and waiters of this lock. An operator must know who loses it. */
  hasOwnersOf(name: string): boolean {
    return this.hasValueOf(name) || this.#permits(OPERATE);
  }

  /**
   * Returns the owner of a lease; null if it is hidden. A registration over HTTP copies
   * the address of its instance and a digest of its record into the owner, and these need `read`.
   */
  ownerOfLease(lease: Pick<Lease, 'principal'>, owner: unknown): unknown {
    const needs = needsOfLease(lease, currentCaller()?.name ?? '');
    if (!this.#permits(needs)) return null;
    if (needs.length === 0 || typeof owner !== 'object' || owner === null) return owner;
    const { service, instance } = owner as Readonly<Record<string, unknown>>;
    const isCopy = typeof service === 'string' && typeof instance === 'string' && 'address' in owner;
    return isCopy && !this.#hasService(service) ? { service, instance } : owner;
  }

  #hasService(name: string): boolean {
    return this.#permits([needKey('read', keyOfService(name.toWellFormed()))]);
  }

  /** Returns the event without the owner or the note that the caller may not see. */
  event(event: ClusterEvent): ClusterEvent {
    const { kind, subject, detail } = event;
    const { note = null, service } = detail;
    if (kind === 'lock' && !this.hasOwnersOf(subject)) return { ...event, detail: { ...detail, owner: null } };
    if (note === null || this.#hasService(String(service))) return event;
    return { ...event, detail: { ...detail, note: null } };
  }
}

const EVERYTHING = new VisibleDetails(() => true);
