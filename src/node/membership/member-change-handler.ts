/**
 * Handles membership changes on any node: the leader makes them, and other nodes forward them to
 * the leader.
 *
 * A call waits for the change in progress, proposes its own, and ends when that is applied. If its
 * time is over before it proposed anything, nothing has changed. Every call can be repeated.
 */
import { KvorumError, messageOf } from '../../errors.ts';
import { parseMembers } from '../../machine/members.ts';
import type { ConfigurationChange, ConfigRefusal, NodeId, ProposeConfigResult } from '../../raft/types.ts';
import type { Channel } from '../../transport/types.ts';
import type { RequestHandler } from '../api/request-handler.ts';
import type { Environment } from '../platform/env.ts';
import { decodeMemberCall, decodeMemberResult, encodeMemberCall, encodeMemberResult } from './member-frames.ts';
import type { MemberChanged, MemberOperation } from './member-frames.ts';
import type { MembershipState, Plan } from './change-plan.ts';
import { planDemote, planPromote, planRemove, planReplace, roleOf } from './change-plan.ts';
import type { Replica } from '../replica/replica.ts';
import type { VoterView } from '../replica/voter-view.ts';
import { RollCall } from './roll-call.ts';
import { planUpgrade, type MemberSupport } from './upgrade-plan.ts';
import { planAddOver } from './votes/learner-plan.ts';
import type { MemberFacts } from './votes/vote-plan.ts';

/**
 * Polling interval: short enough to add no noticeable delay, and long enough to cost next to
 * nothing.
 */
const POLL_INTERVAL_MS = 5;
/** Upper bound of the time that a call from another node can wait here. */
export const MAX_WAIT_MS = 60_000;
/**
 * Limit on the calls that wait at the leader, from all nodes. Each is checked every few
 * milliseconds.
 */
const MAX_CALLS = 256;
/** A learner has caught up when it lacks at most this many committed entries. */
const CAUGHT_UP_ENTRIES = 512;

export interface MemberChangeHandlerOptions {
  readonly env: Environment;
  readonly replica: Replica;
  readonly bootEpoch: number;
  readonly electionTimeoutMs: number;
  readonly voters: VoterView;
  readonly send: (to: NodeId, channel: Channel, parts: readonly Uint8Array[]) => boolean;
  readonly calls: Pick<RequestHandler, 'propose'>;
  /** Highest feature level that a member supports; null while it is not connected. */
  readonly supportedLevel: (id: NodeId) => number | null;
  /** Returns the members as the leader sees them; none without the option `voters`. */
  readonly memberFacts: () => readonly MemberFacts[];
}

export class MemberChangeHandler {
  readonly #options: MemberChangeHandlerOptions;
  readonly #forwarded = new Map<
    number,
    { to: NodeId; answer: (error: KvorumError | null, result: MemberChanged | null) => void }
  >();
  /** Waiting calls of this node: how to reject each, and whether it has proposed anything. */
  readonly #waiting = new Map<(error: KvorumError) => void, 'before' | 'after'>();
  #nextRequest = 1;
  #state: MembershipState | null = null;
  #closed: KvorumError | null = null;

  constructor(options: MemberChangeHandlerOptions) {
    this.#options = options;
  }

  /** Configuration in force on this node, committed or not. */
  get state(): MembershipState {
    const { configuration } = this.#options.replica.core.status();
    if (this.#state?.configuration !== configuration) {
      this.#state = { configuration, map: parseMembers(configuration.context) };
    }
    return this.#state;
  }

  /**
   * True on the leader for a follower that lacks few entries and answered lately. It must have the
   * configuration that made it a member: without that it would not vote, and the first election may
   * need its vote.
   */
  caughtUp(id: NodeId): boolean {
    const { progress, commit, configurationIndex } = this.#options.replica.core.status();
    const follower = progress.find((one) => one.id === id);
    if (follower === undefined || !follower.active || follower.state !== 'replicate') return false;
    return follower.match >= configurationIndex && commit - follower.match <= CAUGHT_UP_ENTRIES;
  }

  /** Returns a roll call for a new request. Every change of the voters must pass one. */
  rollCall(): RollCall {
    const { electionTimeoutMs, env, replica, voters } = this.#options;
    return new RollCall({
      status: () => replica.core.status(),
      now: () => env.now(),
      electionTimeoutMs,
      voters,
      appendNoop: () => replica.proposeNoop(),
    });
  }

