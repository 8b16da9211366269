/**
 * Puts together all that a member does about membership: changes, join requests, connections to the
 * members, and the tasks of the leader. Stops this node when it was removed.
 */
import type { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import type { RemovedMember } from '../../machine/types.ts';
import { RequestHandler } from '../api/request-handler.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import type { MemberPart } from '../types/member-part.ts';
import { ForgottenMembers } from './forgotten-members.ts';
import { JoinServer } from './join-server.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { wasRemoved } from './change-plan.ts';
import type { MemberChanged, MemberOperation } from './member-frames.ts';
import { MemberReconciler } from './member-reconciler.ts';
import { MemberChangeHandler } from './member-change-handler.ts';
import type { Replica } from '../replica/replica.ts';
import type { VoterView } from '../replica/voter-view.ts';
import { MemberConnections } from './member-connections.ts';
import type { AuditTrail } from '../../api/audit.ts';
import type { Limits } from '../../api/kvorum-node.ts';
import { versionsOf } from '../types/versions.ts';
import { OwnVote, type OwnVoteOptions } from './votes/own-vote.ts';
import { decodeVote, encodeVote, type VoteMessage } from './votes/vote-frames.ts';
import { VoteKeeper, type VoteKeeperOptions } from './votes/vote-keeper.ts';

export interface MemberManagerOptions
  extends NodeContext, Pick<VoteKeeperOptions, 'own' | 'zoneOf'>, Pick<OwnVoteOptions, 'isNew'> {
  readonly map: ClusterMap;
  readonly replica: Replica;
  readonly electionTimeoutMs: number;
  readonly limits: Limits;
  readonly voters: VoterView;
  /** Highest feature level that this node supports. */
  readonly supportedLevel: number;
  secret(): string | null;
  readonly audit: AuditTrail | null;
  /** Addresses of other nodes in the options. */
  readonly given: readonly string[];
  /** Called when an identity was removed for good. */
  forget(id: NodeId): void;
  /** Returns the identities of which this node has a history. */
  remembered(): readonly NodeId[];
  /** Called when this node was removed, and has sent its last answers. */
  removed(error: KvorumError): void;
}

/**
 * Time for which a removed member continues, so that its last answers are sent. A leader continues
 * until it has transferred its leadership.
 */
const REMOVED_STOP_DELAY_MS = 500;
const POLL_INTERVAL_MS = 50;

export class MemberManager implements MemberPart {
  readonly connections: MemberConnections;
  readonly ownVote: OwnVote;
  readonly #options: MemberManagerOptions;
  readonly #membership: MemberChangeHandler;
  readonly #joinServer: JoinServer;
  readonly #forgotten: ForgottenMembers;
  readonly #keeper: MemberReconciler;
  readonly #votes: VoteKeeper;
  /** Members of the last applied configuration. */
  #applied: readonly NodeId[] = [];
  /** Ends the wait of a removed member; null while this node is a member. */
  #cancelStop: (() => void) | null = null;

  constructor(options: MemberManagerOptions) {
    this.#options = options;
    const { env, identity, map, replica, transport } = options;
    const { id: ownId, bootEpoch } = identity;
    this.#membership = new MemberChangeHandler({
      env,
      replica,
      bootEpoch,
      voters: options.voters,
      electionTimeoutMs: options.electionTimeoutMs,
      send: (to, channel, parts) => transport.send(to, channel, parts),
      calls: new RequestHandler(replica, env, options.limits),
      memberFacts: () => this.#votes.members(),
      supportedLevel: (id) => {
        if (id === ownId) return options.supportedLevel;
        const peer = transport.peer(id);
        return peer === undefined ? null : versionsOf(peer.hello).featureLevel;
      },
    });
    this.#joinServer = new JoinServer({
      map,
      membership: this.#membership,
      secret: () => options.secret(),
      peer: (id) => transport.peer(id),
      featureLevel: () => replica.machine.featureLevel,
      stateBytes: () => replica.machine.heapBytes,
      wallTime: replica.clock.wallTime,
      send: (to, parts) => transport.send(to, 'client', parts),
      audit: options.audit,
    });
    this.connections = new MemberConnections({
      ...options,
      ownId,
      first: map.members.filter(({ id }) => id !== ownId).map(({ address }) => address),
    });
    this.#forgotten = new ForgottenMembers({ ...options, inForce: () => this.#membership.state.map });
    const send = (to: NodeId, message: VoteMessage): void => {
      if (to === ownId) this.#takeVote(to, message);
      else if (transport.peer(to) !== undefined) transport.send(to, 'client', encodeVote(message));
    };
    this.#votes = new VoteKeeper({ ...options, membership: this.#membership, send });
    this.ownVote = new OwnVote({ ...options, membership: this.#membership, keeper: this.#votes, send });
    this.#keeper = new MemberReconciler({
      votes: this.#votes,
      membership: this.#membership,
      ownId,
      ownAddress: options.address,
      addressOf: (id) => transport.peer(id)?.address ?? null,
      now: () => env.now(),
      postponed: ({ code, message }) =>
        options.logger.warn({ node: options.name, code }, `change of the members postponed: ${message}`),
    });
  }

  /** True if the option `voters` applies to this member. */
  get movesVotes(): boolean {
    return this.#votes.isOn && !this.#options.own.isFounder;
  }

  /** See `VoteKeeper.hasSpare`. */
  get hasSpare(): boolean {
    return this.#votes.hasSpare;
  }

  hasSaidGoodbye(id: NodeId): boolean {
    return this.#votes.hasSaidGoodbye(id);
  }

  call(operation: MemberOperation, timeoutMs: number, signal?: AbortSignal): Promise<MemberChanged> {
    return this.#membership.call(operation, timeoutMs, signal);
  }

  /** True if the connection to this peer is kept. */
  keeps(id: NodeId): boolean {
    return this.connections.has(id);
  }

  tick(nowMs: number): void {
    this.ownVote.tick(nowMs);
    this.#forgotten.tick();
  }

  fastTick(): void {
    const { replica } = this.#options;
    if (!replica.loading) this.#keeper.tick(replica.leaderTerm);
  }

  /**
   * Called when another configuration is in force or was applied. It updates the connections, and
   * checks whether this node is still a member.
   */
  configurationChanged(): void {
    const { identity, replica } = this.#options;
    const { memberMap } = replica.machine;
    this.connections.update(this.#membership.state.map, memberMap);
    for (const { id } of memberMap.removed) this.#options.forget(id);
    this.#forgetUnlisted();
    const removed = memberMap.removed.find(({ id }) => id === identity.id);
    if (removed !== undefined) this.#stopRemoved(removed);
  }

  /** Forgets the members that the leader has removed by itself. */
  #forgetUnlisted(): void {
    const { replica, transport } = this.#options;
    const { leaving, members, removed, wantedVoters } = replica.machine.memberMap;
    const before = this.#applied;
    this.#applied = members.map(({ id }) => id);
    for (const id of before) if (!this.#applied.includes(id)) this.#votes.forget(id);
    if (wantedVoters === undefined) return;
    const listed = new Set(
      [...members, ...leaving, ...removed, ...this.#membership.state.map.members].map(({ id }) => id),
    );
    // A member that has returned just now learns of its removal at its next handshake.
    for (const id of before) if (!listed.has(id)) transport.hangUp(id);
    for (const id of [...before, ...this.#options.remembered()]) {
      if (listed.has(id) || transport.peer(id) !== undefined) continue;
      this.#options.forget(id);
      transport.forget?.(id);
    }
  }

  voteFrame(from: NodeId, bytes: Uint8Array): void {
    const message = decodeVote(bytes);
    if (this.connections.has(from)) this.#takeVote(from, message);
  }

  #takeVote(from: NodeId, message: VoteMessage): void {
    if (message.verdict === null) this.#votes.asked(from, message);
    else if (from === this.#options.replica.softState.leader) this.ownVote.answered(message);
  }

  callFrame(from: NodeId, bytes: Uint8Array): void {
    this.#membership.callFrame(from, bytes);
  }

  resultFrame(from: NodeId, bytes: Uint8Array): void {
    this.#membership.resultFrame(from, bytes);
  }

  joinFrame(from: NodeId, bytes: Uint8Array): void {
    this.#joinServer.frame(from, bytes);
  }

  peerUp(peer: Peer): void {
    this.connections.peerUp();
    this.#votes.linked(peer.id);
    this.ownVote.repeatGoodbye();
    this.#forgotten.peerUp(peer);
  }

  peerDown(peer: NodeId): void {
    this.#membership.peerDown(peer);
  }

  stop(): void {
    this.connections.stop();
  }

  /** Rejects the pending changes with `error`, and stops dialling the members. */
  abort(error: KvorumError): void {
    this.#cancelStop?.();
    this.connections.close();
    this.#membership.close(error);
  }

  #stopRemoved(removed: RemovedMember): void {
    if (this.#cancelStop !== null) return;
    const { env, electionTimeoutMs, replica } = this.#options;
    const since = env.now();
    const stop = env.every(POLL_INTERVAL_MS, () => {
      const waited = env.now() - since;
      // If a leader stops too early, its followers wait for an election time-out.
      const isTransferring = replica.softState.role === 'leader' && waited < 2 * electionTimeoutMs;
      if (isTransferring || waited < REMOVED_STOP_DELAY_MS) return;
      stop();
      this.#options.removed(wasRemoved(removed));
    });
    this.#cancelStop = stop;
  }
}
