/** Says which calls an agent may also send to a second member, and how: see src/base/race.ts. */
import { MAX_HELD_MS, maxLeaseHeldMs } from '../../api/call-timing.ts';
import type { MutationOptions } from '../../api/calls.ts';
import type { RaceTiming } from '../../base/race.ts';
import { checkTimeout } from '../api/argument-checks.ts';
import type { PendingCall } from '../api/pending-api.ts';

/** Options that decide how long an agent waits for a call, and whether it may repeat the call. */
export interface ForwardedOptions extends MutationOptions {
  readonly waitMs?: number | undefined;
  readonly canWait?: boolean | undefined;
  readonly forKey?: boolean | undefined;
}

/** Permits several attempts of a call. */
export interface Repetition extends RaceTiming {
  /**
   * For a release without a number: whether this attempt has made it. An attempt that has not may
   * have come second, so its answer counts only if all attempts agree.
   */
  readonly hasReleased?: (answer: unknown) => boolean;
  /** For a read with a large answer: the attempt that has lost is cancelled. */
  readonly isCancellable?: boolean;
}

export const REPEATABLE: Repetition = {};
export const CANCELLABLE: Repetition = { isCancellable: true };

/** Reads that any member answers alike. `inspect` has others, which describe the asked member. */
const READS: ReadonlySet<string> = new Set(['get', 'list']);
const RENEWALS: ReadonlySet<string> = new Set(['renew', 'sync']);
/** By release: the field of the answer that is false if there was nothing to release. */
const RELEASES: ReadonlyMap<string, string | null> = new Map([
  ['locks.release', 'released'],
  ['elections.resign', 'resigned'],
  ['shards.leave', 'left'],
  ['leases.revoke', null],
]);

/** Returns null for a write without a number or key, which a second attempt would apply again. */
export function repetitionOfWrite(options: ForwardedOptions | undefined, uploadMs?: () => number): Repetition | null {
  if (options?.once === undefined) return null;
  try {
    return { extraMs: uploadMs?.() };
  } catch {
    // The request is malformed. Its only attempt reports that with a code.
    return null;
  }
}

/** Returns null if the call has one attempt only. */
export function repetitionOf(
  { group, method, spec, args }: PendingCall,
  options: ForwardedOptions = {},
): Repetition | null {
  if (group === null) {
    if (spec.options === 'mutation') return repetitionOfWrite(options);
    return spec.options === 'state' ? REPEATABLE : null;
  }
  // Changes of members take no number. A wait in a queue is not late.
  if (group === 'members' || group === 'inspect' || (options.waitMs ?? 0) > 0) return null;
  if (READS.has(method)) return REPEATABLE;
  if (RENEWALS.has(method)) {
    const timeoutMs = checkTimeout(options.timeoutMs);
    const heldMs = options.canWait === true ? maxLeaseHeldMs(Infinity, timeoutMs) : 0;
    return { extraMs: method === 'sync' ? MAX_HELD_MS : heldMs, overdueMs: timeoutMs / 2 };
  }
  if (options.once !== undefined || isPlainGrant({ group, method }, options)) return REPEATABLE;
  const field = RELEASES.get(`${group}.${method}`);
  // A late release by lease could end a later grant to that lease.
  if (field === undefined || (method === 'release' && !isToken(args[1]))) return null;
  return { hasReleased: (answer) => field === null || (answer as Record<string, unknown>)[field] === true };
}

/** A grant of a lease without a number: each attempt makes a lease, and one of them is used. */
export function isPlainGrant(
  { group, method }: Pick<PendingCall, 'group' | 'method'>,
  options: ForwardedOptions = {},
): boolean {
  return group === 'leases' && method === 'grant' && options.once === undefined;
}

function isToken(holder: unknown): boolean {
  return typeof holder === 'object' && holder !== null && !('lease' in holder);
}
