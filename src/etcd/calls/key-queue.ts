/**
 * KeyQueue is the recipe of etcd's clients for locks and elections. Each lease has one key below
 * the name, and the oldest key holds the name. So callers of the services share their queue with
 * `etcdctl lock` and `etcdctl elect`.
 */
import type { TxnCompare } from '../../api/coordination.ts';
import { etcdCallsOf } from '../../api/etcd-calls.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { KvorumError } from '../../errors.ts';
import { bytesToKey, prefixEnd } from '../../kv/keys.ts';
import type { ByteKey, KeyRange, KvEntry } from '../../kv/types.ts';
import { runAs } from '../../node/platform/caller.ts';
import type { Call } from '../handler.ts';
import { bytesOf, leaseIdOf, wireIdOf } from './key-values.ts';
import { rangeStep, readRange } from './range-reader.ts';

/** TTL of the lease that a request without a lease gets, as in etcd. */
const DEFAULT_TTL_MS = 60_000;

/** Key of a lease in a queue. */
export interface Place {
  readonly key: ByteKey;
  readonly lease: bigint;
  readonly createRevision: number;
  /** Revision of the store when the key was written or found. */
  readonly revision: number;
  /** Entry that the lease had in the queue already; null if the key is new. */
  readonly existing: KvEntry | null;
}

export class KeyQueue {
  readonly range: KeyRange;
  readonly #call: Call;

  constructor(call: Call, name: Uint8Array) {
    const start = `${bytesToKey(name)}/`;
    this.range = { start, end: prefixEnd(start) };
    this.#call = call;
  }

  /** Appends the key of a lease, unless the queue has it. */
  async enter(requestedLease: bigint, value: Uint8Array): Promise<Place> {
    const lease = await leaseOrNew(this.#call, requestedLease);
    const key = this.range.start + lease.toString(16);
    const bytes = bytesOf(key);
    const { revision, responses } = await this.#call.node.txn(
      {
        if: [createdAt(bytes, 0)],
        then: [{ put: { key: bytes, value, lease: leaseIdOf(lease) } }],
        else: [{ get: { key: bytes } }],
      },
      { timeoutMs: this.#call.timeoutMs },
    );
    const existing = 'get' in responses[0]! ? responses[0].get : null;
    return { key, lease, createRevision: existing?.createRevision ?? revision, revision, existing };
  }

  /**
   * Resolves with a revision at which the place was the first one; null if its key is gone. If the
   * call fails or ends, the place is given up, unless an earlier call may hold the name with it.
   */
  async waitForTurn(place: Place, logger: Logger | null): Promise<number | null> {
    const call = this.#call;
    const step = rangeStep(this.range, {
      sortTarget: 'createRevision',
      sortOrder: 'descend',
      maxCreateRevision: place.createRevision,
      limit: 2,
      keysOnly: true,
    });
    let mayLeave = place.existing === null;
    try {
      for (;;) {
        const { revision, entries } = await readRange(call, step, 'linearizable');
        call.signal.throwIfAborted();
        if (!entries.some(({ key, createRevision }) => key === place.key && createRevision === place.createRevision)) {
          return null;
        }
        const ahead = entries.find(({ key }) => key !== place.key);
        if (ahead === undefined) return revision;
        mayLeave = true;
        call.becomeWaiter();
        await this.#waitForDeletion(ahead.key, revision + 1);
      }
    } catch (error) {
      if (mayLeave) await this.#leave(place, logger);
      throw error;
    }
  }

  /** Also resolves if the deletion may be lost in a compaction. */
  async #waitForDeletion(key: ByteKey, from: number): Promise<void> {
    const { node, signal } = this.#call;
    try {
      for await (const { events } of await node.watch({ key: bytesOf(key), from, filter: 'delete', signal })) {
        if (events.length > 0) return;
      }
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_COMPACTED')) throw error;
    }
    signal.throwIfAborted();
  }

  /** Runs without the time limit and the token of the call, since either may have ended. */
  async #leave({ key, createRevision }: Place, logger: Logger | null): Promise<void> {
    const bytes = bytesOf(key);
    try {
      const deletion = { if: [createdAt(bytes, createRevision)], then: [{ delete: { key: bytes } }] };
      await runAs(null, () => this.#call.node.txn(deletion));
    } catch (error) {
      logger?.warn({ err: error, key }, 'leaving the queue of an etcd lock failed; the key ends with its lease');
    }
  }

  /** Returns the oldest entry, which holds the name; null if the queue is empty. */
  async first(): Promise<{ readonly revision: number; readonly entry: KvEntry | null }> {
    const step = rangeStep(this.range, { sortTarget: 'createRevision', sortOrder: 'ascend', limit: 1 });
    const { revision, entries } = await readRange(this.#call, step, 'linearizable');
    return { revision, entry: (entries[0] as KvEntry | undefined) ?? null };
  }
}

export function createdAt(key: Uint8Array, revision: number): TxnCompare {
  return { key, target: 'createRevision', operator: '=', value: revision };
}

export async function leaseOrNew({ node, timeoutMs }: Call, lease: bigint): Promise<bigint> {
  if (lease !== 0n) return lease;
  return wireIdOf((await etcdCallsOf(node).leaseGrantAs({ id: null, ttlMs: DEFAULT_TTL_MS }, { timeoutMs })).id);
}
