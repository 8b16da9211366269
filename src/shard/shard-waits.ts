/**
 * Times until which shards wait for an owner or for balancing. Pure: all times are those of the
 * state machine.
 */
import type { Candidate } from './planner.ts';
import type { Instance } from './space.ts';
import type { At, SpaceRecord } from './types.ts';

/**
 * If all instances are new, shards wait until the first one has been in the space for this long.
 * Otherwise it would get all of them.
 */
const FIRST_WAIT_MS = 1000;
/**
 * Balancing waits for this long while application versions are mixed, since a rolling update moves
 * the shards by itself.
 */
const MIXED_VERSIONS_WAIT_MS = 60_000;
/** A loss counts if it happens within this time after the grant. */
const EARLY_LOSS_MS = 60_000;
/**
 * Number of consecutive early losses after which a shard waits, since its work may crash its
 * owners.
 */
export const MAX_LOSSES = 3;
const FIRST_BACKOFF_MS = 10_000;
const MAX_BACKOFF_MS = 60_000;

/** Time of a grant or change, derived from its number. */
export function grantedAt(token: number): number {
  return token / 1000;
}

/** Returns `losses` if the shard with this token is lost early, otherwise 0. */
export function earlyLosses(token: number, losses: number, { time }: At): number {
  return time - grantedAt(token) < EARLY_LOSS_MS ? losses : 0;
}

/** Time until which a shard waits after this many consecutive losses; 0: no wait. */
export function waitAfter(losses: number, { time }: At): number {
  return losses < MAX_LOSSES ? 0 : time + Math.min(MAX_BACKOFF_MS, FIRST_BACKOFF_MS * 2 ** (losses - MAX_LOSSES));
}

/** Time from which shards are granted although all instances are new. */
export function firstGrantAt({ stabilizationMs }: SpaceRecord, staying: readonly Instance[]): number {
  const firstJoin = staying.reduce((first, { joinedAt }) => Math.min(first, joinedAt), Number.POSITIVE_INFINITY);
  return firstJoin + Math.min(FIRST_WAIT_MS, stabilizationMs);
}

/** Time from which the shards of a space are balanced. */
export function balanceAt({ instancesChangedAt, stabilizationMs }: SpaceRecord, staying: readonly Instance[]): number {
  const isMixed = newestVersion(staying) !== null;
  return instancesChangedAt + (isMixed ? Math.max(MIXED_VERSIONS_WAIT_MS, stabilizationMs) : stabilizationMs);
}

/** Returns the instance that has joined last. */
export function newestInstance(staying: readonly Instance[]): Instance {
  return staying.reduce((last, one) => (one.joinedAt >= last.joinedAt ? one : last));
}

/**
 * Returns a test for instances with the newest application version, which is that of the instance
 * that joined last. That also suits a rollback. Null if all versions are equal.
 */
export function newestVersion(staying: readonly Instance[]): ((candidate: Candidate) => boolean) | null {
  const newest = newestInstance(staying);
  if (staying.every(({ appVersion }) => appVersion === newest.appVersion)) return null;
  const leases = new Set(
    staying.filter(({ appVersion }) => appVersion === newest.appVersion).map(({ lease }) => lease),
  );
  return ({ lease }) => leases.has(lease);
}
