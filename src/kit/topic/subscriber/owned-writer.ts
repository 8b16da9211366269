/**
 * OwnedWriter writes to the cluster for the shards that this process owns. It joins the writes of
 * many shards to one commit.
 */
import { MAX_TXN_OPERATIONS } from '../../../api/client-limits.ts';
import { Backoff } from '../../../base/backoff.ts';
import { sleep } from '../../../base/environment.ts';
import { json, type Operation, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import type { KitContext } from '../../types.ts';

/** Characters of JSON in a transaction. Nodes accept requests of 8 MiB. */
const MAX_LENGTH = 1024 * 1024;

/** Writes of one shard that are committed together. */
interface Writes {
  readonly shard: Shard;
  /** One for each key: a later write replaces an earlier one. */
  readonly operations: Map<string, Operation<unknown>>;
  readonly done: PromiseWithResolvers<void>;
}

export type KeyOperation = Extract<Operation<unknown>, { readonly type: 'put' | 'delete' }>;

export class OwnedWriter {
  /** Number of calls of `write`. */
  calls = 0;
  readonly #context: KitContext;
  /** Writes that are not sent yet, by shard and token. */
  #waiting = new Map<string, Writes>();
  #timer: { readonly at: number; cancel(): void } | null = null;
  #isSending = false;

  constructor(context: KitContext) {
    this.#context = context;
  }

  /**
   * Writes within `delayMs`, together with other shards. Resolves after the commit. Rejects only
   * with ERR_SHARD_LOST, or when the service is closed: other errors are reported, and the write is
   * repeated. The operations of a call are atomic if they fit a transaction.
   */
  write(shard: Shard, operations: readonly KeyOperation[], delayMs = 0): Promise<void> {
    this.calls++;
    const id = `${shard.number}/${shard.token}`;
    const writes = this.#waiting.getOrInsertComputed(id, () => emptyWrites(shard));
    for (const operation of operations) writes.operations.set(String(operation.key), operation);
    this.#schedule(delayMs);
    return writes.done.promise;
  }

  #schedule(delayMs: number): void {
    if (this.#isSending) return;
    const { environment } = this.#context;
    const at = environment.now() + delayMs;
    if (this.#timer !== null && this.#timer.at <= at) return;
    this.#timer?.cancel();
    this.#timer = { at, cancel: environment.after(delayMs, () => void this.#send()) };
  }

  /** Sends until nothing waits. Writes that come meanwhile form the next batch. */
  async #send(): Promise<void> {
    this.#timer = null;
    this.#isSending = true;
    const backoff = new Backoff(this.#context.environment);
    while (this.#waiting.size > 0) {
      const batch = this.#take();
      try {
        await this.#commit(batch);
        backoff.reset();
      } catch (error) {
        if (KvorumError.is(error, 'ERR_CLOSED')) {
          for (const { done } of batch) done.reject(error);
          continue;
        }
        // The outcome may be unknown. The writes are absolute, so a repetition does no harm.
        this.#putBack(batch);
        this.#context.report(error, { part: 'positions' });
        await sleep(this.#context.environment, backoff.next());
      }
    }
    this.#isSending = false;
  }

  /** Takes the next writes that fit a transaction together. */
  #take(): Writes[] {
    const batch: Writes[] = [];
    let count = 0;
    let length = 0;
    for (const [id, writes] of this.#waiting) {
      count += writes.operations.size;
      for (const operation of writes.operations.values()) length += lengthOf(operation);
      if (count > MAX_TXN_OPERATIONS || length > MAX_LENGTH) {
        if (batch.length === 0) batch.push(takeFirst(writes));
        break;
      }
      this.#waiting.delete(id);
      batch.push(writes);
    }
    return batch;
  }

  #putBack(batch: readonly Writes[]): void {
    for (const writes of batch) {
      const { shard, operations, done } = writes;
      const id = `${shard.number}/${shard.token}`;
      const newer = this.#waiting.get(id);
      if (newer !== undefined) {
        for (const [key, operation] of newer.operations) operations.set(key, operation);
        newer.done.resolve(done.promise);
      }
      this.#waiting.set(id, writes);
    }
  }

  async #commit(batch: readonly Writes[]): Promise<void> {
    const alive = batch.filter(({ shard, done }) => {
      if (shard.signal.aborted) done.reject(shard.signal.reason);
      return !shard.signal.aborted;
    });
    if (alive.length === 0) return;
    const { succeeded } = await this.#context.client.with(json()).txn({
      if: alive.map(({ shard }) => ownedShard(shard)),
      then: alive.flatMap(({ operations }) => [...operations.values()]) as readonly Operation<unknown>[],
    });
    if (succeeded) {
      for (const { done } of alive) done.resolve();
    } else if (alive.length > 1) {
      // One of the shards was lost.
      for (const writes of alive) await this.#commit([writes]);
    } else {
      const [{ shard, done }] = alive as [Writes];
      done.reject(new KvorumError('ERR_SHARD_LOST', `shard ${shard.number} belongs to another instance`));
    }
  }
}

function emptyWrites(shard: Shard): Writes {
  const done = Promise.withResolvers<void>();
  // A position is written in the background, and may have no caller that waits for it.
  done.promise.catch(() => undefined);
  return { shard, operations: new Map(), done };
}

/** Moves the first operations that fit a transaction to writes of their own. */
function takeFirst({ shard, operations }: Writes): Writes {
  const first = emptyWrites(shard);
  let length = 0;
  for (const [key, operation] of operations) {
    length += lengthOf(operation);
    const { size } = first.operations;
    if (size === MAX_TXN_OPERATIONS || (size > 0 && length > MAX_LENGTH)) break;
    first.operations.set(key, operation);
    operations.delete(key);
  }
  return first;
}

function lengthOf(operation: Operation<unknown>): number {
  return operation.type === 'put' ? JSON.stringify(operation.value).length : 0;
}
