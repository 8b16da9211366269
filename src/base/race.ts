/**
 * Race sends a hedged request: if a call is late, it sends the call to a second node too, and takes
 * the first answer (Dean and Barroso, "The Tail at Scale", 2013; ADR 0050). Clients hedge across
 * their endpoints, and agents across the members.
 *
 * A node that hangs neither answers nor refuses, so each call would wait for its timeout. But if
 * the whole cluster is slow, hedging every late call doubles its load. One trial tells the two
 * cases apart. Say answers take 5 ms, and node A hangs with 100 calls pending. After 250 ms, one of
 * them, the canary, is also sent to B. If B answers first and A stays silent for another 50 ms,
 * the other 99 calls are hedged too. While B is silent as well, they are not.
 *
 * - A call is late if its node has been silent for `Hedging.lateMs`. An answer that is arriving in
 *   parts is not silence.
 * - A call has at most two attempts at a time, and a node at most one canary.
 * - Hedges are paid from one budget, which answers refill. Only the overdue renewal of a lease is
 *   exempt: see `RaceTiming.overdueMs`.
 */
import { KvorumError, type ErrorCode } from '../errors.ts';

/** Runs `task` after `delayMs`, unless the returned function is called before. */
export type After = (delayMs: number, task: () => void) => () => void;

export interface RaceClock {
  /** Returns monotonic milliseconds. */
  now(): number;
  after(delayMs: number, task: () => void): () => void;
}

/** A node that can serve calls, with the state that all races keep about it. */
export interface RaceTarget {
  /** Time at which a hedge first won against this node; Infinity if the node has answered since. */
  overtakenAt: number;
  /** One late call of this node is being hedged as a trial. The others wait for its result. */
  hasCanary: boolean;
}

/** Progress of an answer that arrives in parts. */
export interface Inflow {
  /** Time at which the latest part has arrived. */
  arrivedAt: number;
}

/** One attempt of a call, as the code that sends it sees it. */
export interface RacedAttempt<R> {
  readonly target: R;
  /** The sender must start the timeout of the attempt with this, or the call is never hedged. */
  readonly after: After;
  /** Set by the sender, if it can tell that the answer is arriving. */
  progress: { readonly inflow?: Inflow | undefined } | null;
  /** Set by the sender of a read: stops an attempt that has lost. */
  cancel: (() => void) | null;
}

/** A call is late after this multiple of the usual latency. */
const LATE_FACTOR = 3;
/** Shortest wait before a hedge. A garbage collection, or one lost packet, takes less. */
const MIN_LATE_MS = 250;
/** Wait before a hedge until a latency is measured. It includes the time to connect. */
const FIRST_LATE_MS = 500;
/**
 * The usual latency rises by at most 1 ms a second. Otherwise a node that has become slow would
 * soon make its own latency the usual one, and keep its clients.
 */
const USUAL_GROWTH = 0.001;
/**
 * Hedges that each answer adds to the budget: one for 25 answers. A client and its agent may both
 * hedge a call, and together add less than a tenth to the load.
 */
const EARNED = 0.04;
const MAX_BUDGET = 5;
/**
 * Time for which a node must stay silent after a hedge has won against it, before all its late
 * calls are hedged. If the whole cluster has stalled, the nodes resume at nearly the same time.
 */
const SILENCE_MS = 50;
/**
 * A renewal is not overdue before this multiple of the time that the last renewal took. Otherwise
 * a slow cluster would get each renewal twice, and stay slow for that reason.
 */
const OVERDUE_FACTOR = 1.5;
/** Half the usual limit of an attempt. If late answers come sooner, no call is near its timeout. */
const MILD_MS = 1500;

/**
 * Errors that settle the outcome of a write, however often it was sent. Some are answers of the
 * state machine, which a repetition with the same sequence number or key receives again. Others are
 * refusals that every node gives to the same request at any time. After any other error, another
 * attempt may still have succeeded.
 */
