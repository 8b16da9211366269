/**
 * Node has the calls of a node with a replica, and passes each on to the part that serves it.
 * `Lifecycle` creates these parts when the node joins its cluster.
 */
import type { Registry } from 'prom-client';
import type { Budget } from '../base/budget.ts';
import type { ByteKey } from '../kv/types.ts';
import { GROUP } from '../raft/types.ts';
import { checkTimeout } from './api/argument-checks.ts';
import { Lifecycle } from './lifecycle.ts';
import { PeerRuntime } from './peers/peer-runtime.ts';
import type {
  Barriers,
  Counters,
  Elections,
  LeaseAnswer,
  Leases,
  Locks,
  TxnAnswer,
  TxnRequest,
  Watch,
  WatchOptions,
} from '../api/coordination.ts';
import type { StateOptions } from '../api/calls.ts';
import type { EtcdCalls, HistoryHash, LeaseRequest, NestedTxn, NestedTxnAnswer } from '../api/etcd-calls.ts';
import { pendingGroups } from './api/pending-api.ts';
import type { ReplicaStatus } from '../api/replica-status.ts';
import type { OwnDht } from '../api/dht.ts';
import { DhtApi } from './dht/dht-api.ts';
import type { NodePlatform } from './joined-node.ts';
import { briefingSourceOf } from './briefing-source.ts';
import { MemberApi } from './membership/member-api.ts';
import type { Members } from '../api/members.ts';
import type { Inspection } from '../api/inspect.ts';
import { describeReplica } from './cluster-info.ts';
import { resolveOptions } from './options/options.ts';
import { RemoteServer } from './remote/server.ts';
import type { NodeServer } from './types/server.ts';
import type { Shards } from '../api/shards.ts';
import type { DiskCheck, DiskCheckSource } from '../api/disk-check.ts';
import type { Finding, FindingSource } from '../api/findings.ts';
import type { Snapshot, SnapshotSource } from '../api/snapshot.ts';
import type { NodeAccess } from '../api/access.ts';
import type { AuditTrail } from '../api/audit.ts';
import { pendingAccess } from './api/access/pending-access.ts';
import { guardNode } from './api/access/guarded-node.ts';
import type {
  AnswerHead,
  CallOptions,
  ClusterInfo,
  DeleteAnswer,
  GetAnswer,
  Key,
  KvorumNode,
  Limits,
  ListAnswer,
  ListOptions,
  MutationOptions,
  NodeOptions,
  PutAnswer,
  PutOptions,
  Readiness,
  ReadOptions,
  Value,
  WriteOptions,
  Written,
} from '../api/kvorum-node.ts';

const DRAIN_TIMEOUT_MS = 2000;
const IN_MEMORY =
  'the data directory is in memory (tmpfs): a restart of the machine loses all its data; move it to a disk';

export class Node implements KvorumNode, EtcdCalls, SnapshotSource, DiskCheckSource, FindingSource {
  readonly failed: Promise<Error>;
  readonly registry: Registry;
  readonly leases: Leases;
  readonly locks: Locks;
  readonly elections: Elections;
  readonly barriers: Barriers;
  readonly counters: Counters;
  readonly shards: Shards;
  readonly members: Members;
  readonly dht: OwnDht;
  readonly inspect: Inspection;
  readonly access: NodeAccess;
  readonly audit: AuditTrail | null;
  readonly budget: Budget;
  readonly #life: Lifecycle;

  /**
   * Opens the disk. Rejects with ERR_CONFIG, ERR_DATA_DIR_IN_USE, ERR_DATA_DIR_FOREIGN,
   * ERR_DATA_VERSION or ERR_CORRUPT; then nothing stays open.
   */
  static async open(given: NodeOptions, platform: NodePlatform): Promise<Node> {
    const options = resolveOptions(given);
    const runtime = await PeerRuntime.open(options, platform);
    try {
      if (platform.isInMemory?.(options.dataDir) === true)
        options.logger.warn({ node: options.name, dataDir: options.dataDir }, IN_MEMORY);
      return new Node(runtime, platform);
    } catch (error) {
      await runtime.store.close();
      throw error;
    }
  }

