/**
 * Race sends a late call to a second node, and takes the first answer ("hedged requests": Dean and
 * Barroso, "The Tail at Scale", 2013). Clients race their endpoints, and agents their members.
 *
 * A call is late if its node is silent: an answer that is arriving is never late. The whole cluster
 * may be slow, and then each further attempt makes it slower. So a call has at most two attempts at
 * a time, and only one late call of a node, its scout, tries another node. The other late calls
 * follow if the scout has overtaken the node, and the node stays silent. All pay from one budget.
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

/** Progress of an answer that arrives in parts. */
export interface Inflow {
  /** Time at which the latest part has arrived. */
  arrivedAt: number;
}

/** One attempt of a race. */
export interface Entrant<R> {
  readonly rival: R;
  /** Sets the time limit of the attempt. */
  readonly after: After;
  /** Set by the sender, if it can tell that the answer is arriving. */
  progress: { readonly inflow?: Inflow | undefined } | null;
  /** Set by the sender of a read: stops an attempt that has lost. */
  cancel: (() => void) | null;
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

/** Errors of a node that cannot serve a call, while another may. A refusal for load is none. */
const NODE_FAULTS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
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
  /** The node whose answer was the latest, if that was late; `all` after two nodes gave none. */
  slow: Rival | 'all' | null = null;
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

  /**
   * True if a slow cluster may explain the silence of the node. The late answer of another node
   * does not: it may have waited for an election, because this node has led and is gone.
   */
  isSlow(node: Rival): boolean {
    return this.slow === node || this.slow === 'all';
  }

  /** A slow cluster gets a scout only from a full budget, so that savings do not add to a stall. */
  mayScout(node: Rival): boolean {
    return this.budget >= (this.isSlow(node) ? MAX_BUDGET : 1);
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
   * For a renewal: the time after which it gets its second attempt whatever the budget is, if need
   * be at the same node.
   */
  readonly overdueMs?: number | undefined;
}

export interface RacedCall<R extends Rival, T> extends RaceTiming {
  /** False: the call has one attempt only, because a second could have another effect. */
  readonly isRepeatable: boolean;
  /** The effect of one attempt makes the other fail, so no error decides the race. */
  readonly isSelfDefeating?: boolean | undefined;
  /** Sends an attempt, which must end by itself. */
  send(entrant: Entrant<R>): Promise<T>;
  /** Returns a node for the second attempt, except the `tried` ones; null for none. */
  choose(tried: readonly R[]): R | null;
  /**
   * Called when an attempt has ended, also after the race, unless it was cancelled. `error` is null
   * for an answer.
   */
  ended(rival: R, error: Error | null): void;
  /** Called for a node whose attempt is late when the other attempt ends the race. */
  overtaken(rival: R, winner: R, sentAt: number): void;
  /** Takes an answer that comes after the end of the race. */
  readonly discard?: ((answer: T) => void) | undefined;
}

interface Run<R> extends Entrant<R> {
  readonly sentAt: number;
  state: 'pending' | 'cancelled' | 'ended';
}

export class Race<R extends Rival, T> {
  /** Node whose attempt has decided the race. */
  last: R;
  isOver = false;
  readonly #pace: Pace;
  readonly #call: RacedCall<R, T>;
  #first!: Run<R>;
  #second: Run<R> | null = null;
  /** Nodes that have got an attempt. */
  readonly #tried: R[] = [];
  #resolve!: (answer: T) => void;
  #reject!: (error: Error) => void;
  /** First error of an attempt that may have taken effect. */
  #doubt: Error | null = null;
  readonly #lateMs: number;
  /** Time for which the first node has been silent. Counted in checks: this process may stall. */
  #silentMs = 0;
  #untilOverdueMs: number;
  /** The first node has given no answer within the time of an attempt. */
  #hasTimedOut = false;
  #isScout = false;
  #hasPaid = false;
  #cancelCheck: (() => void) | null = null;

  constructor(pace: Pace, call: RacedCall<R, T>, first: R) {
    this.#pace = pace;
    this.#call = call;
    this.last = first;
    this.#untilOverdueMs = call.overdueMs ?? Infinity;
    this.#lateMs = Math.round(Math.min(this.#untilOverdueMs, pace.lateMs + (call.extraMs ?? 0)));
  }