  /** Carries out a change. Rejects as documented for `Members`. */
  async call(operation: MemberOperation, timeoutMs: number, signal?: AbortSignal): Promise<MemberChanged> {
    signal?.throwIfAborted();
    if (this.#closed !== null) throw this.#closed;
    const { env, replica } = this.#options;
    const deadline = env.now() + timeoutMs;
    // If no leader is known, or if the leader went away before it took the call, a new one may
    // appear in time.
    for (;;) {
      const { role, leader } = replica.softState;
      try {
        if (role === 'leader') return await this.#execute(operation, deadline, signal);
        if (leader !== null) {
          return await this.#forward(leader, operation, deadline - env.now(), signal);
        }
      } catch (error) {
        if (!KvorumError.is(error, 'ERR_NO_LEADER') || error.outcome !== 'none') throw error;
      }
      if (env.now() >= deadline) throw new KvorumError('ERR_NO_LEADER', 'no leader was known in time');
      await this.#pause('before', signal);
    }
  }

  /**
   * Proposes a change that the leader makes by itself. Returns false if it cannot be proposed now.
   */
  propose(change: ConfigurationChange): boolean {
    const { replica } = this.#options;
    const { status } = replica.proposeConfig(change);
    return status === 'accepted';
  }

  /** Another member forwards a change of the members. Throws for a malformed frame. */
  callFrame(from: NodeId, bytes: Uint8Array): void {
    const { bootEpoch, request, timeoutMs, operation } = decodeMemberCall(bytes);
    const answer = (error: KvorumError | null, result: MemberChanged | null): void => {
      const parts = encodeMemberResult({ bootEpoch, request, error, result });
      this.#options.send(from, 'client', parts);
    };
    this.#serve(operation, timeoutMs).then(
      (result) => answer(null, result),
      (error: unknown) => answer(errorOf(error), null),
    );
  }

