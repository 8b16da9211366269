/**
 * OpenRequests tracks the requests of a step that may still take effect after the step has failed.
 *
 * A request that has timed out may be executed later, and so after the undo of its step. It stays
 * "open" until a repetition gets an answer, or a refusal shows that it has no effect.
 * attempt-loop.ts repeats a step with open requests before its undo begins.
 *
 * `HttpClient` reports its calls here, even those inside of another `runInContext`.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { pause, within } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import { isDeclined, NonRetryableError } from './non-retryable-error.ts';
import type { KitEnvironment } from '../types.ts';
import type { StepScope } from './step-scope.ts';

/** Default time limit of a call. */
const END_MS = 10_000;

const storage = new AsyncLocalStorage<{ readonly requests: OpenRequests; readonly step: StepScope | null }>();

export class OpenRequests {
  /** The step has sent a request that does not only read. */
  hasSent = false;
  /** The last refusal has followed an open request, and says nothing about that, such as 401. */
  isInconclusive = false;
  /**
   * By request. `conflict`: the last response had status 409, which some receivers send while an
   * earlier request with the same idempotency key is in progress.
   */
  readonly #open = new Map<string | symbol, 'unknown' | 'conflict'>();
  readonly #running = new Set<Promise<unknown>>();
  /** Errors of calls. True for a conflict. Null before the first, since most steps have none. */
  #errors: WeakMap<object, boolean> | null = null;
  /** An earlier owner of the run may have sent the same requests. */
  readonly #isRepetition: boolean;
  /** Each refusal that says nothing about an earlier request, such as 401, is a conflict. */
  readonly #isStrict: boolean;
  #wasAborted = false;
  /** Last error that has shown that the idempotency key of the step has had no effect. */
  noEffect: { readonly error: unknown } | null = null;
  /** A transaction of the step may have been committed. */
  hasTransacted = false;
  /** The step has got a permit, or has called the kit to change something: see `noteWork`. */
  hasWorked = false;
  /** The function of an attempt is running, and has not awaited anything yet. */
  isBeginning = false;
  /** Error of the last wait for a permit with which an attempt has begun. */
  firstWaitError: unknown = null;
  /** A second transaction with the key of the step throws. */
  refusesReusedKey = false;
  /** Error of such a transaction in the current attempt. */
  reusedKey: Error | null = null;
  /** See `noteInconclusiveRetry`. */
  onInconclusiveRetry: (() => void) | null = null;

  constructor(isRepetition: boolean, isStrict = false) {
    this.#isStrict = isStrict;
    this.#isRepetition = isRepetition;
  }

  /** Calls a function whose requests are reported here. */
  run<T>(step: StepScope | null, work: () => T): T {
    this.isBeginning = true;
    try {
      return storage.run({ requests: this, step }, work);
    } finally {
      this.isBeginning = false;
    }
  }

