/**
 * OwnVote lets a member wait for the leader while it starts, and while it closes. The member asks
 * at each tick, so a lost frame or a new leader only delays the answer.
 *
 * The member also reports when it is no newcomer any more. It counts that time itself, from the end
 * of its start: only then does the code of its service run, and no change of the leader resets it.
 */
import type { MemberRecord } from '../../../machine/types.ts';
import { isJoint } from '../../../raft/change.ts';
import { isVoter } from '../../../raft/configuration.ts';
import type { NodeId } from '../../../raft/types.ts';
import type { NodeContext } from '../../peers/node-context.ts';
import type { Replica } from '../../replica/replica.ts';
import type { MemberChangeHandler } from '../member-change-handler.ts';
import { type Phase, type Verdict, type VoteMessage, type VoteOptions } from './vote-frames.ts';
import type { VoteKeeper } from './vote-keeper.ts';
import { MIN_VOTERS } from './vote-plan.ts';

export interface OwnVoteOptions extends Pick<NodeContext, 'env' | 'identity' | 'logger' | 'name' | 'transport'> {
  readonly replica: Replica;
  readonly membership: MemberChangeHandler;
  readonly keeper: VoteKeeper;
  readonly electionTimeoutMs: number;
  /** This node has joined a running cluster since it started. */
  readonly isNew: boolean;
  readonly own: VoteOptions;
  readonly send: (to: NodeId, message: VoteMessage) => void;
}

/** Election time-outs without a leader after which no answer is expected. */
const LEADERLESS_ELECTIONS = 5;
/** Time for which a process is a newcomer. Most bad releases crash sooner. */
const NEWCOMER_MS = 30_000;
/** Interval of the report `proven`, for a voter that has missed it, or has restarted. */
const REPORT_EVERY_MS = 10_000;
const LOG_EVERY_MS = 10_000;

export class OwnVote {
  readonly #options: OwnVoteOptions;
  /** Null between the start and the goodbye. */
  #phase: Phase | null;
  #verdict: Verdict | null = null;
  #lastLeaderMs: number;
  #loggedMs: number;
  #readyMs = Infinity;
  /** The last report `proven`, with the leader and the voters that got it. */
  #report = { atMs: -Infinity, to: '' };

  constructor(options: OwnVoteOptions) {
    this.#options = options;
    this.#phase = options.isNew ? 'joining' : 'restarting';
    this.#lastLeaderMs = this.#loggedMs = options.env.now();
  }

