/**
 * Moves proposals from the queue to a log. The leader appends them in batches, any other node
 * forwards them to the leader. Also answers the frames of nodes that forward proposals here.
 */
import { KvorumError } from '../../errors.ts';
import { faultOfCommand, stampTime } from '../../machine/command.ts';
import type { CommandResult, Effect } from '../../machine/types.ts';
import type { GroupId, NodeId, RaftCore, SoftState } from '../../raft/types.ts';
import type { Channel } from '../../transport/types.ts';
import {
  endWithError,
  parseTraceparent,
  startRemoteChild,
  traceparentOf,
  type Span,
  type Tracer,
} from '../../tracing.ts';
import type { Environment } from '../platform/env.ts';
import { BatchGate, type Waiters } from './batch-gate.ts';
import { encodeAnswers, encodePropose, type Answer, type ProposeFrame, type ResultFrame } from './forwarding.ts';
import { outcomeUnknown, type Proposal, type Proposals } from './proposals.ts';
import type { StateClock } from './state-clock.ts';

/** Limits of one append: proposals, and their bytes. */
const MAX_BATCH_COUNT = 4096;
const MAX_BATCH_BYTES = 4 * 1024 * 1024;
/** Pause before a node that answered "not the leader" is asked again. */
const FORWARD_PAUSE_MS = 20;
/** Longest wait of a forwarded proposal on this node, whatever the asking node allows. */
const MAX_FORWARD_WAIT_MS = 60_000;

export interface ProposalPipelineOptions {
  readonly env: Environment;
  readonly group: GroupId;
  readonly id: NodeId;
  readonly bootEpoch: number;
  readonly core: RaftCore;
  readonly proposals: Proposals;
  /** Clock for the time stamps of entries. */
  readonly clock: StateClock;
  /** Null: nothing is traced. */
  readonly tracer: Tracer | null;
  readonly send: (to: NodeId, channel: Channel, parts: readonly Uint8Array[]) => boolean;
  /**
   * The disk is slower than the state machine: no new entries for now. Callers wait in a bounded
   * queue.
   */
  readonly congested: () => boolean;
  /** Asks the loop for a turn. */
  readonly wake: () => void;
}

export class ProposalPipeline {
  readonly #options: ProposalPipelineOptions;
  readonly #gate = new BatchGate();
  /** Cancels the timer of the gate's wait; null if none is set. */
  #cancelWait: (() => void) | null = null;
  #pausedForwardTo: { leader: NodeId; until: number } | null = null;

  constructor(options: ProposalPipelineOptions) {
    this.#options = options;
  }

  submit(now: number, { role, leader }: SoftState): void {
    if (this.#options.proposals.queued === 0) return;
    if (role === 'leader') this.#append(now);
    else if (leader !== null) this.#forward(leader, now);
  }

  #append(now: number): void {
    const { core, proposals, congested, clock } = this.#options;
    if (congested()) return;
    const delayMs = this.#gate.delay(proposals.queued, proposals.queuedBytes, now);
    if (delayMs > 0) {
      if (delayMs !== Infinity) this.#startWait(delayMs);
      return;
    }
    this.#stopWait();
    const taken = proposals.take(MAX_BATCH_COUNT, MAX_BATCH_BYTES);
    const time = clock.now();
    const data: Uint8Array[] = [];
    for (const proposal of taken) {
      stampTime(proposal.data, time);
      data.push(proposal.data);
    }
    const result = core.propose(data);
    switch (result.status) {
      case 'accepted':
        proposals.appended(taken, result.firstIndex, result.term);
        this.#gate.appended(result.firstIndex + taken.length - 1, taken.length, now);
        return;
      case 'notLeader':
        proposals.putBack(taken);
        return;
      case 'refused':
        // During a transfer of leadership proposals wait for the next leader. Too many uncommitted
        // bytes are reported at once.
        if (result.reason === 'transferring') proposals.putBack(taken);
        else {
          const overloaded = new KvorumError('ERR_OVERLOADED', 'too many bytes are waiting to be committed');
          for (const proposal of taken) proposal.done(overloaded, null);
        }
    }
  }

