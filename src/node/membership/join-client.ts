/**
 * Joins a fresh node to a running cluster. The node connects to any member, asks to be added, and
 * stores the answer on disk. From then on it restarts as a member, whatever its options say.
 *
 * Until then the cluster remembers nothing of the node but its entry in the configuration, so
 * repeating the request is harmless.
 */
import { KvorumError } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import { describeDialFailure, type DialFailure } from '../../transport/dial-failure.ts';
import { DIAL_TIMEOUT_MS } from '../../transport/limits.ts';
import type { Channel, Hello, PeerEvent, Transport, AdmissionResult } from '../../transport/types.ts';
import { NameFollower } from '../peers/name-follower.ts';
import { checkProtocol } from '../peers/protocol-check.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import { stageClusterMap } from '../records/cluster-map.ts';
import type { Environment } from '../platform/env.ts';
import { FRAME } from '../peers/frame-kinds.ts';
import { commit } from '../identity/identity.ts';
import { decodePledgeRequest, encodePledgeAnswer } from './founding/founding-frames.ts';
import type { Pledge } from './founding/pledge.ts';
import { isProvenMember } from './peer-standing.ts';
import { decodeJoined, encodeJoin } from './join-frames.ts';
import type { Invitation, JoinRole } from './join-frames.ts';
import { stageAgentKey, stageCaughtUpAt, stageContacts, stageSecret } from '../records/join-records.ts';

export interface JoinClientOptions {
  readonly store: Store;
  readonly env: Environment;
  readonly name: string;
  readonly bootEpoch: number;
  /** Peer addresses of members. A name stands for each of its addresses. */
  readonly addresses: readonly string[];
  readonly role: JoinRole;
  readonly replaces: string | null;
  /**
   * The node was a first member, and has lost its data. It waits until an operator has removed the
   * old member, which may have voted. If it reaches no member for a while, it gives up; see
   * `hasFoundNoCluster`.
   */
  readonly isWiped?: boolean;
  /** The node has the option `voters`, so it gets the name of a member that stays silent. */
  readonly hasVoters?: boolean;
  /** Lets `kvorum found` take this node into a new cluster. */
  readonly pledge?: Pledge;
  /** The only cluster that the node may join. Default: any. */
  readonly clusterId?: string;
  readonly log: (message: string) => void;
}

/**
 * Time for one member to answer before the next one is asked. The request is repeated meanwhile,
 * because a frame that is sent while a connection opens can be lost.
 */
const ATTEMPT_MS = 10_000;
const REPEAT_MS = 1000;
/** Time for which a silent address delays the first request: as long as a dial may take. */
const ANSWERS_MS = DIAL_TIMEOUT_MS;
const POLL_INTERVAL_MS = 200;
const LOG_EVERY_MS = 5000;
/** Time without a connected member after which a refused join token is final. */
const BAD_TOKEN_AFTER_MS = 10_000;

/**
 * Time without any peer of a cluster after which a wiped first member gives up. It is longer than
 * the restart of a member takes.
 */
const NO_CLUSTER_AFTER_MS = 30_000;

/** Errors that are final: waiting does not help, because this node cannot join as it is. */
const FATAL: ReadonlySet<string> = new Set([
  'ERR_MEMBER_EXISTS',
  'ERR_MEMBER_REMOVED',
  'ERR_MEMBER_REPLACED',
  'ERR_WRONG_CLUSTER',
  'ERR_WRONG_PROTOCOL',
  'ERR_BAD_TOKEN',
  'ERR_LAST_VOTER',
  'ERR_NOT_FOUND',
  'ERR_CONFIG',
  'ERR_FORBIDDEN',
  'ERR_INVALID_ARGUMENT',
]);

interface JoinRefusal {
  readonly code: string;
  readonly message: string;
  readonly by: 'us' | 'them';
  /** The peer had proved its identity, so the refusal can be trusted. */
  readonly isProved: boolean;
  /** Cluster of the peer; null if it is unknown, or if the peer belongs to none. */
  readonly clusterId: string | null;
}

