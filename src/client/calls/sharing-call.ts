/** Rule for the signal of a call that shares its commit: of a transaction, or of an update. */
import { reasonOf } from '../../base/environment.ts';

export interface SharingCall {
  readonly signal?: AbortSignal | undefined;
  /** The call is part of a commit that has no outcome yet. */
  isTaken: boolean;
  answer(outcome: { readonly error: unknown }): void;
}

export function putBack(call: SharingCall): void {
  call.isTaken = false;
  dropIfAborted(call);
}

/** A taken call waits for its outcome, so that the reason of a signal always means "no effect". */
export function dropIfAborted(call: SharingCall): void {
  if (call.signal?.aborted === true && !call.isTaken) call.answer({ error: reasonOf(call.signal) });
}
