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
import { AddressTable, failureOf, type AddressRow } from '../peers/address-table.ts';
import type { PeerRuntime } from '../peers/peer-runtime.ts';
import type { ReportWait } from '../peers/start-waits.ts';
import type { ConnectionRefusal } from '../../transport/refusals.ts';
import { stageClusterMap, type ClusterMap } from '../records/cluster-map.ts';
import type { Environment } from '../platform/env.ts';
import { FRAME } from '../peers/frame-kinds.ts';
import { commit } from '../identity/identity.ts';
import { decodePledgeRequest, encodePledgeAnswer } from './founding/founding-frames.ts';
import type { Pledge } from './founding/pledge.ts';
import type { Waiting } from './founding/resumer.ts';
import { hasResumed } from '../records/lineage.ts';
import { fieldsOf, isProvenMember } from '../peers/hello-fields.ts';
import { decodeJoined, encodeJoin, type Invitation, type JoinRole } from './join-frames.ts';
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
  readonly log: ReportWait;
}

/**
 * Time for one member to answer before the next one is asked. The request is repeated meanwhile,
 * because a frame that is sent while a connection opens can be lost.
 */
const ATTEMPT_MS = 10_000;
const REPEAT_MS = 1000;
/** Time for which a silent address delays the first request: as long as a dial may take. */
const ANSWERS_MS = DIAL_TIMEOUT_MS;
/** The same before a resumption. It only saves work, because the claim of the backup decides. */
const RESUME_ANSWERS_MS = 1000;
const POLL_INTERVAL_MS = 200;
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

export class JoinClient {
  readonly #options: JoinClientOptions;
  #transport: Transport | null = null;
  /** Peers that dial this node may belong to any cluster, so only those in the table are asked. */
  readonly #table: AddressTable;
  /** The request in progress, and the member that it was sent to. */
  #pending: { readonly id: string; readonly request: number; readonly untilMs: number; repeatMs: number } | null = null;
  #nextRequest = 1;
  /** Members that answered that they cannot add this node now. They are asked again last. */
  readonly #tried = new Set<string>();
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
  #done = false;

