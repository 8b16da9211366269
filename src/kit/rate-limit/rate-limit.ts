/** Limit on how often something happens, for all instances of a service together. */
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { get, missing, modRevision, put, type Duration } from '../../client/index.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { inBackground } from '../background-context.ts';
import { checkOptions } from '../options.ts';
import type { KitContext } from '../types.ts';
import { currentAttempt, currentStep } from '../calls/attempt-calls.ts';
import { namingRun, withRoom } from '../calls/room-wait.ts';
import { RateWindow, type StoredWindow } from './rate-window.ts';

/** Options of `service.rateLimit`. */
export interface RateLimitOptions {
  /** Number of permits in each interval. */
  readonly limit: number;
  readonly interval: Duration;
}

/** Options of the wait for a permit of a rate limit. */
export interface AcquireOptions {
  /** Longest wait. Default '10s'. */
  readonly timeout?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

interface Waiter {
  /** `tryAcquire` does not wait for the next interval. */
  readonly isPatient: boolean;
  /** Key of the caller's run, if a full store has refused the permit before. */
  readonly run: string | undefined;
  settle(result: boolean | Error): void;
}

/** Longest pause before an instance looks again when it does not know the end of the interval. */
const MAX_POLL_MS = 10_000;
const MIN_POLL_MS = 5;
/** Longest pause of an instance that leaves the next permits to others. */
const MAX_TURN_MS = 50;
/** Longest pause after another instance has taken permits at the same time. */
const CONFLICT_PAUSE_MS = 5;

/**
 * Permits that all instances of a service share. To save requests, an instance takes permits from
 * the cluster in batches. A batch has at most a tenth of the limit, and no more permits than the
 * instance has already used in the same interval.
 *
 * @example
 * await orders.rateLimit('bank', { limit: 50, interval: '1s' }).acquire({ timeout: '5s' });
 */
export class RateLimit {
  readonly name: string;
  readonly #context: KitContext;
  readonly #key: string;
  readonly #window = new RateWindow();
  readonly #waiting = new Set<Waiter>();
  readonly #closed = new AbortController();
  #limit = 0;
  #intervalMs = 0;
  /** Last known state in the cluster; undefined if it must be read. */
  #stored: { readonly revision: number; readonly state: StoredWindow | null } | undefined;
  /** Permits that this instance has taken and not used. */
  #permits = 0;
  /** Permits that this instance has used in the current interval. */
  #used = 0;
  #failure: KvorumError | null = null;
  #running: Promise<void> | null = null;
  #isPausing = false;
  /** Until then, the limit is probably reached in each interval. */
  #contendedUntil = -Infinity;
  /** Until then, this instance leaves the permits to others. */
  #restsUntil = -Infinity;

  /** @internal Use `service.rateLimit`. */
  constructor(context: KitContext, name: string, options: RateLimitOptions) {
    this.name = name;
    this.#context = context;
    this.#key = context.keys.rateLimit(name);
    this.configure(options);
  }

  /** @internal */
  configure(options: RateLimitOptions): void {
    checkOptions('rateLimit', options, { limit: true, interval: true });
    const { limit, interval } = options;
    const intervalMs = durationMs('interval', interval);
    if (!Number.isSafeInteger(limit) || limit < 1) throw invalidOption('limit', 'must be an integer of at least 1');
    if (intervalMs < 100) throw invalidOption('interval', 'must be at least 100 ms');
    this.#limit = limit;
    this.#intervalMs = intervalMs;
  }

  /**
   * Waits for a permit. The callers of an instance get theirs in order. Rejects with
   * ERR_RATE_LIMITED after the timeout, or with the error of the cluster if it cannot be reached.
   * In a step, a cancel of the run ends the wait.
   */
  async acquire(options: AcquireOptions = {}): Promise<void> {
    checkOptions('acquire', options, { timeout: true, signal: true });
    const { timeout = '10s', signal: given } = options;
    const ofStep = currentStep()?.cancelSignal;
    // A step that was at work when the cancel came may end its work.
    const cancelled = ofStep?.aborted === true ? undefined : ofStep;
    const signal = given && cancelled ? AbortSignal.any([given, cancelled]) : (given ?? cancelled);
    const timeoutMs = durationMs('timeout', timeout);
    signal?.throwIfAborted();
    const wait = (run?: string, leftMs = timeoutMs): Promise<boolean> =>
      this.#wait({ isPatient: true, run }, leftMs, signal);
    const permit = withRoom(this.#context, wait, { signal, timeout: options.timeout }).catch((error: unknown) => {
      // Unlike ERR_QUOTA, this error does not use up an attempt of the step.
      throw ofStep !== undefined && KvorumError.is(error, 'ERR_QUOTA') ? this.#noPermit(error) : error;
    });
    await asWait(permit);
  }

