/**
 * Types of the embedded node: options of `startNode()` and the node that it returns. The HTTP API
 * offers the same calls.
 */
import type { StoreSettings } from '../kv/settings.ts';
import type { Folder } from '../kv/folders.ts';
import type { Condition, KeyEntry, KvEntry } from '../kv/types.ts';
import type { Tracer } from '../base/tracing.ts';
import type { CallOptions, Key, MutationOptions, Value, Written } from './calls.ts';
import type { Coordination } from './coordination.ts';
import type { OwnDht } from './dht.ts';
import type { Inspection } from './inspect.ts';
import type { MemberInfo, Members } from './members.ts';

export type { Folder } from '../kv/folders.ts';
export type { StoreSettings } from '../kv/settings.ts';
export type { CallOptions, Key, MutationOptions, Value, Written } from './calls.ts';
export type {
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
  NodeCard,
  NodeDht,
  OwnDht,
} from './dht.ts';
export type { ClusterEvent, ClusterStats, EventsOptions, Inspection, KeyVersions, StatsOptions } from './inspect.ts';
export type {
  JoinToken,
  JoinTokenOptions,
  MemberAnswer,
  MemberInfo,
  Members,
  NewMember,
  UpgradeAnswer,
} from './members.ts';

/** The subset of pino's interface that Kvorum uses. */
export interface Logger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

/** Address and certificate of HTTPS. The files are read again every 10 s. */
export interface TlsOptions {
  /** Address to listen on. Default 127.0.0.1. */
  readonly host?: string | undefined;
  /** 0 takes a free port. */
  readonly port: number;
  /** Certificate in PEM format, followed by those of its issuers. */
  readonly certFile: string;
  /** Private key in PEM format. */
  readonly keyFile: string;
  /**
   * Certificates of authorities in PEM format. Each client of HTTPS then needs a certificate from
   * one of them, whose common name is its principal. Default: clients need no certificate.
   */
  readonly clientCaFile?: string | undefined;
}

/** Options of the HTTP server. */
export interface HttpOptions {
  /** Address to listen on. Default 127.0.0.1. */
  readonly host?: string | undefined;
  /** Default 7101; 0 takes a free port. */
  readonly port?: number | undefined;
  /**
   * URL at which clients reach the API, published for clients that discover nodes. Needed behind a
   * proxy, behind a NAT and in a container. Default: the address that the server listens on, if
   * other machines can reach it.
   */
  readonly advertise?: string | undefined;
  /** Limit on requests in progress; further requests get 503 ERR_OVERLOADED. Default 4096. */
  readonly maxInflightRequests?: number | undefined;
  /**
   * Origin whose web pages may use the API. `*` allows any origin, and needs `token`. Default: only
   * pages that the node itself serves.
   */
  readonly corsOrigin?: string | undefined;
  /**
   * Bearer token with full access, or several that are all accepted. Each has at least 16
   * characters. A function is called again for each request. With this option, the node refuses
   * every caller without credentials. The value `undefined` is refused, because it most likely
   * comes from a variable that is not set.
   *
   * Default: none. A listener on loopback then needs no credentials. Any other listener needs an
   * access token or a client certificate, unless an enforced policy has the principal `anonymous`,
   * or the variable `KVORUM_HTTP_OPEN` is true.
   */
  readonly token?: string | readonly string[] | (() => string | readonly string[]) | undefined;
  /**
   * Without a token: further names of this machine that its browsers may use for the API. Its host
   * name, `localhost` and all IP addresses are always accepted.
   */
  readonly hostNames?: readonly string[] | undefined;
  /** Serves the web console at `/`. Default true. */
  readonly console?: boolean | undefined;
  /**
   * URLs of the nodes of each cell, if the cluster is one of several cells. The node asks them for
   * their readiness, without a token, and the web console shows it. Default: none.
   */
  readonly cells?: readonly (readonly string[])[] | undefined;
  /** Interval of `progress_notify` for the watches of etcd's API. Default 5000 ms. */
  readonly watchProgressMs?: number | undefined;
  /** Also serves the API over HTTPS. Default: HTTP only. */
  readonly tls?: TlsOptions | undefined;
  /** With `tls`: also serves plain HTTP at `host` and `port`. Default true. */
  readonly plain?: boolean | undefined;
}