  #startWait(delayMs: number): void {
    const { env, wake } = this.#options;
    this.#cancelWait ??= env.after(Math.ceil(delayMs), () => {
      this.#cancelWait = null;
      this.#gate.endWait();
      wake();
    });
  }

  #stopWait(): void {
    this.#cancelWait?.();
    this.#cancelWait = null;
  }

  #forward(leader: NodeId, now: number): void {
    const { bootEpoch, group, id, proposals, send, tracer } = this.#options;
    const paused = this.#pausedForwardTo;
    if (leader === id || (paused !== null && paused.leader === leader && paused.until > now)) return;
    while (proposals.queued > 0) {
      const taken = proposals.take(MAX_BATCH_COUNT, MAX_BATCH_BYTES);
      const latest = taken.reduce((max, proposal) => Math.max(max, proposal.deadline), now);
      const request = proposals.forward(leader, taken);
      const commands = taken.map((proposal) => proposal.data);
      const traces = tracer === null ? [] : tracesOf(taken, leader);
      const frame = { group, bootEpoch, request, timeoutMs: latest - now, commands, traces };
      if (!send(leader, 'client', encodePropose(frame))) {
        proposals.notForwarded(request);
        return;
      }
    }
  }

  /** The leader has applied everything up to `index`, which makes room for the next batch. */
  applied(index: number, results: readonly (CommandResult | null)[], effects: readonly Effect[], now: number): void {
    const { core, proposals } = this.#options;
    const waiters = waitersOf(results, effects);
    // The waiter may be at a follower, which learns of the grant with the commit index.
    if (waiters.granted > 0) core.announceCommit();
    this.#gate.applied(index, proposals.queued, waiters, now);
  }

  roleChanged({ role }: SoftState, leaderChanged: boolean): void {
    if (role !== 'leader') {
      this.#gate.reset();
      this.#stopWait();
    }
    if (leaderChanged) this.#pausedForwardTo = null;
  }

  /** Takes proposals that another node forwards. `leads`: this node is the leader. */
  proposeFrame(from: NodeId, frame: ProposeFrame, leads: boolean): void {
    const { env, proposals, send } = this.#options;
    const { commands, group, bootEpoch, request } = frame;
    const answers: (Answer | null)[] = commands.map(() => null);
    let open = commands.length;
    const answer = (position: number, given: Answer): void => {
      answers[position] = given;
      open--;
      if (open > 0) return;
      // If these answers are lost, the asking node learns that the link is closed.
      for (const { first, count, parts } of encodeAnswers({
        group,
        bootEpoch,
        request,
        first: 0,
        answers: answers as Answer[],
      })) {
        if (send(from, 'client', parts)) continue;
        // The answer exceeds the queue of the link. So the asking node is told at once that the
        // outcome is unknown.
        const error = outcomeUnknown('the answer is too large for the link to the node that was asked');
        const instead = Array.from({ length: count }, (): Answer => ({ error, result: null, retry: false }));
        for (const small of encodeAnswers({ group, bootEpoch, request, first, answers: instead })) {
          send(from, 'client', small.parts);
        }
      }
    };
    const deadline = env.now() + Math.min(frame.timeoutMs, MAX_FORWARD_WAIT_MS);
    const traces = new Map(frame.traces);
    commands.forEach((data, position) => {
      // A command that cannot be applied would stop every replica, so it must never enter the log.
      const refused = leads ? faultOfCommand(data, this.#options.group) : null;
      if (!leads || refused !== null) return answer(position, { error: refused, result: null, retry: !leads });
      const span = this.#spanOf(traces.get(position));
      const done: Proposal['done'] = (error, result) => {
        if (span !== undefined) endCommit(span, error);
        answer(position, { error, result, retry: false });
      };
      proposals.add({ data, deadline, span, done });
    });
  }

  /** Starts the span of a forwarded command whose caller is traced. */
  #spanOf(traceparent: string | undefined): Span | undefined {
    const { tracer } = this.#options;
    if (tracer === null || traceparent === undefined) return undefined;
    const parent = parseTraceparent(traceparent);
    return parent === null ? undefined : startRemoteChild(tracer, 'kvorum commit', parent);
  }

  resultFrame(from: NodeId, frame: ResultFrame): void {
    const { bootEpoch, env, proposals } = this.#options;
    if (frame.bootEpoch !== bootEpoch) return;
    if (frame.answers.some((answer) => answer.retry)) {
      this.#pausedForwardTo = { leader: from, until: env.now() + FORWARD_PAUSE_MS };
    }
    proposals.answered(from, frame.request, frame.first, frame.answers);
  }
}

function waitersOf(results: readonly (CommandResult | null)[], effects: readonly Effect[]): Waiters {
  let queued = 0;
  let granted = 0;
  for (const result of results) if (result !== null && 'waitId' in result && result.token === null) queued++;
  for (const each of effects) if (each.type === 'lock' && each.effect.type === 'granted') granted++;
  return { queued, granted };
}

function tracesOf(proposals: readonly Proposal[], leader: NodeId): (readonly [number, string])[] {
  return proposals.flatMap(({ span }, at) => {
    if (span === undefined) return [];
    span.addEvent('kvorum.forwarded', { leader });
    return [[at, traceparentOf(span)] as const];
  });
}

function endCommit(span: Span, error: KvorumError | null): void {
  if (error !== null) return endWithError(span, error);
  span.addEvent('kvorum.committed');
  span.end();
}
