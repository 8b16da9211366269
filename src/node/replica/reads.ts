/**
 * Linearizable reads of one group on this node (Raft thesis §6.4). The reads of one turn share a
 * read-index token, and at most one round is in flight. A read that arrives meanwhile joins the
 * next round: the current one could give it a stale answer. A round does not wait for the callers
 * of the last round: that saves a fifth of the frames, but no CPU.
 */
import { KvorumError } from '../../errors.ts';
import type { ReadState } from '../../raft/types.ts';

export interface PendingRead {
  readonly deadline: number;
  /** Called exactly once; with null when the local state may be read. */
  readonly done: (error: KvorumError | null) => void;
}

interface Round {
  /**
   * Tokens of the first and the last request of this round. All reads had arrived before the first
   * request, so an answer to any of them counts.
   */
  readonly firstToken: number;
  readonly token: number;
  readonly reads: PendingRead[];
  readonly askedAt: number;
}

interface Confirmed {
  readonly index: number;
  reads: PendingRead[];
}

export interface ReadLimits {
  readonly maxPending: number;
  /**
   * A round without an answer for this long is asked again with a new token: its messages may be
   * lost or slow.
   */
  readonly retryAfterMs: number;
}

export class Reads {
  readonly #limits: ReadLimits;
  #queue: PendingRead[] = [];
  #round: Round | null = null;
  /** Confirmed reads that wait until `index` is applied, in the order of their index. */
  #confirmed: Confirmed[] = [];
  #pending = 0;
  /**
   * The only source of tokens. They grow for the life of the process; the boot epoch tells
   * processes apart.
   */
  #nextToken = 1;

  constructor(limits: ReadLimits) {
    this.#limits = limits;
  }

  get pending(): number {
    return this.#pending;
  }

  /** `isStale`: the read needs no confirmation, and waits only for the next call of `applied`. */
  add(read: PendingRead, isStale = false): void {
    if (this.#pending >= this.#limits.maxPending) {
      read.done(new KvorumError('ERR_OVERLOADED', 'too many reads are waiting on this node'));
      return;
    }
    this.#pending++;
    if (!isStale) this.#queue.push(read);
    else if (this.#confirmed[0]?.index === 0) this.#confirmed[0].reads.push(read);
    else this.#confirmed.unshift({ index: 0, reads: [read] });
  }

  /**
   * Starts the next round, or repeats the current one if it is time. Returns the token for the
   * core, or null.
   */
  startRound(now: number): number | null {
    const round = this.#round;
    if (round !== null && round.reads.length > 0) {
      if (now - round.askedAt < this.#limits.retryAfterMs) return null;
      // Newer reads wait for the next round. So a late answer still counts, and reads end even if
      // the network always takes longer than the retry interval.
      this.#round = { ...round, token: this.#nextToken++, askedAt: now };
      return this.#round.token;
    }
    this.#round = null;
    if (this.#queue.length === 0) return null;
    const token = this.#nextToken++;
    this.#round = { firstToken: token, token, reads: this.#queue, askedAt: now };
    this.#queue = [];
    return token;
  }

  /** Takes the core's answer. Tokens of earlier rounds were answered or given up before. */
  confirmed(state: ReadState): void {
    const round = this.#round;
    if (round === null || state.token < round.firstToken || state.token > round.token) return;
    if (state.index === null) {
      // Unconfirmed, and no leader to ask: the round waits for its next attempt, so that a cluster
      // without a leader is not asked in a loop.
      return;
    }
    this.#round = null;
    const last = this.#confirmed.at(-1);
    // Indexes of later rounds are not smaller, since the commit index only grows. That of a new
    // leader may be, but never below an acknowledged write.
    if (last !== undefined && last.index >= state.index) last.reads.push(...round.reads);
    else this.#confirmed.push({ index: state.index, reads: round.reads });
  }

  /** Answers the reads that waited for entries up to `index`. */
  applied(index: number): void {
    while (this.#confirmed.length > 0) {
      const first = this.#confirmed[0] as Confirmed;
      if (first.index > index) return;
      this.#confirmed.shift();
      for (const read of first.reads) this.#end(read, null);
    }
  }

  #end(read: PendingRead, error: KvorumError | null): void {
    this.#pending--;
    read.done(error);
  }

  /** The leader changed: repeats the round at the next turn. */
  restartRound(): void {
    if (this.#round === null) return;
    this.#queue = [...this.#round.reads, ...this.#queue];
    this.#round = null;
  }

  sweep(now: number, hasLeader: boolean): void {
    const late: PendingRead[] = [];
    const split = (reads: PendingRead[]): PendingRead[] => {
      if (!reads.some((read) => read.deadline <= now)) return reads;
      late.push(...reads.filter((read) => read.deadline <= now));
      return reads.filter((read) => read.deadline > now);
    };
    this.#queue = split(this.#queue);
    if (this.#round !== null) this.#round = { ...this.#round, reads: split(this.#round.reads) };
    for (const group of this.#confirmed) group.reads = split(group.reads);
    for (const read of late) {
      this.#end(
        read,
        hasLeader
          ? new KvorumError('ERR_TIMEOUT', 'the read could not be confirmed in time')
          : new KvorumError('ERR_NO_LEADER', 'no leader confirmed the read in time'),
      );
    }
  }

  close(error: KvorumError): void {
    const all = [...this.#queue, ...(this.#round?.reads ?? []), ...this.#confirmed.flatMap((group) => group.reads)];
    this.#queue = [];
    this.#round = null;
    this.#confirmed = [];
    for (const read of all) this.#end(read, error);
  }
}