  /** The leader answers a forwarded change. Throws for a malformed frame. */
  resultFrame(from: NodeId, bytes: Uint8Array): void {
    const { bootEpoch, request, error, result } = decodeMemberResult(bytes);
    if (bootEpoch !== this.#options.bootEpoch) return;
    const asked = this.#forwarded.get(request);
    if (asked?.to === from) asked.answer(error, result);
  }

  /** Ends the calls to a peer whose connection closed: no answer will come. */
  peerDown(peer: NodeId): void {
    for (const { to, answer } of Array.from(this.#forwarded.values())) if (to === peer) answer(unanswered(), null);
  }

  close(error: KvorumError): void {
    this.#closed = error;
    const { code, message } = error;
    const unknown = new KvorumError(code, `${message}; the membership change may still take effect`, {
      outcome: 'unknown',
      cause: error,
    });
    for (const { answer } of Array.from(this.#forwarded.values())) answer(unknown, null);
    for (const [reject, stage] of Array.from(this.#waiting)) reject(stage === 'before' ? error : unknown);
  }

  // Calls that run on the leader.

  async #serve(operation: MemberOperation, timeoutMs: number): Promise<MemberChanged> {
    if (this.#closed !== null || this.#options.replica.softState.role !== 'leader') throw notLeading();
    try {
      return await this.#execute(operation, this.#options.env.now() + Math.min(timeoutMs, MAX_WAIT_MS));
    } catch (error) {
      // The caller does not need to know that this node closes: another node leads soon.
      if (KvorumError.is(error, 'ERR_CLOSED') && error.outcome === 'none') throw notLeading();
      throw error;
    }
  }

  async #execute(operation: MemberOperation, deadline: number, signal?: AbortSignal): Promise<MemberChanged> {
    if (this.#waiting.size >= MAX_CALLS) {
      throw new KvorumError('ERR_OVERLOADED', 'too many membership changes are waiting');
    }
    return operation.type === 'upgrade'
      ? await this.#upgrade(deadline, signal)
      : await this.#change(operation, deadline, signal);
  }

  /**
   * Raises the feature level. A member that does not support the new level would stop, so no
   * membership change may be in progress, and no older removed member may still get the log.
   */
  async #upgrade(deadline: number, signal?: AbortSignal): Promise<MemberChanged> {
    const { calls, env, replica } = this.#options;
    for (;;) {
      signal?.throwIfAborted();
      if (this.#closed !== null) throw this.#closed;
      await this.#confirm(deadline, signal);
      if (replica.softState.role !== 'leader') throw notLeading();
      if (this.#isSettled && !this.#hasOlderRemovedPeer) break;
      if (env.now() >= deadline) throw refused('changePending');
      await this.#pause('before', signal);
    }
    const current = replica.machine.featureLevel;
    const level = planUpgrade(current, this.#support);
    if (level === current) return { ...NOBODY, changed: false, featureLevel: current };
    const timeoutMs = Math.max(0, deadline - env.now());
    await calls.propose({ type: 'upgrade', level }, { timeoutMs, ...(signal !== undefined && { signal }) });
    return { ...NOBODY, changed: true, featureLevel: replica.machine.featureLevel };
  }

  /** A removed member may get the log until its link ends, which takes some seconds at most. */
  get #hasOlderRemovedPeer(): boolean {
    const newest = Math.max(...this.#support.map(({ featureLevel }) => featureLevel ?? 0));
    return this.state.map.removed.some(({ id }) => (this.#options.supportedLevel(id) ?? newest) < newest);
  }

  get #support(): MemberSupport[] {
    const { members } = this.state.map;
    return members.flatMap(({ id, name, removeAtMs }) => {
      const featureLevel = this.#options.supportedLevel(id);
      // If a learner that is gone returns with older software, its handshake is refused.
      return featureLevel === null && removeAtMs !== undefined ? [] : { name, featureLevel };
    });
  }

  async #change(operation: MemberChange, deadline: number, signal?: AbortSignal): Promise<MemberChanged> {
    const { env, replica } = this.#options;
    let why: KvorumError | null = null;
    let isConfirmed = false;
    const rollCall = this.rollCall();
    for (;;) {
      signal?.throwIfAborted();
      if (this.#closed !== null) throw this.#closed;
      if (replica.softState.role !== 'leader') throw notLeading();
      // Before that, the configuration in force may not be committed, and nothing can be proposed
      // anyway.
      if (replica.leaderTerm !== null) {
        const plan = this.#planned(operation, rollCall);
        const result = plan.type === 'change' ? replica.proposeConfig(plan.change) : NOTHING_PROPOSED;
        if (result.status === 'accepted') {
          await this.#applied(result.index, result.term, deadline);
          return this.#answer(plan, true);
        }
        if (result.status === 'notLeader') throw notLeading();
        if (result.status === 'refused') why = refused(result.reason);
        else if (plan.type === 'wait') why = notCaughtUp(plan.member.name);
        else if (!this.#isSettled) why = refused('changePending');
        else if (plan.type === 'delayed') why = plan.error;
        else if (!isConfirmed) {
          // Another node may lead since, and may have changed the members that this plan is based
          // on.
          await this.#confirm(deadline, signal);
          isConfirmed = true;
          continue;
        } else if (plan.type === 'refused') throw plan.error;
        else return this.#answer(plan, false);
      }
      if (env.now() >= deadline) throw why ?? notLeading();
      await this.#pause('before', signal);
      isConfirmed = false;
    }
  }

  /**
   * True if the configuration in force is committed and not joint. An answer must not rely on an
   * entry that can still be truncated.
   */
  get #isSettled(): boolean {
    const { configuration, configurationCommitted } = this.#options.replica.core.status();
    return configurationCommitted && configuration.votersOutgoing.length === 0;
  }

  /**
   * Resolves when this node is known to have led after the call, and has applied what was committed
   * by then.
   */
  #confirm(deadline: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const aborted = (): void => reject(signal?.reason instanceof Error ? signal.reason : new Error('aborted'));
      signal?.addEventListener('abort', aborted, { once: true });
      this.#options.replica.read({
        deadline,
        done: (error) => {
          signal?.removeEventListener('abort', aborted);
          if (error === null) resolve();
          else if (error.code === 'ERR_TIMEOUT') reject(notLeading());
          else reject(error);
        },
      });
    });
  }

  /** Returns the plan, or the reason why there is none, as far as this node knows. */
  #planned(operation: MemberChange, rollCall: RollCall): Plan | Refused | Delayed {
    try {
      const plan = this.#plan(operation);
      if (plan.type !== 'change') return plan;
      if (!this.#isSettled) return { type: 'delayed', member: null, error: refused('changePending') };
      const shortfall = rollCall.check(plan.change);
      if (shortfall === null) return plan;
      return { type: shortfall.isFinal ? 'refused' : 'delayed', member: null, error: shortfall.error };
    } catch (error) {
      if (KvorumError.is(error)) return { type: 'refused', member: null, error };
      throw error;
    }
  }

  #plan(operation: MemberChange): Plan {
    const caughtUp = (id: NodeId): boolean => this.caughtUp(id);
    const { state } = this;
    switch (operation.type) {
      case 'add':
        return planAddOver(state, operation.member, this.#options.memberFacts());
      case 'promote':
        return planPromote(state, operation.member, caughtUp);
      case 'demote':
        return planDemote(state, operation.member);
      case 'remove':
        return planRemove(state, operation.member);
      case 'replace':
        return planReplace(state, operation.member, operation.by, caughtUp);
    }
  }

  #answer({ member }: Plan | Refused | Delayed, changed: boolean): MemberChanged {
    if (member === null) return { ...NOBODY, changed };
    const { configuration } = this.#options.replica.core.status();
    return { id: member.id, name: member.name, role: roleOf(configuration, member.id), changed };
  }

  /**
   * Resolves when the change is complete: its entry is committed, and the resulting configuration
   * is no longer joint.
   */
  async #applied(index: number, term: number, deadline: number): Promise<void> {
    const { env, replica } = this.#options;
    for (;;) {
      const { machine } = replica;
      if (machine.appliedIndex >= index) {
        const found = replica.termAt(index);
        if (found === undefined) throw unanswered();
        // Another leader has replaced the entry: the change was not made and can be requested
        // again.
        if (found !== term) throw new KvorumError('ERR_NO_LEADER', 'the leader changed, the change was dropped');
        if ((machine.configuration?.votersOutgoing.length ?? 0) === 0) return;
      }
      if (env.now() >= deadline) throw unanswered();
      await this.#pause('after');
    }
  }

  #pause(stage: 'before' | 'after', signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const end = (): void => {
        cancel();
        this.#waiting.delete(stop);
        signal?.removeEventListener('abort', aborted);
      };
      const cancel = this.#options.env.after(POLL_INTERVAL_MS, () => {
        end();
        resolve();
      });
      const stop = (error: KvorumError): void => {
        end();
        reject(error);
      };
      const aborted = (): void => {
        end();
        reject(signal?.reason instanceof Error ? signal.reason : new Error('aborted'));
      };
      this.#waiting.set(stop, stage);
      signal?.addEventListener('abort', aborted, { once: true });
    });
  }

  #forward(
    leader: NodeId,
    operation: MemberOperation,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<MemberChanged> {
    const { bootEpoch, env, send } = this.#options;
    return new Promise((resolve, reject) => {
      const request = this.#nextRequest++;
      // The leader reports in time that the change failed. Only a leader that is gone does not
      // answer.
      const cancel = env.after(timeoutMs + ANSWER_GRACE_MS, () => finish(unanswered(), null));
      const finish = (error: KvorumError | null, result: MemberChanged | null): void => {
        if (!this.#forwarded.delete(request)) return;
        cancel();
        signal?.removeEventListener('abort', aborted);
        if (error !== null) reject(error);
        else if (result === null) reject(unanswered());
        else resolve(result);
      };
      // The change may still be made; only the wait ends.
      const aborted = (): void => {
        reject(signal?.reason instanceof Error ? signal.reason : new Error('aborted'));
        finish(unanswered(), null);
      };
      signal?.addEventListener('abort', aborted, { once: true });
      this.#forwarded.set(request, { to: leader, answer: finish });
      const frame = encodeMemberCall({ bootEpoch, request, timeoutMs, operation });
      if (!send(leader, 'client', frame)) {
        finish(new KvorumError('ERR_NO_LEADER', 'the leader cannot be reached'), null);
      }
    });
  }
}

