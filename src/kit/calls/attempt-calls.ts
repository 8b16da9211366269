/**
 * AttemptCalls records what one attempt of a step or undo does through the kit: the requests of
 * `httpClient`, transactions, waits for a rate limit, and mistakes. attempt-verdict.ts judges the
 * attempt by these facts. Calls inside of another `runInContext` count too.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

import { KvorumError } from '../../errors.ts';
import { NonRetryableError } from './non-retryable-error.ts';
import type { StepScope } from './step-scope.ts';

export interface TrackedRequest {
  /** Identifies a write among the calls of an attempt. Null for a read. */
  readonly id: string | null;
  /** The receiver is a service that is found by its name, and so follows the kit's conventions. */
  readonly isOwnService: boolean;
  /** Circuit breaker of the client. */
  readonly breaker?: { refusal(): KvorumError | null };
}

/** Facts that all attempts of a step share. */
export interface StepCalls {
  /** Requests under way. An attempt may end without awaiting its requests. */
  readonly running: Set<Promise<unknown>>;
  /** No write may be sent twice, not even by the retries of `httpClient`. */
  readonly isAtMostOnce: boolean;
  /** Each attempt needs a permit, so `httpClient` leaves all retries to the step. */
  readonly isLimited?: boolean;
  /** Aborts when the instance loses the shard of the run. */
  readonly signal: AbortSignal;
  /** Whether the run has gone on without the end of the last attempt. */
  isAbandoned(): boolean;
  /** Gives `onError` an error for which a call of the step waits. */
  report(error: unknown): void;
}

const storage = new AsyncLocalStorage<AttemptCalls>();

export class AttemptCalls {
  /** The function has read its idempotency key, and has probably given it to another client. */
  isKeyRead = false;
  isSignalRead = false;
  /** The function has called `httpClient` for a write. */
  hasSent = false;
  /** A write or a transaction has succeeded, or its response is lost. */
  hasWritten = false;
  /** A request has ended with the loss of the shard. */
  wasAborted = false;
  /** The function has ended or timed out. */
  hasEnded = false;
  /** Error that leaves no outcome open, such as that of a wait with which the attempt has begun. */
  waitError: { readonly error: unknown } | null = null;
  /** Error that the function of a transaction with the key of the step has thrown. */
  rollback: { readonly error: unknown } | null = null;
  /** The function may catch the error of its mistake, so the mistake is kept here. */
  mistake: Error | null = null;
  readonly step: StepCalls;
  /** Set by `run`. */
  scope!: StepScope;
  /** An earlier attempt may have sent the same requests, and lost their responses. */
  readonly #followsLoss: boolean;
  /** Writes without a final response. Both are null at first, since most steps send none. */
  #unanswered: Set<string> | null = null;
  #errors: WeakMap<object, TrackedRequest> | null = null;
  /** The function is running, and has not awaited anything yet. */
  #isBeginning = false;

  constructor(step: StepCalls, followsLoss: boolean) {
    this.step = step;
    this.#followsLoss = followsLoss;
  }

  /** Calls the function of the attempt. */
  run<T>(scope: StepScope, work: () => T): T {
    this.scope = scope;
    this.#isBeginning = true;
    try {
      return storage.run(this, work);
    } finally {
      this.#isBeginning = false;
    }
  }

  get hasUsedKey(): boolean {
    return this.isKeyRead || this.hasSent;
  }

  /** A write of this attempt may still take effect, or nothing has shown whether it did. */
  get hasOpenWrite(): boolean {
    return (this.#unanswered?.size ?? 0) > 0;
  }

  /** Returns the request that has thrown this error, if one of this attempt has. */
  requestOf(error: unknown): TrackedRequest | undefined {
    return error instanceof Error ? this.#errors?.get(error) : undefined;
  }

  async send<T>(request: TrackedRequest, call: () => Promise<T>): Promise<T> {
    const { id } = request;
    const wasOpen = id !== null && (this.#followsLoss || this.#unanswered?.has(id) === true);
    if (id !== null) (this.#unanswered ??= new Set()).add(id);
    this.hasSent ||= id !== null;
    const running = call();
    this.step.running.add(running);
    try {
      const answer = await running;
      this.hasWritten ||= id !== null;
      this.#unanswered?.delete(id!);
      return answer;
    } catch (error) {
      this.wasAborted ||= KvorumError.is(error, 'ERR_SHARD_LOST');
      if (error instanceof Error) (this.#errors ??= new WeakMap()).set(error, request);
      if (id !== null && mayHaveTakenEffect(error)) this.hasWritten = true;
      else if (!wasOpen || NonRetryableError.is(error)) this.#unanswered?.delete(id!);
      throw error;
    } finally {
      this.step.running.delete(running);
    }
  }

  /** A request that the kit cannot see may precede a later wait, so only the first wait counts. */
  async wait<T>(permit: Promise<T>): Promise<T> {
    if (!this.#isBeginning) return await permit;
    try {
      return await permit;
    } catch (error) {
      if (!this.hasSent && !this.hasWritten) this.waitError = { error };
      throw error;
    }
  }
}

/** Returns undefined unless the function of a step or undo is the caller. */
export function currentAttempt(): AttemptCalls | undefined {
  return storage.getStore();
}

/** Returns null unless the function of a step or undo is the caller. */
export function currentStep(): StepScope | null {
  return storage.getStore()?.scope ?? null;
}

/** Notes that a write or transaction of the running attempt may have taken effect. */
export function noteWrite(): void {
  const attempt = storage.getStore();
  if (attempt !== undefined) attempt.hasWritten = true;
}

/** Returns the error to throw for a mistake in the code. In a step or undo, it holds the run. */
export function mistake<Mistake extends Error>(error: Mistake): Mistake {
  const attempt = storage.getStore();
  if (attempt !== undefined) attempt.mistake ??= error;
  return error;
}

/** Status of the response that a NonRetryableError of `httpClient` stands for. */
export function statusOf(error: unknown): number | undefined {
  if (!NonRetryableError.is(error) || !KvorumError.is(error.cause, 'ERR_HTTP_RESPONSE')) return undefined;
  return error.cause.details['status'] as number | undefined;
}

/** False if `httpClient` has not sent the request, or the receiver has rejected it with a 4xx. */
export function mayHaveTakenEffect(error: unknown): boolean {
  const failure = KvorumError.is(error) || !NonRetryableError.is(error) ? error : error.cause;
  if (!KvorumError.is(failure)) return true;
  const { status, isTransient } = failure.details;
  const isRejected = typeof status === 'number' && status >= 400 && status < 500 && isTransient !== true;
  return failure.outcome === 'unknown' && !isRejected;
}