  /** Resolves with true if there is a permit now. Does not wait for the next interval. */
  tryAcquire(): Promise<boolean> {
    return asWait(withRoom(this.#context, (run) => this.#try(run)));
  }

  /** @internal */
  async close(): Promise<void> {
    this.#closed.abort();
    this.#endAll(new KvorumError('ERR_CLOSED', `the service was closed while callers waited for ${this.name}`));
    await this.#running;
  }

  #try(run: string | undefined): Promise<boolean> {
    if (!this.#hasPermit() && (this.#waiting.size > 0 || this.#isPausing)) {
      return this.#failure === null ? Promise.resolve(false) : Promise.reject(this.#failure);
    }
    return this.#wait({ isPatient: false, run }, Infinity, undefined);
  }

  #wait(
    { isPatient, run }: Omit<Waiter, 'settle'>,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<boolean> {
    const { environment } = this.#context;
    if (this.#closed.signal.aborted) return Promise.reject(new KvorumError('ERR_CLOSED', 'the service is closed'));
    return new Promise((resolve, reject) => {
      const onAbort = (): void => waiter.settle(signal!.reason as Error);
      const cancel =
        timeoutMs === Infinity
          ? () => undefined
          : environment.after(timeoutMs, () => waiter.settle(this.#failure ?? this.#noPermit()));
      const waiter: Waiter = {
        isPatient,
        run,
        settle: (result) => {
          if (!this.#waiting.delete(waiter)) return;
          cancel();
          signal?.removeEventListener('abort', onAbort);
          if (typeof result === 'boolean') resolve(result);
          else reject(result);
        },
      };
      signal?.addEventListener('abort', onAbort, { once: true });
      this.#waiting.add(waiter);
      this.#serve();
      if (this.#waiting.size > 0) this.#run();
    });
  }

  #noPermit(cause?: KvorumError): KvorumError {
    const retryAfterMs = Math.max(0, Math.ceil(this.#window.endsBefore(this.#intervalMs) - this.#now()));
    const what = `${this.#limit} in ${this.#intervalMs} ms`;
    return new KvorumError('ERR_RATE_LIMITED', `no permit of ${JSON.stringify(this.name)} (${what}) in time`, {
      ...(cause && { cause }),
      details: { refusedBy: `limit ${this.name}`, ...(Number.isFinite(retryAfterMs) && { retryAfterMs }) },
    });
  }

  #now(): number {
    return this.#context.environment.now();
  }

  #hasPermit(): boolean {
    // A permit of an interval that may have ended would exceed the limit of the next one.
    if (this.#now() >= this.#window.endsAfter(this.#intervalMs)) this.#permits = 0;
    return this.#permits > 0;
  }

  /** Gives permits to the callers that wait, in order. */
  #serve(): void {
    for (const waiter of this.#waiting) {
      if (!this.#hasPermit()) return;
      this.#grant(waiter);
    }
  }

  #grant(waiter: Waiter): void {
    this.#permits--;
    this.#used++;
    waiter.settle(true);
  }

  #endAll(result: boolean | Error, select: (waiter: Waiter) => boolean = () => true): void {
    for (const waiter of this.#waiting) if (select(waiter)) waiter.settle(result);
  }

  #run(): void {
    this.#running ??= inBackground(() => this.#takeAll()).finally(() => {
      this.#running = null;
      // A caller may have come after the last look.
      if (this.#waiting.size > 0 && !this.#closed.signal.aborted) this.#run();
    });
  }

  /** Takes permits from the cluster while callers wait. Never rejects. */
  async #takeAll(): Promise<void> {
    const backoff = new Backoff(this.#context.environment);
    while (this.#waiting.size > 0 && !this.#closed.signal.aborted) {
      const restMs = this.#restsUntil - this.#now();
      if (restMs > 0) {
        await this.#pause(restMs);
        continue;
      }
      let pauseMs: number;
      try {
        pauseMs = await this.#take();
        this.#failure = null;
        backoff.reset();
      } catch (error) {
        this.#stored = undefined;
        const failure = KvorumError.is(error)
          ? error
          : new KvorumError('ERR_INTERNAL', String(error), { cause: error });
        this.#failure = failure;
        const isFinal = !failure.retryable || failure.code === 'ERR_CLOSED';
        this.#endAll(failure, ({ isPatient }) => isFinal || !isPatient);
        pauseMs = backoff.next();
      }
      if (pauseMs > 0 && this.#waiting.size > 0) await this.#pause(pauseMs);
    }
  }

  /** Returns after how many milliseconds to continue. */
  async #take(): Promise<number> {
    const { client } = this.#context;
    const sentAt = this.#now();
    if (this.#stored === undefined) {
      this.#learn(await client.get(this.#key), sentAt);
      return 0;
    }
    const { revision, state } = this.#stored;
    const isOver = state === null || sentAt >= this.#window.endsBefore(this.#intervalMs);
    const taken = isOver ? 0 : state.taken;
    // Permits for later callers are useful only if the end of the interval is known.
    const reserve = !isOver && sentAt < this.#window.endsAfter(this.#intervalMs) ? this.#used : 0;
    const share = Math.min(Math.ceil(this.#limit / 10), Math.max(this.#waiting.size, reserve));
    const amount = Math.max(0, Math.min(share, this.#limit - taken));
    const age = isOver ? 0 : Math.floor(this.#window.age(sentAt));
    if (amount === 0) {
      this.#endAll(false, ({ isPatient }) => !isPatient);
      this.#contendedUntil = this.#window.endsBefore(2 * this.#intervalMs);
      // The age is written now and then: otherwise it would be lost when all instances restart.
      if (age - state!.age < this.#intervalMs / 10) return this.#untilNextLook(sentAt);
    }
    const next: StoredWindow = {
      window: isOver ? (state?.window ?? 0) + 1 : state.window,
      taken: taken + amount,
      age,
    };
    const run = this.#waiting.values().find((waiter) => waiter.run !== undefined)?.run;
    const result = await client.txn({
      if: [revision === 0 ? missing(this.#key) : modRevision(this.#key).is(revision), ...namingRun(run)],
      then: [put(this.#key, JSON.stringify(next))],
      else: [get(this.#key)],
    });
    if (!result.succeeded) {
      this.#learn(result.responses[0].entry, sentAt);
      // Otherwise instances that lost once would meet again.
      return this.#context.environment.random() * CONFLICT_PAUSE_MS;
    }
    this.#stored = { revision: result.revision, state: next };
    if (isOver) {
      this.#window.opened(next.window, sentAt, this.#now());
      this.#forget();
    } else {
      this.#window.observe(next, sentAt, this.#now());
    }
    this.#permits += amount;
    // Without a look at the clock: the permits were taken for these callers.
    for (const waiter of this.#waiting) {
      if (this.#permits === 0) break;
      this.#grant(waiter);
    }
    if (amount > 0 && sentAt < this.#contendedUntil) this.#restsUntil = this.#now() + this.#turnMs;
    return 0;
  }

  /** While the limit is reached, an instance pauses after its share, so that others get theirs. */
  get #turnMs(): number {
    return Math.min(this.#intervalMs / 20, MAX_TURN_MS);
  }

  #learn(entry: { readonly value: string; readonly modRevision: number } | null, sentAt: number): void {
    const state = entry === null ? null : parsed(entry.value);
    this.#stored = { revision: entry?.modRevision ?? 0, state };
    if (state !== null && this.#window.observe(state, sentAt, this.#now())) this.#forget();
  }

  /** The permits of an earlier interval are worth nothing in a new one. */
  #forget(): void {
    this.#used = 0;
    this.#permits = 0;
  }

  /**
   * The limit is reached. An instance that knows the end of the interval sleeps until then. Another
   * one looks several times around the end, so that it knows that of the next interval better.
   * Otherwise it would always come too late for its share.
   */
  #untilNextLook(now: number): number {
    const earliestMs = this.#window.endsAfter(this.#intervalMs) - now;
    const latestMs = Math.max(1, this.#window.endsBefore(this.#intervalMs) - now);
    // At random, so that not always the same instances come first.
    const turnMs = this.#context.environment.random() * this.#turnMs;
    const uncertainMs = latestMs - earliestMs;
    if (uncertainMs <= this.#turnMs / 5) return latestMs + turnMs;
    this.#stored = undefined;
    const stepMs = Math.min(uncertainMs / 4, this.#intervalMs / 10, MAX_POLL_MS);
    return Math.min(latestMs, Math.max(earliestMs, stepMs, MIN_POLL_MS));
  }

  /** The timer does not keep the process alive: those of the callers do. */
  #pause(ms: number): Promise<void> {
    const { signal } = this.#closed;
    this.#isPausing = true;
    this.#context.environment.expectWork?.(ms);
    return new Promise((resolve) => {
      const end = (): void => {
        this.#isPausing = false;
        cancel();
        signal.removeEventListener('abort', end);
        resolve();
      };
      const cancel = this.#context.environment.after(ms, end, true);
      signal.addEventListener('abort', end, { once: true });
    });
  }
}

/** Returns null for a value that was written by hand, which the next write replaces. */
function parsed(text: string): StoredWindow | null {
  let read: Partial<StoredWindow> | null;
  try {
    read = JSON.parse(text) as Partial<StoredWindow> | null;
  } catch {
    return null;
  }
  const { window, taken, age } = read ?? {};
  const isValid = [window, taken, age].every((value) => Number.isSafeInteger(value) && value! >= 0);
  return isValid ? { window: window!, taken: taken!, age: age! } : null;
}

/** A step that has begun with this wait has had no effect if the wait fails. */
function asWait(permit: Promise<boolean>): Promise<boolean> {
  return currentAttempt()?.wait(permit) ?? permit;
}
