/**
 * Linearizable reads without a log entry (Raft thesis §6.4).
 *
 * The leader notes its commit index and sends heartbeats. The responses of a quorum prove that it
 * still led *after* the read was requested, and the read is released at the noted index. The
 * request of a follower counts as its response. So a leader of three voters answers followers at
 * once.
 *
 * Reads wait together for the next round. A read never joins a round that was already sent, since
 * its responses may be older than the read.
 */
import type { NodeId } from './types.ts';

/**
 * Read that waits for confirmation. `from` is null for this node's own driver; otherwise it is a
 * follower, whose epoch and token are echoed without reading them.
 */
export interface PendingRead {
  readonly from: NodeId | null;
  readonly bootEpoch: number;
  readonly token: number;
}

/** Reads that one heartbeat round confirms. */
export interface ReadRound {
  readonly round: number;
  /** Commit index of the leader when the round was sent. */
  readonly index: number;
  readonly reads: readonly PendingRead[];
}

/**
 * Limit of pending reads; further ones are refused at once. The driver's own limits are far below,
 * but followers that repeat their requests have none.
 */
const MAX_PENDING_READS = 65_536;

const NO_READS: readonly PendingRead[] = [];
const NO_ROUNDS: readonly ReadRound[] = [];

/** Pending reads on the leader. Lives as long as the leadership. */
export class LeaderReads {
  #waiting: PendingRead[] = [];
  #rounds: ReadRound[] = [];
  #pending = 0;

  /** Returns false if too many reads are pending. */
  add(read: PendingRead): boolean {
    if (this.#pending >= MAX_PENDING_READS) return false;
    this.#waiting.push(read);
    this.#pending++;
    return true;
  }

  /** Whether to send a round for the waiting reads, if `maxRounds` may be in flight. */
  wantsRound(maxRounds: number): boolean {
    return this.#waiting.length > 0 && this.#rounds.length < maxRounds;
  }

  /** Assigns the waiting reads to heartbeat round `round`, which is being sent. */
  attach(round: number, index: number): void {
    if (this.#waiting.length === 0) return;
    this.#rounds.push({ round, index, reads: this.#waiting });
    this.#waiting = [];
  }

  /** Returns the reads that are confirmed, since a quorum has answered `round` or a later round. */
  confirm(round: number): readonly ReadRound[] {
    let done = 0;
    while (done < this.#rounds.length && this.#rounds[done]!.round <= round) {
      this.#pending -= this.#rounds[done]!.reads.length;
      done++;
    }
    return done === 0 ? NO_ROUNDS : this.#rounds.splice(0, done);
  }

  /** Returns all pending reads, to be refused since the leadership ends. */
  drain(): readonly PendingRead[] {
    if (this.#pending === 0) return NO_READS;
    const reads = [...this.#rounds.flatMap((round) => round.reads), ...this.#waiting];
    this.#waiting = [];
    this.#rounds = [];
    this.#pending = 0;
    return reads;
  }
}

interface ReadBatch {
  /** Highest of `tokens`; identifies the batch on the wire. */
  readonly token: number;
  readonly tokens: number[];
  sentTick: number;
}

/** Pending reads on a follower. One request covers the tokens of one turn. */
export class FollowerReads {
  #collected: number[] = [];
  #sent: ReadBatch[] = [];

  add(token: number): void {
    this.#collected.push(token);
  }

  get isEmpty(): boolean {
    return this.#collected.length === 0 && this.#sent.length === 0;
  }

  /** Whether there are reads to request from the leader. */
  get wantsRequest(): boolean {
    return this.#collected.length > 0;
  }

  /** Returns the token to send for all collected reads. */
  take(tick: number): number {
    const tokens = this.#collected;
    this.#collected = [];
    let token = tokens[0]!;
    for (const other of tokens) token = Math.max(token, other);
    this.#sent.push({ token, tokens, sentTick: tick });
    return token;
  }

  /**
   * Returns the reads that a confirmation of `token` releases. These include all earlier requests:
   * their own responses may be lost, and this confirmation is newer.
   */
  answered(token: number): readonly number[] {
    if (!this.#sent.some((batch) => batch.token === token)) return [];
    const tokens: number[] = [];
    const left: ReadBatch[] = [];
    for (const batch of this.#sent) {
      if (batch.token <= token) tokens.push(...batch.tokens);
      else left.push(batch);
    }
    this.#sent = left;
    return tokens;
  }

  /** Returns the reads of the refused request. Other requests are not affected. */
  refused(token: number): readonly number[] {
    const at = this.#sent.findIndex((batch) => batch.token === token);
    return at < 0 ? [] : this.#sent.splice(at, 1)[0]!.tokens;
  }

  /**
   * Returns the newest token that has waited for `ticks`, to be requested again, since the request
   * or its response may be lost. Null if there is none. The batches stay, so a response that is
   * only late still counts.
   */
  takeOverdue(tick: number, ticks: number): number | null {
    let token: number | null = null;
    for (const batch of this.#sent) {
      if (tick - batch.sentTick < ticks) break;
      batch.sentTick = tick;
      token = Math.max(token ?? batch.token, batch.token);
    }
    return token;
  }

  /** Returns all pending reads, to be refused since the leader changed. */
  drain(): readonly number[] {
    if (this.#sent.length === 0 && this.#collected.length === 0) return [];
    const tokens = [...this.#sent.flatMap((batch) => batch.tokens), ...this.#collected];
    this.#sent = [];
    this.#collected = [];
    return tokens;
  }
}