  constructor(options: JoinClientOptions) {
    const { env, hasVoters: takesAll } = (this.#options = options);
    const changed = (): void => this.#onRefused();
    this.#table = new AddressTable({ env, takesAll, transport: () => this.#transport!, changed });
  }

  /** Creates the client of a node. Its options are the defaults. */
  static of(runtime: PeerRuntime, given: Partial<JoinClientOptions> = {}): JoinClient {
    const { env, identity, options, store, waits } = runtime;
    const { join, name, replaces, role, voters } = options;
    const own = { name, role, replaces, addresses: join ?? [], hasVoters: voters !== null };
    return new JoinClient({ env, store, bootEpoch: identity.bootEpoch, log: waits.report, ...own, ...given });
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
    const { clusterId = hello.clusterId, name } = this.#options;
    if (hello.clusterId !== null && hello.clusterId !== clusterId)
      return {
        ok: false,
        code: 'ERR_WRONG_CLUSTER',
        message: `${name} has the data of cluster ${clusterId}: check its addresses. To join another, move that data aside`,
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
      this.#options.pledge?.stop();
      this.#table.dial([]);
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
    const found = this.#table.rows.flatMap(({ address, id }) => (id !== undefined && linked.has(id) ? address : []));
    this.#table.dial(this.#options.addresses, [...contacts, ...found]);
  }

  /**
   * Called with the result of dialling an address: the id of the peer, or null and the reason if a
   * dial has reached no node.
   */
  dialled(address: string, id: string | null, failure: DialFailure | null): void {
    if (this.#done || !this.#table.dialled(address, id, failure)) return;
    if (failure === 'self') this.#onRefused();
    if (id !== null) this.#tokenRefusedMs = null;
    // A member may wait for the answer of this address.
    if (this.#reached.length > 0) this.#askNext();
  }

  get #reached(): readonly string[] {
    return this.#table.rows.flatMap(({ id }) => id ?? []);
  }

  get #refusals(): readonly ConnectionRefusal[] {
    return this.#table.rows.flatMap(({ refusal }) => refusal ?? []);
  }

  peer(event: PeerEvent): void {
    if (this.#done) return;
    if (event.type === 'refused') {
      if (typeof event.hello?.clusterId === 'string') this.#lastClusterMs = this.#options.env.now();
      // Any peer may dial this node and be refused. Only refusals at addresses that this node dials
      // count.
      if (!this.#table.refused(event)) return;
      if (event.by === 'them') this.#onRefused();
      if (this.#reached.length > 0) this.#askNext();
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
      this.#options.log(error.code === 'ERR_MEMBER_EXISTS' ? untilFree : error.message);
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
    const address = this.#clusterAddress(peer.hello.clusterId);
    const obstacle = address === undefined ? null : `a cluster answers at ${address}`;
    this.#transport!.send(
      from,
      'client',
      encodePledgeAnswer(pledge.answer(peer, decodePledgeRequest(frame), obstacle)),
    );
    if (this.#pending?.id === from && pledge.founder !== from) this.#pending = null;
    pledge.resumer?.tick(this.#waiting);
  }

  /** Returns the address of a member of any cluster other than that of a founder. */
  #clusterAddress(founded: string | null): string | undefined {
    const taken = this.#table.rows.find((row) => (this.#clusterAt(row) ?? founded) !== founded);
    const member = this.#transport!.peers().find(
      ({ hello, credential }) => isProvenMember(hello, credential) && hello.extra['isFounder'] !== true,
    );
    return (taken ?? member)?.address;
  }

  readonly #waiting: Waiting = {
    isFree: () => {
      const { env, pledge } = this.#options;
      if (this.#settle === null || this.#done || this.#pending !== null || pledge?.founder !== null) return false;
      const hasAnswers = this.#table.isResolved && this.#table.rows.every(({ result }) => result !== 'pending');
      const isEarly = env.now() - this.#startedMs < RESUME_ANSWERS_MS;
      return (hasAnswers || !isEarly) && this.#clusterAddress(null) === undefined;
    },
    others: () =>
      this.#table.rows.flatMap(({ refusal, result }) => {
        const hello = result === 'refused' ? refusal?.hello : null;
        return hello?.clusterId === null && fieldsOf(hello).resumes ? hello.id : [];
      }),
    leave: (next) => this.#giveUp(next),
  };

  #askNext(): void {
    const transport = this.#transport;
    const { env } = this.#options;
    if (this.#settle === null || transport === null || this.#done) return;
    this.#options.pledge?.resumer?.tick(this.#waiting);
    const pending = this.#pending;
    if (pending !== null && env.now() < pending.untilMs) {
      if (env.now() >= pending.repeatMs) this.#send(pending.id, pending.request, pending.untilMs);
      return;
    }
    if (this.#pending !== null) this.#tried.add(this.#pending.id);
    this.#pending = null;
    const reached = new Set([...this.#reached, this.#options.pledge?.founder]);
    const members = transport
      .peers()
      .filter(({ id, hello }) => hello.clusterId !== null && reached.has(id) && !this.#hasEnded(hello));
    if (members.length > 0 && members.every(({ id }) => this.#tried.has(id))) this.#tried.clear();
    const next = members.find(({ id }) => !this.#tried.has(id));
    if (next === undefined) {
      if (this.#giveUpToken()) return;
      const { addresses, log, pledge } = this.#options;
      const found = `If there is no cluster, run \`kvorum found [BACKUP] --join ${addresses.join()}\` once`;
      log(this.#missing(), pledge === undefined ? 'Start a member, or correct join' : found);
      pledge?.advise(env.now() - this.#lastClusterMs);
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
    const { addresses, env, role } = this.#options;
    if (role === 'agent' || this.#options.clusterId !== undefined) return true;
    const answers = this.#table.rowsOf(addresses).map((row) => ({ ...row, clusterId: this.#clusterAt(row) }));
    const clusters = new Map<string, string>();
    for (const { address, clusterId } of answers.filter((row) => !this.#hasEnded(this.#helloAt(row)))) {
      if (typeof clusterId === 'string' && !clusters.has(clusterId)) clusters.set(clusterId, address);
    }
    if (clusters.size > 1) {
      const found = [...clusters].map(([clusterId, address]) => `${address} belongs to cluster ${clusterId}`);
      const message = `the addresses to join by are of different clusters: ${found.join(', ')}. Give those of one cluster only`;
      this.#giveUp(new KvorumError('ERR_WRONG_CLUSTER', message));
      return false;
    }
    const isFirstRequest = this.#nextRequest === 1 && env.now() - this.#startedMs < ANSWERS_MS;
    return !isFirstRequest || (this.#table.isResolved && answers.every(({ clusterId }) => clusterId !== undefined));
  }

  /** True for a member of a cluster from whose final backup another cluster has resumed. */
  #hasEnded(hello: Hello | null | undefined): boolean {
    const map = hello ? fieldsOf(hello).map : undefined;
    if (map === undefined) return false;
    return this.#table.rows.some((row) => {
      const other = this.#helloAt(row);
      const later = other ? fieldsOf(other).map : undefined;
      return later !== undefined && hasResumed(later, map);
    });
  }

  #helloAt({ id, refusal, result }: AddressRow): Hello | null | undefined {
    return id === undefined ? (result === 'refused' ? refusal?.hello : null) : this.#transport?.peer(id)?.hello;
  }

  /** Cluster of the node at an address: null if there is none, undefined before an answer. */
  #clusterAt({ id, refusal, result }: AddressRow): string | null | undefined {
    // A peer is connected a moment after the address is reached.
    if (id !== undefined) return this.#transport?.peers().find((peer) => peer.id === id)?.hello.clusterId;
    if (result === 'refused') return refusal?.hello?.clusterId ?? null;
    return result === 'pending' ? undefined : null;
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

  #onRefused(): void {
    const others = this.#table.rows.filter(({ result }) => result !== 'self').length;
    let foreignPeers = 0;
    for (const refusal of this.#refusals) {
      // A refusal that this node issued says nothing about this node.
      if (refusal.by === 'us') continue;
      if (isFromOtherCluster(refusal)) {
        // If one peer has another secret or does not accept the join token, that peer is wrong. If
        // all do so, this node is.
        if (++foreignPeers === others && this.#table.isResolved) return this.#reject(refusal);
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
    const refusal = this.#refusals.find(({ by, code }) => by === 'them' && code === 'ERR_BAD_TOKEN');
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
      this.#refusals.some(({ hello }) => typeof hello?.clusterId === 'string');
    if (isReached) this.#lastClusterMs = env.now();
    if (env.now() - this.#lastClusterMs < NO_CLUSTER_AFTER_MS) return false;
    this.#hasFoundNoCluster = true;
    this.#giveUp(new KvorumError('ERR_UNAVAILABLE', this.#missing()));
    return true;
  }

  #reject({ code, message }: ConnectionRefusal): void {
    this.#giveUp(new KvorumError(code as 'ERR_BAD_TOKEN', message));
  }

  #giveUp(error: Error): void {
    this.#settle?.reject(error);
    this.#settle = null;
  }

  #missing(): string {
    const reasons = this.#table.rows.map((row) => {
      const [{ address, refusal }, failure] = [row, failureOf(row)];
      // A first member gets this refusal for a handshake from before it decided to join.
      const refused = refusal?.code === 'ERR_BOOTSTRAP_CONFLICT' ? undefined : refusal?.message;
      const reason = failure === null ? refused : describeDialFailure(failure);
      return reason === undefined ? address : `${address}: ${reason}`;
    });
    return `waiting for a member to join by: ${reasons.join(', ')}`;
  }
}

/**
 * True for a refusal before either side had proved anything, or by a peer without the secret that
 * the join token was made from.
 */
function isFromOtherCluster({ code, hello }: ConnectionRefusal): boolean {
  return hello === null && (code === 'ERR_WRONG_SECRET' || code === 'ERR_BAD_TOKEN');
}
