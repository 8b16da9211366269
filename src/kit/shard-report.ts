/** Reports of the work that each shard does by itself, and that fails for all shards together. */
import { ShardErrors } from '../client/shards/shard-errors.ts';
import type { KitContext } from './types.ts';

const ERRORS = new WeakMap<KitContext, ShardErrors>();

/** Returns a context that leaves out an error if any shard has just had the same in this part. */
export function ofShard(context: KitContext): Pick<KitContext, 'environment' | 'report'> {
  const errors = ERRORS.getOrInsertComputed(context, () => new ShardErrors(context.environment));
  return {
    environment: context.environment,
    report: (error, where) => {
      if (errors.isNew(where.part.replace(/^shard \d+/u, ''), error)) context.report(error, where);
    },
  };
}
