/**
 * Types of gossip: member updates, the messages that carry them, the options of the core, and its
 * effects. Plain data only.
 *
 * The terms are those of SWIM (Das, Gupta, Motivala 2002) and Lifeguard (Dadgar, Phillips, Currey
 * 2017). All results are hints: Raft alone decides who votes, and never reads them.
 */

/** Unsigned 64-bit number as a decimal string, derived from the peer id. */
export type MemberId = string;

/** Opaque to the core. The driver sends messages to it and verifies signatures with it. */
export type PeerId = string;

/** `agent`: embedded in a service, without a vote and without a log. */
export type MemberRole = 'voter' | 'learner' | 'agent';

export type MemberState = 'alive' | 'suspect' | 'dead' | 'left';

// Member updates: signed, immutable, shared by reference.
//
// Of two updates about a member the one with the larger incarnation wins. Within an incarnation,
// alive < suspect < dead < left (SWIM §4.2). So updates may arrive in any order.

/** Details that a member announces about itself. */
export interface Details {
  readonly name: string;
  readonly role: MemberRole;
  /** Addresses of the peer port, at most LIMITS.addresses. */
  readonly addresses: readonly string[];
  /** URL of its HTTP API; '' if it has none. */
  readonly http: string;
  readonly metadata: Uint8Array;
}

export interface AliveUpdate extends Details {
  readonly kind: 'alive';
  readonly id: MemberId;
  readonly peerId: PeerId;
  /** bootEpoch · 2^20 + number of refutations since. Only the member itself raises it. */
  readonly incarnation: number;
  /** Signed by the member. */
  readonly signature: Uint8Array;
}

export interface LeftUpdate {
  readonly kind: 'left';
  readonly id: MemberId;
  readonly incarnation: number;
  /** Signed by the member. */
  readonly signature: Uint8Array;
}

/** A claim of one member about another. */
export interface SuspectOrDead {
  readonly kind: 'suspect' | 'dead';
  /** The member that is suspect or dead. */
  readonly id: MemberId;
  readonly incarnation: number;
  /** The member that claims it. */
  readonly by: MemberId;
  /** Signed by the member in `by`. */
  readonly signature: Uint8Array;
}

export type MemberUpdate = AliveUpdate | LeftUpdate | SuspectOrDead;

// Messages. `updates` are piggybacked (SWIM §4.1).

export interface Ping {
  readonly type: 'ping';
  readonly sequence: number;
  /** Local health score of the sender; 0 is healthy. */
  readonly health: number;
  readonly updates: readonly MemberUpdate[];
}

export interface Ack {
  readonly type: 'ack';
  /** Sequence number of the ping or ping request. */
  readonly sequence: number;
  /** Local health score of the member that was pinged. */
  readonly health: number;
  readonly updates: readonly MemberUpdate[];
}

/** Asks the receiver to ping a member that did not answer (SWIM §3.1). */
export interface PingRequest {
  readonly type: 'pingRequest';
  readonly sequence: number;
  readonly target: MemberId;
  readonly updates: readonly MemberUpdate[];
}

/**
 * Tells the sender of a ping request that the target has not answered. It proves that the sender
 * itself is not cut off (Lifeguard §IV.A).
 */
export interface Nack {
  readonly type: 'nack';
  readonly sequence: number;
}

export interface Gossip {
  readonly type: 'gossip';
  readonly updates: readonly MemberUpdate[];
}

/** Begins a push/pull. If both tables are the same, the answer is an empty part. */
export interface Digest {
  readonly type: 'digest';
  readonly clusterId: string;
  readonly count: number;
  /** Two hashes of 32 bits over all members that the sender believes alive or suspect. */
  readonly hash: readonly [number, number];
  readonly updates: readonly MemberUpdate[];
}

/** A part of a table. */
export interface Sync {
  readonly type: 'sync';
  /** Asks the receiver for its table. Set in the last part of the table that is sent first. */
  readonly answer: boolean;
  readonly updates: readonly MemberUpdate[];
}

export type GossipMessage = Ping | Ack | PingRequest | Nack | Gossip | Digest | Sync;