  /**
   * Settles with the first answer or definite error. Rejects as soon as the first node cannot serve
   * the call, so that a retry comes no later than without a race. The outcome of the error covers
   * all attempts.
   */
  run(): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      this.#first = this.#start(this.last, (delayMs, task) => this.#afterLate(delayMs, task));
    });
  }

  /** Time limit of the first attempt. Its timer also tells when the call is late. */
  #afterLate(delayMs: number, task: () => void): () => void {
    const { clock } = this.#pace;
    const lateMs = this.#lateMs;
    if (!this.#call.isRepeatable || delayMs <= lateMs) return clock.after(delayMs, task);
    const endsAt = clock.now() + delayMs;
    let cancel = clock.after(lateMs, () => {
      cancel = clock.after(Math.max(0, endsAt - clock.now()), () => {
        this.#hasTimedOut = true;
        task();
      });
      // After a stall of this process, the answer may wait unread behind the timers.
      this.#silentMs = lateMs;
      this.#untilOverdueMs -= lateMs;
      this.#checkAfter(1);
    });
    return () => cancel();
  }

  #start(rival: R, after: After): Run<R> {
    const sentAt = this.#pace.clock.now();
    const run: Run<R> = { rival, after, progress: null, cancel: null, sentAt, state: 'pending' };
    this.#tried.push(rival);
    this.#call.send(run).then(
      (answer) => {
        if (this.isOver) this.#call.discard?.(answer);
        const wasCancelled = run.state === 'cancelled';
        this.#answered(run);
        if (!wasCancelled) this.#call.ended(rival, null);
        this.#resolve(answer);
      },
      (error: Error) => this.#failed(run, error),
    );
    return run;
  }

  #answered(run: Run<R>): void {
    const pace = this.#pace;
    const first = this.#first;
    run.state = 'ended';
    run.rival.overtakenAt = Infinity;
    if (this.isOver) return;
    pace.answered(run.sentAt);
    if (this.#call.isRepeatable) pace.slow = pace.clock.now() - run.sentAt >= this.#lateMs ? run.rival : null;
    if (first.state !== 'ended' && first.rival !== run.rival) {
      // A debt lets no more calls follow, so it never exceeds the calls that were pending.
      if (pace.budget >= 0) first.rival.overtakenAt = Math.min(first.rival.overtakenAt, pace.clock.now());
      this.#call.overtaken(first.rival, run.rival, first.sentAt);
    }
    this.#end(run.rival);
  }

  #failed(run: Run<R>, error: Error): void {
    if (run.state === 'cancelled') return;
    const known = KvorumError.is(error) ? error : null;
    const isAnswer = known !== null && DEFINITE.has(known.code) && this.#call.isSelfDefeating !== true;
    // A numbered write that has lost its race gets this answer, if later writes were made since.
    const isForgotten = known?.code === 'ERR_SESSION_EXPIRED';
    const isNodeFault = known !== null && NODE_FAULTS.has(known.code);
    const isFirst = run === this.#first;
    run.state = 'ended';
    if (isAnswer) this.#answered(run);
    else if (isForgotten) run.rival.overtakenAt = Infinity;
    this.#call.ended(run.rival, error);
    if (isAnswer) return this.#reject(error);
    if (this.isOver) {
      // A second attempt that has won costs nothing if it has saved a retry.
      if (isFirst && isNodeFault && this.#hasPaid) this.#pace.earn(1);
      return;
    }
    if (known?.outcome !== 'none' && !isForgotten) this.#doubt ??= error;
    const other = isFirst ? this.#second : this.#first;
    if (other?.state === 'pending' && !(isFirst && isNodeFault)) {
      // A node that is down, or has lost its leader, passes the second attempt on.
      if (isNodeFault) this.#second = null;
      else this.#endScouting();
      // A node that ends a write at a change of the leader runs, and can serve it next time.
      if (known?.code === 'ERR_TIMEOUT') this.#tried.pop();
      return;
    }
    // The retry must not go to a second node that is silent too.
    if (other?.state === 'pending' && this.#pace.clock.now() - other.sentAt >= this.#lateMs) {
      this.#call.overtaken(other.rival, run.rival, other.sentAt);
      if (this.#hasTimedOut) this.#pace.slow = 'all';
    }
    if (other !== null && other.state !== 'ended' && known !== null) {
      const { code, message, details } = known;
      this.#doubt ??= new KvorumError(code, message, { outcome: 'unknown', cause: known, details });
    }
    this.#end(run.rival);
    this.#reject(this.#doubt ?? error);
  }

  #end(last: R): void {
    this.isOver = true;
    this.last = last;
    this.#cancelCheck?.();
    this.#endScouting();
    if (this.#second === null) return;
    cancelRun(this.#first);
    cancelRun(this.#second);
  }

  #endScouting(): void {
    if (this.#isScout) this.#first.rival.hasScout = false;
    this.#isScout = false;
  }

  #checkAfter(mostMs: number): void {
    const { clock, lateMs } = this.#pace;
    const delayMs = Math.min(mostMs, lateMs / 2);
    this.#cancelCheck = clock.after(delayMs, () => {
      this.#check(delayMs);
      this.#checkAfter(this.#untilOverdueMs > 0 ? this.#untilOverdueMs : Infinity);
    });
  }

  #check(passedMs: number): void {
    const first = this.#first;
    const second = this.#second;
    this.#silentMs = Math.min(this.#silentMs + passedMs, this.#sinceArrivalMs(first));
    this.#untilOverdueMs -= passedMs;
    if (second === null) return this.#hedge();
    if (first.state !== 'pending' || second.state !== 'pending') return;
    // Two copies of a large answer would share the link of this process.
    if (this.#sinceArrivalMs(first) <= passedMs) cancelRun(second);
    else if (this.#sinceArrivalMs(second) <= passedMs) cancelRun(first);
  }

  #sinceArrivalMs({ progress }: Run<R>): number {
    return this.#pace.clock.now() - (progress?.inflow?.arrivedAt ?? -Infinity);
  }

  /** Sends the second attempt if it is due and permitted. */
  #hedge(): void {
    const pace = this.#pace;
    const { rival } = this.#first;
    const isOverdue = this.#untilOverdueMs <= 0;
    const isFree = isOverdue || this.#hasPaid;
    const follows = rival.overtakenAt <= pace.clock.now() - SILENCE_MS;
    const mayScout = pace.mayScout(rival) && !rival.hasScout;
    if (!isOverdue && (this.#silentMs < this.#lateMs || !(isFree || follows || mayScout))) return;
    const next = this.#call.choose(this.#tried) ?? (isOverdue ? this.#call.choose([]) : null);
    if (next === null) return this.#endScouting();
    if (isOverdue) this.#untilOverdueMs = Infinity;
    if (!isFree) {
      pace.budget--;
      this.#hasPaid = true;
      if (!follows) this.#isScout = rival.hasScout = true;
    }
    this.#second = this.#start(next, (delayMs, task) => pace.clock.after(delayMs, task));
  }
}

function cancelRun<R>(run: Run<R>): void {
  if (run.state !== 'pending' || run.cancel === null) return;
  run.state = 'cancelled';
  run.cancel();
}
