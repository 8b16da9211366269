/**
 * VoteKeeper runs the plans of this folder on the leader, and answers the members that wait for
 * them. Every member notes the goodbyes, since any may be the next leader.
 */
import { isJoint } from '../../../raft/change.ts';
import type { ConfigurationChange, NodeId, RaftStatus } from '../../../raft/types.ts';
import type { NodeContext } from '../../peers/node-context.ts';
import type { Replica } from '../../replica/replica.ts';
import { isFit } from '../../replica/voter-fitness.ts';
import type { VoterView } from '../../replica/voter-view.ts';
import type { MemberChangeHandler } from '../member-change-handler.ts';
import { Attendance, MAX_STEP_MS } from './attendance.ts';
import { isGone, planLearners } from './learner-plan.ts';
import { voteOptionsOf, type VoteMessage, type VoteOptions } from './vote-frames.ts';
import {
  isSpare,
  leavesForGood,
  LOST_AFTER_MS,
  planVotes,
  planWanted,
  type MemberFacts,
  type PlannedChange,
} from './vote-plan.ts';
import { reasonToWait } from './vote-waits.ts';

export interface VoteKeeperOptions extends Pick<NodeContext, 'env' | 'identity' | 'logger' | 'name' | 'transport'> {
  readonly replica: Replica;
  readonly membership: MemberChangeHandler;
  readonly voters: VoterView;
  readonly electionTimeoutMs: number;
  readonly own: VoteOptions;
  readonly zoneOf: (id: NodeId) => string | null;
  readonly send: (to: NodeId, message: VoteMessage) => void;
}

/** Wait of a change of the voters after which other changes go first. Each restarts a roll call. */
const YIELD_AFTER_MS = 5000;
const LEADER = { isAnswering: true, silentMs: 0, lagMs: 0 } as const;
/** Limit on the silence that a new leader takes over. The member gets some seconds to answer it. */
const MAX_UNLINKED_MS = LOST_AFTER_MS - 3000;

export class VoteKeeper {
  readonly #options: VoteKeeperOptions;
  /** Member → boot epoch of its process that has said goodbye. */
  readonly #goodbyes = new Map<NodeId, number>();
  /** Member → boot epoch of its process that is no newcomer any more. */
  readonly #proven = new Map<NodeId, number>();
  /** Member → its open question, and the last heartbeat round before it first asked. */
  readonly #questions = new Map<NodeId, VoteMessage & { readonly round: number }>();
  #leading: { readonly term: number; readonly attendance: Attendance } | null = null;
  /** Time since which the roll call has not passed. */
  #postponedMs: number | null = null;
  #handoverMs = -Infinity;
  /** Member → time without a link to it, while this node has known a leader. */
  #unlinkedMs = new Map<NodeId, number>();
  #observedMs = -Infinity;

  constructor(options: VoteKeeperOptions) {
    this.#options = options;
  }

  /** True from the first member with the option `voters`, until all have agreed to drop it. */
  get isOn(): boolean {
    const { membership, own, transport } = this.#options;
    if (own.voters !== null) return true;
    const { members, wantedVoters } = membership.state.map;
    return wantedVoters !== undefined || members.some(({ id }) => Boolean(transport.peer(id)?.hello.extra['voters']));
  }

  /** True if a learner may still take a vote, or if this node cannot tell. */
  get hasSpare(): boolean {
    const members = this.members();
    return members.length === 0 || members.some((one) => isSpare(one) && !isGone(one));
  }

  hasSaidGoodbye(id: NodeId): boolean {
    return this.#goodbyes.has(id);
  }