/** Some fields of T. Like every option, a field that is `undefined` counts as absent. */
export type PartialOptions<T> = { readonly [K in keyof T]?: T[K] | undefined };

/** Options of scheduled backups. One healthy member stores and verifies each backup. */
export interface BackupOptions {
  /** A folder, or `s3://BUCKET/PREFIX`. Server and credentials come from the `AWS_*` variables. */
  readonly to: string;
  /** Interval, in milliseconds or as text such as `'6h'`. Default `'1h'`. */
  readonly every?: number | string | undefined;
  /** Number of the scheduled backups of this cluster that are kept. Default 72. */
  readonly keep?: number | undefined;
  /**
   * Resumes automatically after a scale to zero: an instance that finds no cluster continues from
   * the newest backup, if that is final. `keep` then also counts the backups from before each
   * resumption. Needs `ephemeral` and `join`. Default false.
   */
  readonly resume?: boolean | undefined;
}

export interface NodeOptions {
  /**
   * Name of the node, unique in its cluster: at most 63 letters, digits, `-`, `_` or `.`. Default
   * `n1`; with `voters` and `join`, a name that follows from the node's key.
   */
  readonly name?: string | undefined;
  /** Data directory. Default `.kvorum/<name>`, or `.kvorum/n1` if no name is given. */
  readonly dataDir?: string | undefined;
  /**
   * Address of the peer port, HOST:PORT. Default: this node's own address in `initialCluster`, else
   * the address of the last start, else 127.0.0.1 and a free port. A host name stands for its
   * addresses on this machine; if it has none or only loopback, the node listens on all interfaces.
   */
  readonly listen?: string | undefined;
  /**
   * Names and peer addresses of all first members, this node included unless it joins them.
   * Default: a cluster of one member. Once the data directory belongs to a cluster, the node uses
   * these addresses only to look for members that have moved.
   */
  readonly initialCluster?: Readonly<Record<string, string>> | undefined;
  /**
   * Peer addresses (HOST:PORT) of members of a running cluster that this node is to join. A node
   * that `initialCluster` names forms the cluster instead, unless it `replaces` a member, or one of
   * these addresses belongs to a formed cluster. So all nodes can have the same options. Once the
   * data directory belongs to a cluster, the node uses these addresses only to look for members
   * that have moved. A DNS name stands for each of its addresses.
   */
  readonly join?: readonly string[] | undefined;
  /**
   * With `join`: role of this node. Default `voter`: the node joins as a learner, and becomes a
   * voter once it has caught up.
   */
  readonly role?: 'voter' | 'learner' | 'agent' | undefined;
  /**
   * Number of voters that the cluster keeps by itself: 3, 5, 7 or 9, the same on all members. The
   * other members are spares. A voter that closes, or is silent for 30 s, gives its vote to a
   * spare, and `close()` waits up to 20 s for that. The votes are spread over `metadata.zone`.
   * Without `initialCluster`, the first nodes wait for `kvorum found`. A node that the cluster has
   * given up joins again, with another `id`. Default: each member keeps its vote until its removal.
   */
  readonly voters?: number | undefined;
  /**
   * With `voters`: the disk of this node ends with it, as in a container without a volume. The node
   * then always gives up its vote in `close()`, down to one voter. The last voter stops all writes,
   * and stores a final `backup` for `kvorum found --if-needed`. If that fails, `close()` still
   * resolves, and logs an error. Default false: the last three voters keep their votes.
   */
  readonly ephemeral?: boolean | undefined;
  /** With `join`: id or name of the member that this node replaces. */
  readonly replaces?: string | undefined;
  /**
   * With `join`: join token, used in place of the secret. An admitted node receives the secret, an
   * agent receives the agent key. See `members.createToken`.
   */
  readonly joinToken?: string | undefined;
  /**
   * HOST:PORT at which others reach the peer port, if it differs from the address listened on.
   * Default: this node's own address in `initialCluster`, else `listen`, else the address
   * advertised last.
   */
  readonly advertise?: string | undefined;
  /**
   * Shared secret of the cluster, at least 16 bytes. Required with more than one member. A list of
   * up to 4: the node tries and accepts each, and signs tokens with the first one. A function is
   * called again for each handshake, so that the secret can change while the node runs.
   */
  readonly secret?: string | readonly string[] | (() => string | readonly string[]) | undefined;
  /**
   * Access policy for a cluster that has none, in the form of `kvorum access apply`. Until the
   * cluster has a policy, this member serves only callers with full access. Default: none.
   */
  readonly initialPolicy?: object | undefined;
  /** Options of the HTTP API. Default: no HTTP server, embedded use only. */
  readonly http?: HttpOptions | false | undefined;
  /**
   * File for the audit log of calls over the network: refusals, and changes of access, members and
   * locks. `-`: the `logger` receives the events, with `audit: true`. Default: none.
   */
  readonly auditLog?: string | undefined;
  /** `writes`: the audit log also has every write, without its value. Default `changes`. */
  readonly audit?: 'changes' | 'writes' | undefined;
  /** Logger of the node. Default: no log. */
  readonly logger?: Logger | undefined;
  /**
   * Tracer of OpenTelemetry. A call that arrives with a `traceparent` gets a span. Default: no
   * spans.
   */
  readonly tracer?: Tracer | undefined;
  /** prom-client Registry for the metrics. Default: a new one, served at /metrics. */
  readonly registry?: unknown;
  readonly limits?: PartialOptions<Limits> | undefined;
  /**
   * Limits on history and storage. The leader applies its own to all members, so give all members
   * the same. Default: unchanged.
   */
  readonly store?: PartialOptions<StoreOptions> | undefined;
  readonly timing?: PartialOptions<Timing> | undefined;
  /**
   * Keeps the lead although another voter would serve much better. Default false: a leader with a
   * slow disk, processor or network hands over.
   */
  readonly keepLead?: boolean | undefined;
  /**
   * Scheduled backups; give all members the same. `false`: this cluster needs no backup, so
   * `kvorum doctor` and the alerts ask for none. Default: no schedule.
   */
  readonly backup?: BackupOptions | false | undefined;
  /** Aborts the start. The start has no time limit: bootstrap waits for every first member. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Metadata that the member list shows for this node: a few short strings, 512 bytes in all. Names
   * follow the rules of node names and may contain `/`. Default: none.
   */
  readonly metadata?: Readonly<Record<string, string>> | undefined;
  /**
   * Timing of failure detection; the same for all nodes of a cluster. Defaults suit a local
   * network.
   */
  readonly gossip?: PartialOptions<GossipTiming> | undefined;
}

