/** Limits and phases of the calls that share a commit: transactions, and updates. */
import { reasonOf } from '../../base/environment.ts';
import { invariant } from '../../errors.ts';

/** Limits on the calls that wait for one key, and on all calls. A flooded key leaves room. */
export const MAX_CALLS_OF_KEY = 10_000;
export const MAX_CALLS = 100_000;
/** A value from this size on may be too large. Only the store knows, so it must see that value. */
export const LARGE_BYTES = 16 * 1024;

/**
 * - `pending`: the call runs or waits, and has had no effect.
 * - `taken`: the call is part of a commit that has no outcome yet. A conflict puts it back.
 * - `answered`: the caller has its result or its error. This phase is final.
 */
export type CallPhase = 'pending' | 'taken' | 'answered';

export interface SharingCall {
  readonly signal?: AbortSignal | undefined;
  phase: CallPhase;
  answer(outcome: { readonly error: unknown }): void;
}

export function markTaken(call: SharingCall): void {
  invariant(call.phase !== 'answered', 'no commit takes a call that has its answer');
  call.phase = 'taken';
}

export function putBack(call: SharingCall): void {
  if (call.phase === 'taken') call.phase = 'pending';
  dropIfAborted(call);
}

/** A taken call waits for its outcome, so that the reason of a signal always means "no effect". */
export function dropIfAborted(call: SharingCall): void {
  if (call.signal?.aborted === true && call.phase === 'pending') call.answer({ error: reasonOf(call.signal) });
}
