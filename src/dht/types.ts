/**
 * Types of the DHT core: contacts, records, messages, queries and effects.
 *
 * The terms are those of Kademlia (Maymounkov & Mazières, IPTPS 2002): k, α, bucket, look-up. A
 * provider is a signed record of its own under a key that many nodes share.
 */

/** Position of a node or key: 256 bits in 32 bytes. Never modified. */
export type DhtId = Uint8Array;

/** Address data of a node. Shared by reference throughout the core, never modified. */
export interface Contact {
  /**
   * `idOf(peerId)`, checked for every received contact, so that no node can choose its position.
   */
  readonly id: DhtId;
  readonly peerId: string;
  readonly name: string;
  /** HOST:PORT, in order of preference. */
  readonly addresses: readonly string[];
}

/** One run of a peer, from its start to its end. Compared by reference. */
export interface PeerProcess {
  contact: Contact;
  /** See `DhtOptions.epochOf`. */
  readonly epoch: number;
}

/** `value`: one record per key, the newest wins. `provider`: one per key and peer, all are kept. */
export type RecordKind = 'value' | 'provider';

export interface SignedRecord {
  readonly kind: RecordKind;
  readonly key: DhtId;
  /** Opaque to the core. */
  readonly value: Uint8Array;
  /** The highest seq wins; among equals the greater value. */
  readonly seq: number;
  /** Wall-clock time of expiry; ms since 1970. */
  readonly notAfter: number;
  /** Peer id of the signer. */
  readonly peerId: string;
  /** Signature of `recordBytes()`, which cover all fields above and the cluster id. */
  readonly signature: Uint8Array;
}

// Messages. `rpc` identifies a request of its sender, and the answer repeats it.

export interface Ping {
  readonly type: 'Ping';
  readonly rpc: number;
}

export interface FindNode {
  readonly type: 'FindNode';
  readonly rpc: number;
  readonly target: DhtId;
  /** Number of contacts wanted, 1 to 64: k, or more if many of the returned contacts are dead. */
  readonly count: number;
}

/**
 * FIND_VALUE. The answer has both records and contacts, so that a search continues to the newest
 * record.
 */
export interface FindRecords {
  readonly type: 'FindRecords';
  readonly rpc: number;
  readonly kind: RecordKind;
  readonly key: DhtId;
  /** See FindNode. */
  readonly count: number;
}

export interface Store {
  readonly type: 'Store';
  readonly rpc: number;
  readonly record: SignedRecord;
}

export interface Pong {
  readonly type: 'Pong';
  readonly rpc: number;
}

/** Answer to FindNode. */
export interface Nodes {
  readonly type: 'Nodes';
  readonly rpc: number;
  readonly contacts: readonly Contact[];
}

/** Answer to FindRecords. */
export interface Records {
  readonly type: 'Records';
  readonly rpc: number;
  readonly records: readonly SignedRecord[];
  readonly contacts: readonly Contact[];
}

/** Answer to Store. */
export interface Stored {
  readonly type: 'Stored';
  readonly rpc: number;
  /** Null if the record is stored. */
  readonly refused: StoreRefusal | null;
}

export type DhtRequest = Ping | FindNode | FindRecords | Store;
export type DhtAnswer = Pong | Nodes | Records | Stored;
export type DhtMessage = DhtRequest | DhtAnswer;

/** Reason why a record is not stored or not accepted. */
export type StoreRefusal =
  /** The value is larger than `maxRecordBytes`. */
  | 'too-large'
  | 'expired'
  /** `notAfter` is further ahead than `maxTtlMs`. */
  | 'too-far-ahead'
  | 'bad-signature'
  /** A newer record is stored. */
  | 'older'
  /** `accepts` of the options refused it. */
  | 'not-accepted'
  /** Its signer has reached its limit on this node. */
  | 'peer-limit'
  | 'full';

export type DhtRefusal =
  | StoreRefusal
  /** The id does not belong to the peer id. */
  | 'forged-contact'
  /** An answer without a pending request: late, repeated or invented. */
  | 'unsolicited'
  /** An answer of another type than the request needs. */
  | 'wrong-answer'
  /** A record with another key or kind than requested. */
  | 'wrong-key'
  /** A message or contact of this node itself. */
  | 'own'
  /** A query or publication over its limit. */
  | 'overloaded';

