/**
 * Proposals on this node, from the call to its answer: queued until a leader is known,
 * appended or forwarded, and answered when the entry is applied. Every queue is bounded. Every
 * proposal ends exactly once, with its result or with an error that has the true `outcome`.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import { isKeepAlive, isUpgrade } from '../../machine/command.ts';
import type { CommandResult } from '../../machine/types.ts';
import type { Span } from '../../base/tracing.ts';
import { TransientMap } from '../../base/transient-map.ts';
import type { PlacesFrame, ProposeFrame } from './forwarding.ts';
import { isPriorityCommand, ProposalWindow, type CostedCommand } from './pacing/proposal-window.ts';

export interface Proposal extends CostedCommand {
  /** Encoded command, without its time stamp. */
  readonly data: Uint8Array;
  /** By the environment's monotonic clock. */
  readonly deadline: number;
  /** A second copy of the command does no harm, so its caller may send it to the next leader. */
  readonly isRepeatable?: boolean | undefined;
  /** If this returns true, the proposal does not leave the queue, and ends as at its deadline. */
  readonly isAbandoned?: (() => boolean) | undefined;
  /** Returns a forwarded proposal without an effect to its node. It is called instead of `done`. */
  readonly handBack?: (() => void) | undefined;
  /** Set if the node that has forwarded the proposal should learn the index of its entry. */
  readonly origin?: Origin | undefined;
  /** Span of the call, if it is traced: gets an event for each wait that ends. */
  readonly span?: Span | undefined;
  /** Called exactly once. */
  readonly done: (error: KvorumError | null, result: CommandResult | null) => void;
}

export interface Origin {
  readonly from: NodeId;
  readonly frame: ProposeFrame;
  readonly position: number;
}

interface Waiter {
  readonly term: number;
  readonly proposal: Proposal;
}

interface Forwarded {
  readonly to: NodeId;
  readonly proposals: readonly Proposal[];
  /** Which of `proposals` still wait: a sweep ends those past their deadline. */
  readonly open: boolean[];
  openCount: number;
  /** Indexes of the entries that the leader has reported, by position. */
  indexes?: number[];
}

interface Placed {
  readonly request: number;
  readonly position: number;
  readonly term: number;
}

export interface ProposalLimits {
  /** Proposals in the queue or without an answer. */
  readonly maxPending: number;
  /** Bytes of proposals in the queue. */
  readonly maxQueuedBytes: number;
}

export function noLeader(): KvorumError {
  return new KvorumError('ERR_NO_LEADER', 'no leader was known in time, nothing was written');
}

/** Ends a proposal whose entry will never be committed. Another node may propose its own again. */
function drop({ handBack, done }: Proposal): void {
  if (handBack !== undefined) handBack();
  else done(new KvorumError('ERR_NO_LEADER', 'the leader changed, the write was dropped'), null);
}

export function outcomeUnknown(why: string, details = {}): KvorumError {
  return new KvorumError('ERR_TIMEOUT', `${why}; the write may take effect or not`, { outcome: 'unknown', details });
}

export class Proposals {
  readonly #limits: ProposalLimits;
  #queue: Proposal[] = [];
  #queuedBytes = 0;
  /** Proposals that this node has appended, by log index. */
  readonly #waiting = new TransientMap<number, Waiter>();
  readonly #forwarded = new TransientMap<number, Forwarded>();
  #forwardedCount = 0;
  /** Forwarded proposals by log index. The leader answers them too, and the first answer counts. */
  readonly #placed = new TransientMap<number, Placed>();
  /** Term of the last applied entry. */
  #appliedTerm = 0;
  #nextRequest = 1;
  #firstDeadline = Infinity;

  constructor(limits: ProposalLimits) {
    this.#limits = limits;
  }

  get queued(): number {
    return this.#queue.length;
  }

  get queuedBytes(): number {
    return this.#queuedBytes;
  }

  /** Number of proposals without an answer. */
  get pending(): number {
    return this.#queue.length + this.#waiting.size + this.#forwardedCount;
  }

  /** No pending proposal has an earlier deadline. */
  get firstDeadline(): number {
    return this.#firstDeadline;
  }