  /** Sends a request. `request` identifies it in repetitions; null if it only reads. */
  async send<T>(request: string | symbol | null, call: () => Promise<T>): Promise<T> {
    const wasOpen = request !== null && (this.#isRepetition || this.#open.has(request));
    if (request !== null) this.#open.set(request, 'unknown');
    this.hasSent ||= request !== null;
    const running = call();
    this.#running.add(running);
    try {
      const answer = await running;
      if (request !== null) this.#open.delete(request);
      return answer;
    } catch (error) {
      if (KvorumError.is(error, 'ERR_SHARD_LOST')) this.#wasAborted = true;
      const status = statusOf(error);
      this.isInconclusive = wasOpen && status !== undefined && !isDeclined({ status });
      const isConflict = this.#isStrict ? this.isInconclusive : wasOpen && status === 409;
      if (error instanceof Error) (this.#errors ??= new WeakMap()).set(error, isConflict);
      const hasNoEffect =
        NonRetryableError.is(error) || (KvorumError.is(error) && error.outcome === 'none' && !wasOpen);
      if (request !== null && isConflict) this.#open.set(request, 'conflict');
      else if (request !== null && hasNoEffect) this.#open.delete(request);
      throw error;
    } finally {
      this.#running.delete(running);
    }
  }

  /**
   * Resolves with true when no call is under way, also none that follows one of the others, and
   * with false after `END_MS`: the step may have left a loop that never ends.
   */
  async ended(environment: KitEnvironment): Promise<boolean> {
    const endsAt = environment.now() + END_MS;
    while (this.#running.size > 0) {
      const leftMs = endsAt - environment.now();
      if (leftMs <= 0) return false;
      await within(environment, leftMs, Promise.allSettled(this.#running));
      await pause(environment, 0, new AbortController().signal);
    }
    return true;
  }

  /** Whether a call is under way, or has ended with the loss of the shard. */
  get hasUnanswered(): boolean {
    return this.#wasAborted || this.#running.size > 0;
  }

  /** Whether a call has thrown this error. */
  hasThrown(error: unknown): boolean {
    return error instanceof Error && this.#errors?.has(error) === true;
  }

  /** Whether the error rules out an effect of the step, which has had no other effect. */
  rulesOutEffect(error: unknown): boolean {
    return this.noEffect !== null && this.noEffect.error === error && !this.hasSent && !this.hasTransacted;
  }

  isConflict(error: unknown): boolean {
    return error instanceof Error && this.#errors?.get(error) === true;
  }

  /** `isLast`: conflicts count as refused, because no further attempt follows. */
  hasOpen(isLast = false): boolean {
    return [...this.#open.values()].some((state) => state === 'unknown' || !isLast);
  }
}

/** Like `OpenRequests.send`, for the step that runs. */
export function sendTracked<T>(request: string | symbol | null, call: () => Promise<T>): Promise<T> {
  const requests = storage.getStore()?.requests;
  return requests === undefined ? call() : requests.send(request, call);
}

/**
 * Notes that a call has repeated a request that may have taken effect, and that the response says
 * nothing about that request, for example with status 401.
 *
 * That causes only a warning, and the step counts as refused. Repeating it would harm a step that
 * renews its token after the 401 and posts again with a new key: both requests would be booked.
 */
export function noteInconclusiveRetry(): void {
  storage.getStore()?.requests.onInconclusiveRetry?.();
}

/** Notes that a transaction with the key of the running step has no record, and has thrown. */
export function noteNoEffect(error: unknown): void {
  const requests = storage.getStore()?.requests;
  if (requests !== undefined) requests.noEffect = { error };
}

/** Notes that a transaction of the running step may have been committed. */
export function noteTransaction(): void {
  const requests = storage.getStore()?.requests;
  if (requests !== undefined) requests.hasTransacted = true;
}

/**
 * Awaits a permit for the running step. A permit counts as work, because the step spends it on a
 * request that the kit may not see. Such a request may also precede the wait, so a refusal shows
 * that the attempt has had no effect only if the attempt has awaited nothing before.
 */
export async function trackPermit(wait: Promise<boolean>): Promise<boolean> {
  const requests = storage.getStore()?.requests;
  const isFirst = requests?.isBeginning === true;
  try {
    const isGranted = await wait;
    if (isGranted) noteWork();
    return isGranted;
  } catch (error) {
    if (isFirst) requests.firstWaitError = error;
    throw error;
  }
}

/** Notes that the running step does more than wait for a permit. */
export function noteWork(): void {
  const requests = storage.getStore()?.requests;
  if (requests !== undefined) requests.hasWorked = true;
}

/** Throws if the running step belongs to an exact run. Its second transaction has had no effect. */
export function refuseReusedKey(step: string): void {
  const requests = storage.getStore()?.requests;
  if (requests?.refusesReusedKey !== true) return;
  const message =
    `the step ${step} has given its idempotency key to a second transaction, which has had no effect. ` +
    'The first transaction has taken effect, so keep its key, and give each further one a key of its own';
  requests.reusedKey = new KvorumError('ERR_IDEMPOTENCY_MISMATCH', message);
  throw requests.reusedKey;
}

/** Returns null unless the function of a step or undo is the caller. */
export function currentStep(): StepScope | null {
  return storage.getStore()?.step ?? null;
}

/** Status of the response that a NonRetryableError stands for. */
export function statusOf(error: unknown): unknown {
  if (!NonRetryableError.is(error)) return undefined;
  return KvorumError.is(error.cause, 'ERR_HTTP_RESPONSE') ? error.cause.details['status'] : undefined;
}
