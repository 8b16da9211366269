/**
 * Race sends a late call to another node too, and takes the first answer ("hedged requests": Dean
 * and Barroso, "The Tail at Scale", 2013). Clients race their endpoints, and agents their members.
 *
 * No attempt is cancelled, because the whole cluster may be slow. For the same reason, only one
 * late call of a node at a time, its scout, tries another node. The other late calls follow if the
 * scout has overtaken the node, and the node stays silent. All of them pay from one budget.
 */
import { KvorumError, type ErrorCode } from '../errors.ts';

/** Runs `task` after `delayMs`, unless the returned function is called before. */
export type After = (delayMs: number, task: () => void) => () => void;

export interface RaceClock {
  /** Returns monotonic milliseconds. */
  now(): number;
  after(delayMs: number, task: () => void): () => void;
}

/** State that the races keep for each node. */
export interface Rival {
  /** Time at which a later attempt won against the node; Infinity if it has answered since. */
  overtakenAt: number;
  hasScout: boolean;
}

/** A call is late after this multiple of the usual time. */
const LATE_FACTOR = 3;
/** Shortest wait. A pause for garbage collection, or one lost packet, takes less. */
const MIN_LATE_MS = 250;
/** Wait before the first answer, which includes the time to connect. */
const FIRST_LATE_MS = 500;
/** Growth of the usual time, in ms per ms: a node that has become slow stays late for minutes. */
const USUAL_GROWTH = 0.001;
/** Second attempts that each answer earns. A client and its agent together stay below a tenth. */
const EARNED = 0.04;
const MAX_BUDGET = 5;
/** Silence after which an overtaken node is left. After a stall of the cluster, all answer soon. */
const SILENCE_MS = 50;
/** First delay before a failed attempt is replaced. It doubles with each failure. */
const REPLACE_MS = 25;
/** Part of its time after which a failed attempt is not replaced: the cluster may be overloaded. */
const REPLACE_WITHIN = 2 / 3;

/**
 * Errors that settle the outcome of a write, however often it was sent. Some are answers of the
 * state machine, which a repetition with the same sequence number or key receives again. Others are
 * refusals that every node gives to the same request at any time. After any other error, another
 * attempt may still have succeeded.
 */
export const DEFINITE: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_CAS_FAILED',
  'ERR_LOCK_HELD',
  'ERR_LOCK_LOST',
  'ERR_LEASE_NOT_FOUND',
  'ERR_COMPACTED',
  'ERR_FUTURE_REVISION',
  'ERR_BAD_KEY',
  'ERR_TOO_LARGE',
]);

/** Errors after which an attempt is replaced, as a retry would. A refusal for load is not. */
const REPLACED: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_UNAVAILABLE',
  'ERR_CLOSED',
  'ERR_TIMEOUT',
  'ERR_NO_LEADER',
]);

/** State that all races of a client or agent share: the usual time of a call, and the budget. */
export class Pace {
  readonly clock: RaceClock;
  /** Number of second attempts that may be sent. Calls that follow a scout can make it negative. */
  budget = MAX_BUDGET;
  /** Shortest time of the recent answers. */
  #usualMs = FIRST_LATE_MS / LATE_FACTOR;
  #answeredAt: number;

  constructor(clock: RaceClock) {
    this.clock = clock;
    this.#answeredAt = clock.now();
  }

