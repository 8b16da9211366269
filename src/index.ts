/**
 * Kvorum embedded in your process: a strongly consistent key-value store with locks, elections and
 * leases, replicated by Raft.
 *
 * @example
 * import { startNode } from 'kvorum';
 *
 * const node = await startNode(); // a cluster of one, in .kvorum/n1
 * try {
 *   await node.put('greeting', 'hello');
 *   const { entry } = await node.get('greeting');
 *   console.log(new TextDecoder().decode(entry?.value));
 * } finally {
 *   await node.close();
 * }
 */
import './base/node-version.ts';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';
import { checkedNode } from './checked-node.ts';
import { createClient, type Client } from './client/client.ts';
import { text } from './client/codec.ts';
import { createContext } from './client/create-context.ts';
import { EMBEDDED_ENVIRONMENT } from './client/transport/embedded-environment.ts';
import { EmbeddedTransport } from './client/transport/embedded-transport.ts';
import { HostHealth } from './client/transport/host-health.ts';
import { CLIENT_OPTIONS, type ConnectOptions } from './client/options.ts';
import { DhtAnnouncer } from './client/services/dht-announcer.ts';
import { checkNames } from './client/calls/unknown-options.ts';
import { KvorumError } from './errors.ts';
import { isEtcdPath } from './etcd/gateway/paths.ts';
import { startIsolated } from './isolate/isolated-node.ts';
import { restrictNode } from './node/api/access/restricted-node.ts';
import { openNode } from './node/create-node.ts';
import { DEFAULT_TIMING } from './node/options/options.ts';
import { realPlatform } from './node/platform/real-platform.ts';
import type { GuestOptions } from './api/api-gate.ts';
import type { KvorumNode, NodeOptions as Options } from './api/kvorum-node.ts';

export { ERRORS, KvorumError, type ErrorCode, type KvorumErrorOptions, type Outcome } from './errors.ts';
export type { Condition, KeyEntry, KvEntry } from './kv/types.ts';
export type {
  AnswerHead,
  BackupOptions,
  CallOptions,
  ClusterEvent,
  ClusterInfo,
  ClusterStats,
  DeleteAnswer,
  DhtCost,
  DhtGetAnswer,
  DhtLookupAnswer,
  DhtOutcome,
  DhtPeer,
  DhtProvidersAnswer,
  DhtPutAnswer,
  DhtPutOptions,
  DhtQueryOptions,
  DhtRecord,
  DhtReport,
  DhtStep,
  GetAnswer,
  HttpOptions,
  JoinToken,
  JoinTokenOptions,
  Key,
  KvorumNode,
  Limits,
  ListAnswer,
  ListOptions,
  Logger,
  MemberAnswer,
  MemberInfo,
  Members,
  MutationOptions,
  NewMember,
  NodeCard,
  NodeDht,
  OwnDht,
  PutAnswer,
  PutOptions,
  Readiness,
  ReadOptions,
  StoreOptions,
  StoreSettings,
  Timing,
  UpgradeAnswer,
  Value,
  WriteOptions,
  Written,
} from './api/kvorum-node.ts';
export type {
  AcquireOptions,
  Barriers,
  CampaignOptions,
  Coordination,
  CounterAnswer,
  Counters,
  ElectionInfo,
  Elections,
  HolderOf,
  KeySpan,
  LeaseAnswer,
  LeaseInfo,
  Leases,
  LockAnswer,
  LockHolder,
  LockInfo,
  LockOptions,
  Locks,
  TxnAnswer,
  TxnAnswerStep,
  TxnCompare,
  TxnOptions,
  TxnRequest,
  TxnRequestStep,
  Watch,
  WatchBatch,
  WatchEvent,
  WatchOptions,
} from './api/coordination.ts';
export type { Once } from './machine/types.ts';
export type { Span, SpanContext, TraceContext, Tracer } from './base/tracing.ts';

