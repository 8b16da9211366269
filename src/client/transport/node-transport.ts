/**
 * Transport to a node as an object: the embedded node, or a remote one behind a binary stream. Both
 * have the same calls, with the types of `api.ts`.
 */
import { makeCall, type CallGroups } from '../../api/call-table.ts';
import {
  type AnswerOf,
  type ArgumentsOf,
  type Group,
  type RegularMethod,
  regularSpec,
} from '../../api/regular-calls.ts';
import type { CallOptions, MutationOptions } from '../../api/calls.ts';
import type { Watch } from '../../api/coordination.ts';
import type { KvorumNode, PutOptions, ReadOptions, WriteOptions } from '../../api/kvorum-node.ts';
import type { Members } from '../../api/members.ts';
import { needingLeader } from '../../api/needs-leader.ts';
import { withOwnBytes } from '../../api/own-bytes.ts';
import type { Shards } from '../../api/shards.ts';
import { invalid } from '../../errors.ts';
import type {
  Attempt,
  ClientTransport,
  ClusterInfo,
  DeleteAnswer,
  DeleteRequest,
  ElectionInfo,
  GetAnswer,
  GetRequest,
  KeySpan,
  LeaseInfo,
  ListAnswer,
  ListRequest,
  LockInfo,
  MemberInfo,
  PutAnswer,
  PutRequest,
  RawBatch,
  Stream,
  TxnAnswer,
  TxnRequest,
  UpgradeAnswer,
  WatchRequest,
} from './api.ts';
import { checkType } from '../calls/run-options.ts';
import { base64url, byteKeyOf, byteKeyOfText, bytesOfBase64, bytesOfByteKey } from '../bytes.ts';
import type {
  ShardsLeaveRequest,
  ShardMap,
  ShardsConfigureRequest,
  ShardsCreateRequest,
  ShardsJoinAnswer,
  ShardsJoinRequest,
  ShardsMoveRequest,
  ShardSpaceInfo,
  ShardSyncAnswer,
  ShardsSyncRequest,
  ShardUpdate,
} from '../shards/messages.ts';

/** Calls of a node that a client uses. */
export interface NodeCalls
  extends
    Pick<KvorumNode, 'put' | 'get' | 'delete' | 'deleteRange' | 'list' | 'txn' | 'compact' | 'watch'>,
    Pick<KvorumNode, 'leases' | 'locks' | 'elections' | 'barriers' | 'counters'> {
  readonly members: Pick<Members, 'list' | 'watch' | 'upgrade'>;
  readonly shards: Shards;
  readonly inspect?: Pick<KvorumNode['inspect'], 'versions'> | undefined;
}

type Open<T> = { -readonly [K in keyof T]: T[K] };

export abstract class NodeTransport<N extends NodeCalls = NodeCalls> implements ClientTransport {
  abstract readonly endpoint: string;
  abstract readonly servedBy: string | null;
  /** The node, if it is available at once. */
  protected abstract readonly node: N | null;
  /** Waits for the node. */
  protected abstract reach(): Promise<N>;
  /** Raft group of the revisions. */
  protected abstract groupOf(node: N): number;
  abstract cluster(attempt: Attempt): Promise<ClusterInfo>;
  abstract close(): Promise<void>;

  /** Short calls are not aborted at the node: their answers come soon anyway. */
  protected on<T>(attempt: Attempt, action: (node: N) => Promise<T>): Promise<T> {
    const { node } = this;
    return node === null ? this.#later(attempt, action) : action(node);
  }

