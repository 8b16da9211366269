/** Tells whether the cluster was restored. A restore ends the leases of all marks and grants. */
import { Backoff } from '../../../base/backoff.ts';
import { pause } from '../../../base/environment.ts';
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import type { KitContext } from '../../types.ts';
import { readAll } from '../stored/journal.ts';

/** Value of a mark. It names the shards that have recovered since the last restore. */
export interface Mark {
  /** In milliseconds since 1970. */
  readonly at: number;
  /** Shard → see `Restores.recover`. */
  readonly shards: Readonly<Record<number, number>>;
}

/** Returns the shards of a cell that have all their runs back, or were never restored. */
export async function recoveredShards(context: KitContext): Promise<ReadonlySet<number>> {
  return new Set((await readMarks(context)).marks.flatMap(({ shards }) => Object.keys(shards).map(Number)));
}

/** Like `recoveredShards`, without those whose owner could not read the copies. */
export async function comparedShards(context: KitContext): Promise<ReadonlySet<number>> {
  const marked = (await readMarks(context)).marks.flatMap(({ shards }) => Object.entries(shards));
  return new Set(marked.flatMap(([shard, trustedAfter]) => (trustedAfter === 0 ? Number(shard) : [])));
}

/**
 * Rejects unless the cluster still has the grant. Then all reads under that grant had the same
 * cluster. Otherwise a run that a restore has lost may look ended, by the numbers read before.
 * Resolves with the revision of the cluster.
 */
export async function confirmGrant({ client }: KitContext, shard: Shard, signal: AbortSignal): Promise<number> {
  const { succeeded, revision } = await client.txn({ if: [ownedShard(shard)] }, { signal });
  if (!succeeded) throw new KvorumError('ERR_SHARD_LOST', 'the shard has another owner');
  return revision;
}

/** Grant → result of `hasBegunEmpty`. A restore ends the grant. */
const beginnings = new WeakMap<Shard, boolean>();

/**
 * Whether the cluster of the owner began empty, by its lineage. False if its node does not tell.
 * Also false for a cell, which begins empty even if a move then fills it.
 */
export async function hasBegunEmpty(owner: {
  readonly context: KitContext;
  readonly shard: Shard;
  readonly stopping: AbortSignal;
}): Promise<boolean> {
  const { context, shard, stopping } = owner;
  if (context.cell !== undefined) return false;
  if (beginnings.has(shard)) return beginnings.get(shard)!;
  const granted = await confirmGrant(context, shard, stopping);
  const backoff = new Backoff(context.environment);
  for (;;) {
    stopping.throwIfAborted();
    const { isRestored, leader, revision } = await context.client.cluster({ signal: stopping });
    // This call needs no quorum, so a remaining member of the lost cluster may respond. All its
    // revisions are below those of a restored cluster.
    if (leader !== null && revision >= granted) {
      beginnings.set(shard, isRestored === false);
      return isRestored === false;
    }
    await pause(context.environment, backoff.next(), stopping);
  }
}

export async function readMarks({ client, keys }: KitContext): Promise<{ revision: number; marks: readonly Mark[] }> {
  const { entries, revision } = await readAll(client, { prefix: keys.marks });
  return { revision, marks: entries.map(({ value }) => JSON.parse(value) as Mark) };
}