const DEFINITE: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_CAS_FAILED',
  'ERR_LOCK_HELD',
  'ERR_LOCK_LOST',
  'ERR_LEASE_NOT_FOUND',
  'ERR_COMPACTED',
  'ERR_FUTURE_REVISION',
  'ERR_BAD_KEY',
  'ERR_TOO_LARGE',
]);

/** The refusal of a proxy has a `status`. Another attempt may have taken another way. */
export function isDefinite({ code, details }: KvorumError): boolean {
  return DEFINITE.has(code) && details['status'] === undefined;
}

/** Errors of a node that cannot serve a call, while another may. Overload does not count. */
const NODE_FAULTS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_UNAVAILABLE',
  'ERR_CLOSED',
  'ERR_TIMEOUT',
  'ERR_NO_LEADER',
]);

/** State that all races of a client or agent share: the usual latency and the hedge budget. */
export class Hedging {
  readonly clock: RaceClock;
  /** Number of hedges that may be sent. Calls that follow a canary can make it negative. */
  budget = MAX_BUDGET;
  /**
   * The node that gave the latest answer to a repeatable call, if that answer was late. `all`: a
   * call has timed out at its first node while its hedge was late too. Null: no sign of slowness.
   */
  slow: RaceTarget | 'all' | null = null;
  /** Time that this late answer took. */
  slowMs = 0;
  /** Time that the latest answer to a renewal took, beyond its `extraMs`. */
  renewalMs = 0;
  /** The usual latency: the shortest among the recent answers. */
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
  isSlow(node: RaceTarget): boolean {
    return this.slow === node || this.slow === 'all';
  }

  /**
   * True if the budget permits a canary. In a slow cluster it must be full: if hundreds of clients
   * spent their savings at once, they would turn a stall into an overload.
   *
   * But an answer after 400 ms does not explain a silence of seconds. A starved leader slows all
   * nodes at first, then hands over, and is the only slow node from then on.
   */
  mayBeCanary(node: RaceTarget, silentMs: number): boolean {
    const isWorse =
      this.slow === node && this.slowMs < MILD_MS && silentMs > Math.max(this.slowMs, LATE_FACTOR * this.lateMs);
    return this.budget >= (this.isSlow(node) && !isWorse ? MAX_BUDGET : 1);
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
   * For a renewal: the time after which it is hedged whatever the budget is, since its lease is at
   * stake. If no other node is left, the hedge may go to the same node.
   */
  readonly overdueMs?: number | undefined;
}

export interface RacedCall<R extends RaceTarget, T> extends RaceTiming {
  /** False: the call has one attempt only, because a second could have another effect. */
  readonly isRepeatable: boolean;
  /**
   * If one attempt succeeds, the other fails: the second release of a lock finds nothing to
   * release. So not even a `DEFINITE` error counts as the answer.
   */
  readonly isSelfDefeating?: boolean | undefined;
  /** Sends an attempt, which must end by itself. */
  send(raced: RacedAttempt<R>): Promise<T>;
  /** Returns a node for the second attempt, except the `tried` ones; null for none. */
  choose(tried: readonly R[]): R | null;
  /**
   * Called when an attempt has ended, also after the race, unless it was cancelled. `error` is null
   * for an answer.
   */
  ended(target: R, error: Error | null, sentAt: number): void;
  /** Called for a node that is still silent on a late attempt when `winner` ends the race. */
  overtaken(target: R, winner: R, sentAt: number): void;
  /** Cleans up after an answer that arrives when the race is over, such as an open stream. */
  readonly discard?: ((answer: T) => void) | undefined;
}

interface Run<R> extends RacedAttempt<R> {
  readonly sentAt: number;
  state: 'pending' | 'cancelled' | 'ended';
}

export class Race<R extends RaceTarget, T> {
  /** Node whose attempt has decided the race. */
  last: R;
  isOver = false;
  readonly #hedging: Hedging;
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
  /**
   * Time for which the first node has been silent. It adds up the planned delays of the checks
   * instead of reading the clock, so that a stall of this process does not count against the node.
   */
  #silentMs = 0;
  #untilOverdueMs: number;
  /** The first node has given no answer within the time of an attempt. */
  #hasTimedOut = false;
  /** This call is the one trial hedge of its first node: see `RaceTarget.hasCanary`. */
  #isCanary = false;
  /** The budget was charged for this call. A hedge that replaces a failed hedge is free. */
  #hasPaid = false;
  #cancelCheck: (() => void) | null = null;