  /** Why this member is not ready yet, or should not stop yet; null if it need not wait. */
  get reason(): string | null {
    const { keeper, replica } = this.#options;
    if (this.#phase === null || !keeper.isOn) return null;
    const { reason, index = 0 } = this.#verdict ?? {};
    if (reason === null && (this.#phase === 'closing' || replica.machine.appliedIndex >= index)) return null;
    if (replica.softState.leader === null) return this.#describeMajority();
    return reason ?? 'the leader has not answered yet';
  }

  /** True if no leader will answer soon: there has been none for long, or most voters have left. */
  get isStranded(): boolean {
    const { electionTimeoutMs, env, identity, keeper, membership, own, replica, transport } = this.#options;
    // A vote has moved only when that is committed. Until then, an election may need this member.
    if (this.#phase === 'closing' && !replica.core.status().configurationCommitted) return false;
    const { configuration, map } = membership.state;
    const { voters } = configuration;
    const isSpare = ({ id, removeAtMs, wants }: MemberRecord): boolean =>
      wants === 'voter' && removeAtMs === undefined && !keeper.hasSaidGoodbye(id);
    // A vote that a later leader would move is worth the whole wait.
    const takesVote = this.#phase === 'closing' && isVoter(configuration, identity.id);
    if (takesVote && own.isEphemeral) return false;
    if (takesVote && (isJoint(configuration) || voters.length > MIN_VOTERS || map.members.some(isSpare))) return false;
    const left = voters.filter((id) => id !== identity.id && keeper.hasSaidGoodbye(id) && !transport.peer(id));
    if (left.length > 0 && 2 * left.length >= voters.length) return true;
    const leaderlessMs = replica.softState.leader === null ? env.now() - this.#lastLeaderMs : 0;
    return leaderlessMs >= LEADERLESS_ELECTIONS * electionTimeoutMs;
  }

  /** True if this closing member still votes, and the voters that stay are no majority. */
  get endsMajority(): boolean {
    const { keeper, replica, transport } = this.#options;
    const { id: ownId, configuration, configurationIndex } = replica.core.status();
    // The consent of the leader may overtake the entry that has moved the vote.
    const isOutdated = this.#verdict?.reason === null && this.#verdict.index > configurationIndex;
    const stays = (id: NodeId): boolean => transport.peer(id) !== undefined && !keeper.hasSaidGoodbye(id);
    const isLost = (voters: readonly NodeId[]): boolean =>
      voters.includes(ownId) && 2 * voters.filter(stays).length <= voters.length;
    return !isOutdated && [configuration.voters, configuration.votersOutgoing].some(isLost);
  }

  /** The start waits for something else, so the time as a newcomer has not begun. */
  stillStarting(): void {
    this.#readyMs = Infinity;
  }

  sayGoodbye(): void {
    this.#phase = 'closing';
    this.#verdict = null;
    this.#loggedMs = this.#options.env.now();
    this.repeatGoodbye();
  }

  /**
   * A member that has the leader's consent still runs for a second or two. Another member may join
   * and lead in that time, and must not give it a vote.
   */
  repeatGoodbye(): void {
    if (this.#phase === 'closing' && this.#options.keeper.isOn) this.#ask('closing');
  }

  answered({ bootEpoch, phase, verdict }: VoteMessage): void {
    const isOwn = bootEpoch === this.#options.identity.bootEpoch && phase === this.#phase;
    if (isOwn && this.#verdict?.reason !== null) this.#verdict = verdict;
  }

  tick(nowMs: number): void {
    const { logger, name, replica } = this.#options;
    if (replica.softState.leader !== null) this.#lastLeaderMs = nowMs;
    const { reason } = this;
    if (reason === null && this.#phase !== 'closing' && replica.caughtUp) this.#phase = null;
    if (this.#phase === null) return this.#prove(nowMs);
    if (reason === null) return this.repeatGoodbye();
    this.#ask(this.#phase);
    if (nowMs - this.#loggedMs < LOG_EVERY_MS) return;
    this.#loggedMs = nowMs;
    logger.warn({ node: name }, `waiting to ${this.#phase === 'closing' ? 'stop' : 'become ready'}: ${reason}`);
  }

  /** Reports to all voters, so that the next leader knows it from its first moment. */
  #prove(nowMs: number): void {
    const { identity, keeper, membership, replica, send } = this.#options;
    this.#readyMs = Math.min(this.#readyMs, nowMs);
    if (nowMs - this.#readyMs < NEWCOMER_MS || !keeper.isOn) return;
    const { voters } = membership.state.configuration;
    const to = [replica.softState.leader, ...voters].join();
    if (to === this.#report.to && nowMs - this.#report.atMs < REPORT_EVERY_MS) return;
    this.#report = { atMs: nowMs, to };
    for (const id of voters) send(id, { bootEpoch: identity.bootEpoch, phase: 'proven', verdict: null });
  }

  #ask(phase: Phase): void {
    const { identity, membership, replica, send } = this.#options;
    const members = phase === 'closing' ? membership.state.map.members.map(({ id }) => id) : [];
    for (const id of new Set([replica.softState.leader, ...members]))
      if (id !== null) send(id, { bootEpoch: identity.bootEpoch, phase, verdict: null });
  }

  #describeMajority(): string {
    const { configuration, map } = this.#options.membership.state;
    const voters = map.members.filter(({ id }) => configuration.voters.includes(id));
    if (voters.length === 0) return 'no leader is known';
    const names = voters.map(({ name, address }) => `${name} (${address})`).join(', ');
    return `no leader is known, and ${Math.floor(voters.length / 2) + 1} of the voters ${names} must run`;
  }
}
