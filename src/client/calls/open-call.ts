/**
 * OpenCall is the state of one call across its attempts. It decides whether the call is retried,
 * what becomes of its sequence number, and which outcome its error has.
 *
 * Suppose that the first attempt of a write times out, and the second finds no leader. The second
 * error alone says "no effect", but the first attempt may have been applied. So the call is
 * *uncertain* from then on: it keeps its sequence number, and fails with the outcome `unknown`.
 */
import { Backoff, type BackoffOptions } from '../../base/backoff.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import type { RaceTiming } from '../../base/race.ts';
import { finalOutcome, hasNewLeader, isEndpointFault, isTransient, mayRepeat, withOutcome } from '../../base/retry.ts';
import type { CallKind } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Once } from '../transport/api.ts';
import type { Endpoint, Endpoints } from '../transport/endpoints.ts';
import type { SequenceSlot } from './session-pool.ts';

export interface RetryOptions {
  /** Time limit of a call, including all retries. */
  readonly timeoutMs: number;
  /** Time limit of one attempt, as sent to the node. */
  readonly attemptTimeoutMs: number;
  readonly backoff: BackoffOptions;
}

/** Options of one call. */
export interface RunOptions extends RaceTiming {
  readonly timeoutMs?: number | undefined;
  /** Additional time from the start of the call, because it waits in a queue of the node. */
  readonly waitMs?: number;
  readonly signal?: AbortSignal | undefined;
  /**
   * Idempotency key of the user; false: the write has no protection against being applied twice.
   * Default: the write is numbered by the session.
   */
  readonly once?: { readonly key: string } | false | undefined;
  /** A call of the client itself, which continues while the client closes. */
  readonly internal?: boolean;
  /** A renewal or release. Nodes take these under any load, so it ignores their `Retry-After`. */
  readonly isPriority?: boolean;
  /** A renewal waits for no seat: its lease could expire meanwhile. */
  readonly isRenewal?: boolean;
  /**
   * Makes a read of keys local. It has this revision, and each write of keys that the client has
   * had a response to, but it may lack newer writes.
   */
  readonly minRevision?: number | undefined;
  /** The call opens a stream. */
  readonly isStream?: boolean;
  /** Takes the answer of an attempt that has lost its race, if that holds a resource. */
  discard?(this: void, answer: unknown): void;
  /** Called for each failed attempt that may be repeated. */
  readonly onFailure?: (error: KvorumError) => void;
  /** Called with the endpoint that has answered. */
  readonly onAnswer?: (endpoint: Endpoint) => void;
  /** Repeats a write with its original sequence number; see `unanswered`. */
  readonly slot?: SequenceSlot;
  /**
   * Called when a write failed that may have been applied. Its number stays reserved until the
   * promise settles, so that a repetition with `slot` gets the answer. Not called for a write with
   * an idempotency key, which its caller can repeat.
   */
  readonly unanswered?: (slot: SequenceSlot) => Promise<unknown>;
}

/** The parts of a `Caller` that its calls use. */
interface Caller {
  readonly environment: ClientEnvironment;
  readonly endpoints: Endpoints;
  readonly options: RetryOptions;
}

/** Time that an answer may take in addition to the limit of the node. */
export const GRACE_MS = 500;
/** Number of sessions that one write may lose before it fails. */
const MAX_SESSIONS_A_WRITE = 3;

export class OpenCall {
  readonly kind: CallKind;
  readonly options: RunOptions;
  readonly waitMs: number;
  readonly deadline: number;
  /** Time limit at the node. The same in each attempt, because it is a part of the request. */
  readonly attemptMs: number;
  /** Idempotency key of the user. */
  readonly key: Once | null;
  /** A second attempt has no second effect. */
  readonly isRepeatable: boolean;
  slot: SequenceSlot | null;
  attempts = 0;
  /** An earlier attempt may have been applied. */
  isUncertain = false;
  /** The write may have been applied, and its answer is unknown. */
  isOpen = false;
  /** Endpoint that the next attempt avoids. */
  failed: Endpoint | null = null;
  /** Returns the seat that the call holds for its next attempt. */
  leaveSeat: (() => void) | null = null;
  readonly #caller: Caller;
  readonly #started: number;
  readonly #budgetMs: number;
  #lostSessions = 0;
  #backoff: Backoff | null = null;
  #last: KvorumError | null = null;
  /** The deadline may cut the last attempt short, whose timeout then hides the real obstacle. */
  #obstacle: KvorumError | null = null;

  constructor(caller: Caller, kind: CallKind, options: RunOptions) {
    const { waitMs = 0, timeoutMs = caller.options.timeoutMs, once } = options;
    this.#caller = caller;
    this.kind = kind;
    this.options = options;
    this.waitMs = waitMs;
    this.#started = this.#now;
    this.#budgetMs = timeoutMs + waitMs;
    this.deadline = this.#started + timeoutMs + waitMs;
    this.attemptMs = Math.max(1, Math.ceil(Math.min(caller.options.attemptTimeoutMs, timeoutMs)));
    this.key = kind === 'write' && typeof once === 'object' ? once : null;
    this.isRepeatable = kind !== 'write' || once === undefined || this.key !== null;
    this.slot = options.slot ?? null;
  }

