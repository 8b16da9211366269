/**
 * State that only a leader has (Raft paper, figure 2, "volatile state on leaders"). It is created
 * by the election and dropped when the leader steps down.
 */
import { CommitLag } from './commit-lag.ts';
import { members } from './configuration.ts';
import type { RaftLog } from './log.ts';
import { Progress } from './progress.ts';
import { LeaderReads } from './read-index.ts';
import { maxInFlight, RoundTrip } from './round-trip.ts';
import type { Configuration, NodeId, RaftOptions } from './types.ts';
import { VouchedReads } from './vouched-reads.ts';

/**
 * Counts the bytes of uncommitted proposals. Each proposal is counted and discounted with the same
 * size: an estimate drifts, and in the end refuses everything (etcd#10167, raft#11).
 */
export class UncommittedBytes {
  readonly #max: number;
  #lastIndexes: number[] = [];
  #sizes: number[] = [];
  #head = 0;
  #total = 0;

  constructor(max: number) {
    this.#max = max;
  }

  get total(): number {
    return this.#total;
  }

  /**
   * Whether `bytes` more may be proposed. If nothing is uncommitted, everything fits, or an entry
   * over the limit could never be proposed.
   *
   * `inherited`: entries of earlier leaders are not committed yet. Then the limit holds without
   * exception; otherwise each of several leaders that commit nothing could add one large entry.
   */
  fits(bytes: number, inherited: boolean): boolean {
    return this.#total + bytes <= this.#max || (this.#total === 0 && !inherited);
  }

  add(lastIndex: number, bytes: number): void {
    if (bytes === 0) return;
    this.#lastIndexes.push(lastIndex);
    this.#sizes.push(bytes);
    this.#total += bytes;
  }

  /** Discounts the proposals whose last entry is committed. */
  committed(index: number): void {
    while (this.#head < this.#lastIndexes.length && this.#lastIndexes[this.#head]! <= index) {
      this.#total -= this.#sizes[this.#head]!;
      this.#head++;
    }
    if (this.#head === this.#lastIndexes.length) {
      this.#lastIndexes = [];
      this.#sizes = [];
      this.#head = 0;
    } else if (this.#head >= 1024 && this.#head * 2 >= this.#lastIndexes.length) {
      this.#lastIndexes = this.#lastIndexes.slice(this.#head);
      this.#sizes = this.#sizes.slice(this.#head);
      this.#head = 0;
    }
  }
}

/** Heartbeat round that a quorum has not answered yet. */
interface SentRound {
  readonly round: number;
  readonly sentAtMs: number;
}

export class Leadership {
  /** Progress of all other nodes that get the log: the members, and for a while removed members. */
  readonly progress = new Map<NodeId, Progress>();
  readonly reads = new LeaderReads();
  readonly uncommitted: UncommittedBytes;
  /** Time from a round of heartbeats to the responses of a quorum. */
  readonly roundTrip = new RoundTrip();
  /**
   * Earliest tick from which check-quorum counts: the election, or the last change of the
   * configuration.
   */
  quorumSinceTick: number;
  /** Index of the no-op, the first entry of this term. */
  readonly firstIndex: number;
  /**
   * Whether an entry of this term is committed. Only then is the commit index current, and reads
   * may be served (§6.4, step 1).
   */
  committedInTerm = false;
  /** Last entry for which a caller at a follower waits (pair-commit.ts). */
  awaitedIndex = 0;
  /** Highest index that a follower may commit by itself. */
  vouchedIndex = 0;
  readonly vouchedReads = new VouchedReads();
  readonly commitLag = new CommitLag();
  heartbeatElapsed = 0;
  heartbeatDue = false;
  /** Whether something changed since Appends were last built. */
  appendsDue = true;
  /** Time of the last commit. */
  committedAtMs = -Infinity;
  /** Number of the latest proposals in a row that each followed a commit at once. */
  backToBackProposals = 0;

  /** Index of the last no-op that has tested the followers' disks while the own disk stalled. */
  diskProbeIndex = 0;
  /** Ticks of this stall for which a quorum could have written without this node. */
  outrunTicks = 0;

  transferTo: NodeId | null = null;
  transferElapsed = 0;
  /** Whether this leader is no voter any more and transfers leadership (reconfiguration.ts). */
  retiring = false;
  /** Round whose round trip is being measured. */
  #timedRound: SentRound | null = null;
  readonly #options: RaftOptions;

  /**
   * Returns the last matching index that a member has on disk, this node included. Created once,
   * since every commit calls it.
   */
  readonly matchOf: (id: NodeId) => number;

  constructor(options: RaftOptions, configuration: Configuration, log: RaftLog, tick: number) {
    this.matchOf = (id) => (id === options.id ? log.persisted : (this.progress.get(id)?.match ?? 0));
    this.uncommitted = new UncommittedBytes(options.maxUncommittedBytes);
    this.quorumSinceTick = tick;
    this.firstIndex = log.lastIndex + 1;
    this.#options = options;
    for (const id of members(configuration)) if (id !== options.id) this.#begin(id, this.firstIndex);
  }

  #begin(id: NodeId, next: number): Progress {
    const { maxInflightMessages, maxInflightBytes } = this.#options;
    const progress = new Progress(id, next, maxInflightMessages, maxInflightBytes);
    this.progress.set(id, progress);
    return progress;
  }

  /**
   * Adjusts the followers to the configuration that was appended at `index`. New members get the
   * log from now on; removed members get it for a while.
   */
  follow(configuration: Configuration, index: number): void {
    const ids = new Set(members(configuration));
    for (const progress of this.progress.values()) {
      if (ids.has(progress.id)) progress.markMember();
      else if (progress.removedIndex === 0) progress.removedIndex = index;
    }
    for (const id of ids) if (id !== this.#options.id && !this.progress.has(id)) this.#begin(id, index);
  }

  /**
   * Follows removed members after an election. The previous leader may not have told them that the
   * configuration at `index` removed them. `before`: members of the configuration before that.
   */
  followRemoved(before: readonly NodeId[], index: number): void {
    for (const id of before) {
      if (id !== this.#options.id && !this.progress.has(id)) this.#begin(id, this.firstIndex).removedIndex = index;
    }
  }

  /**
   * Stops replicating to removed members that know about their removal.
   *
   * A removed member is informed so that it can report this and stop, instead of looking for a
   * leader for ever. The leader waits for it no longer than two election time-outs.
   */
  dropRemoved(commit: number, tick: number): void {
    for (const progress of this.progress.values()) {
      if (progress.canStopReplicating(commit, tick, 2 * this.#options.electionTicks)) this.progress.delete(progress.id);
    }
  }

  /**
   * Limit of concurrent rounds for reads. Without distance, two keep the number of heartbeats low,
   * and a read waits for one round trip at most. Over a distance, no request of a member waits.
   */
  get maxReadRounds(): number {
    const ofMember = maxInFlight(this.roundTrip.ms);
    return ofMember === 1 ? 2 : ofMember * (this.progress.size + 1);
  }

  roundSent(round: number, sentAtMs: number): void {
    this.#timedRound ??= { round, sentAtMs };
  }

  /** A quorum has answered `round`. */
  roundConfirmed(round: number, nowMs: number): void {
    if (this.#timedRound === null || round < this.#timedRound.round) return;
    this.roundTrip.add(this.#timedRound.sentAtMs, nowMs);
    this.#timedRound = null;
  }
}
