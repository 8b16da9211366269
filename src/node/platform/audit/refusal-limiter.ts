/**
 * Limits the lines of refusals in the audit log. Every host that reaches a port of the node can
 * cause refusals, as fast as it likes, and must not fill the disk. Pure: the audit log has the
 * timer.
 */
import type { AuditEvent } from '../../../api/audit.ts';
import { isIdentified } from '../../../machine/access/needs.ts';

/** Refusals of the same call, with the same error code, to the same caller. */
interface Group {
  /** Fields that all these refusals have. */
  readonly common: AuditEvent;
  /** Number of refusals that will still be written whole. */
  free: number;
  /** Number of refusals that were only counted. */
  repeated: number;
  /** Reason of the last of them. */
  reason: string | undefined;
}

interface Limits {
  /** Refusals of a group that are written whole in an interval. */
  readonly lines: number;
  /** Groups of an interval. All further callers of a call share a group, which is only counted. */
  readonly groups: number;
}

/** Only admins create tokens and certificates. So there are few, and each refusal can matter. */
const WITH_TOKEN: Limits = { lines: 20, groups: 1000 };
/** A single machine can have any number of addresses. */
const WITHOUT_TOKEN: Limits = { lines: 5, groups: 100 };
/** Limits the memory for a reason, which can have a long key. */
const MAX_REASON = 1024;

/** True for a caller that has proved no name, by a token or a client certificate. */
export function isAnonymous({ principal, tokenId = null }: Partial<AuditEvent>): boolean {
  return typeof principal === 'string' && !isIdentified({ name: principal, tokenId });
}

export class RefusalLimiter {
  readonly #withToken = new Groups(WITH_TOKEN);
  readonly #withoutToken = new Groups(WITHOUT_TOKEN);

  /** Returns false for a refusal that is only counted. */
  admits(event: AuditEvent): boolean {
    return (isAnonymous(event) || typeof event.principal !== 'string' ? this.#withoutToken : this.#withToken).admits(
      event,
    );
  }

  /** Ends the interval. Returns an event for each group with refusals that were only counted. */
  endInterval(): readonly AuditEvent[] {
    return [...this.#withToken.take(), ...this.#withoutToken.take()];
  }
}

class Groups {
  readonly #limits: Limits;
  #groups = new Map<string, Group>();

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  admits(event: AuditEvent): boolean {
    const group = this.#groupOf(event);
    if (group.free > 0) {
      group.free--;
      return true;
    }
    group.repeated++;
    group.reason = event.reason?.slice(0, MAX_REASON);
    return false;
  }

  take(): AuditEvent[] {
    const groups = [...this.#groups.values()];
    this.#groups = new Map();
    return groups
      .filter(({ repeated }) => repeated > 0)
      .map(({ common, reason, repeated }) => ({ ...common, ...(reason !== undefined && { reason }), repeated }));
  }

  #groupOf({ call, outcome = 'ok', principal = null, tokenId = null, address = null }: AuditEvent): Group {
    const own = { call, outcome, principal, tokenId, address };
    const known = this.#groups.get(JSON.stringify(own));
    if (known !== undefined) return known;
    if (this.#groups.size < this.#limits.groups) return this.#add(own, this.#limits.lines);
    // Their number is that of the calls and error codes.
    const shared = { call, outcome, address: null };
    return this.#groups.get(JSON.stringify(shared)) ?? this.#add(shared, 0);
  }

  #add(common: AuditEvent, free: number): Group {
    const group: Group = { common, free, repeated: 0, reason: undefined };
    this.#groups.set(JSON.stringify(common), group);
    return group;
  }
}