/**
 * Pings and their answers have their own stream and bounded queue, so that a push/pull never delays
 * them.
 */
export type Channel = 'ping' | 'gossip';

/** Maximum sizes. Larger messages are neither sent nor accepted; see LIMITS. */
export interface Limits {
  readonly clusterIdCharacters: number;
  readonly idCharacters: number;
  readonly peerIdCharacters: number;
  readonly nameCharacters: number;
  readonly addresses: number;
  readonly addressCharacters: number;
  readonly httpCharacters: number;
  readonly metadataBytes: number;
  readonly signatureBytes: number;
  /** Updates piggybacked on one message. */
  readonly updates: number;
  /** Updates in one part of a table. */
  readonly syncStatements: number;
}

// The core.

/** Identity and details of this node. */
export interface Self extends Details {
  readonly id: MemberId;
  readonly peerId: PeerId;
  /** Grows with every start of this node, so that updates from before a restart lose. */
  readonly bootEpoch: number;
}

/**
 * Settings of the protocol. All times are in milliseconds. The defaults are those of HashiCorp
 * memberlist for a local network.
 */
export interface GossipSettings {
  /** Length of a protocol period, in which one member is probed. Default 1,000. */
  readonly probeIntervalMs: number;
  /** Timeout of a ping, after which it is repeated through other members. Default 500. */
  readonly probeTimeoutMs: number;
  /** Number of members that are asked for an indirect ping. Default 3. */
  readonly indirectProbes: number;
  /**
   * α of Lifeguard: the minimum suspicion timeout is α · max(1, log10 n) · probeIntervalMs. Default
   * 4.
   */
  readonly suspicionMultiplier: number;
  /**
   * β of Lifeguard: the maximum suspicion timeout is β times the minimum. Each independent
   * confirmation reduces it. Default 6.
   */
  readonly suspicionMaxMultiplier: number;
  /** Each update is sent this · ⌈log10(n + 1)⌉ times. Default 4. */
  readonly retransmitMultiplier: number;
  /** Interval between two gossip rounds. Default 200. */
  readonly gossipIntervalMs: number;
  /** Number of members gossiped to in each round. Default 3. */
  readonly gossipPeers: number;
  /**
   * Approximate size of the partial view: the members that a member probes and gossips to. They
   * stay the same, and the relation is mutual. Infinity: all members, as in SWIM. Push/pull may
   * choose any member. Default 20.
   */
  readonly neighbours: number;
  /**
   * How long dead members are still gossiped to. Then they are no longer active. Default 30,000.
   */
  readonly gossipToTheDeadMs: number;
  /** Interval of push/pull for up to 32 members; it grows above. Default 30,000. */
  readonly pushPullIntervalMs: number;
  /** Interval at which one dead member is contacted, for ever. Default 30,000. */
  readonly deadRetryIntervalMs: number;
  /**
   * Time after which a dead or left member is removed from the table, if `gossipToTheDeadMs` is not
   * longer. Default 600,000.
   */
  readonly forgetAfterMs: number;
  /** Exclusive upper limit of the local health score (S + 1 in Lifeguard). Default 8. */
  readonly awarenessMax: number;
  /**
   * Lifeguard §IV.A: the probe interval and timeout grow as the local health gets worse, and nacks
   * are used. Default true.
   */
  readonly lhaProbe: boolean;
  /**
   * Lifeguard §IV.B: a suspicion starts with a long timeout, and each independent confirmation
   * shortens it. Default true; if false, α alone determines the timeout.
   */
  readonly lhaSuspicion: boolean;
  /** Lifeguard §IV.C: a ping to a suspect tells it that it is suspected. Default true. */
  readonly buddy: boolean;
  /**
   * A tick that is later than this was delayed by this process itself (a blocked event loop, a
   * stopped process). Then pending timeouts are extended by the delay and the local health gets
   * worse, instead of other members becoming suspect. Default 1,000. Infinity: a node never
   * notices that it stood still or was away, as in the papers.
   */
  readonly stallMs: number;
  /**
   * Start the loops at random phases. Default true. False is for measuring the theory, in which all
   * members begin a round together.
   */
  readonly stagger: boolean;
  /**
   * Space for updates in one message, in bytes. Default 1,400 minus the size of the message itself.
   */
  readonly updateBytes: number;
  /** Maximum number of members in the table, including dead ones. Default 16,384. */
  readonly maxMembers: number;
  /**
   * Maximum number of ping requests in progress for other members; more are refused. Default 256.
   */
  readonly maxRelays: number;
}