/** Result of a plan for a change that the leader cannot make. */
interface Refused {
  readonly type: 'refused';
  readonly member: null;
  readonly error: KvorumError;
}

/** Result of a plan that must wait. The call rejects with `error` if its time ends first. */
interface Delayed extends Omit<Refused, 'type'> {
  readonly type: 'delayed';
}

/** Answer that concerns no member. */
const NOBODY = { id: '', name: '', role: 'learner' } as const;

type MemberChange = Exclude<MemberOperation, { type: 'upgrade' }>;

const NOTHING_PROPOSED: ProposeConfigResult = { status: 'unchanged' };

const ANSWER_GRACE_MS = 1000;

function notLeading(): KvorumError {
  return new KvorumError('ERR_NO_LEADER', 'the node asked does not lead');
}

function notCaughtUp(name: string): KvorumError {
  return new KvorumError('ERR_NOT_CAUGHT_UP', `${name} has not caught up with the leader in time: nothing was changed`);
}

function unanswered(): KvorumError {
  return new KvorumError(
    'ERR_TIMEOUT',
    'the membership change did not finish in time and may still take effect; check the member list or retry',
    {
      outcome: 'unknown',
    },
  );
}

function refused(reason: ConfigRefusal): KvorumError {
  switch (reason) {
    case 'noVoters':
      return new KvorumError('ERR_LAST_VOTER', 'cannot remove the last voter');
    case 'unknownMember':
    case 'duplicateMember':
      return new KvorumError('ERR_INVARIANT', `a planned membership change was refused: ${reason}`);
    case 'uncommittedBytes':
      return new KvorumError('ERR_OVERLOADED', 'too many bytes are waiting to be committed');
    case 'transferring':
    case 'changePending':
    case 'termNotCommitted':
      return new KvorumError(
        'ERR_MEMBERSHIP_BUSY',
        'another membership change or leadership transfer did not finish in time; nothing was changed',
      );
  }
}

function errorOf(error: unknown): KvorumError {
  if (KvorumError.is(error)) return error;
  return new KvorumError('ERR_INTERNAL', messageOf(error), {
    outcome: 'unknown',
    cause: error,
  });
}