// Queries.

/** Identifies a running query on this node. */
export type QueryId = number;

export type QueryKind = 'lookup' | 'get' | 'put' | 'findProviders' | 'provide';

export interface QueryOptions {
  /**
   * Number of disjoint paths (S/Kademlia §4.4): no node is asked on two of them. More paths cost
   * more requests and tolerate more lying nodes. Default 1.
   */
  readonly paths?: number;
  /** Emit a `step` for every finished request. Default false. */
  readonly trace?: boolean;
  /** Default `queryDeadlineMs`. */
  readonly deadlineMs?: number;
  /**
   * Maximum number of requests of the search; storing takes up to k more. Default and upper limit:
   * `maxRequestsPerQuery`.
   */
  readonly maxRequests?: number;
}

export interface PutDraft {
  readonly key: DhtId;
  readonly value: Uint8Array;
  readonly seq: number;
  /** Lifetime without republishing. Default `recordTtlMs`. */
  readonly ttlMs?: number;
  /** Republish the record before it expires, until `withdraw`. Default true. */
  readonly republish?: boolean;
}

export interface ProvideDraft {
  readonly key: DhtId;
  /** Data for nodes that look for providers: addresses, weight, version. */
  readonly value: Uint8Array;
  /** Default: the wall clock, so that it also grows across restarts. */
  readonly seq?: number;
  /** Default `providerTtlMs`. */
  readonly ttlMs?: number;
  readonly republish?: boolean;
}

export type Outcome =
  /** The k closest nodes that were found have answered, or all if there are fewer. */
  | 'complete'
  /** The search reached its limit of requests. */
  | 'exhausted'
  | 'deadline'
  /** No node is known, or none answered. */
  | 'alone';

export interface QueryCost {
  readonly requests: number;
  /** Requests without an answer, including those that the driver could not send. */
  readonly failures: number;
  /**
   * Number of hops to the closest node that answered; 1 if this node knew it, 0 if none answered.
   */
  readonly hops: number;
  readonly elapsedMs: number;
}

export interface QueryResult {
  readonly type: 'result';
  readonly query: QueryId;
  readonly kind: QueryKind;
  readonly key: DhtId;
  readonly outcome: Outcome;
  /** Up to k nodes that answered, closest first. */
  readonly closest: readonly Contact[];
  /** Verified records. `get`: the newest, or none. `findProviders`: one per provider. */
  readonly records: readonly SignedRecord[];
  /** For `put` and `provide`: number of nodes that store the record, including this one. */
  readonly stored: number;
  /** Number of refusals by reason, including that of this node. */
  readonly refused: Readonly<Partial<Record<StoreRefusal, number>>>;
  readonly cost: QueryCost;
}

/** A finished request of a traced query. */
export interface QueryStep {
  readonly type: 'step';
  readonly query: QueryId;
  /** Number of the step from 1, in the order in which the requests finished. */
  readonly step: number;
  /** Index of the disjoint path, from 0. */
  readonly path: number;
  readonly peer: Contact;
  /**
   * Position of the highest bit in which the ids of peer and key differ, 0 to 255; -1 if they are
   * equal.
   */
  readonly distance: number;
  readonly asked: DhtRequest['type'];
  readonly outcome: 'answered' | 'timeout' | 'failed' | 'refused';
  /** Contacts in the answer, and how many of them were new to this path. */
  readonly contacts: number;
  readonly fresh: number;
  readonly records: number;
  readonly rttMs: number;
}

export type DhtEffect =
  /** A message to send. The driver decides whether to use a connection or to dial. */
  { readonly type: 'send'; readonly to: Contact; readonly message: DhtMessage } | QueryResult | QueryStep;

// The core.