  /** Time after which an attempt is late. Whole numbers let Node.js share its lists of timers. */
  get lateMs(): number {
    return Math.max(MIN_LATE_MS, Math.round(this.#usualMs * LATE_FACTOR));
  }

  answered(sentAt: number): void {
    const now = this.clock.now();
    this.#usualMs = Math.min(now - sentAt, this.#usualMs + (now - this.#answeredAt) * USUAL_GROWTH);
    this.#answeredAt = now;
    this.earn(EARNED);
  }

  earn(attempts: number): void {
    this.budget = Math.min(MAX_BUDGET, this.budget + attempts);
  }
}

/** Timing of a call that differs from the usual one. */
export interface RaceTiming {
  /** Time that the call takes beyond the usual time, for example for a large body. */
  readonly extraMs?: number | undefined;
  /**
   * For a renewal: the time after which it is sent again whatever the budget is, if need be to the
   * same node. It halves with each further attempt.
   */
  readonly overdueMs?: number | undefined;
}

export interface RacedCall<R extends Rival, T> extends RaceTiming {
  /** False: the call has one attempt only, because a second could have another effect. */
  readonly isRepeatable: boolean;
  /** The effect of one attempt makes the others fail, so no error decides the race. */
  readonly isSelfDefeating?: boolean | undefined;
  /** Sends an attempt, which must end by itself. It sets its time limit with `after`. */
  send(rival: R, after: After): Promise<T>;
  /** Returns a node for a further attempt, except the `busy` ones; null for none. */
  choose(busy: readonly R[]): R | null;
  /** Called when an attempt has ended, also after the race. `error` is null for an answer. */
  ended(rival: R, error: Error | null): void;
  /** Called for each node whose attempt was sent before the winner, and is still pending. */
  overtaken(rival: R, winner: R): void;
  /** Takes each answer after the first. */
  readonly discard?: ((answer: T) => void) | undefined;
}

export class Race<R extends Rival, T> {
  /** Node whose attempt has decided the race. */
  last: R;
  isOver = false;
  readonly #pace: Pace;
  readonly #call: RacedCall<R, T>;
  /** Nodes with a pending attempt, in the order of the attempts. */
  readonly #busy: R[] = [];
  #resolve!: (answer: T) => void;
  #reject!: (error: Error) => void;
  /** First error of an attempt that may have taken effect. */
  #doubt: Error | null = null;
  #scouted: R | null = null;
  /** Time since the newest attempt, and the times at which that attempt is late and overdue. */
  #waitedMs = 0;
  #lateMs: number;
  #overdueMs: number;
  /** Time limit of the first attempt. */
  #limitMs = 0;
  #failures = 0;
  #mayReplace = false;
  #hasPaid = false;
  #hasAnswer = false;
  #hasFirstFailed = false;
  #cancelCheck: (() => void) | null = null;

  constructor(pace: Pace, call: RacedCall<R, T>, first: R) {
    this.#pace = pace;
    this.#call = call;
    this.last = first;
    this.#overdueMs = call.overdueMs ?? Infinity;
    this.#lateMs = Math.round(Math.min(this.#overdueMs, pace.lateMs + (call.extraMs ?? 0)));
  }

  /**
   * Settles with the first answer or definite error. If all attempts fail, rejects with the first
   * error that leaves the outcome unknown, or else with the last error.
   */
  run(): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      this.#start(this.last, true, (delayMs, task) => this.#afterLate(delayMs, task));
    });
  }

  /** Time limit of the first attempt. Its timer also tells when the call is late. */
  #afterLate(delayMs: number, task: () => void): () => void {
    const { clock } = this.#pace;
    const lateMs = this.#lateMs;
    if (!this.#call.isRepeatable || delayMs <= lateMs) return clock.after(delayMs, task);
    this.#limitMs = delayMs;
    const endsAt = clock.now() + delayMs;
    let cancel = clock.after(lateMs, () => {
      cancel = clock.after(Math.max(0, endsAt - clock.now()), task);
      // After a stall of this process, the answer may wait unread behind the timers.
      this.#waitedMs = lateMs;
      this.#checkAfter(1);
    });
    return () => cancel();
  }

  #start(rival: R, isFirst: boolean, after: After): void {
    const sentAt = this.#pace.clock.now();
    this.#busy.push(rival);
    this.#call.send(rival, after).then(
      (answer) => {
        if (this.isOver) this.#call.discard?.(answer);
        this.#answered(rival, sentAt);
        this.#call.ended(rival, null);
        this.#resolve(answer);
      },
      (error: Error) => this.#failed(rival, isFirst, sentAt, error),
    );
  }

  #answered(rival: R, sentAt: number): void {
    const pace = this.#pace;
    rival.overtakenAt = Infinity;
    if (this.isOver) return;
    this.#hasAnswer = true;
    this.#refund();
    pace.answered(sentAt);
    for (const earlier of this.#busy) {
      if (earlier === rival) break;
      // A debt lets no more calls follow, so it never exceeds the calls that were pending.
      if (pace.budget >= 0) earlier.overtakenAt = Math.min(earlier.overtakenAt, pace.clock.now());
      this.#call.overtaken(earlier, rival);
    }
    this.#end(rival);
  }

  #failed(rival: R, isFirst: boolean, sentAt: number, error: Error): void {
    const known = KvorumError.is(error) ? error : null;
    const isAnswer = known !== null && DEFINITE.has(known.code) && this.#call.isSelfDefeating !== true;
    // A numbered write that has lost its race gets this answer, if later writes were made since.
    const isForgotten = known?.code === 'ERR_SESSION_EXPIRED';
    const isRetried = known !== null && REPLACED.has(known.code);
    if (isAnswer) this.#answered(rival, sentAt);
    else if (isForgotten) rival.overtakenAt = Infinity;
    this.#call.ended(rival, error);
    if (isAnswer) return this.#reject(error);
    this.#hasFirstFailed ||= isFirst && isRetried;
    if (this.isOver) return this.#refund();
    if (known?.outcome !== 'none' && !isForgotten) this.#doubt ??= error;
    this.#busy.splice(this.#busy.indexOf(rival), 1);
    if (this.#busy.length === 0) {
      this.#end(rival);
      this.#reject(this.#doubt ?? error);
    } else if (isRetried && this.#pace.clock.now() - sentAt < this.#limitMs * REPLACE_WITHIN) {
      this.#mayReplace = true;
      this.#checkAfter(REPLACE_MS * 2 ** this.#failures++);
    } else this.#endScouting();
  }

  /** A second attempt costs nothing if it has saved a retry. */
  #refund(): void {
    if (!this.#hasPaid || !this.#hasAnswer || !this.#hasFirstFailed) return;
    this.#hasPaid = false;
    this.#pace.earn(1);
  }

  #end(last: R): void {
    this.isOver = true;
    this.last = last;
    this.#cancelCheck?.();
    this.#endScouting();
  }

  #endScouting(): void {
    if (this.#scouted !== null) this.#scouted.hasScout = false;
    this.#scouted = null;
  }

  #checkAfter(mostMs: number): void {
    const { clock, lateMs } = this.#pace;
    const delayMs = Math.min(mostMs, lateMs / 2);
    this.#cancelCheck?.();
    this.#cancelCheck = clock.after(delayMs, () => this.#check(delayMs));
  }

  /** Sends a further attempt if one is due and permitted. */
  #check(passedMs: number): void {
    const pace = this.#pace;
    const busy = this.#busy;
    const first = busy[0]!;
    this.#waitedMs += passedMs;
    const isOverdue = this.#waitedMs >= this.#overdueMs;
    const isFree = isOverdue || this.#mayReplace;
    const silentSince = pace.clock.now() - SILENCE_MS;
    const follows = !this.#hasPaid && busy.every(({ overtakenAt }) => overtakenAt <= silentSince);
    const mayScout = this.#waitedMs >= this.#lateMs && pace.budget >= 1 && (this.#scouted !== null || !first.hasScout);
    const isDue = isFree || follows || mayScout;
    const next = isDue ? (this.#call.choose(busy) ?? (isOverdue ? this.#call.choose([]) : null)) : null;
    if (next !== null) {
      if (isOverdue) this.#overdueMs = Math.max(MIN_LATE_MS, this.#overdueMs / 2);
      else this.#overdueMs = Math.max(MIN_LATE_MS, this.#overdueMs - this.#waitedMs);
      if (!isFree) {
        pace.budget--;
        this.#hasPaid = true;
        if (!follows) (this.#scouted ??= first).hasScout = true;
        // If two nodes are late, the cause is more likely the cluster.
        this.#lateMs *= LATE_FACTOR;
      }
      this.#waitedMs = 0;
      this.#mayReplace = false;
      this.#start(next, false, (delayMs, task) => pace.clock.after(delayMs, task));
    }
    this.#checkAfter(this.#overdueMs > this.#waitedMs ? this.#overdueMs - this.#waitedMs : Infinity);
  }
}
