/**
 * Moves proposals from the queue to a log. The leader appends them in batches, any other node
 * forwards them to the leader. Also answers the frames of nodes that forward proposals here.
 */
import type { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { Cost } from '../../kv/cost.ts';
import { checkedCommand, stampTime } from '../../machine/command.ts';
import type { CommandResult, Effect, Operation } from '../../machine/types.ts';
import { GROUP, type NodeId, type RaftCore, type SoftState } from '../../raft/types.ts';
import type { Channel } from '../../transport/types.ts';
import { parseTraceparent, startRemoteChild } from '../../base/remote-parent.ts';
import { endWithError, traceparentOf, type Span, type Tracer } from '../../base/tracing.ts';
import type { Environment } from '../platform/env.ts';
import { BatchGate } from './batch-gate.ts';
import {
  encodePlaces,
  encodePropose,
  type Answer,
  type Place,
  type ProposeFrame,
  type ResultFrame,
} from './forwarding.ts';
import type { Applier } from './pacing/applier.ts';
import { ForwardedAnswers } from './pacing/forwarded-answers.ts';
import { isLongCommand, ProposalWindow } from './pacing/proposal-window.ts';
import { noLeader, type Proposal, type Proposals } from './proposals.ts';
import type { StateClock } from './state-clock.ts';

/** Limits of one append: proposals, and their bytes. */
const MAX_BATCH_COUNT = 4096;
const MAX_BATCH_BYTES = 4 * 1024 * 1024;
/** Pause before a node that answered "not the leader" is asked again. */
const FORWARD_PAUSE_MS = 20;
/** Longest wait of a forwarded proposal on this node, whatever the asking node allows. */
const MAX_FORWARD_WAIT_MS = 60_000;
const RETRY: Answer = { error: null, result: null, retry: true };
/**
 * A disk that takes this long for a write counts as a distance. Notes and probes write to the log
 * too, and a batch that misses their write would wait for a further one.
 */
const SLOW_DISK_MS = 100;
/** Below this round trip, a follower's own commit saves less time than its frames cost. */
const MIN_PAIR_ROUND_TRIP_MS = 1;

export interface ProposalPipelineOptions {
  readonly env: Environment;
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
   * The disk is slower than the state machine: only priority entries for now. Other callers wait in
   * a bounded queue.
   */
  readonly congested: () => boolean;
  /** Returns the duration of a recent synced write. */
  readonly syncMs: () => number;
  readonly applier: Pick<Applier, 'isBehind' | 'takesPriority'>;
  readonly budget: Budget;
  readonly costOf: (operation: Operation) => Cost;
  /** Returns the error for a command that this leader could not apply; null for any other. */
  readonly refusalOf?: (command: Uint8Array) => KvorumError | null;
  /** Asks the loop for a turn. */
  readonly wake: () => void;
}

export class ProposalPipeline {
  readonly #options: ProposalPipelineOptions;
  readonly #gate = new BatchGate();
  /** Cancels the timer of the gate's wait; null if none is set. */
  #cancelWait: (() => void) | null = null;
  #pausedForwardTo: { leader: NodeId; until: number } | null = null;
  /** Batches that this leader has appended and not applied, oldest first. */
  #unapplied: { readonly lastIndex: number; readonly window: ProposalWindow }[] = [];
  /** Queued proposals wait because of the load, and not for a leader or a quorum. */
  #isHoldingBack = false;
  /** Callers that the entries since the last `applied` have put into the queue of a lock. */
  #queuedWaiters = 0;
  /** Requests of other nodes of which some commands are answered, and others are not. */
  readonly #partlyAnswered = new Set<ForwardedAnswers>();

  constructor(options: ProposalPipelineOptions) {
    this.#options = options;
  }

  submit(now: number, { role, leader }: SoftState): void {
    if (this.#options.proposals.queued === 0 || leader === null) this.#isHoldingBack = false;
    else if (role === 'leader') this.#append(now);
    else this.#forward(leader, now);
  }

  #append(now: number): void {
    const { applier, core, proposals, congested, clock } = this.#options;
    const syncMs = this.#options.syncMs();
    const roundTripMs = Math.max(core.roundTripMs(), syncMs < SLOW_DISK_MS ? 0 : syncMs);
    const delayMs = this.#gate.delay(proposals.queued, proposals.queuedBytes, now, roundTripMs);
    // The gate waits until the last batch is applied. If that takes long, renewals go ahead: once a
    // renewal is in the log, no later expiry can end its lease.
    if (delayMs > 0 && !applier.isBehind) {
      if (delayMs !== Infinity) this.#startWait(delayMs);
      return;
    }
    this.#stopWait();
    const window = new ProposalWindow();
    for (const batch of this.#unapplied) window.addAll(batch.window);
    const takesOthers = delayMs === 0 && !window.hasLong && !congested();
    const admits = window.admitter({ takesPriority: applier.takesPriority, takesOthers, hasRoom: this.#hasRoom });
    const taken = proposals.take(MAX_BATCH_COUNT, MAX_BATCH_BYTES, admits).filter(this.#isApplicable);
    this.#isHoldingBack = proposals.queued > 0;
    if (taken.length === 0) return;
    // The other callers of the batch need not wait for a long entry.
    if (window.hasLong) taken.sort((a, b) => Number(isLongCommand(a)) - Number(isLongCommand(b)));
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
        this.#appended(taken, result.firstIndex, result.term, now);
        return;
      case 'notLeader':
        proposals.putBack(taken);
        return;
      case 'refused':
        // Proposals wait for the next leader during a transfer, else for fewer uncommitted bytes.
        this.#isHoldingBack = result.reason !== 'transferring';
        proposals.putBack(taken);
    }
  }

  #appended(batch: readonly Proposal[], firstIndex: number, term: number, now: number): void {
    const lastIndex = firstIndex + batch.length - 1;
    const window = new ProposalWindow();
    for (const proposal of batch) window.add(proposal);
    this.#unapplied.push({ lastIndex, window });
    this.#gate.appended(lastIndex, batch.length, now, this.#sendPlaces(batch, firstIndex, term));
  }

  /** Tells followers where their commands are, if they can commit them. Returns true if any can. */
  #sendPlaces(batch: readonly Proposal[], firstIndex: number, term: number): boolean {
    const { core, send } = this.#options;
    let requests: Map<ProposeFrame, { readonly from: NodeId; readonly places: Place[] }> | undefined;
    for (let at = 0; at < batch.length; at++) {
      const { origin } = batch[at]!;
      if (origin === undefined || !core.awaitAt(origin.from, firstIndex + at)) continue;
      requests ??= new Map();
      if (!requests.has(origin.frame)) requests.set(origin.frame, { from: origin.from, places: [] });
      requests.get(origin.frame)!.places.push([origin.position, firstIndex + at]);
    }
    for (const [{ bootEpoch, request }, { from, places }] of requests ?? []) {
      send(from, 'client', encodePlaces({ bootEpoch, request, term, places }));
    }
    return requests !== undefined;
  }

  /** The leader has everything up to `index` on its disk. */
  stored(index: number): void {
    this.#gate.stored(index, this.#options.proposals.queued);
  }

  /** Ends a proposal that is refused. */
  readonly #isApplicable = (proposal: Proposal): boolean => {
    const refusal = this.#options.refusalOf?.(proposal.data) ?? null;
    if (refusal !== null) proposal.done(refusal, null);
    return refusal === null;
  };

  /** Queued proposals must not wait for the memory that they take themselves. */
  readonly #hasRoom = (): boolean => {
    const { budget, proposals } = this.#options;
    return budget.usedBytes - proposals.queuedBytes < budget.capacity;
  };

  /** Returns the error of a proposal whose deadline has passed in the queue. */
  readonly unsent = (): KvorumError => (this.#isHoldingBack ? this.#options.budget.late() : noLeader());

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
    const { bootEpoch, id, proposals, send, tracer } = this.#options;
    const paused = this.#pausedForwardTo;
    if (leader === id || (paused !== null && paused.leader === leader && paused.until > now)) return;
    const admits = proposals
      .forwardedWindow(leader)
      .admitter({ takesPriority: true, takesOthers: true, hasRoom: this.#hasRoom });
    while (proposals.queued > 0) {
      const taken = proposals.take(MAX_BATCH_COUNT, MAX_BATCH_BYTES, admits);
      this.#isHoldingBack = taken.length === 0;
      if (this.#isHoldingBack) return;
      const latest = taken.reduce((max, proposal) => Math.max(max, proposal.deadline), now);
      const request = proposals.forward(leader, taken);
      const commands = taken.map((proposal) => proposal.data);
      const traces = tracer === null ? [] : tracesOf(taken, leader);
      const frame = { bootEpoch, request, timeoutMs: latest - now, commands, traces };
      if (!send(leader, 'client', encodePropose(frame))) {
        proposals.notForwarded(request);
        return;
      }
    }
  }

  /** Takes the result of an entry that the leader has applied. */
  entryApplied(result: CommandResult | null): void {
    if (result !== null && 'waitId' in result && result.token === null) this.#queuedWaiters++;
  }

  /** The leader has applied everything up to `index`, which makes room for the next batch. */
  applied(index: number, effects: readonly Effect[], now: number): void {
    const { core, proposals } = this.#options;
    let granted = 0;
    for (const each of effects) if (each.type === 'lock' && each.effect.type === 'granted') granted++;
    // The waiter may be at a follower, which learns of the grant with the commit index.
    if (granted > 0) core.announceCommit();
    this.#gate.applied(index, proposals.queued, { queued: this.#queuedWaiters, granted }, now);
    this.#queuedWaiters = 0;
    while ((this.#unapplied[0]?.lastIndex ?? Infinity) <= index) this.#unapplied.shift();
  }

  /** Sends the answers that this turn has given to other nodes. A renewal waits for no other. */
  sendAnswers(): void {
    for (const answers of this.#partlyAnswered) answers.send();
    this.#partlyAnswered.clear();
  }

  roleChanged({ role, leader }: SoftState, formerLeader: NodeId | null): void {
    if (role !== 'leader') {
      this.#gate.reset();
      this.#unapplied = [];
      this.#queuedWaiters = 0;
      this.#stopWait();
      // Their nodes reach the next leader sooner, and know whether the callers still wait.
      this.#options.proposals.handBack();
    }
    if (leader !== formerLeader) this.#pausedForwardTo = null;
  }

  /** Takes proposals that another node forwards. `leads`: this node is the leader. */
  proposeFrame(from: NodeId, frame: ProposeFrame, leads: boolean): void {
    const { core, costOf, env, proposals, send } = this.#options;
    const { commands } = frame;
    const answers = new ForwardedAnswers(frame, (parts) => send(from, 'client', parts));
    const answer: ForwardedAnswers['add'] = (position, given) => {
      answers.add(position, given);
      if (answers.isComplete) answers.send();
      else this.#partlyAnswered.add(answers);
    };
    const deadline = env.now() + Math.min(frame.timeoutMs, MAX_FORWARD_WAIT_MS);
    const traces = new Map(frame.traces);
    const sendsPlaces = leads && core.roundTripMs() >= MIN_PAIR_ROUND_TRIP_MS;
    commands.forEach((data, position) => {
      if (!leads) return answer(position, RETRY);
      // A command that cannot be applied would stop every replica, so it must never enter the log.
      const command = checkedCommand(data, GROUP);
      if (command instanceof KvorumError) return answer(position, { error: command, result: null, retry: false });
      const span = this.#spanOf(traces.get(position));
      const done: Proposal['done'] = (error, result) => {
        if (span !== undefined) endCommit(span, error);
        answer(position, { error, result, retry: false });
      };
      const handBack = (): void => {
        span?.end();
        answer(position, RETRY);
      };
      const origin = sendsPlaces ? { from, frame, position } : undefined;
      proposals.add({ data, cost: costOf(command.operation), deadline, handBack, origin, span, done });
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