export interface GossipOptions extends Partial<GossipSettings> {
  /** Part of the signed bytes: an update is valid in one cluster only. */
  readonly clusterId: string;
  readonly self: Self;
  /** Members that are alive from the start, as in a simulation. Their updates are not verified. */
  readonly known?: readonly AliveUpdate[];
  /** Members of an earlier run, the most promising first. They are only addresses to try. */
  readonly remembered?: readonly AliveUpdate[];
  /** Announce this start to other members. Default true; false if they know of it already. */
  readonly announce?: boolean;
  /**
   * Default: a directory of its own. A simulation shares one between its many nodes, and so the ids
   * of all members.
   */
  readonly directory?: MemberDirectory;
  /** Returns a uniform number in [0, 1), from the driver's seeded or real source. */
  readonly random: () => number;
  /** Signs with the key of this node. */
  readonly sign: (bytes: Uint8Array) => Uint8Array;
  readonly verify: (peerId: PeerId, bytes: Uint8Array, signature: Uint8Array) => boolean;
  /**
   * Returns the member id that belongs to a peer id; null if it is not a valid peer id. The core
   * calls it for every message, so the driver caches the last results.
   */
  readonly idOf: (peerId: PeerId) => MemberId | null;
  /**
   * Returns true if this member is connected now. Updates go to connected neighbours first, since a
   * connection for gossip alone is not worth its cost: probes will create it soon. Default: all
   * members count as connected.
   */
  readonly isLinked?: (id: MemberId) => boolean;
  /** Returns true if the host of this member has just refused a dial. Default: no host refuses. */
  readonly isRefusing?: (id: MemberId) => boolean;
  /** Returns true for a member that is not forgotten, however long it is gone. Default: none. */
  readonly isExpected?: (id: MemberId) => boolean;
}

/** Assigns a small number to each member id: its slot in the flat arrays of every table. */
export interface MemberDirectory {
  /** Returns the slot of an id, a new one if needed. Each call must be matched by a `release`. */
  claim(id: MemberId): number;
  release(slot: number): void;
  slotOf(id: MemberId): number | undefined;
  idAt(slot: number): MemberId;
  /** Returns a 32-bit hash of the id. */
  hashAt(slot: number): number;
  /** Exclusive upper limit of all slots. */
  readonly end: number;
}

/** State and details of a member, as this node knows them. */
export interface Member extends Details {
  readonly id: MemberId;
  readonly peerId: PeerId;
  readonly state: MemberState;
  readonly incarnation: number;
  /** Time at which it became suspect, dead or left; null if it is alive. */
  readonly sinceMs: number | null;
  /** Its local health score as last reported; 0 is healthy. */
  readonly health: number;
  /** Its latest alive update, to be stored for the next start. */
  readonly update: AliveUpdate;
}

export type MemberEventKind = 'up' | 'suspect' | 'alive-again' | 'dead' | 'left' | 'updated';

export interface SendEffect {
  readonly kind: 'send';
  readonly to: PeerId;
  readonly channel: Channel;
  readonly message: GossipMessage;
}

export interface MemberEffect {
  readonly kind: 'member';
  /**
   * `up`: the member is new, or had left. `alive-again`: it was suspect or dead. `updated`: only
   * its details changed, or it has restarted. There are no events about this node itself.
   */
  readonly event: MemberEventKind;
  readonly id: MemberId;
  /** The author of a suspect or dead update; otherwise the member itself. */
  readonly by: MemberId;
  readonly incarnation: number;
}

export type GossipEffect = SendEffect | MemberEffect;