  /**
   * Queues a proposal, or ends it at once with ERR_OVERLOADED. Renewals of leases have twice the
   * room: an overload must not end the locks and shards of clients that are alive, whose return
   * would add to it. Other priority commands have half of that reserve, so they cannot use it up.
   * An upgrade is a single command of an operator, and would never find room under steady load.
   */
  add(proposal: Proposal): void {
    const factor = isKeepAlive(proposal.data) || isUpgrade(proposal.data) ? 2 : isPriorityCommand(proposal) ? 1.5 : 1;
    if (
      this.pending >= factor * this.#limits.maxPending ||
      (this.#queue.length > 0 && this.#queuedBytes + proposal.data.length > factor * this.#limits.maxQueuedBytes)
    ) {
      proposal.done(new KvorumError('ERR_OVERLOADED', 'too many writes are waiting on this node'), null);
      return;
    }
    this.#firstDeadline = Math.min(proposal.deadline, this.pending === 0 ? Infinity : this.#firstDeadline);
    this.#queue.push(proposal);
    this.#queuedBytes += proposal.data.length;
  }

  /**
   * Takes up to `maxCount` proposals and about `maxBytes` from the queue, oldest first. Proposals
   * that `admits` refuses stay in the queue.
   */
  take(maxCount: number, maxBytes: number, admits: (proposal: Proposal) => boolean = () => true): Proposal[] {
    const taken: Proposal[] = [];
    const left: Proposal[] = [];
    let bytes = 0;
    let isFull = false;
    for (const proposal of this.#queue) {
      const { length } = proposal.data;
      isFull ||= taken.length === maxCount || (taken.length > 0 && bytes + length > maxBytes);
      if (isFull || proposal.isAbandoned?.() === true || !admits(proposal)) left.push(proposal);
      else {
        taken.push(proposal);
        bytes += length;
      }
    }
    this.#queue = left;
    this.#queuedBytes -= bytes;
    return taken;
  }

  /** Returns proposals to the head of the queue: they were neither appended nor forwarded. */
  putBack(proposals: readonly Proposal[]): void {
    if (proposals.length === 0) return;
    this.#queue = [...proposals, ...this.#queue];
    for (const proposal of proposals) this.#queuedBytes += proposal.data.length;
  }

  /** Returns the queued proposals of other nodes to these nodes: this node no longer leads. */
  handBack(): void {
    const queue = this.#queue;
    this.#queue = queue.filter(({ handBack }) => handBack === undefined);
    for (const { data, handBack } of queue) {
      if (handBack === undefined) continue;
      this.#queuedBytes -= data.length;
      handBack();
    }
  }

  /** This node has appended the proposals as leader of `term`, from `firstIndex` on. */
  appended(proposals: readonly Proposal[], firstIndex: number, term: number): void {
    for (let i = 0; i < proposals.length; i++) {
      const index = firstIndex + i;
      const older = this.#waiting.get(index);
      const proposal = proposals[i] as Proposal;
      this.#waiting.set(index, { term, proposal });
      proposal.span?.addEvent('kvorum.appended', { index, term });
      // The older proposal was truncated from this log. Another node may still have its entry and
      // lead later (Raft, figure 8).
      older?.proposal.done(outcomeUnknown('the entry was replaced in the log of this node'), null);
    }
  }

  get hasForwarded(): boolean {
    return this.#forwardedCount > 0;
  }

  get hasWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** The entry at `index` was applied on this node. `result`: an error if it was dropped. */
  applied(index: number, term: number, result: CommandResult | KvorumError | null): void {
    if (term > this.#appliedTerm) {
      this.#appliedTerm = term;
      this.#dropBefore(index, term);
    }
    const waiter = this.#waiting.get(index);
    if (waiter === undefined) return;
    this.#waiting.delete(index);
    // The term can be older than that of the waiter: a later leader may bring back an entry that
    // this node never had (Raft, figure 8).
    if (waiter.term !== term) drop(waiter.proposal);
    else if (result instanceof KvorumError) waiter.proposal.done(result, null);
    else waiter.proposal.done(null, result);
  }

  /** Number of forwarded proposals whose entries are known. */
  get placedCount(): number {
    return this.#placed.size;
  }

  /** Takes the indexes of forwarded proposals. They are forgotten together with their request. */
  placed(from: NodeId, { request, term, places }: PlacesFrame): void {
    const forwarded = this.#forwarded.get(request);
    if (forwarded?.to !== from) return;
    const indexes = (forwarded.indexes ??= []);
    for (const [position, index] of places) {
      if (forwarded.open[position] !== true || indexes[position] !== undefined) continue;
      indexes[position] = index;
      this.#placed.set(index, { request, position, term });
    }
  }

  /** Answers the forwarded proposal of an entry that this node has applied, if there is one. */
  answerPlaced(index: number, term: number, result: CommandResult | null): void {
    const placed = this.#placed.get(index);
    // An entry of another term has replaced that of the proposal.
    if (placed?.term !== term) return;
    const { to } = this.#forwarded.get(placed.request)!;
    this.answered(to, placed.request, placed.position, [{ error: null, result, retry: false }]);
  }

  /** The entry at `index` is committed, and will have this result. */
  foreseen(index: number, term: number, result: CommandResult): void {
    const waiter = this.#waiting.get(index);
    if (waiter?.term !== term) return;
    this.#waiting.delete(index);
    waiter.proposal.done(null, result);
  }

  /**
   * The first entry of `term` is committed at `index`. By log matching and leader completeness
   * (Raft §5.3, §5.4), entries of earlier terms at or after `index` are never committed. So their
   * outcome is known.
   */
  #dropBefore(index: number, term: number): void {
    for (const [at, waiter] of this.#waiting) {
      if (at < index || waiter.term >= term) continue;
      this.#waiting.delete(at);
      drop(waiter.proposal);
    }
  }

