/** Tells whether the cluster was restored. A restore ends the leases of all marks and grants. */
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import type { KitContext } from '../../types.ts';
import { readAll } from '../run/journal.ts';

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
 */
export async function confirmGrant({ client }: KitContext, shard: Shard, signal: AbortSignal): Promise<void> {
  const { succeeded } = await client.txn({ if: [ownedShard(shard)] }, { signal });
  if (!succeeded) throw new KvorumError('ERR_SHARD_LOST', 'the shard has another owner');
}

export async function readMarks({ client, keys }: KitContext): Promise<{ revision: number; marks: readonly Mark[] }> {
  const { entries, revision } = await readAll(client, { prefix: keys.marks });
  return { revision, marks: entries.map(({ value }) => JSON.parse(value) as Mark) };
}