/** Loops that the driver pauses; see `tick`. */
export interface HeldLoops {
  readonly probe?: boolean;
  readonly gossip?: boolean;
  readonly pushPull?: boolean;
}

/** Reason why a received update or message was refused. */
export type GossipRefusal =
  /** Not a message, or one of an unsupported version. */
  | 'malformed'
  /** A message that exceeds LIMITS. */
  | 'overLimits'
  | 'wrongCluster'
  /** The member id does not belong to the peer id. */
  | 'badIdentity'
  | 'badSignature'
  /** The update is about an unknown member. */
  | 'unknownSubject'
  /** The update is by an unknown member. */
  | 'unknownAuthor'
  | 'tableFull'
  | 'tooManyRelays'
  | 'tooManySyncs';

export interface GossipStats {
  /** Local health score; 0 is healthy. */
  readonly health: number;
  /** Number of alive members, including this node. */
  readonly alive: number;
  readonly suspect: number;
  /** Dead and left members that are still in the table. */
  readonly dead: number;
  readonly left: number;
  /** Number of updates waiting to be gossiped. */
  readonly queued: number;
  readonly probes: number;
  readonly failedProbes: number;
  readonly refutations: number;
  readonly verifications: number;
  readonly stalls: number;
  readonly refused: Readonly<Record<GossipRefusal, number>>;
}

/**
 * One node's part of the gossip protocol. Calls are synchronous. Time is the driver's monotonic
 * clock. After each call the driver takes the effects and asks for the time of the next tick.
 */
export interface GossipCore {
  readonly id: MemberId;
  /** Incarnation of this node. */
  readonly incarnation: number;
  /**
   * Runs everything that is due. `held`: loops that are paused, because their last messages are
   * still queued in this process. Otherwise a node whose own ping queue is full would suspect
   * others.
   */
  tick(nowMs: number, held?: HeldLoops): void;
  /** Returns the time of the next tick. */
  nextTickMs(): number;
  /** Handles a message of an authenticated and admitted peer. */
  receive(from: PeerId, message: GossipMessage, nowMs: number): void;
  /** Counts a frame that could not be decoded. */
  refuse(reason: GossipRefusal): void;
  /**
   * Contacts peers to join through. They are contacted again until one has sent its table, and
   * whenever no other member is alive.
   */
  join(peers: readonly PeerId[], nowMs: number): void;
  /**
   * Tells the core that this member is connected again. If the member was declared dead, it learns
   * of it at once and can refute.
   */
  reachable(id: MemberId, nowMs: number): void;
  /** Tells the core of a connected peer. It gets a digest soon, unless it is alive here by then. */
  meet(peer: PeerId, nowMs: number): void;
  /** Tells the core that the connection to this member broke. It is probed out of turn. */
  linkBroke(id: MemberId, nowMs: number): void;
  /** Pings a member, and tells it of a claim against it. The core does not wait for the answer. */
  ping(id: MemberId): void;
  /**
   * Announces that this node leaves. The driver should continue to call `tick` until
   * `stats().queued` is 0 or its patience ends.
   */
  leave(nowMs: number): void;
  /**
   * Announces changed details of this node. Throws ERR_INVALID_ARGUMENT if they are over the
   * limits.
   */
  setDetails(changes: Partial<Details>): void;
  /**
   * Reports a change of the local health that the driver noticed (event loop lag, a full queue).
   * Positive is worse.
   */
  reportHealth(delta: number): void;
  /** Reports that the machine may have slept for this long, while the clock stood still. */
  reportSleep(ms: number): void;
  /** Returns all known members, this node first. */
  members(): Member[];
  /** As `members`, but without those that are gone for longer than `gossipToTheDeadMs`. */
  activeMembers(nowMs: number): Member[];
  /** Returns the last updates of members that are not in the table but may run, newest first. */
  formerMembers(): AliveUpdate[];
  member(id: MemberId): Member | undefined;
  stats(): GossipStats;
  /** Returns the pending effects and removes them. */
  takeEffects(): GossipEffect[];
}