export interface DhtTuning {
  /**
   * Maximum number of contacts per bucket, and of nodes that store a record. At most 64. Default
   * 20.
   */
  readonly k: number;
  /** Requests in flight per path. Default 3. */
  readonly alpha: number;
  /** Timeout of a request. Default 2,000. */
  readonly requestTimeoutMs: number;
  /**
   * Time after which a request is slow and no longer counts among the α, so that another one is
   * sent. Default 500.
   */
  readonly slowAfterMs: number;
  /** Consecutive unanswered requests after which a contact can be replaced. Default 2. */
  readonly maxFailures: number;
  /** Size of the replacement cache of a bucket. Default 10. */
  readonly maxReplacements: number;
  /**
   * When a bucket is full, its least recently seen contact is pinged if it was idle for this long.
   * Default 300,000.
   */
  readonly pingIdleMs: number;
  /**
   * Contacts that were idle for this long are pinged, one per bucket and round of upkeep. Default
   * 600,000.
   */
  readonly probeIdleMs: number;
  /** Default 30,000. */
  readonly queryDeadlineMs: number;
  /** Default 200. */
  readonly maxRequestsPerQuery: number;
  /** Default 8. */
  readonly maxPaths: number;
  /** Concurrent queries of callers. Default 64. */
  readonly maxQueries: number;
  /**
   * Concurrent queries of the core's own upkeep, except for the look-up of its own id. Default 2.
   */
  readonly maxUpkeepQueries: number;
  /** Pending requests; further queries wait. Default 1,024. */
  readonly maxPendingRequests: number;
  /** A bucket without a look-up for this long is refreshed (§2.3). Default 3,600,000. */
  readonly refreshIntervalMs: number;
  /** Interval of upkeep. Default 30,000. */
  readonly upkeepIntervalMs: number;
  /**
   * Interval at which a node replicates a stored record to the k closest nodes, unless another node
   * did (§2.5). Default 3,600,000.
   */
  readonly replicateIntervalMs: number;
  /** Default lifetime of a value: 24 h. It is republished after a third of it. */
  readonly recordTtlMs: number;
  /** Default lifetime of a provider record: 30 min. It is republished after a third of it. */
  readonly providerTtlMs: number;
  /** Maximum lifetime of a record. Default 48 h. */
  readonly maxTtlMs: number;
  /** Tolerated difference between the wall clocks of two nodes. Default 60,000. */
  readonly clockToleranceMs: number;
  /** Maximum size of a value. At most 65,536. Default 4,096. */
  readonly maxRecordBytes: number;
  /** Records stored for other nodes, of each kind. Default 4,096. */
  readonly maxRecords: number;
  /** Total size of their values, for each kind. Default 8 MiB. */
  readonly maxStoredBytes: number;
  /** Records of one signer, of each kind. Default 128. */
  readonly maxRecordsPerPeer: number;
  /** Total size of the values of one signer, for each kind. Default 256 KiB. */
  readonly maxBytesPerPeer: number;
  /** Default 256. */
  readonly maxProvidersPerKey: number;
  /** Provider records in one answer. At most 32. Default 20. */
  readonly maxProvidersPerAnswer: number;
  /** Records and provider records that this node publishes. Default 1,024. */
  readonly maxOwned: number;
}

export interface DhtOptions {
  readonly peerId: string;
  /** Part of the signed bytes, so that a record is valid in one cluster only. */
  readonly clusterId: string;
  /** Returns a 256-bit hash of the peer id, the same on every node. */
  readonly idOf: (peerId: string) => DhtId;
  readonly sign: (bytes: Uint8Array) => Uint8Array;
  /** Returns true if the peer made this signature of these bytes. Must not throw. */
  readonly verify: (peerId: string, bytes: Uint8Array, signature: Uint8Array) => boolean;
  /** Returns a uniform number in [0, 1), from the driver's seeded or real source. */
  readonly random: () => number;
  /**
   * Returns the wall clock in ms since 1970, used only for `notAfter`. Everything else uses the
   * monotonic `nowMs` of the calls.
   */
  readonly wallMs: () => number;
  /**
   * Decides who may write a record, before its signature is checked. Default: every peer may write
   * under every key.
   */
  readonly accepts?: (record: SignedRecord) => boolean;
  /**
   * Returns true if the driver knows by other means that this peer is alive, which saves a ping. A
   * driver with this option must call `addContact` for all peers that it knows, and those do the
   * same with this node. So the node joins without the look-ups of §2.3. Default: the DHT relies on
   * its own pings.
   */
  readonly vouches?: (peerId: string) => boolean;
  /**
   * Returns the number of the peer's current run, from 1; null if the peer is gone. A new run has
   * no records. The driver reports changes by `peersChanged`. Default: always 1.
   */
  readonly epochOf?: (peerId: string) => number | null;
  /**
   * Returns true if the record describes a node that is gone. An orphan is not passed on, and gives
   * way to any other record. As a provider it is not found. The node may return, so the orphan is
   * deleted only after `providerTtlMs`. Default: false.
   */
  readonly isOrphan?: (record: SignedRecord) => boolean;
  readonly tuning?: Partial<DhtTuning>;
}