  async #later<T>(attempt: Attempt, action: (node: N) => Promise<T>): Promise<T> {
    const node = await this.reach();
    attempt.signal.throwIfAborted();
    return action(node);
  }

  call<G extends Group, M extends RegularMethod<G>>(
    group: G,
    method: M,
    args: ArgumentsOf<CallGroups[G][M]>,
    attempt: Attempt,
  ): Promise<AnswerOf<CallGroups[G][M]>> {
    const { takes, kind } = regularSpec(group, method);
    const given: unknown[] = [...args];
    const options: Open<MutationOptions> = { ...(given[takes.length] as object | undefined), ...mutation(attempt) };
    // An abort takes a waiting caller out of the queue.
    if (kind === 'waits') options.signal = attempt.signal;
    given[takes.length] = options;
    return this.on(attempt, (node) => makeCall(node, group, method, given) as Promise<AnswerOf<CallGroups[G][M]>>);
  }

  put(request: PutRequest, attempt: Attempt): Promise<PutAnswer> {
    const { key, value, contentType, lease, prev, condition } = request;
    const options: Open<PutOptions> = { timeoutMs: attempt.timeoutMs, contentType };
    if (attempt.once !== null) options.once = attempt.once;
    if (lease !== undefined) options.lease = lease;
    if (isGiven(prev)) options.prev = prev;
    if (condition !== undefined) options.condition = condition;
    return this.on(attempt, (node) => node.put(key, value, options));
  }

  get({ key, revision, consistency, isAuthor }: GetRequest, attempt: Attempt): Promise<GetAnswer> {
    const options: Open<ReadOptions> = { timeoutMs: attempt.timeoutMs };
    if (isAuthor) {
      return this.on(attempt, async ({ inspect }) => ({
        entry: null,
        author: (await inspect?.versions(key, options))?.versions[0]?.modifiedBy,
      }));
    }
    if (isGiven(revision)) options.revision = revision;
    if (isGiven(consistency)) options.consistency = consistency;
    if (attempt.minRevision !== undefined) options.minRevision = attempt.minRevision;
    return this.on(attempt, (node) => node.get(key, options));
  }

  delete({ key, prev, condition }: DeleteRequest, attempt: Attempt): Promise<DeleteAnswer> {
    const options: Open<WriteOptions> = mutation(attempt);
    if (isGiven(prev)) options.prev = prev;
    if (condition !== undefined) options.condition = condition;
    return this.on(attempt, (node) => node.delete(key, options));
  }

  deleteRange(span: KeySpan, attempt: Attempt): Promise<DeleteAnswer> {
    return this.on(attempt, (node) => node.deleteRange(span, mutation(attempt)));
  }

  list(request: ListRequest, attempt: Attempt): Promise<ListAnswer> {
    // With the signal, a node does not send a large page that nobody waits for.
    const { timeoutMs, signal, minRevision } = attempt;
    const given = Object.fromEntries(Object.entries(request).filter(([, value]) => isGiven(value)));
    return this.on(attempt, (node) => node.list({ ...given, timeoutMs, signal, minRevision }));
  }

  txn(request: TxnRequest, attempt: Attempt): Promise<TxnAnswer> {
    const { minRevision } = attempt;
    const options = minRevision === undefined ? mutation(attempt) : { ...mutation(attempt), minRevision };
    return this.on(attempt, (node) => node.txn(request, options));
  }

  compact(revision: number, attempt: Attempt): Promise<{ readonly compactedRevision: number }> {
    return this.on(attempt, (node) => node.compact(revision, mutation(attempt)));
  }

  async watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>> {
    return this.on(attempt, async (node) => {
      const group = this.groupOf(node);
      const { span, from, after, prev, filter, folders } = request;
      const first = after === null ? from : revisionOf(after, group) + 1;
      // The attempt ends when the watch is open.
      const opening = new AbortController();
      const onAbort = (): void => opening.abort(attempt.signal.reason);
      attempt.signal.addEventListener('abort', onAbort, { once: true });
      if (attempt.signal.aborted) onAbort();
      try {
        const options = needingLeader({
          ...span,
          ...(first !== null && { from: first }),
          ...(prev && { prev }),
          ...(filter !== null && { filter }),
          ...(folders !== undefined && { folders }),
          timeoutMs: attempt.timeoutMs,
          signal: opening.signal,
        });
        return new WatchSource(await node.watch(options), group);
      } finally {
        attempt.signal.removeEventListener('abort', onAbort);
      }
    });
  }

  async leaseGet(id: string, attempt: Attempt): Promise<LeaseInfo> {
    checkType('id', id, 'string');
    return this.on(attempt, (node) => node.leases.get(id, call(attempt)));
  }

  leaseList(after: string | null, attempt: Attempt): Promise<readonly LeaseInfo[]> {
    return this.on(attempt, (node) => node.leases.list({ ...call(attempt), ...(after !== null && { after }) }));
  }

  async lockList(
    { prefix, after }: { readonly prefix: string; readonly after: string | null },
    attempt: Attempt,
  ): Promise<readonly LockInfo[]> {
    checkType('prefix', prefix, 'string');
    return this.on(attempt, (node) => node.locks.list({ ...call(attempt), prefix, ...(after !== null && { after }) }));
  }

  electionObserve(
    { name }: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>> {
    const options = needingLeader(call(attempt));
    return this.on(attempt, (node) => Promise.resolve(streamOf(node.elections.observe(name, options))));
  }

  members(attempt: Attempt): Promise<readonly MemberInfo[]> {
    return this.on(attempt, (node) => node.members.list(call(attempt)));
  }

  upgrade(attempt: Attempt): Promise<UpgradeAnswer> {
    return this.on(attempt, (node) => node.members.upgrade(call(attempt)));
  }

  membersWatch(_request: { readonly idleMs: number }, attempt: Attempt): Promise<Stream<readonly MemberInfo[]>> {
    return this.on(attempt, (node) => Promise.resolve(streamOf(node.members.watch(call(attempt)))));
  }

  shardsCreate({ space, ...options }: ShardsCreateRequest, attempt: Attempt): Promise<{ readonly created: boolean }> {
    return this.on(attempt, ({ shards }) => shards.create(space, { ...mutation(attempt), ...options }));
  }

  async shardsConfigure({ space, ...settings }: ShardsConfigureRequest, attempt: Attempt): Promise<void> {
    await this.on(attempt, ({ shards }) => shards.configure(space, settings, mutation(attempt)));
  }

  shardsDelete(space: string, attempt: Attempt): Promise<{ readonly deleted: boolean }> {
    return this.on(attempt, ({ shards }) => shards.delete(space, mutation(attempt)));
  }

  shardsList(attempt: Attempt): Promise<readonly ShardSpaceInfo[]> {
    return this.on(attempt, ({ shards }) => shards.list(call(attempt)));
  }

  shardsGet(space: string, attempt: Attempt): Promise<ShardMap> {
    return this.on(attempt, ({ shards }) => shards.get(space, call(attempt)));
  }

  shardsWatch(
    { space }: { readonly space: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ShardUpdate>> {
    const options = needingLeader(call(attempt));
    return this.on(attempt, ({ shards }) => Promise.resolve(streamOf(shards.watch(space, options))));
  }

  shardsJoin({ space, ...options }: ShardsJoinRequest, attempt: Attempt): Promise<ShardsJoinAnswer> {
    return this.on(attempt, ({ shards }) => shards.join(space, { ...mutation(attempt), ...options }));
  }

  shardsSync(request: ShardsSyncRequest, attempt: Attempt): Promise<ShardSyncAnswer> {
    const { space, name: _, ...sync } = request;
    return this.on(attempt, ({ shards }) => shards.sync(space, sync, call(attempt)));
  }

  shardsLeave({ space, lease, abandon }: ShardsLeaveRequest, attempt: Attempt): Promise<{ readonly left: boolean }> {
    const options = { ...mutation(attempt), ...(abandon && { abandon }) };
    return this.on(attempt, ({ shards }) => shards.leave(space, lease, options));
  }

  async shardsMove({ space, shard, to }: ShardsMoveRequest, attempt: Attempt): Promise<void> {
    await this.on(attempt, ({ shards }) => shards.move(space, { shard, to }, mutation(attempt)));
  }
}

/** An option that is null counts as absent, as over HTTP. */
function isGiven<T>(value: T): value is NonNullable<T> {
  return value !== undefined && value !== null;
}

function call({ timeoutMs }: Attempt): CallOptions {
  return { timeoutMs };
}

function mutation({ timeoutMs, once }: Attempt): MutationOptions {
  return once === null ? { timeoutMs } : { timeoutMs, once };
}

/** A watch whose first batch is empty and tells where the watch begins. */
class WatchSource implements Stream<RawBatch> {
  readonly #watch: Watch;
  readonly #group: number;
  #begun = false;

  constructor(watch: Watch, group: number) {
    this.#watch = watch;
    this.#group = group;
  }

  async next(): Promise<RawBatch | null> {
    if (!this.#begun) {
      this.#begun = true;
      const revision = this.#watch.position - 1;
      return { revision, events: [], position: positionOf(this.#group, revision) };
    }
    const { done, value } = await this.#watch.next();
    if (done === true) return null;
    const { revision, events } = value;
    // Watches of the same keys share their events, in a node and on one connection.
    return { revision, events: withOwnBytes(events), position: positionOf(this.#group, revision) };
  }

  close(): void {
    this.#watch.close();
  }
}

/** The same format as in the HTTP API, so that a watch can continue over another transport. */
export function positionOf(group: number, revision: number): string {
  return base64url(bytesOfByteKey(byteKeyOfText(`${group}.${revision}`)));
}

function revisionOf(position: string, group: number): number {
  const match = /^(\d{1,10})\.(\d{1,15})$/u.exec(byteKeyOf(bytesOfBase64(position)));
  if (match === null || Number(match[1]) !== group) {
    throw invalid('this is no position that a watch of this cluster has told');
  }
  return Number(match[2]);
}

function streamOf<T>(observation: AsyncIterator<T> & { close(): void }): Stream<T> {
  return {
    next: async () => {
      const { done, value } = await observation.next();
      return done === true ? null : value;
    },
    close: () => observation.close(),
  };
}
