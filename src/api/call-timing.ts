/**
 * Times by which some calls take longer than usual, and so are not late yet: see src/base/race.ts.
 */
import type { Value } from './calls.ts';
import type { TxnRequest } from './coordination.ts';

/** Slowest upload that is not late: 8 Mbit/s. */
const BYTES_PER_MS = 1000;

/** Longest time for which a node holds a renewal back, so that it shares a command with others. */
export const MAX_HELD_MS = 500;

/** Returns how long a renewal can be held back without a risk for its lease or its timeout. */
export function maxHeldMs(ttlMs: number, timeoutMs: number): number {
  return Math.min(ttlMs / 20, timeoutMs / 4, MAX_HELD_MS);
}

/** Returns how long the renewal of a lease with `canWait` can be held back: at most 200 ms. */
export function maxLeaseHeldMs(ttlMs: number, timeoutMs: number): number {
  return 0.4 * maxHeldMs(ttlMs, timeoutMs);
}

export function uploadMs(value: Value): number {
  return value.length / BYTES_PER_MS;
}

export function txnUploadMs(request: TxnRequest): number {
  let ms = 0;
  for (const steps of [request.then, request.else]) {
    for (const step of steps ?? []) if ('put' in step) ms += uploadMs(step.put.value);
  }
  return ms;
}