  private constructor(runtime: PeerRuntime, platform: NodePlatform) {
    const { options } = runtime;
    const leaving = new AbortController();
    this.registry = options.registry;
    this.audit = runtime.audit;
    this.budget = runtime.budget;
    // For example, `locks.acquire` calls `ReplicaApi.locks.acquire`.
    const pending = pendingGroups(['leases', 'locks', 'elections', 'barriers', 'counters', 'shards'], (action) =>
      this.#life.serving(({ services }) => action(services)),
    );
    this.leases = pending.leases;
    this.locks = pending.locks;
    this.elections = pending.elections;
    this.barriers = pending.barriers;
    this.counters = pending.counters;
    this.shards = pending.shards;
    const inspected = pendingGroups(['inspect'], (action) => this.#life.serving(({ inspector }) => action(inspector)));
    this.inspect = inspected.inspect;
    this.members = new MemberApi({
      list: () => this.#life.serving(() => Promise.resolve(this.cluster().members)),
      current: () => this.cluster().members,
      subscribe: (changed) => this.#life.watchMembers(changed),
      closed: leaving.signal,
      call: (operation, timeoutMs, signal) =>
        this.#life.serving(({ members }) => members.call(operation, timeoutMs, signal)),
      secret: () => this.#life.runtime.credentials.tokenSecret,
      clusterId: () => this.clusterId,
      wallTime: () => this.#life.runtime.clock.now(),
      random: () => this.#life.runtime.env.random(),
    });
    this.access = pendingAccess(
      () => this.#life.joined?.services.access ?? null,
      (action) => this.#life.serving(({ services }) => action(services.access)),
      () => this.#life.awaitsPolicy,
      () => this.#life.phase !== 'running',
    );
    this.dht = new DhtApi((action) => this.#life.serving(({ discovery }) => action(discovery.dht)));
    const remote = new RemoteServer({
      node: guardNode(this),
      access: this.access,
      audit: runtime.audit,
      env: runtime.env,
      budget: this.budget,
      maxClients: Math.min(options.limits.maxClients, platform.maxClients ?? Infinity),
      maxRequests: options.limits.maxPending,
      tracer: options.tracer,
      briefing: () => this.#life.serving((joined) => Promise.resolve(briefingSourceOf(joined, this.#life.runtime))),
      send: (to, parts) => this.#life.runtime.transport.send(to, 'client', parts),
      queuedBytes: (to) => this.#life.runtime.transport.queuedBytes(to, 'client'),
      drop: (id, code, message) => this.#life.runtime.transport.drop(id, code, message),
    });
    this.#life = new Lifecycle(runtime, platform, remote, leaving);
    this.failed = this.#life.failed;
  }

  get name(): string {
    return this.#life.runtime.options.name;
  }

  get id(): string {
    return this.#life.runtime.identity.id;
  }

  /** '' until the node has joined its cluster. */
  get clusterId(): string {
    return this.#life.joined?.clusterId ?? '';
  }

  get address(): string {
    return this.#life.runtime.address;
  }

  get url(): string | null {
    return this.#life.runtime.url;
  }

  get limits(): Limits {
    return this.#life.runtime.options.limits;
  }

  // Callers.

  put(key: Key, value: Value, options?: PutOptions): Promise<PutAnswer> {
    return this.#life.serving(({ services }) => services.kv.put(key, value, options));
  }

  get(key: Key, options?: ReadOptions): Promise<GetAnswer> {
    return this.#life.serving(({ services }) => services.kv.get(key, options));
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteAnswer> {
    return this.#life.serving(({ services }) => services.kv.delete(key, options));
  }

  deleteRange(
    range: { prefix: Key } | { start: Key; end: Key | null },
    options?: MutationOptions,
  ): Promise<DeleteAnswer> {
    return this.#life.serving(({ services }) => services.kv.deleteRange(range, options));
  }

  list(options?: ListOptions): Promise<ListAnswer> {
    return this.#life.serving(({ services }) => services.kv.list(options));
  }

  txn(request: TxnRequest, options?: MutationOptions): Promise<TxnAnswer> {
    return this.#life.serving(({ services }) => services.txn(request, options));
  }

  nestedTxn(txn: NestedTxn, options?: MutationOptions & StateOptions): Promise<NestedTxnAnswer> {
    return this.#life.serving(({ services }) => services.etcd.nestedTxn(txn, options));
  }

  leaseGrantAs(request: LeaseRequest, options?: MutationOptions): Promise<LeaseAnswer> {
    return this.#life.serving(({ services }) => services.etcd.leaseGrantAs(request, options));
  }

  leaseKeys(id: string, options?: StateOptions): Promise<readonly ByteKey[]> {
    return this.#life.serving(({ services }) => services.etcd.leaseKeys(id, options));
  }

  hashHistory(revision: number, options?: CallOptions): Promise<HistoryHash> {
    return this.#life.serving(({ services }) => services.etcd.hashHistory(revision, options));
  }

  watch(options?: WatchOptions): Promise<Watch> {
    return this.#life.serving(({ services }) => services.watch(options));
  }

  compact(revision: number, options?: MutationOptions): Promise<Written & { readonly compactedRevision: number }> {
    return this.#life.serving(({ services }) => services.compact(revision, options));
  }

  snapshot(options: StateOptions = {}): Promise<Snapshot> {
    return this.#life.serving(({ exporter }) => exporter.open(options));
  }

  confirmBackup(): Promise<void> {
    return this.#life.serving(({ health }) => health.confirmBackup());
  }

  /** A member whose state is unusable still answers, since the findings tell about that. */
  findings(): Promise<readonly Finding[]> {
    const { joined, isEnding } = this.#life;
    if (joined !== null && !isEnding) return joined.health.findings();
    return this.#life.serving(({ health }) => health.findings());
  }

  checkDisk(options: CallOptions = {}): Promise<DiskCheck> {
    return this.#life.serving(({ diskChecker }) => Promise.resolve(diskChecker.open(options)));
  }

  transferLeadership(to?: string, options: CallOptions = {}): Promise<{ leader: string | null }> {
    return this.#life.serving(({ transfer }) => transfer.transferTo(to, checkTimeout(options.timeoutMs)));
  }

  head(): AnswerHead {
    const replica = this.#life.joined?.replica;
    return {
      group: GROUP,
      revision: replica?.machine.revision ?? 0,
      term: replica?.term ?? 0,
      servedBy: this.name,
    };
  }

  get replicaStatus(): ReplicaStatus | null {
    const { joined } = this.#life;
    return joined === null ? null : describeReplica(joined.replica, this.limits);
  }

  readiness(): Readiness {
    return this.#life.readiness();
  }

  /** `agents`: ids of the only agents to list. */
  cluster(agents?: readonly string[]): ClusterInfo {
    return this.#life.cluster(agents);
  }

  /** See `Lifecycle.join`. */
  join(): Promise<void> {
    return this.#life.join();
  }

  /**
   * Attaches the HTTP server, which is closed with the node. Called before `join`, so that probes
   * are answered while the node waits.
   */
  serve(server: NodeServer): void {
    this.#life.runtime.server = server;
  }

  close({ drainTimeoutMs = DRAIN_TIMEOUT_MS }: { drainTimeoutMs?: number } = {}): Promise<void> {
    return this.#life.close(drainTimeoutMs);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
