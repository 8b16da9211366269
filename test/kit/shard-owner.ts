/** Ownership of a shard without a cluster. */
import type { Shard } from '../../src/client/index.ts';

export interface ShardOwner extends Shard {
  /** Ends the ownership, as if the lease was lost. */
  lose(): void;
  readonly isReleased: boolean;
}

export function shardOwner({ number, token }: { readonly number: number; readonly token: number }): ShardOwner {
  const end = new AbortController();
  let isReleased = false;
  return {
    space: 'orders',
    number,
    token,
    draining: end.signal,
    signal: end.signal,
    guard: () => end.signal.throwIfAborted(),
    release: () => {
      isReleased = true;
    },
    countWork: () => undefined,
    lose: () => end.abort(new Error('lost')),
    get isReleased() {
      return isReleased;
    },
  };
}