  /**
   * A snapshot has replaced the log up to `index`, whose entry is of `term`. The outcome of the
   * covered entries is unknown.
   */
  snapshotInstalled(index: number, term: number): void {
    this.#dropBefore(index + 1, term);
    for (const [at, waiter] of this.#waiting) {
      if (at > index) continue;
      this.#waiting.delete(at);
      waiter.proposal.done(outcomeUnknown('the entry was covered by a snapshot'), null);
    }
  }

  /** This node stops applying entries, so it will not learn the results of the appended ones. */
  abandonAppended(): void {
    for (const [index, waiter] of this.#waiting) {
      this.#waiting.delete(index);
      waiter.proposal.done(outcomeUnknown('this member has stopped applying entries for a repair'), null);
    }
  }

  /**
   * Records that the proposals were sent to `to`. Returns the number that the answer will carry.
   */
  forward(to: NodeId, proposals: readonly Proposal[]): number {
    const request = this.#nextRequest++;
    const open = proposals.map(() => true);
    this.#forwarded.set(request, { to, proposals, open, openCount: proposals.length });
    this.#forwardedCount += proposals.length;
    return request;
  }

  /** Returns the proposals that `leader` has not answered. A former leader must not block it. */
  forwardedWindow(leader: NodeId): ProposalWindow {
    const window = new ProposalWindow();
    for (const [, { to, proposals, open }] of this.#forwarded) {
      if (to !== leader) continue;
      for (let i = 0; i < proposals.length; i++) if (open[i]) window.add(proposals[i] as Proposal);
    }
    return window;
  }

  /** The frame of `request` was not sent: its proposals return to the queue. */
  notForwarded(request: number): void {
    const forwarded = this.#forwarded.get(request);
    if (forwarded === undefined) return;
    this.#forget(request, forwarded);
    this.putBack(forwarded.proposals);
  }

  /**
   * Takes answers to `request`, in the order of its proposals, beginning with proposal `first`.
   * Answers marked `retry` return the proposal to the queue, since it has no effect at the other
   * node.
   */
  answered(
    from: NodeId,
    request: number,
    first: number,
    answers: readonly { error: KvorumError | null; result: CommandResult | null; retry: boolean }[],
  ): void {
    const forwarded = this.#forwarded.get(request);
    if (forwarded === undefined || forwarded.to !== from) return;
    if (first + answers.length > forwarded.proposals.length) return;
    const back: Proposal[] = [];
    for (let i = 0; i < answers.length; i++) {
      const at = first + i;
      if (!forwarded.open[at]) continue;
      forwarded.open[at] = false;
      forwarded.openCount--;
      this.#forwardedCount--;
      const proposal = forwarded.proposals[at] as Proposal;
      const answer = answers[i] as (typeof answers)[number];
      if (answer.retry) back.push(proposal);
      else proposal.done(answer.error, answer.result);
    }
    if (forwarded.openCount === 0) this.#forget(request, forwarded);
    this.putBack(back);
  }