/** Options of `startNode`. */
export interface NodeOptions extends Options {
  /**
   * Run the node, including its HTTP API, in a worker thread. Then an application that blocks its
   * event loop for longer than the election time-out deposes no leader. The leases of its clients
   * are still renewed from its own event loop. Each call takes about 0.05 ms longer.
   *
   * The synchronous methods (`cluster()`, `head()`, `readiness()`) return the last state that the
   * thread has sent. It is at most 100 ms older than the moment at which this thread had time to
   * receive it. `registry` cannot be set; the node's own registry has `metrics()` and
   * `contentType`.
   *
   * `head()` is never older than the last answer. `clusterId`, `address`, `url` and
   * `limits` stay as they were at the start. `tracer` cannot be set, and `secret` and `http.token`
   * cannot be functions. `failed` also resolves if the thread dies, and calls then reject with
   * ERR_CLOSED. Default false.
   */
  readonly isolate?: boolean | undefined;
}

/** Options of `node.client()`. */
export type EmbeddedClientOptions = Omit<
  ConnectOptions,
  'token' | 'ca' | 'fetch' | 'secret' | 'name' | 'preferLeader' | 'discover' | 'tracer' | 'batch'
> & {
  /**
   * Principal of the access policy, whose permissions the client gets. This protects against
   * mistakes, not against hostile code in the same process. Default: full access.
   */
  readonly as?: string | undefined;
};

/** Node started by `startNode`, which also creates clients. */
export interface EmbeddedNode extends KvorumNode {
  /**
   * Creates a client (see `kvorum/client`) that calls this node without a network in between. It
   * offers idempotent writes by sessions, locks with fencing, watches and typed values. The client
   * closes with the node, or earlier by its own `close()`.
   *
   * @example
   * const client = node.client();
   * const lock = await client.lock('orders/42', { wait: '5s' });
   */
  client(options?: EmbeddedClientOptions): Client;
}

/**
 * Starts a node, and resolves when it has joined its cluster: a cluster of one at once, a new
 * cluster when all its initial members are there. A new cluster of one that other nodes could dial
 * first listens for them for 6 s, and none forms while `backup.to` has backups.
 *
 * With `voters`, a node that joins resolves only when it is ready: it has the data, and any vote
 * that is due. With `http`, the API is served from the beginning, so `/livez` and `/readyz` answer
 * during that time.
 *
 * As a library, it handles no signals, never exits the process, and writes nothing unless given a
 * `logger`. Without one, a start that still waits after 8 s says why in one process warning.
 *
 * With `role: 'agent'`, members serve the calls:
 * - `cluster()` and `members.list()` show the answer of the serving member, less than 3 s old, with
 *   `health` by the agent's own gossip. Without a member they show what gossip knows.
 * - The agent sends reads, renewals, releases and writes with `once` to a second member if the
 *   first is silent. Another write rejects with ERR_UNAVAILABLE if its member goes away, and with
 *   ERR_TIMEOUT if it hangs, both with outcome `unknown`. Without any member, calls reject with
 *   ERR_NO_LEADER.
 * - The agent stays connected to at most five members. If it reaches none, it finds others through
 *   any peer; with `dataDir` even after a restart. It dials other agents only to check their
 *   health, and closes unused connections after about a minute.
 *
 * Rejects with the reason of `signal`, or with a KvorumError: ERR_CONFIG (an option is invalid),
 * ERR_ADDRESS_IN_USE, ERR_DATA_DIR_IN_USE, ERR_DATA_DIR_FOREIGN, ERR_DATA_VERSION, ERR_CORRUPT,
 * ERR_BOOTSTRAP_CONFLICT, ERR_MEMBER_REPLACED, ERR_WRONG_SECRET, ERR_WRONG_CLUSTER. In that case
 * all resources are released.
 */
export async function startNode({ isolate = false, ...options }: NodeOptions = {}): Promise<EmbeddedNode> {
  refusePermissionModel();
  if (typeof isolate !== 'boolean') throw new KvorumError('ERR_CONFIG', 'isolate must be true or false');
  return checkedNode(withClients(isolate ? await startIsolated(options) : await startHere(options)));
}

