/**
 * Lets the conditional writes between parents and children share commits. A write begins at once,
 * unless a commit to its cell is under way. The writes that have waited for that commit go
 * together. If one of their conditions fails, each is repeated on its own.
 */
import { isTransient } from '../../../base/retry.ts';
import type { Guard, Operation } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { KitContext } from '../../types.ts';

/** Has no effect unless its conditions hold, however late it arrives. */
interface ConditionalWrite {
  readonly if: readonly Guard[];
  readonly then: readonly Operation[];
}

interface WaitingWrite extends Pick<PromiseWithResolvers<boolean>, 'resolve' | 'reject'> {
  readonly write: ConditionalWrite;
}

/** A write has up to four operations, and the cluster accepts 128. */
const MAX_WRITES = 32;
/** Size of the values of a write that shares its commit, in characters. */
const MAX_LENGTH = 8 * 1024;

/** Cell with a commit under way → the writes that wait for it. */
const queues = new WeakMap<KitContext, WaitingWrite[]>();

export async function commitShared(cell: KitContext, write: ConditionalWrite, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted();
  const length = write.then.reduce((sum, each) => sum + (each.type === 'put' ? each.value.length : 0), 0);
  if (length <= MAX_LENGTH) {
    const { promise, resolve, reject } = Promise.withResolvers<boolean>();
    const waiting = { write, resolve, reject };
    if (queues.get(cell)?.push(waiting) === undefined) void commitAll(cell, [waiting]);
    if (await promise) return;
  }
  await cell.client.txn(write, { signal });
}

async function commitAll(cell: KitContext, queue: WaitingWrite[]): Promise<void> {
  queues.set(cell, queue);
  while (queue.length > 0) {
    const batch = queue.splice(0, MAX_WRITES);
    // The last children of a call all put its signal.
    const operations = batch.flatMap(({ write }) => write.then);
    const then = [...new Map(operations.map((each) => ['key' in each ? each.key : each, each])).values()];
    try {
      const { succeeded } = await cell.client.txn({ if: batch.flatMap(({ write }) => write.if), then });
      for (const { resolve } of batch) resolve(succeeded || batch.length === 1);
    } catch (error) {
      // If the cell is away, the waiting writes need not find that out one batch after the other.
      if (KvorumError.is(error) && isTransient(error))
        for (const { reject } of [...batch, ...queue.splice(0)]) reject(error);
      else for (const { resolve } of batch) resolve(false);
    }
  }
  queues.delete(cell);
}