export class JoinClient {
  readonly #options: JoinClientOptions;
  #transport: Transport | null = null;
  /** The configured addresses, with their names resolved. */
  #given: NameFollower | null = null;
  /** Member addresses in the last response. */
  #contacts: readonly string[] = [];
  /** The request in progress, and the member that it was sent to. */
  #pending: { readonly id: string; readonly request: number; readonly untilMs: number; repeatMs: number } | null = null;
  #nextRequest = 1;
  /**
   * Addresses being dialled: the configured ones (`--join`), the member addresses in the last
   * response, and those of peers that are already connected.
   */
  #dialled: ReadonlySet<string> = new Set();
  /** Members that answered that they cannot add this node now. They are asked again last. */
  readonly #tried = new Set<string>();
  /**
   * Dialled address → id of the peer that answered there last. Peers that dial this node may belong
   * to any cluster, so they are not listed.
   */
  readonly #reached = new Map<string, string>();
  /**
   * Dialled address where the last attempt has connected no peer → reason, or null after a refusal.
   */
  readonly #failed = new Map<string, DialFailure | null>();
  /** Dialled address → last refusal. */
  readonly #refused = new Map<string, JoinRefusal>();
  /**
   * Time of the first refusal of the join token; null if there was none since a member was
   * connected.
   */
  #tokenRefusedMs: number | null = null;
  /** Last time at which a peer was known to belong to a cluster; at first, the time of `run`. */
  #lastClusterMs = 0;
  /** Time of `run`. */
  #startedMs = 0;
  #hasFoundNoCluster = false;
  #settle: { resolve(map: ClusterMap): void; reject(error: Error): void } | null = null;
  #lastLog = '';
  #loggedMs = -Infinity;
  #done = false;

  constructor(options: JoinClientOptions) {
    this.#options = options;
  }

  get role(): JoinRole {
    return this.#options.role;
  }

  /**
   * True if `run` has rejected because a wiped first member has reached no peer of a cluster for
   * 30 s. The other first members may have lost their data too.
   */
  get hasFoundNoCluster(): boolean {
    return this.#hasFoundNoCluster;
  }

  /** Checks a peer while this node belongs to no cluster. */
  judge(hello: Hello): AdmissionResult {
    const protocol = checkProtocol(hello);
    if (protocol !== null) return protocol;
    const { clusterId = hello.clusterId, name } = this.#options;
    if (hello.clusterId !== null && hello.clusterId !== clusterId)
      return {
        ok: false,
        code: 'ERR_WRONG_CLUSTER',
        message: `${name} has the data of cluster ${clusterId}: to join another, move that data aside`,
      };
    if (hello.clusterId !== null) return { ok: true };
    const message = `${name} is waiting to join a cluster itself, and ${hello.name} belongs to none yet`;
    return { ok: false, code: 'ERR_UNAVAILABLE', message };
  }

  /**
   * Resolves when the answer is on disk. Rejects with a final error, with the signal's reason, or
   * with the store's error.
   */
  async run(transport: Transport, { signal }: { signal?: AbortSignal | undefined } = {}): Promise<ClusterMap> {
    signal?.throwIfAborted();
    this.#transport = transport;
    const { env } = this.#options;
    this.#startedMs = this.#lastClusterMs = env.now();
    let stop = (): void => undefined;
    let aborted = (): void => undefined;
    try {
      return await new Promise<ClusterMap>((resolve, reject) => {
        this.#settle = { resolve, reject };
        aborted = () => reject(signal?.reason instanceof Error ? signal.reason : new Error('aborted'));
        signal?.addEventListener('abort', aborted, { once: true });
        this.#given = new NameFollower(this.#options.addresses, {
          transport,
          takesAll: this.#options.hasVoters,
          after: (delayMs, task) => env.after(delayMs, task),
          changed: () => {
            this.#dial(this.#contacts);
            this.#onRefused();
          },
        });
        this.#dial([]);
        stop = env.every(POLL_INTERVAL_MS, () => {
          if (!this.#giveUpCluster()) this.#askNext();
        });
        this.#askNext();
      });
    } finally {
      this.#settle = null;
      signal?.removeEventListener('abort', aborted);
      stop();
      this.#given?.stop();
      this.#options.pledge?.stop();
      for (const address of this.#dialled) transport.disconnect(address);
    }
  }