/** Timing of gossip, in milliseconds. */
export interface GossipTiming {
  /** Interval between pings; each goes to one member. Default 1,000. */
  readonly probeIntervalMs: number;
  /**
   * Time without an answer after which other members repeat the ping. Default 500; less than
   * `probeIntervalMs`.
   */
  readonly probeTimeoutMs: number;
  /** Interval between two gossip rounds. Default 200. */
  readonly gossipIntervalMs: number;
  /**
   * Time for which a dead member still receives gossip, and an agent is shown as unreachable.
   * Default 30,000.
   */
  readonly gossipToTheDeadMs: number;
  /** Interval between two push-pulls, exchanges of whole member tables. Default 30,000. */
  readonly pushPullIntervalMs: number;
  /** Interval between attempts to reach a dead member. They never end. Default 30,000. */
  readonly deadRetryIntervalMs: number;
}

/** Limits on history and storage that a node applies while it leads. */
export interface StoreOptions extends StoreSettings {
  /**
   * Number of superseded versions that are kept. The oldest ones are dropped first, but none within
   * a second. Default 500,000.
   */
  readonly keepVersions: number;
}

/** Limits of a node. */
export interface Limits {
  /** Bytes of a key. Default 4 KiB. */
  readonly maxKeyBytes: number;
  /** Bytes of a value. Default 1.5 MiB. */
  readonly maxValueBytes: number;
  /** Bytes of proposals that are not yet committed. Default 64 MiB. */
  readonly maxUncommittedBytes: number;
  /** Proposals and reads that wait for a result. Default 16,384. */
  readonly maxPending: number;
  /** Applied bytes not yet flushed to disk. Default 32 MiB. */
  readonly maxOverlayBytes: number;
  /** Bytes of log kept for lagging followers. Default 64 MiB. */
  readonly logKeepBytes: number;
  /** Clients connected to the peer port at the same time. Default 10,000. */
  readonly maxClients: number;
  /**
   * Memory for the work of the node: large answers wait until they fit. The process can peak a
   * third higher. Default: three quarters of the memory of the container or machine, and at most
   * the limit of the heap.
   */
  readonly memoryBudgetBytes: number;
}

