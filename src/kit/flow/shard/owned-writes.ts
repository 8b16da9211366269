/** Writes of the owner of a shard. The cluster refuses them once the shard has another owner. */
import { Backoff } from '../../../base/backoff.ts';
import { pause } from '../../../base/environment.ts';
import { isTransient } from '../../../base/retry.ts';
import type { Guard, Operation, Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { floorOf } from '../../read-floor.ts';
import type { KitContext } from '../../types.ts';

export interface OwnedWriteOptions {
  readonly onError?: ((error: unknown) => void) | undefined;
  /** Holds until the write has taken effect. Needed if others may write the same keys after it. */
  readonly once?: Guard | undefined;
}

/**
 * Writes until the outcome is certain. A repetition has no further effect, because nobody else
 * writes these keys. Resolves with false if the shard was lost.
 */
export async function writeOwned(
  context: KitContext,
  shard: Shard,
  make: () => readonly Operation[] | Promise<readonly Operation[]>,
  { onError, once }: OwnedWriteOptions = {},
): Promise<boolean> {
  const { environment } = context;
  const guards = [ownedShard(shard)];
  const options = { signal: shard.signal };
  const backoff = new Backoff(environment);
  while (!shard.signal.aborted) {
    try {
      // A closed service has no client.
      const { client } = context;
      const then = await make();
      const commit = client.txn({ if: once === undefined ? guards : [...guards, once], then }, options);
      const { succeeded } = await floorOf(shard).track(commit);
      if (succeeded || once === undefined) return succeeded;
      // An earlier attempt has taken effect, unless the shard was lost.
      return (await client.txn({ if: guards, then: [] }, options)).succeeded;
    } catch (error) {
      if (shard.signal.aborted) return false;
      onError?.(error);
      const isExpected = KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_SESSION_EXPIRED');
      if (!isExpected) context.report(error, { part: `shard ${shard.number}: write` });
    }
    await pause(environment, backoff.next(), shard.signal);
  }
  return false;
}
