/**
 * Common parts of the routes for locks, elections and barriers, which all grant a token to a lease.
 */
import type { AcquireOptions, HolderOf, LockAnswer } from '../../api/coordination.ts';
import { invalidField } from '../request/body.ts';
import type { RequestContext } from '../request/request-context.ts';
import { nameOfSegment } from '../request/name-path.ts';
import { ONCE_ERRORS } from '../request/idempotency.ts';
import { JSON_BODY_ERRORS } from '../request/route.ts';

export const ACQUIRE_ERRORS = [
  'ERR_LOCK_HELD',
  'ERR_LEASE_NOT_FOUND',
  'ERR_QUOTA',
  ...JSON_BODY_ERRORS,
  ...ONCE_ERRORS,
] as const;

/** Returns the name in a path that begins with `prefix`. */
export function nameIn(context: RequestContext, prefix: string): string {
  return nameOfSegment(context.segment(prefix));
}

/** Refuses options that exclude each other. Marks the request as waiting if it has a wait. */
export function checkAcquire(context: RequestContext, { lease, ttlMs, waitMs = 0 }: AcquireOptions): void {
  if (lease !== undefined && ttlMs !== undefined) {
    throw invalidField('ttl', 'cannot be combined with "lease", which has its own');
  }
  if (waitMs > 0) context.wait();
}

/** Returns the holder that a body identifies by its lease or its token. */
export function holderOf({ lease, token }: { readonly lease?: string; readonly token?: number }): HolderOf {
  if (lease !== undefined && token !== undefined) throw invalidField('token', 'cannot be combined with "lease"');
  if (lease !== undefined) return { lease };
  if (token === undefined) throw invalidField('lease', 'is missing (or "token")');
  return { token };
}

export function answerAcquired(context: RequestContext, answer: LockAnswer): void {
  const { name, token, lease, ttlMs } = answer;
  context.reply.sendWritten(200, JSON.stringify({ name, token, lease, ttlMs }), answer);
}
