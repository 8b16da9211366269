/** Reads the marks that name the shards which have recovered since the last restore. */
import type { KitContext } from '../../types.ts';
import { readAll } from '../run/journal.ts';

/** Value of a mark. */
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

export async function readMarks({ client, keys }: KitContext): Promise<{ revision: number; marks: readonly Mark[] }> {
  const { entries, revision } = await readAll(client, { prefix: keys.marks });
  return { revision, marks: entries.map(({ value }) => JSON.parse(value) as Mark) };
}