  /**
   * Dials the configured addresses and the current members.
   *
   * The configured members may be replaced while this node waits, so every response lists the
   * current members and those are dialled too. The responder may lag and omit a member that this
   * node is connected to, so connected peers are kept. A removed member closes its connection
   * itself.
   */
  #dial(contacts: readonly string[]): void {
    const linked = new Set(this.#transport?.peers().map(({ id }) => id));
    const found = [...this.#reached].filter(([, id]) => linked.has(id)).map(([address]) => address);
    this.#contacts = contacts;
    const wanted = new Set([...this.#given!.addresses, ...contacts, ...found]);
    const before = this.#dialled;
    this.#dialled = wanted;
    for (const address of before) {
      if (wanted.has(address)) continue;
      this.#reached.delete(address);
      this.#refused.delete(address);
      this.#failed.delete(address);
      this.#transport?.disconnect(address);
    }
    for (const address of wanted) if (!before.has(address)) this.#transport?.connect(address);
  }

  /**
   * Called with the result of dialling an address: the id of the peer, or null and the reason if a
   * dial has reached no node.
   */
  dialled(address: string, id: string | null, failure: DialFailure | null): void {
    if (this.#done || !this.#dialled.has(address)) return;
    if (id === null) {
      this.#reached.delete(address);
      this.#failed.set(address, failure);
      if (failure === 'self') this.#onRefused();
      // A member may wait for the answer of this address.
      if (this.#reached.size > 0) this.#askNext();
      return;
    }
    this.#failed.delete(address);
    this.#reached.set(address, id);
    this.#refused.delete(address);
    this.#tokenRefusedMs = null;
    this.#askNext();
  }

  peer(event: PeerEvent): void {
    if (this.#done) return;
    if (event.type === 'refused') {
      const { address, by, code, hello, message } = event;
      const clusterId = hello?.clusterId ?? null;
      if (clusterId !== null) this.#lastClusterMs = this.#options.env.now();
      // Any peer may dial this node and be refused. Only refusals at addresses that this node dials
      // count.
      if (!this.#dialled.has(address)) return;
      this.#refused.set(address, { code, message, by, isProved: hello !== null, clusterId });
      if (by === 'them') this.#onRefused();
      if (this.#reached.size > 0) this.#askNext();
      return;
    }
    if (event.type !== 'up' && this.#pending?.id === event.peer.id) this.#pending = null;
    this.#askNext();
  }

  /** Handles answers to join requests. Returns false for all other frames. */
  frame(from: string, channel: Channel, frame: Uint8Array): boolean {
    if (channel !== 'client' || frame[0] !== FRAME.joined) return false;
    const { bootEpoch, request, contacts, error, invitation } = decodeJoined(frame);
    if (bootEpoch !== this.#options.bootEpoch || this.#pending?.request !== request || this.#pending.id !== from)
      return true;
    if (this.#settle === null || this.#done) return true;
    if (invitation !== null) {
      this.#pending = null;
      void this.#accept(invitation, contacts);
      return true;
    }
    if (error !== null) {
      this.#pending = null;
      // The connection is older than the decision of a wiped first member to join.
      const isOldConnection = error.code === 'ERR_FORBIDDEN' && this.#options.isWiped === true;
      if (!isOldConnection && this.#isFinal(error.code)) {
        this.#giveUp(error);
        return true;
      }
      // Ask the other members first: this one will hardly be able to do it a moment later.
      this.#tried.add(from);
      const { hasVoters = false, name } = this.#options;
      const untilFree = hasVoters
        ? `waiting until the member ${name} has been silent for 30 s: if it runs, give this node another name, or none`
        : `waiting until the old member is removed: kvorum member remove ${name}`;
      this.#report(error.code === 'ERR_MEMBER_EXISTS' ? untilFree : error.message);
      if (isOldConnection) this.#transport?.hangUp(from);
    }
    if (contacts.length > 0) this.#dial(contacts);
    return true;
  }

  /** Answers `kvorum found`. Throws for a malformed frame. */
  pledgeFrame(from: string, frame: Uint8Array): void {
    const [{ pledge }, peer] = [this.#options, this.#transport?.peer(from)];
    if (pledge === undefined || this.#settle === null || this.#done) return;
    if (peer === undefined || !isProvenMember(peer.hello, peer.credential)) return;
    // The founder may lack this address, or a link to it.
    const taken = [...this.#dialled].find(
      (address) => (this.#clusterAt(address) ?? peer.hello.clusterId) !== peer.hello.clusterId,
    );
    const member = this.#transport!.peers().find(
      ({ hello, credential }) => isProvenMember(hello, credential) && hello.extra['isFounder'] !== true,
    );
    const address = taken ?? member?.address;
    const obstacle = address === undefined ? null : `a cluster answers at ${address}`;
    this.#transport!.send(
      from,
      'client',
      encodePledgeAnswer(pledge.answer(peer, decodePledgeRequest(frame), obstacle)),
    );
    if (this.#pending?.id === from && pledge.founder !== from) this.#pending = null;
  }

  #askNext(): void {
    const transport = this.#transport;
    const { env } = this.#options;
    if (this.#settle === null || transport === null || this.#done) return;
    const pending = this.#pending;
    if (pending !== null && env.now() < pending.untilMs) {
      if (env.now() >= pending.repeatMs) this.#send(pending.id, pending.request, pending.untilMs);
      return;
    }
    if (this.#pending !== null) this.#tried.add(this.#pending.id);
    this.#pending = null;
    const reached = new Set([...this.#reached.values(), this.#options.pledge?.founder]);
    const members = transport.peers().filter(({ id, hello }) => hello.clusterId !== null && reached.has(id));
    if (members.length > 0 && members.every(({ id }) => this.#tried.has(id))) this.#tried.clear();
    const next = members.find(({ id }) => !this.#tried.has(id));
    if (next === undefined) {
      if (this.#giveUpToken()) return;
      this.#report(this.#missing());
      this.#options.pledge?.advise(env.now() - this.#lastClusterMs);
      return;
    }
    if (!this.#isOneCluster()) return;
    this.#send(next.id, this.#nextRequest++, env.now() + ATTEMPT_MS);
  }

  /**
   * Returns false if this node must not ask a member yet: an address in the options has not
   * answered, and may belong to another cluster. Gives up if two addresses belong to different
   * clusters, because nodes with the same options could join different ones.
   *
   * An agent asks at once: it has no data that could end up in the wrong cluster.
   */
  #isOneCluster(): boolean {
    const { env, role } = this.#options;
    const { addresses, isComplete } = this.#given!;
    if (role === 'agent' || this.#options.clusterId !== undefined) return true;
    const answers = addresses.map((address) => ({ address, clusterId: this.#clusterAt(address) }));
    const clusters = new Map<string, string>();
    for (const { address, clusterId } of answers) {
      if (typeof clusterId === 'string' && !clusters.has(clusterId)) clusters.set(clusterId, address);
    }
    if (clusters.size > 1) {
      const found = [...clusters].map(([clusterId, address]) => `${address} belongs to cluster ${clusterId}`);
      const message = `the addresses to join by are of different clusters: ${found.join(', ')}. Give those of one cluster only`;
      this.#giveUp(new KvorumError('ERR_WRONG_CLUSTER', message));
      return false;
    }
    const isFirstRequest = this.#nextRequest === 1 && env.now() - this.#startedMs < ANSWERS_MS;
    return !isFirstRequest || (isComplete && answers.every(({ clusterId }) => clusterId !== undefined));
  }

  /** Cluster of the node at an address: null if there is none, undefined before an answer. */
  #clusterAt(address: string): string | null | undefined {
    if (address === this.#transport?.address) return null;
    const id = this.#reached.get(address);
    // A peer is connected a moment after the address is reached.
    if (id !== undefined) return this.#transport?.peers().find((peer) => peer.id === id)?.hello.clusterId;
    const refusal = this.#refused.get(address);
    // A node that has refused this one counts as long as it is there.
    if (refusal !== undefined && (this.#failed.get(address) ?? null) === null) return refusal.clusterId;
    return this.#failed.has(address) ? null : undefined;
  }

  #send(id: string, request: number, untilMs: number): void {
    const { env, bootEpoch, role, replaces } = this.#options;
    const frame = encodeJoin({ bootEpoch, request, timeoutMs: untilMs - env.now(), role, replaces });
    if (this.#transport?.send(id, 'client', frame) !== true) return;
    this.#pending = { id, request, untilMs, repeatMs: env.now() + REPEAT_MS };
  }

  async #accept(invitation: Invitation, contacts: readonly string[]): Promise<void> {
    const { map } = invitation;
    const { store, log, role } = this.#options;
    if (this.#done) return;
    this.#done = true;
    try {
      stageClusterMap(store, map);
      stageContacts(store, contacts);
      stageCaughtUpAt(store.node, null);
      if ('secret' in invitation) stageSecret(store, invitation.secret);
      else stageAgentKey(store, invitation.agentKey);
      await commit(store);
    } catch (error) {
      this.#giveUp(error instanceof Error ? error : new Error(String(error)));
      return;
    }
    const candidate = this.#options.hasVoters === true ? 'a spare' : 'a learner, to become a voter';
    log(`joined cluster ${map.clusterId} as ${role === 'voter' ? candidate : `a ${role}`}`);
    this.#settle?.resolve(map);
  }

  #isFinal(code: string): boolean {
    // A handshake from before the node decided to join may still be refused.
    if (this.#options.isWiped === true && (code === 'ERR_MEMBER_EXISTS' || code === 'ERR_MEMBER_REPLACED'))
      return false;
    return FATAL.has(code) && !(this.#options.hasVoters === true && code === 'ERR_MEMBER_EXISTS');
  }

  #isOwn(address: string): boolean {
    return address === this.#transport?.address || this.#failed.get(address) === 'self';
  }

  #onRefused(): void {
    const others = [...this.#dialled].filter((address) => !this.#isOwn(address)).length;
    let foreignPeers = 0;
    for (const refusal of this.#refused.values()) {
      // A refusal that this node issued says nothing about this node.
      if (refusal.by === 'us') continue;
      if (isFromOtherCluster(refusal)) {
        // If one peer has another secret or does not accept the join token, that peer is wrong. If
        // all do so, this node is.
        if (++foreignPeers === others && this.#given!.isComplete) return this.#reject(refusal);
        if (refusal.code === 'ERR_BAD_TOKEN') this.#tokenRefusedMs ??= this.#options.env.now();
      } else if (this.#isFinal(refusal.code)) return this.#reject(refusal);
    }
  }

  /**
   * Gives up after a refused join token. A member that was not reached could still accept the
   * token, but will most likely refuse it too.
   */
  #giveUpToken(): boolean {
    if (this.#tokenRefusedMs === null || this.#options.env.now() - this.#tokenRefusedMs < BAD_TOKEN_AFTER_MS)
      return false;
    const refusal = [...this.#refused.values()].find(({ by, code }) => by === 'them' && code === 'ERR_BAD_TOKEN');
    if (refusal !== undefined) this.#reject(refusal);
    return refusal !== undefined;
  }

  /**
   * Gives up if this node is a wiped first member and no peer belongs to a cluster any more. A
   * refusal is reported once, so it counts until the address gives another answer.
   */
  #giveUpCluster(): boolean {
    const { env, isWiped } = this.#options;
    if (isWiped !== true || this.#settle === null || this.#done) return false;
    const isReached =
      this.#transport?.peers().some(({ hello }) => hello.clusterId !== null) === true ||
      [...this.#refused.values()].some(({ clusterId }) => clusterId !== null);
    if (isReached) this.#lastClusterMs = env.now();
    if (env.now() - this.#lastClusterMs < NO_CLUSTER_AFTER_MS) return false;
    this.#hasFoundNoCluster = true;
    this.#giveUp(new KvorumError('ERR_UNAVAILABLE', this.#missing()));
    return true;
  }

  #reject({ code, message }: JoinRefusal): void {
    this.#giveUp(new KvorumError(code as 'ERR_BAD_TOKEN', message));
  }

  #giveUp(error: Error): void {
    this.#settle?.reject(error);
    this.#settle = null;
  }

  #missing(): string {
    const reasons = [...this.#dialled].map((address) => {
      const failure = address === this.#transport?.address ? 'self' : (this.#failed.get(address) ?? null);
      const refusal = this.#refused.get(address);
      // A first member gets this refusal for a handshake from before it decided to join.
      const refused = refusal?.code === 'ERR_BOOTSTRAP_CONFLICT' ? undefined : refusal?.message;
      const reason = failure === null ? refused : describeDialFailure(failure);
      return reason === undefined ? address : `${address}: ${reason}`;
    });
    return `waiting for a member to join by: ${reasons.join(', ')}`;
  }

  #report(text: string): void {
    const now = this.#options.env.now();
    if (text === this.#lastLog && now - this.#loggedMs < LOG_EVERY_MS) return;
    this.#lastLog = text;
    this.#loggedMs = now;
    this.#options.log(text);
  }
}

/**
 * True for a refusal before either side had proved anything, or by a peer without the secret that
 * the join token was made from.
 */
function isFromOtherCluster({ code, isProved }: JoinRefusal): boolean {
  return !isProved && (code === 'ERR_WRONG_SECRET' || code === 'ERR_BAD_TOKEN');
}