  constructor(hedging: Hedging, call: RacedCall<R, T>, first: R) {
    this.#hedging = hedging;
    this.#call = call;
    this.last = first;
    this.#untilOverdueMs = Math.max(call.overdueMs ?? Infinity, OVERDUE_FACTOR * hedging.renewalMs);
    this.#lateMs = Math.round(Math.min(this.#untilOverdueMs, hedging.lateMs + (call.extraMs ?? 0)));
  }

  /**
   * Settles with the first answer or definite error. Rejects as soon as the first node cannot serve
   * the call, so that a retry comes no later than without a race. The `outcome` of the error is
   * `none` only if no attempt can have taken effect.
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
    const { clock } = this.#hedging;
    const lateMs = this.#lateMs;
    if (!this.#call.isRepeatable || delayMs <= lateMs) return clock.after(delayMs, task);
    const endsAt = clock.now() + delayMs;
    let cancel = clock.after(lateMs, () => {
      cancel = clock.after(Math.max(0, endsAt - clock.now()), () => {
        this.#hasTimedOut = true;
        task();
      });
      // Check in 1 ms rather than now: after a stall of this process, timers run before sockets are
      // read, and the answer may be there already.
      this.#silentMs = lateMs;
      this.#untilOverdueMs -= lateMs;
      this.#checkAfter(1);
    });
    return () => cancel();
  }

  #start(target: R, after: After): Run<R> {
    const sentAt = this.#hedging.clock.now();
    const run: Run<R> = { target, after, progress: null, cancel: null, sentAt, state: 'pending' };
    this.#tried.push(target);
    this.#call.send(run).then(
      (answer) => {
        if (this.isOver) this.#call.discard?.(answer);
        const wasCancelled = run.state === 'cancelled';
        this.#answered(run);
        if (!wasCancelled) this.#call.ended(target, null, sentAt);
        this.#resolve(answer);
      },
      (error: Error) => this.#failed(run, error),
    );
    return run;
  }

  #answered(run: Run<R>): void {
    const hedging = this.#hedging;
    const first = this.#first;
    run.state = 'ended';
    run.target.overtakenAt = Infinity;
    if (this.isOver) return;
    hedging.answered(run.sentAt);
    const tookMs = hedging.clock.now() - run.sentAt;
    const { isRepeatable, overdueMs, extraMs = 0 } = this.#call;
    if (isRepeatable) {
      hedging.slow = tookMs >= this.#lateMs ? run.target : null;
      hedging.slowMs = tookMs;
    }
    if (overdueMs !== undefined) hedging.renewalMs = tookMs - extraMs;
    if (first.state !== 'ended' && first.target !== run.target) {
      // Marking the node lets all its late calls be hedged on credit. No node is marked while the
      // budget is negative, which bounds the debt.
      if (hedging.budget >= 0) first.target.overtakenAt = Math.min(first.target.overtakenAt, hedging.clock.now());
      this.#call.overtaken(first.target, run.target, first.sentAt);
    }
    this.#end(run.target);
  }

  #failed(run: Run<R>, error: Error): void {
    if (run.state === 'cancelled') return;
    const known = KvorumError.is(error) ? error : null;
    const isAnswer = known !== null && isDefinite(known) && this.#call.isSelfDefeating !== true;
    // The losing attempt of a write with a sequence number gets this error if later writes were
    // made since. It shows that the node is alive, and says nothing about the outcome.
    const isForgotten = known?.code === 'ERR_SESSION_EXPIRED';
    const isNodeFault = known !== null && NODE_FAULTS.has(known.code);
    const isFirst = run === this.#first;
    run.state = 'ended';
    if (isAnswer) this.#answered(run);
    else if (isForgotten) run.target.overtakenAt = Infinity;
    this.#call.ended(run.target, error, run.sentAt);
    if (isAnswer) return this.#reject(error);
    if (this.isOver) {
      // The first attempt has failed after all, so the hedge has only replaced a retry: refund it.
      if (isFirst && isNodeFault && this.#hasPaid) this.#hedging.earn(1);
      return;
    }
    if (known?.outcome !== 'none' && !isForgotten) this.#doubt ??= error;
    const other = isFirst ? this.#second : this.#first;
    if (other?.state === 'pending' && !(isFirst && isNodeFault)) {
      // The other attempt goes on. If the hedge's node is down or has no leader, the next check may
      // hedge at another node.
      if (isNodeFault) this.#second = null;
      else this.#endCanary();
      // A node reports a timeout if the leader changes during a write. It is alive, so it may be
      // chosen again.
      if (known?.code === 'ERR_TIMEOUT') this.#tried.pop();
      return;
    }
    // The retry must not go to a second node that is silent too.
    if (other?.state === 'pending' && this.#hedging.clock.now() - other.sentAt >= this.#lateMs) {
      this.#call.overtaken(other.target, run.target, other.sentAt);
      if (this.#hasTimedOut) this.#hedging.slow = 'all';
    }
    if (other !== null && other.state !== 'ended' && known !== null) {
      const { code, message, details } = known;
      this.#doubt ??= new KvorumError(code, message, { outcome: 'unknown', cause: known, details });
    }
    this.#end(run.target);
    this.#reject(this.#doubt ?? error);
  }

  #end(last: R): void {
    this.isOver = true;
    this.last = last;
    this.#cancelCheck?.();
    this.#endCanary();
    if (this.#second === null) return;
    cancelRun(this.#first);
    cancelRun(this.#second);
  }

  #endCanary(): void {
    if (this.#isCanary) this.#first.target.hasCanary = false;
    this.#isCanary = false;
  }

  #checkAfter(mostMs: number): void {
    const { clock, lateMs } = this.#hedging;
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
    // If one answer has begun to arrive, cancel the other attempt: two copies of a large answer
    // would share the bandwidth of this process.
    if (this.#sinceArrivalMs(first) <= passedMs) cancelRun(second);
    else if (this.#sinceArrivalMs(second) <= passedMs) cancelRun(first);
  }

  #sinceArrivalMs({ progress }: Run<R>): number {
    return this.#hedging.clock.now() - (progress?.inflow?.arrivedAt ?? -Infinity);
  }

  /**
   * Sends the hedge if the call is overdue, or if it is late and has paid already, follows a canary
   * that has won, or may be the canary itself.
   */
  #hedge(): void {
    const hedging = this.#hedging;
    const { target } = this.#first;
    const isOverdue = this.#untilOverdueMs <= 0;
    const isFree = isOverdue || this.#hasPaid;
    const follows = target.overtakenAt <= hedging.clock.now() - SILENCE_MS;
    const mayBeCanary = hedging.mayBeCanary(target, this.#silentMs) && !target.hasCanary;
    if (!isOverdue && (this.#silentMs < this.#lateMs || !(isFree || follows || mayBeCanary))) return;
    const next = this.#call.choose(this.#tried) ?? (isOverdue ? this.#call.choose([]) : null);
    if (next === null) return this.#endCanary();
    if (isOverdue) this.#untilOverdueMs = Infinity;
    if (!isFree) {
      hedging.budget--;
      this.#hasPaid = true;
      if (!follows) this.#isCanary = target.hasCanary = true;
    }
    this.#second = this.#start(next, (delayMs, task) => hedging.clock.after(delayMs, task));
  }
}

function cancelRun<R>(run: Run<R>): void {
  if (run.state !== 'pending' || run.cancel === null) return;
  run.state = 'cancelled';
  run.cancel();
}