  /**
   * Ends the repeatable proposals that were forwarded to another node than `leader`. The others
   * wait for their answer: a leader that was only paused still knows their outcome, and no other
   * node does. The log does not say which of two equal commands is that of this node.
   */
  endRepeatable(leader: NodeId | null): void {
    const why = 'the leader changed after the write was forwarded';
    this.#endForwarded(why, ({ isRepeatable }, to) => isRepeatable === true && to !== leader, {
      hasNewLeader: leader !== null,
    });
  }

  /** The link to `to` closed, so no answer will come. */
  peerGone(to: NodeId): void {
    for (const [request, forwarded] of this.#forwarded) {
      if (forwarded.to !== to) continue;
      this.#forget(request, forwarded);
      for (let i = 0; i < forwarded.proposals.length; i++) {
        if (!forwarded.open[i]) continue;
        (forwarded.proposals[i] as Proposal).done(
          outcomeUnknown('the leader went away after the write was forwarded'),
          null,
        );
      }
    }
  }

  #forget(request: number, forwarded: Forwarded): void {
    this.#forwarded.delete(request);
    this.#forwardedCount -= forwarded.openCount;
    forwarded.indexes?.forEach((index) => {
      if (this.#placed.get(index)?.request === request) this.#placed.delete(index);
    });
  }

  /** Ends the proposals past their deadline. `unsent` returns the error for a queued one. */
  sweep(now: number, unsent: () => KvorumError = noLeader): void {
    const isLate = (proposal: Proposal): boolean => proposal.deadline <= now || proposal.isAbandoned?.() === true;
    if (this.#queue.some(isLate)) {
      const late = new Set(this.#queue.filter(isLate));
      this.#queue = this.#queue.filter((proposal) => !late.has(proposal));
      for (const proposal of late) {
        this.#queuedBytes -= proposal.data.length;
        proposal.done(unsent(), null);
      }
    }
    for (const [index, waiter] of this.#waiting) {
      if (waiter.proposal.deadline > now) continue;
      this.#waiting.delete(index);
      waiter.proposal.done(outcomeUnknown('the entry was appended but not committed in time'), null);
    }
    this.#endForwarded('the leader did not answer in time', ({ deadline }) => deadline <= now);
  }

  #endForwarded(why: string, isDue: (proposal: Proposal, to: NodeId) => boolean, details = {}): void {
    for (const [request, forwarded] of this.#forwarded) {
      for (let i = 0; i < forwarded.proposals.length; i++) {
        const proposal = forwarded.proposals[i] as Proposal;
        if (!forwarded.open[i] || !isDue(proposal, forwarded.to)) continue;
        forwarded.open[i] = false;
        forwarded.openCount--;
        this.#forwardedCount--;
        proposal.done(outcomeUnknown(why, details), null);
      }
      if (forwarded.openCount === 0) this.#forget(request, forwarded);
    }
  }

  /**
   * Ends all proposals with `error`, because the node closes. Appended and forwarded ones may still
   * take effect.
   */
  close(error: KvorumError): void {
    const queue = this.#queue;
    this.#queue = [];
    this.#queuedBytes = 0;
    for (const proposal of queue) proposal.done(error, null);
    const unknown = new KvorumError(error.code, `${error.message}; the write may take effect or not`, {
      outcome: 'unknown',
      cause: error,
    });
    for (const [index, waiter] of this.#waiting) {
      this.#waiting.delete(index);
      waiter.proposal.done(unknown, null);
    }
    for (const [request, forwarded] of this.#forwarded) {
      this.#forget(request, forwarded);
      for (let i = 0; i < forwarded.proposals.length; i++) {
        if (forwarded.open[i]) (forwarded.proposals[i] as Proposal).done(unknown, null);
      }
    }
  }
}