  get #now(): number {
    return this.#caller.environment.now();
  }

  get leftMs(): number {
    return this.deadline - this.#now;
  }

  get needsSlot(): boolean {
    return this.kind === 'write' && this.options.once === undefined && this.slot === null;
  }

  /** Returns the error of a call whose time has ended in the queue for a seat. */
  noSeat(): KvorumError {
    return this.#last ?? tooLate(this.#budgetMs);
  }

  /** Returns the time for which the endpoint refuses the call. Throws if that is too long. */
  restMs(endpoint: Endpoint): number {
    const restMs = this.options.isPriority === true ? 0 : endpoint.restUntil - this.#now;
    if (restMs > 0 && this.#now + restMs >= this.deadline)
      throw this.#last === null ? overloaded(endpoint) : this.#giveUp(this.#last);
    return restMs;
  }

  /** Throws if the time is over. */
  beginRace(): void {
    if (this.#now >= this.deadline) throw this.#last === null ? tooLate(this.#budgetMs) : this.#giveUp(this.#last);
    this.isOpen = true;
  }

  /**
   * Returns the time limit of an attempt that begins now. It is longer in a slow cluster, which
   * still works on the attempt: a retry would only queue behind it.
   */
  attemptLimit(): (isSlow: boolean) => number {
    const { waitMs, attemptMs, leftMs } = this;
    const waitLeftMs = waitMs === 0 ? 0 : Math.max(0, this.#started + waitMs - this.#now);
    return (isSlow) => Math.min(attemptMs + (isSlow ? attemptMs : 0) + GRACE_MS + waitLeftMs, leftMs);
  }

  /** Returns how the call goes on after an error of the endpoint `at`. Throws if it cannot. */
  afterFailure(error: KvorumError, at: Endpoint): 'newSession' | 'retry' {
    const { kind, options, slot } = this;
    this.isOpen = finalOutcome(error, kind, this.isUncertain) === 'unknown';
    if (error.code === 'ERR_SESSION_EXPIRED' && slot !== null) return this.#loseSession(error, slot);
    if (!isTransient(error) || error.details['isLasting'] === true) throw this.#giveUp(error);
    this.failed = hasNewLeader(error) ? null : at;
    this.#last = error;
    if (error.code !== 'ERR_TIMEOUT') this.#obstacle = error;
    options.onFailure?.(error);
    if (!mayRepeat(error, kind, this.isRepeatable)) throw this.#giveUp(error);
    if (error.outcome === 'unknown') this.isUncertain = true;
    if (isAnswer(error) && !this.isUncertain && options.slot === undefined) {
      // Its number would hold back the window of the session while the table is full.
      slot?.end();
      this.slot = null;
    }
    return 'retry';
  }

  /**
   * The cluster executes no more writes of an expired session. A write that was not sent before was
   * not executed, so it may take a number of another session.
   */
  #loseSession(error: KvorumError, slot: SequenceSlot): 'newSession' {
    slot.expired();
    slot.end();
    this.slot = null;
    if (this.isUncertain || this.options.slot !== undefined || ++this.#lostSessions >= MAX_SESSIONS_A_WRITE) {
      throw withOutcome(error, this.isUncertain ? 'unknown' : 'none');
    }
    return 'newSession';
  }

  /** Throws if the delay would end after the deadline. */
  retryDelayMs(error: KvorumError): number {
    const { environment, endpoints, options } = this.#caller;
    this.#backoff ??= new Backoff(environment, options.backoff);
    const delayMs = isEndpointFault(error) && this.attempts < endpoints.size ? 0 : this.#backoff.next();
    if (this.#now + delayMs >= this.deadline) throw this.#giveUp(error);
    return delayMs;
  }

  #giveUp(error: KvorumError): KvorumError {
    const count = this.attempts > 1 ? ` (attempt ${this.attempts} in ${Math.round(this.#now - this.#started)} ms)` : '';
    const earlier =
      error.code === 'ERR_TIMEOUT' && this.#obstacle !== null ? `; earlier: ${this.#obstacle.message}` : '';
    return withOutcome(error, finalOutcome(error, this.kind, this.isUncertain), count + earlier);
  }

  /** The call may have ended in a wait, after an attempt with an unknown outcome. */
  finalError(error: unknown): unknown {
    const isInWait =
      this.isUncertain && KvorumError.is(error) && isTransient(error) && error !== this.options.signal?.reason;
    return isInWait ? withOutcome(error, finalOutcome(error, this.kind, true)) : error;
  }

  /** Returns the seat and the sequence number, unless a repetition needs that number. */
  end(): void {
    const { slot, options } = this;
    this.leaveSeat?.();
    if (this.isOpen && slot !== null && options.unanswered !== undefined) {
      void options.unanswered(slot).finally(() => slot.end());
    } else if (options.slot === undefined) slot?.end();
  }
}

/** True if an error says nothing against its endpoint. A full table is the same on all nodes. */
export function isAnswer(error: KvorumError): boolean {
  return !isTransient(error) || error.details['isFull'] === true;
}

/** Error of a call whose time was over before the first attempt. */
export function tooLate(budgetMs: number): KvorumError {
  return new KvorumError('ERR_TIMEOUT', `nothing could be sent within ${Math.round(budgetMs)} ms`);
}

function overloaded({ transport }: Endpoint): KvorumError {
  return new KvorumError(
    'ERR_OVERLOADED',
    `${transport.endpoint} is overloaded, and refuses calls for longer than this call may take`,
  );
}