/** Timing of Raft, in milliseconds. */
export interface Timing {
  /** Resolution of the Raft timers. Default 10. */
  readonly tickMs: number;
  /** Interval between heartbeats of the leader. Default 100. */
  readonly heartbeatMs: number;
  /**
   * Time without a leader after which a voter campaigns; the actual time is randomized. Default
   * 1000.
   */
  readonly electionTimeoutMs: number;
  /**
   * Upper bound of the random delay before a pre-vote if the leader's process is known to have
   * exited. Default 50.
   */
  readonly crashHintMs: number;
}

/** Options of calls that write one key. */
export interface WriteOptions extends MutationOptions {
  readonly condition?: Condition | undefined;
  /** Returns the previous entry. */
  readonly prev?: boolean | undefined;
}

/** Options of `node.put`. */
export interface PutOptions extends WriteOptions {
  readonly contentType?: string | undefined;
  readonly lease?: string | undefined;
}

/** Options of the calls that read keys. */
export interface ReadOptions extends CallOptions {
  /**
   * Default `linearizable`. `stale` returns at once what this node has applied, with or without a
   * leader.
   */
  readonly consistency?: 'linearizable' | 'stale' | undefined;
  /**
   * Reads the store as of this revision (≥ 1). Rejects ERR_FUTURE_REVISION if it is newer than the
   * store, and ERR_COMPACTED (`details.compactRevision`) if it is no longer kept. Default: the
   * newest revision.
   */
  readonly revision?: number | undefined;
  /**
   * @internal Asks for a local read (ADR 0114): a member that follows the log closely and has
   * applied this revision reads its own state, without a round trip to the leader. Otherwise the
   * read is linearizable. It has no effect beside `consistency`, or at a member of 0.10.0.
   */
  readonly minRevision?: number | undefined;
}

/** Options of `node.list`: the keys with `prefix`, or those in [start, end). */
export interface ListOptions extends ReadOptions {
  readonly prefix?: Key | undefined;
  readonly start?: Key | undefined;
  readonly end?: Key | undefined;
  /** Default 100, at most 1000. */
  readonly limit?: number | undefined;
  /**
   * `nextCursor` of the previous page. The new page is read at the same revision. A cursor that
   * reaches outside of `prefix`, `start` or `end` is refused.
   */
  readonly cursor?: string | undefined;
  readonly keysOnly?: boolean | undefined;
  readonly countOnly?: boolean | undefined;
  /** With `keysOnly`: adds the size of the values. */
  readonly sizes?: boolean | undefined;
  /**
   * With `prefix`: lists the keys that do not have this text behind the prefix, and groups all
   * others in `folders`. A page shows the present state. Excludes `revision`, `start` and `end`.
   */
  readonly delimiter?: Key | undefined;
}

/** Origin of an answer; the HTTP API sends it in X- headers. */
export interface AnswerHead {
  readonly group: number;
  readonly revision: number;
  readonly term: number;
  readonly servedBy: string;
}

/** Result of `node.put`. `created` is true if the key did not exist before. */
export interface PutAnswer extends Written {
  readonly created: boolean;
  /** With `prev: true`: the replaced entry, null if there was none. */
  readonly prev?: KvEntry | null;
}

/** `revision`: that of the deletion, or the current one if nothing was deleted. */
export interface DeleteAnswer extends Written {
  readonly deleted: number;
  readonly prev?: KvEntry | null;
}

/** Result of `node.get`. `entry` is null if the key does not exist. */
export interface GetAnswer {
  /** Revision of the store at the time of the read. */
  readonly revision: number;
  readonly entry: KvEntry | null;
}

/** One page of `node.list`. `count` is the number of keys on all pages. */
export interface ListAnswer {
  readonly revision: number;
  /** @internal Present after a local read, which may lack newer writes. */
  readonly isLocal?: true;
  readonly entries: readonly (KvEntry | KeyEntry)[];
  readonly count: number;
  readonly nextCursor: string | null;
  /** With `delimiter`: groups of keys, each with its number of keys. */
  readonly folders?: readonly Folder[];
}

