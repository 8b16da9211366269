/** Chooses the `owner` that a request for a lock or a lease carries. */
import type { Calls } from '../calls/caller.ts';
import type { CallOptions } from '../options.ts';

/**
 * Returns the owner of the call, or else that of the client. A request with an idempotency key does
 * not name its process by default: the cluster would refuse its repetition by another process as a
 * different request.
 */
export function ownerOf(
  { options, environment }: Calls,
  { owner = options.owner, once }: Pick<CallOptions, 'once'> & { readonly owner?: unknown },
): unknown {
  return typeof once === 'object' && owner === environment.owner ? undefined : owner;
}