  asked(from: NodeId, question: VoteMessage): void {
    const { bootEpoch, phase } = question;
    if (phase === 'proven') return void this.#proven.set(from, bootEpoch);
    if (phase === 'closing') this.#goodbyes.set(from, bootEpoch);
    this.linked(from);
    const open = this.#questions.get(from);
    if (this.#leading === null || (open?.phase === phase && open.bootEpoch === bootEpoch)) return;
    this.#questions.set(from, { ...question, round: this.#options.replica.core.status().round });
  }

  /** A goodbye ends with the next start of its member. */
  linked(id: NodeId): void {
    const bootEpoch = this.#options.transport.peer(id)?.hello.bootEpoch ?? 0;
    if (bootEpoch > (this.#goodbyes.get(id) ?? Infinity)) this.#goodbyes.delete(id);
  }

  forget(id: NodeId): void {
    this.#goodbyes.delete(id);
    this.#proven.delete(id);
  }

  /** Called at each tick, on all members. `leaderTerm`: null unless this node leads. */
  observe(leaderTerm: number | null): void {
    const { electionTimeoutMs, env, replica, transport } = this.#options;
    const { isOn } = this;
    if (isOn) this.#countUnlinked();
    const term = leaderTerm !== null && isOn ? leaderTerm : undefined;
    if (term !== this.#leading?.term) {
      this.#leading =
        term === undefined
          ? null
          : { term, attendance: new Attendance(env.now(), 2 * electionTimeoutMs, this.#unlinkedMs) };
      this.#questions.clear();
      this.#postponedMs = null;
    }
    this.#leading?.attendance.observe(env.now(), replica.core.status(), (id) => transport.peer(id) !== undefined);
  }

  /** Without this count, the 30 s of a dead voter would begin again with each leader. */
  #countUnlinked(): void {
    const { env, identity, membership, replica, transport } = this.#options;
    const stepMs = replica.softState.leader === null ? 0 : Math.min(MAX_STEP_MS, env.now() - this.#observedMs);
    const unlinked = membership.state.map.members.filter(({ id }) => id !== identity.id && !transport.peer(id));
    const after = (id: NodeId): number => Math.min(MAX_UNLINKED_MS, (this.#unlinkedMs.get(id) ?? -stepMs) + stepMs);
    this.#unlinkedMs = new Map(unlinked.map(({ id }) => [id, after(id)]));
    this.#observedMs = env.now();
  }

  /** Returns all members; none unless this node leads, and its followers could answer by now. */
  members(): readonly MemberFacts[] {
    const { electionTimeoutMs, identity, membership, own, transport, voters: view, zoneOf } = this.#options;
    const { attendance } = this.#leading ?? {};
    if (attendance === undefined || attendance.ageMs < electionTimeoutMs / 4) return [];
    const { configuration, map } = membership.state;
    const { voters } = configuration;
    const answering = voters.filter((id) => id === identity.id || attendance.of(id).isAnswering);
    const judged = view.judge(answering, 0);
    return map.members.map((record) => {
      const { id } = record;
      const [isLeader, isVoter, hello] = [id === identity.id, voters.includes(id), transport.peer(id)?.hello];
      const presence = isLeader ? { ...LEADER, steadyMs: attendance.ageMs } : attendance.of(id);
      let isFitNow: boolean | undefined;
      return {
        ...presence,
        record,
        isLeader,
        isVoter,
        // Judging all spares ten times a second would cost an idle leader much of its time.
        get isFit(): boolean {
          return (isFitNow ??=
            presence.steadyMs > 0 &&
            (isVoter ? judged : view.judge([...answering, id], 0)).some((one) => one.id === id && isFit(one)));
        },
        isClosing: this.#goodbyes.has(id),
        isNewcomer: hello === undefined ? !this.#proven.has(id) : this.#proven.get(id) !== hello.bootEpoch,
        options: isLeader ? own : hello === undefined ? null : voteOptionsOf(hello),
        zone: zoneOf(id),
      };
    });
  }

  /** Proposes the next change, or answers the waiting members. `isSafe`: runs the roll call. */
  reconcile(isSafe: (change: ConfigurationChange, leaving: readonly NodeId[]) => boolean): void {
    const { env, membership, replica } = this.#options;
    if (this.#leading === null) return;
    const [members, status] = [this.members(), replica.core.status()];
    const isSettled = status.configurationCommitted && !isJoint(status.configuration) && !status.isTransferring;
    if (members.length === 0 || !isSettled || this.#handOver(members, status)) return;
    const { map } = membership.state;
    const change = planWanted(map, members) ?? planVotes(map, members);
    const leaving = members.filter(leavesForGood).map(({ record }) => record.id);
    if (change !== null && isSafe(change, leaving)) {
      this.#postponedMs = null;
      return this.#propose(change);
    }
    this.#postponedMs = change === null ? null : (this.#postponedMs ?? env.now());
    const waitedMs = env.now() - (this.#postponedMs ?? env.now());
    this.#answer(members, status, waitedMs >= LOST_AFTER_MS);
    if (change !== null && waitedMs < YIELD_AFTER_MS) return;
    const tidying = planLearners(map, members, replica.clock.wallTime());
    if (tidying !== null) this.#propose(tidying);
  }

  #propose(change: PlannedChange): void {
    const { logger, membership, name } = this.#options;
    const { members } = membership.state.map;
    if (!membership.propose(change)) return;
    const changes = change.changes.map(({ id, to }) => `${members.find((one) => one.id === id)?.name}: ${to}`);
    logger.info(
      { node: name, ...(changes.length > 0 && { changes }) },
      `members changed, because ${change.context.reason}`,
    );
  }

  /** Lets a closing leader hand over to a voter that stays. True while it has to do that. */
  #handOver(members: readonly MemberFacts[], { id: ownId }: RaftStatus): boolean {
    const { electionTimeoutMs, env, replica, voters } = this.#options;
    if (!this.#goodbyes.has(ownId)) return false;
    const stays = (id: NodeId): boolean =>
      members.some(({ record, isClosing, steadyMs }) => record.id === id && !isClosing && steadyMs > 0);
    const able = voters.candidates(0).filter(({ id, flaws }) => stays(id) && !flaws.includes('withdrawn'));
    const isOld = (id: NodeId): boolean => members.some(({ record, isNewcomer }) => record.id === id && !isNewcomer);
    const successor = able.find((one) => isFit(one) && isOld(one.id)) ?? able[0];
    if (successor === undefined) return false;
    // A transfer holds back all writes, so a failed one is not repeated at once.
    if (env.now() - this.#handoverMs >= 2 * electionTimeoutMs && replica.transferLeadership(successor.id))
      this.#handoverMs = env.now();
    return true;
  }

  #answer(members: readonly MemberFacts[], { configurationIndex, progress }: RaftStatus, isBlocked: boolean): void {
    const { membership, send } = this.#options;
    const { map } = membership.state;
    for (const [id, { bootEpoch, phase, round }] of this.#questions) {
      const member = members.find(({ record }) => record.id === id);
      if (member === undefined || member.options === null) {
        this.#questions.delete(id);
        continue;
      }
      const isUnheard = ({ record }: MemberFacts): boolean =>
        progress.some((follower) => follower.id === record.id && follower.ackedRound <= round);
      const reason = reasonToWait(member, phase, { map, members, isBlocked, isUnheard });
      if (reason === null) this.#questions.delete(id);
      send(id, { bootEpoch, phase, verdict: { reason, index: configurationIndex } });
    }
  }
}