/** Node.js disables `fsync` under `--permission`, and a node acknowledges nothing without it. */
function refusePermissionModel(): void {
  if ((process.permission as typeof process.permission | undefined) === undefined) return;
  throw new KvorumError(
    'ERR_CONFIG',
    'a node cannot run under --permission, because Node.js disables fsync there: start this process without that ' +
      'flag, or connect it as a client to a node in another process',
  );
}

async function startHere(options: Options): Promise<KvorumNode> {
  const node = await openNode(options, realPlatform);
  try {
    const { http, logger, tracer } = options;
    if (http !== undefined && http !== false) {
      // Loaded here, because a node without HTTP saves a third of its modules.
      const { startHttp } = await import('./http/server.ts');
      const guest = etcdApi(options);
      node.serve(await startHttp(node, { ...http, guest, ...(logger && { logger }), ...(tracer && { tracer }) }));
    }
    await node.join();
    return options.role === 'agent' ? node : withAnnouncer(node);
  } catch (error) {
    await node.close({ drainTimeoutMs: 0 });
    throw error;
  }
}

/** etcd's API on the HTTP port. A node without such clients never loads it. */
function etcdApi({ timing }: Options): GuestOptions {
  const electionTimeoutMs = timing?.electionTimeoutMs ?? DEFAULT_TIMING.electionTimeoutMs;
  return {
    hasPath: isEtcdPath,
    load: async (gate) => (await import('./etcd/etcd-server.ts')).createEtcdServer(gate, { electionTimeoutMs }),
  };
}

/**
 * Makes the leader announce service instances in the DHT that were registered over the network.
 * They run beside no node that could do it.
 */
function withAnnouncer(node: KvorumNode): KvorumNode {
  const context = createContext([new EmbeddedTransport(node)], { environment: EMBEDDED_ENVIRONMENT });
  const isLeader = (): boolean | null => {
    const { leader } = node.cluster();
    return leader === null ? null : leader === node.name;
  };
  context.track(new DhtAnnouncer(context, isLeader));
  const closeNode = node.close.bind(node);
  return Object.assign(node, {
    close: async (given?: { drainTimeoutMs?: number }): Promise<void> => {
      try {
        await context.close();
      } finally {
        await closeNode(given);
      }
    },
  });
}

/** Maximum time for clients to release their locks and leases before the node closes. */
const CLIENTS_TIMEOUT_MS = 1000;

function withClients(node: KvorumNode): EmbeddedNode {
  const clients = new Set<Client>();
  const closeNode = node.close.bind(node);
  const host = new HostHealth(node, () => performance.now());
  let closing: Promise<void> | null = null;
  const close = async (given: { drainTimeoutMs?: number }): Promise<void> => {
    const { drainTimeoutMs = CLIENTS_TIMEOUT_MS } = given;
    await settledWithin(
      [...clients].map((client) => client.close()),
      Math.min(drainTimeoutMs, CLIENTS_TIMEOUT_MS),
    );
    await closeNode(given);
  };
  return Object.assign(node, {
    client: (given: EmbeddedClientOptions = {}): Client => {
      checkNames('node.client', given, { ...CLIENT_OPTIONS, as: 1 });
      const { as: principal, environment = EMBEDDED_ENVIRONMENT, ...options } = given;
      if (closing !== null) throw new KvorumError('ERR_CLOSED', 'the node is closed');
      const called = principal === undefined ? node : restrictNode(node, principal);
      const transport = new EmbeddedTransport(called, () => clients.delete(client));
      const client: Client = createClient([transport], text, { ...options, environment }, { host });
      clients.add(client);
      return client;
    },
    close: (given: { drainTimeoutMs?: number } = {}): Promise<void> => (closing ??= close(given)),
  });
}

/**
 * Waits until all promises are settled, or for `timeoutMs`. Errors are left to the callers of
 * `client.close()`.
 */
async function settledWithin(promises: readonly Promise<void>[], timeoutMs: number): Promise<void> {
  if (promises.length === 0) return;
  await new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, timeoutMs);
    void Promise.allSettled(promises).then(() => {
      clearTimeout(timer);
      resolve();
    });
  });
}
