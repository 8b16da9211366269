/** Limits of each caller under an access policy. */
import type { KvorumError } from '../errors.ts';
import { isIdentified } from '../machine/access/needs.ts';
import type { Principal } from '../machine/access/policy.ts';
import type { RequestRate } from './request-rates.ts';

export const LIMIT_REASONS = ['rate', 'requests', 'connections', 'streams'] as const;
export type LimitReason = (typeof LIMIT_REASONS)[number];

/** Parts of a shared limit: `own` is used by the caller, `free` by no caller. */
export interface Usage {
  readonly own: number;
  readonly free: number;
}

/** Refusals of a principal since the start of the node. */
export interface Limited {
  readonly principal: string;
  readonly reason: LimitReason;
  readonly count: number;
}

export interface CallerLimits {
  /** False: there is no policy, and so no limit. */
  readonly active: boolean;
  readonly limited: readonly Limited[];
  /** Recent requests by principal. */
  readonly rates: readonly RequestRate[];
  /** Counts a request for `rates`, whether it is admitted or not. */
  count(caller: Principal | null): void;
  /**
   * Returns the error for the next request of a caller; null if it is admitted. An admitted request
   * counts towards the rate. `from`: its address or connection.
   */
  refusal(caller: Principal | null, from: string, usage: Usage): KvorumError | null;
  /** Returns the error for another connection of a caller; null if it is admitted. */
  connectionRefusal(caller: Principal | null, usage: Usage): KvorumError | null;
  /** Returns the error for another stream or watch of etcd's API; null if it is admitted. */
  streamRefusal(caller: Principal | null, usage: Usage): KvorumError | null;
}

/** Callers with the same key share their limits. `from`: address or connection. */
export function callerKey(caller: Principal | null, from: string): string {
  if (caller === null) return `@${from}`;
  return isIdentified(caller) ? caller.name : `${caller.name}@${from}`;
}