export interface DhtStats {
  /**
   * The node has joined: its look-up of itself was answered, or it needed none, and since then not
   * all contacts have become silent.
   */
  readonly joined: boolean;
  readonly contacts: number;
  /** Contacts that did not answer their last request. */
  readonly failing: number;
  readonly replacements: number;
  readonly buckets: number;
  readonly records: number;
  readonly recordBytes: number;
  readonly providers: number;
  readonly providerBytes: number;
  readonly owned: number;
  readonly queries: number;
  readonly upkeepQueries: number;
  readonly pendingRequests: number;
  readonly requestsSent: number;
  readonly answersSent: number;
  readonly answersReceived: number;
  readonly timeouts: number;
  /** Contacts that were removed or replaced. */
  readonly evicted: number;
  readonly signaturesChecked: number;
  readonly refused: Readonly<Partial<Record<DhtRefusal, number>>>;
}

/**
 * The DHT core. Calls take the time of a monotonic clock and return only ids and views. All work to
 * be done comes from `takeEffects()`, which must be called after every other call.
 */
export interface Dht {
  readonly id: DhtId;
  /** Runs timeouts, refreshes and publications that are due. */
  tick(nowMs: number): void;
  /** Returns the time at which `tick` is due next. */
  nextTickMs(): number;
  /** Handles a message of a peer that the transport has authenticated as `from.peerId`. */
  receive(from: Contact, message: DhtMessage, nowMs: number): void;
  /**
   * Reports that a request could not be sent or its connection broke, which saves waiting for the
   * timeout. Unknown ids are ignored.
   */
  requestFailed(rpc: number, nowMs: number): void;
  /**
   * Adds a reachable node: a seed, or an admitted peer. The first one makes this node join (§2.3).
   */
  addContact(contact: Contact, nowMs: number): void;
  /** Removes a node that has left. */
  removeContact(peerId: string): void;
  /** Reports that `epochOf` or `isOrphan` may have other answers now. */
  peersChanged(nowMs: number): void;
  /** Publishes all own records again with this `seq`, after the wall clock was corrected. */
  republish(seq: number, nowMs: number): void;
  /**
   * Looks up the k closest nodes to a key. This and the following methods return null if too many
   * queries are running.
   */
  lookup(key: DhtId, nowMs: number, options?: QueryOptions): QueryId | null;
  /** Looks up the newest record of a key. */
  get(key: DhtId, nowMs: number, options?: QueryOptions): QueryId | null;
  /**
   * Signs a record and stores it at the k closest nodes. Null: it was not started; a record that is
   * to be republished is published as soon as there is room.
   * @throws KvorumError ERR_TOO_LARGE, ERR_INVALID_ARGUMENT
   */
  put(draft: PutDraft, nowMs: number, options?: QueryOptions): QueryId | null;
  /**
   * Announces this node as a provider of a key.
   * @throws KvorumError ERR_TOO_LARGE, ERR_INVALID_ARGUMENT
   */
  provide(draft: ProvideDraft, nowMs: number, options?: QueryOptions): QueryId | null;
  findProviders(key: DhtId, nowMs: number, options?: QueryOptions): QueryId | null;
  /**
   * Stops republishing a record; the stored copies expire. Returns false if it was not published.
   */
  withdraw(kind: RecordKind, key: DhtId): boolean;
  /** Ends a query without a result. Returns false if there is no query with this id. */
  cancel(query: QueryId): boolean;
  takeEffects(): readonly DhtEffect[];
  /** Returns up to `count` known contacts, closest to the key first. */
  closest(key: DhtId, count: number): readonly Contact[];
  /** Returns the records that this node itself stores under a key. */
  kept(kind: RecordKind, key: DhtId): readonly SignedRecord[];
  stats(): DhtStats;
}
