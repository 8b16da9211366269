/**
 * Linearizable reads on this node (Raft thesis §6.4). The reads of one turn share a
 * read-index token. An answer confirms the reads that had arrived before its token was asked for,
 * and no others: a later read could get a stale answer.
 *
 * One round is in flight, and the next one grows meanwhile. Over a distance, rounds follow each
 * other at short gaps (ADR 0051). A round does not wait for the callers of the last round: that
 * saves a fifth of the frames, but no CPU.
 */
import { KvorumError } from '../../errors.ts';
import { delayBehind, RoundTrip } from '../../raft/round-trip.ts';
import type { ReadState } from '../../raft/types.ts';
import type { Environment } from '../platform/env.ts';

export interface PendingRead {
  readonly deadline: number;
  /** Called exactly once; with null when the local state may be read. */
  readonly done: (error: KvorumError | null) => void;
}

interface Round {
  /** All reads had arrived before this token was asked for, so any later token counts too. */
  readonly token: number;
  readonly askedAt: number;
  reads: PendingRead[];
}

interface Confirmed {
  readonly index: number;
  reads: PendingRead[];
}

export interface ReadLimits {
  readonly maxPending: number;
  /**
   * If the last request has no answer for this long, it is repeated with a new token: its messages
   * may be lost or slow.
   */
  readonly retryAfterMs: number;
}

export interface ReadsHost {
  readonly env: Pick<Environment, 'after'>;
  /** Asks the loop for a turn. */
  wake(): void;
}

export class Reads {
  readonly #host: ReadsHost;
  readonly #limits: ReadLimits;
  #queue: PendingRead[] = [];
  /** Rounds in flight, oldest first. None is empty. */
  #rounds: Round[] = [];
  /** Time of the last request. */
  #askedAt = 0;
  /** Time that a confirmation by the current leader takes. */
  #roundTrip = new RoundTrip();
  /** Confirmed reads that wait until `index` is applied, in the order of their index. */
  #confirmed: Confirmed[] = [];
  /** A timer will ask for the turn in which the next round is due. */
  #hasTimer = false;
  #pending = 0;
  /**
   * The only source of tokens. They grow for the life of the process; the boot epoch tells
   * processes apart.
   */
  #nextToken = 1;

  constructor(limits: ReadLimits, host: ReadsHost) {
    this.#host = host;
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

  /** Returns the milliseconds until the next round is due; Infinity if that depends on an event. */
  #delay(now: number): number {
    if (this.#queue.length === 0) return Infinity;
    const last = this.#rounds.at(-1);
    return last === undefined ? 0 : delayBehind(this.#rounds.length, now - last.askedAt, this.#roundTrip.ms);
  }

  /**
   * Starts the next round, or repeats the request if it is time. Returns the token for the core, or
   * null.
   */
  startRound(now: number): number | null {
    const delayMs = this.#delay(now);
    if (delayMs > 0 && delayMs < Infinity) this.#wakeAfter(delayMs);
    if (delayMs === 0) {
      this.#rounds.push({ token: this.#nextToken, askedAt: now, reads: this.#queue });
      this.#queue = [];
    } else if (this.#rounds.length === 0 || now - this.#askedAt < this.#limits.retryAfterMs) {
      return null;
    }
    // A repeated request leaves the rounds as they are. So a late answer still counts, and reads
    // end even if the network always takes longer than the retry interval.
    this.#askedAt = now;
    return this.#nextToken++;
  }

  #wakeAfter(delayMs: number): void {
    if (this.#hasTimer) return;
    this.#hasTimer = true;
    this.#host.env.after(Math.ceil(delayMs), () => {
      this.#hasTimer = false;
      this.#host.wake();
    });
  }

  /** Takes the core's answer. */
  confirmed({ token, index }: ReadState, now: number): void {
    // Unconfirmed, and no leader to ask: the rounds wait for the next request, so that a cluster
    // without a leader is not asked in a loop.
    if (index === null) return;
    while (this.#rounds.length > 0 && this.#rounds[0]!.token <= token) {
      const round = this.#rounds.shift()!;
      if (round.token === token) this.#roundTrip.add(round.askedAt, now);
      const last = this.#confirmed.at(-1);
      // Indexes of later rounds are not smaller, since the commit index only grows. That of a new
      // leader may be, but never below an acknowledged write.
      if (last !== undefined && last.index >= index) last.reads.push(...round.reads);
      else this.#confirmed.push({ index, reads: round.reads });
    }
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

  /** The leader changed: all unconfirmed reads form one round at the next turn. */
  restartRound(): void {
    this.#queue = [...this.#rounds.flatMap((round) => round.reads), ...this.#queue];
    this.#rounds = [];
    this.#roundTrip = new RoundTrip();
  }

  sweep(now: number, hasLeader: boolean): void {
    const late: PendingRead[] = [];
    const split = (reads: PendingRead[]): PendingRead[] => {
      if (!reads.some((read) => read.deadline <= now)) return reads;
      late.push(...reads.filter((read) => read.deadline <= now));
      return reads.filter((read) => read.deadline > now);
    };
    this.#queue = split(this.#queue);
    for (const round of this.#rounds) round.reads = split(round.reads);
    if (late.length > 0) this.#rounds = this.#rounds.filter((round) => round.reads.length > 0);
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
    const all = [...this.#queue, ...[...this.#rounds, ...this.#confirmed].flatMap((group) => group.reads)];
    this.#queue = [];
    this.#rounds = [];
    this.#confirmed = [];
    for (const read of all) this.#end(read, error);
  }
}
