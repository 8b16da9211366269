/**
 * Remembers the ended ownerships of shards, as this node has seen them since its start. They are
 * not part of the replicated state, because nothing depends on them.
 */
import type { EndedOwnership, ShardEffect } from '../../shard/types.ts';
import type { PastShardOwner } from '../../api/inspect.ts';

/** Limit for all spaces together: about 2 MB. The oldest ones are dropped first. */
const MAX_ENDED = 20_000;
/** Limit for an answer: a shard may change its owner all the time. */
const MAX_OWNERS = 100;

interface Recorded extends EndedOwnership {
  readonly space: string;
  readonly endMs: number;
}

export class ShardHistory {
  #ended: Recorded[] = [];

  /** `timeMs`: state-machine time of the change. */
  add({ space, version, ended }: ShardEffect, timeMs: number): void {
    // A space that is created again under this name has other shards.
    if (version === 0) this.#ended = this.#ended.filter((one) => one.space !== space);
    if (ended.length === 0) return;
    for (const one of ended) this.#ended.push({ ...one, space, endMs: Math.round(timeMs) });
    // Not for each change: the whole list moves.
    if (this.#ended.length >= 1.5 * MAX_ENDED) this.#ended = this.#ended.slice(-MAX_ENDED);
  }

  /** Newest first. */
  of(space: string, shard: number): PastShardOwner[] {
    return this.#ended
      .filter((one) => one.shard === shard && one.space === space)
      .slice(-MAX_OWNERS)
      .map(({ instance, owner, token, endMs, end }) => {
        return { instance, lease: String(owner), token, endMs, end };
      })
      .toReversed();
  }
}