/** Leader and members of the cluster, as the responding node knows them. */
export interface ClusterInfo {
  readonly clusterId: string;
  /**
   * Id of the cluster before its first resumption from a final backup. It stays the same at each
   * scale to zero, so access tokens name it. Absent if the cluster has not resumed.
   */
  readonly lineId?: string;
  /**
   * True if the cluster has its state from another cluster, by a restore, recovery, resumption or
   * import. False if it began empty. Absent before the node has joined.
   */
  readonly isRestored?: boolean;
  /** Name of the responding node. */
  readonly name: string;
  /** Name of the leader, null if the responding node knows none. */
  readonly leader: string | null;
  readonly term: number;
  readonly revision: number;
  readonly members: readonly MemberInfo[];
  /** Feature level of the cluster. Absent before the node has joined a cluster. */
  readonly featureLevel?: number;
  /** Begin of the leadership, milliseconds since the epoch; null without a leader. */
  readonly leaderSinceMs?: number | null;
  /**
   * Clock of the cluster at the time of the response, in milliseconds since the epoch. Only a
   * client gets it, from a node since 0.11.0 that has joined its cluster.
   */
  readonly clockMs?: number;
  /** Number of voters that the leader keeps. Absent until all members have the option `voters`. */
  readonly wantedVoters?: number;
}

/** Whether a node can serve calls, with the checks of `/readyz`. */
export interface Readiness {
  readonly ready: boolean;
  /** One entry for each check; the HTTP API returns them with `?verbose`. */
  readonly checks: readonly { readonly name: string; readonly ok: boolean; readonly detail: string }[];
}

/**
 * A running node.
 *
 * Every method that takes a key rejects with a KvorumError: ERR_BAD_KEY, ERR_TOO_LARGE,
 * ERR_NO_LEADER, ERR_OVERLOADED, ERR_CLOSED (outcome none), ERR_TIMEOUT (outcome unknown),
 * ERR_CAS_FAILED (`details.current`: KvEntry or null).
 *
 * With the node that `startNode` returns, bytes that you give or get are yours: no later change of
 * them reaches the store or another caller.
 */
export interface KvorumNode extends Coordination, AsyncDisposable {
  readonly name: string;
  readonly id: string;
  readonly clusterId: string;
  /** HOST:PORT of the peer port. */
  readonly address: string;
  /** Base URL of the HTTP API, null without HTTP. */
  readonly url: string | null;
  readonly limits: Limits;
  /** The prom-client Registry that holds the node's metrics. */
  readonly registry: unknown;
  /** Writes a key. `created` says whether the key is new. */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutAnswer>;
  /** Reads a key. `entry` is null if the key does not exist. */
  get(key: Key, options?: ReadOptions): Promise<GetAnswer>;
  /** Deletes a key. `deleted` is 0 if the key did not exist. */
  delete(key: Key, options?: WriteOptions): Promise<DeleteAnswer>;
  /**
   * Deletes every key in [start, end) or with the prefix. Reserved keys, which begin with
   * `_kvorum/`, stay unless the range lies within them. Only `{ all: true }` selects all keys.
   */
  deleteRange(
    range: { prefix: Key } | { start: Key; end: Key | null } | { all: true },
    options?: MutationOptions,
  ): Promise<DeleteAnswer>;
  /** Returns a page of the keys in a range or with a prefix, in order. */
  list(options?: ListOptions): Promise<ListAnswer>;
  /** Lists and changes the members of the cluster. */
  readonly members: Members;
  /** Finds nodes and services without a leader and without a quorum. Its results are hints. */
  readonly dht: OwnDht;
  /** Load of the members and recent events, for dashboards. */
  readonly inspect: Inspection;
  /** The cluster as this node knows it now. */
  cluster(): ClusterInfo;
  /** Current group, revision and term, and the name of this node. */
  head(): AnswerHead;
  readiness(): Readiness;
  /**
   * Transfers leadership to the named member, by default to the nearest fit voter. Rejects
   * ERR_NO_LEADER if this node does not lead and cannot reach the leader.
   */
  transferLeadership(to?: string, options?: CallOptions): Promise<{ leader: string | null }>;
  /**
   * Resolves with the reason if the node stops by itself (poisoned store, broken invariant). Never
   * rejects.
   */
  readonly failed: Promise<Error>;
  /**
   * Stops the node: it reports not ready, transfers leadership, drains requests for at most
   * `drainTimeoutMs` (default 2000), and closes. Further calls are safe. Rejects with ERR_TIMEOUT
   * if the disk does not finish a write within 20 s.
   */
  close(options?: { drainTimeoutMs?: number | undefined }): Promise<void>;
}
