/**
 * RateLimit hands out the permits of a limit in one instance. permit-log.ts counts them.
 *
 * A permit that is used late would fall into a later window, for example after a failover has
 * delayed a response. So each batch says until when its permits may be used, and a permit that is
 * not used by then is stale. The next write of the instance says how many it has used, and when.
 */
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { leaseNow } from '../../base/environment.ts';
import { get, missing, modRevision, put, type Duration, type Entry } from '../../client/index.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { inBackground } from '../background-context.ts';
import { checkOptions } from '../options.ts';
import type { KitContext } from '../types.ts';
import { currentAttempt, currentStep } from '../calls/attempt-calls.ts';
import { namingRun, withRoom } from '../calls/room-wait.ts';
import { PermitLog, RATE_MS, type Rate } from './permit-log.ts';

/** Options of `service.rateLimit`. */
export interface RateLimitOptions {
  /** Largest number of permits in any period of the length `interval`. */
  readonly limit: number;
  readonly interval: Duration;
  /**
   * Shares the limit of this name with another service. Under an access policy, this needs `write`
   * for `kit/s/SERVICE/r/NAME`. Default: the own service.
   */
  readonly service?: string | undefined;
}

/** Options of the wait for a permit of a rate limit. */
export interface AcquireOptions {
  /** Longest wait. Default '10s'. */
  readonly timeout?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** @internal Uses a permit now. Returns false if it is stale. */
export type UsePermit = () => boolean;

/** @internal Place of a caller in the queue: the highest priority first, then the oldest. */
export interface PermitRequest {
  readonly priority: number;
  /** Start of the wait. A step whose permit was stale keeps its place. */
  readonly since: number;
  /** Key of the caller's run, whose share of a full store the write may use. */
  readonly run: string | undefined;
}

interface Waiter extends PermitRequest {
  /** `try` does not wait for room. No error ends the wait of a `step`. */
  readonly kind: 'try' | 'acquire' | 'step';
  settle(result: UsePermit | null | Error): void;
}

/** Permits that this instance has taken with one write. */
interface Batch {
  readonly id: number;
  readonly count: number;
  /** By the lease clock, which also advances while the machine sleeps. */
  readonly staleAt: number;
  /** Number of permits that no caller has got. */
  spare: number;
  used: number;
  usedAt: number;
}

/** Bounds of the time in which a permit must be used. A dead instance's permits count this long. */
const MIN_VALID_MS = 100;
const MAX_VALID_MS = 30_000;
/** Longest mean pause between two looks at a limit that is reached. */
const MAX_POLL_MS = 1000;
/** Longest pause after another instance has written at the same time. */
const CONFLICT_PAUSE_MS = 5;

/**
 * Permits that all instances of a service share. No period of the length `interval` has more than
 * `limit` of them. Give it to a step as the option `rateLimit`, or call `acquire` in a request
 * handler. To save requests, an instance takes up to a tenth of the limit at once.
 *
 * @example
 * const bank = orders.rateLimit('bank', { limit: 50, interval: '1s' });
 * orders.flow('payout', (run) => run.step('transfer', transfer, { rateLimit: bank }));
 */
export class RateLimit {
  readonly name: string;
  readonly #context: KitContext;
  readonly #key: string;
  readonly #log: PermitLog;
  /** In the order in which they are served. */
  readonly #waiting: Waiter[] = [];
  /** Batches whose use this instance has not written yet, the newest last. */
  #batches: Batch[] = [];
  #rate!: Rate;
  /** Of the value that the log has. 0 for none. */
  #revision = 0;
  #changedAt = -Infinity;
  #wroteAt = -Infinity;
  /** Time of the last look that has found no room. */
  #fullAt = -Infinity;
  /** The next request is not sent before this time. */
  #looksAt = -Infinity;
  /** Duration of the last write, and time from the last permit of a step to its use. */
  #writeMs = 0;
  #commitMs = 0;
  #validMs = MIN_VALID_MS;
  #failure: KvorumError | null = null;
  #isReported = false;
  #running: Promise<void> | null = null;
  #wake: (() => void) | null = null;
  #isClosed = false;

  /** @internal Use `service.rateLimit`. */
  constructor(context: KitContext, name: string, key: string) {
    this.name = name;
    this.#context = context;
    this.#key = key;
    this.#log = new PermitLog(() => context.environment.random());
  }

  /** @internal */
  configure({ limit, interval }: RateLimitOptions): this {
    const intervalMs = durationMs('interval', interval);
    if (!Number.isSafeInteger(limit) || limit < 1) throw invalidOption('limit', 'must be an integer of at least 1');
    if (intervalMs < 100) throw invalidOption('interval', 'must be at least 100 ms');
    this.#rate = { limit, intervalMs };
    return this;
  }

  /**
   * Waits for a permit. The callers of an instance get theirs in order. Rejects with
   * ERR_RATE_LIMITED after the timeout, or with the error of the cluster if it cannot be reached.
   * For a step, use the option `rateLimit` instead, whose wait is no part of an attempt.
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
      this.#wait({ kind: 'acquire', run }, leftMs, signal);
    const permit = withRoom(this.#context, wait, { signal, timeout: options.timeout }).catch((error: unknown) => {
      // Unlike ERR_QUOTA, this error does not use up an attempt of the step.
      throw ofStep !== undefined && KvorumError.is(error, 'ERR_QUOTA') ? this.#noPermit(error) : error;
    });
    await asWait(permit);
  }

  /** Resolves with true if there is a permit now. Does not wait until there is room. */
  tryAcquire(): Promise<boolean> {
    return asWait(withRoom(this.#context, (run) => this.#try(run)));
  }

  /** @internal Waits for the permit of an attempt. Resolves with null if the signal aborts. */
  forAttempt(request: PermitRequest, signal: AbortSignal): Promise<UsePermit | null> {
    const { promise, resolve } = Promise.withResolvers<UsePermit | null>();
    this.#enqueue({ ...request, kind: 'step' }, signal, (use) => {
      if (typeof use !== 'function' || signal.aborted) return resolve(null);
      const givenAt = this.#now();
      resolve(() => {
        this.#commitMs = this.#now() - givenAt;
        return use();
      });
    });
    return promise;
  }

  /** @internal */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#wake?.();
    this.#end(new KvorumError('ERR_CLOSED', `the service was closed while callers waited for ${this.name}`), true);
    await this.#running;
  }

  // The queue

  #try(run: string | undefined): Promise<boolean> {
    const isFull = this.#now() < this.#fullAt + this.#pollMs;
    if (this.#spare() === undefined && (isFull || this.#waiting.some(({ kind }) => kind !== 'try'))) {
      return this.#failure === null ? Promise.resolve(false) : Promise.reject(this.#failure);
    }
    // A request handler does not wait for the turn of its instance.
    if (this.#failure === null) this.#looksAt = -Infinity;
    return this.#wait({ kind: 'try', run }, Infinity, undefined);
  }

  #wait(caller: Pick<Waiter, 'kind' | 'run'>, timeoutMs: number, signal: AbortSignal | undefined): Promise<boolean> {
    if (this.#isClosed) return Promise.reject(new KvorumError('ERR_CLOSED', 'the service is closed'));
    return new Promise((resolve, reject) => {
      const late = (): void => waiter.settle(this.#failure ?? this.#noPermit());
      const cancel = timeoutMs === Infinity ? null : this.#context.environment.after(timeoutMs, late);
      const waiter: Waiter = this.#enqueue({ ...caller, priority: 0, since: this.#now() }, signal, (result) => {
        cancel?.();
        if (signal?.aborted === true) reject(signal.reason as Error);
        else if (result instanceof Error) reject(result);
        else resolve(result !== null);
      });
    });
  }

  #enqueue(request: Omit<Waiter, 'settle'>, signal: AbortSignal | undefined, onEnd: Waiter['settle']): Waiter {
    const onAbort = (): void => waiter.settle(null);
    const waiter: Waiter = {
      ...request,
      settle: (result) => {
        this.#waiting.splice(this.#waiting.indexOf(waiter), 1);
        signal?.removeEventListener('abort', onAbort);
        onEnd(result);
      },
    };
    const isBefore = ({ priority, since }: Waiter): boolean =>
      priority > waiter.priority || (priority === waiter.priority && since <= waiter.since);
    this.#waiting.splice(this.#waiting.findLastIndex(isBefore) + 1, 0, waiter);
    signal?.addEventListener('abort', onAbort);
    if (signal?.aborted === true) onAbort();
    this.#serve(this.#spare());
    this.#run();
    return waiter;
  }

  /** Returns a batch with permits for callers that have come after it, and time to use them. */
  #spare(): Batch | undefined {
    const batch = this.#batches.at(-1);
    return batch !== undefined && batch.spare > 0 && this.#leftMs(batch) > this.#validMs / 2 ? batch : undefined;
  }

  #serve(batch: Batch | undefined): void {
    if (batch === undefined) return;
    const use = (): boolean => {
      if (this.#leftMs(batch) <= 0) return false;
      batch.used++;
      batch.usedAt = this.#now();
      return true;
    };
    for (const waiter of this.#waiting.slice(0, batch.spare)) {
      if (waiter.kind === 'step' ? this.#leftMs(batch) <= 0 : !use()) return;
      batch.spare--;
      waiter.settle(use);
    }
  }

  /** Ends the calls of `tryAcquire`, and if `isFinal`, also those of `acquire`. */
  #end(result: Error | null, isFinal = false): void {
    const ended = this.#waiting.filter(({ kind }) => kind === 'try' || (isFinal && kind === 'acquire'));
    for (const waiter of ended) waiter.settle(result);
  }

  #noPermit(cause?: KvorumError): KvorumError {
    const what = `${this.#rate.limit} in ${this.#rate.intervalMs} ms`;
    return new KvorumError('ERR_RATE_LIMITED', `no permit of ${JSON.stringify(this.name)} (${what}) in time`, {
      ...(cause && { cause }),
      details: { refusedBy: `limit ${this.name}`, retryAfterMs: this.#log.untilRoom(this.#rate, this.#now()) },
    });
  }

  // The requests

  #now(): number {
    return this.#context.environment.now();
  }

  #leftMs({ staleAt }: Batch): number {
    return staleAt - leaseNow(this.#context.environment);
  }

  /** On average, a permit lies unused for half of this time, which costs 2.5 % of the rate. */
  get #pollMs(): number {
    return Math.min(this.#rate.intervalMs / 20, MAX_POLL_MS);
  }

  #run(): void {
    if (this.#waiting.length === 0 || this.#isClosed) return;
    if (this.#looksAt <= this.#now()) this.#wake?.();
    this.#running ??= inBackground(() => this.#takeAll()).finally(() => {
      this.#running = null;
      // A caller may have come after the last look.
      this.#run();
    });
  }

  /** Takes permits from the cluster while callers wait. Never rejects. */
  async #takeAll(): Promise<void> {
    const backoff = new Backoff(this.#context.environment);
    while (this.#waiting.length > 0 && !this.#isClosed) {
      if (this.#looksAt > this.#now()) await this.#pause();
      if (this.#waiting.length === 0 || this.#isClosed) return;
      try {
        const pauseMs = await this.#take();
        this.#looksAt = this.#now() + pauseMs;
        this.#failure = null;
        this.#isReported = false;
        backoff.reset();
      } catch (error) {
        this.#fail(KvorumError.is(error) ? error : new KvorumError('ERR_INTERNAL', String(error), { cause: error }));
        this.#looksAt = this.#now() + backoff.next();
      }
    }
  }

  #fail(failure: KvorumError): void {
    const isFinal = !failure.retryable || failure.code === 'ERR_CLOSED';
    this.#end(failure, isFinal);
    // Steps wait on, for example until an operator has corrected the access policy.
    const isDue = isFinal && this.#waiting.length > 0;
    if (isDue && !this.#isReported) this.#context.report(failure, { part: `rate limit ${this.name}` });
    this.#isReported ||= isDue;
    this.#failure = failure;
  }

  /** Makes one request. Returns the pause before the next one. */
  async #take(): Promise<number> {
    const { client, environment } = this.#context;
    const [rate, sentAt] = [this.#rate, this.#now()];
    const share = Math.ceil(rate.limit / 10);
    const last = this.#batches.at(-1);
    // If the callers come in quick succession, the batches grow.
    const expected = last !== undefined && this.#leftMs(last) > 0 ? 2 * (last.count - last.spare) : 0;
    if (last !== undefined) last.spare = 0;
    const closed = this.#batches.filter((batch) => batch.used === batch.count || this.#leftMs(batch) <= 0);
    for (const { id, used, usedAt } of closed) this.#log.close(id, used, usedAt);
    const count = Math.min(this.#log.room(rate, sentAt), share, Math.max(this.#waiting.length, expected));
    // Without writes, new instances would not learn how old the batches are, nor get this rate.
    const isOld = sentAt - this.#changedAt > rate.intervalMs / 10 || sentAt - this.#wroteAt > RATE_MS / 2;
    if (count === 0 && closed.length === 0 && !isOld) {
      this.#read(await client.get(this.#key));
      return this.#log.room(rate, this.#now()) > 0 ? 0 : this.#foundFull();
    }

    // One slow request is no reason to block the permits for long, so the time only doubles.
    const neededMs = Math.max(MIN_VALID_MS, 4 * (this.#writeMs + this.#commitMs), Math.min(rate.intervalMs / 10, 1000));
    this.#validMs = Math.min(neededMs, 2 * this.#validMs, MAX_VALID_MS);
    const staleAt = leaseNow(environment) + this.#validMs;
    const batch: Batch = { id: this.#log.newId(), count, staleAt, spare: 0, used: 0, usedAt: sentAt };
    const text = this.#log.text(rate, { ...batch, at: this.#now() + this.#validMs }, sentAt);
    const run = this.#waiting.find((waiter) => waiter.run !== undefined)?.run;
    const result = await client.txn({
      if: [this.#revision === 0 ? missing(this.#key) : modRevision(this.#key).is(this.#revision), ...namingRun(run)],
      then: [put(this.#key, text)],
      else: [get(this.#key)],
    });
    if (!result.succeeded) {
      this.#read(result.responses[0].entry);
      // Otherwise instances that have lost once would meet again.
      return environment.random() * CONFLICT_PAUSE_MS;
    }
    this.#log.wrote(text, sentAt);
    this.#revision = result.revision;
    this.#changedAt = this.#wroteAt = this.#now();
    this.#writeMs = this.#now() - sentAt;
    this.#batches = this.#batches.filter((each) => !closed.includes(each));
    if (count === 0) return this.#log.room(rate, this.#now()) > 0 ? 0 : this.#foundFull();
    batch.spare = count;
    this.#batches.push(batch);
    this.#serve(batch);
    // While the limit is reached, each instance leaves the next permits to the others.
    return sentAt < this.#fullAt + 2 * rate.intervalMs ? (this.#turnMs() * count) / share : 0;
  }

  #read(entry: Pick<Entry, 'value' | 'modRevision'> | null): void {
    if ((entry?.modRevision ?? 0) === this.#revision) return;
    this.#revision = entry?.modRevision ?? 0;
    this.#changedAt = this.#now();
    this.#log.read(entry?.value, this.#changedAt);
  }

  #foundFull(): number {
    this.#fullAt = this.#now();
    this.#end(null);
    return this.#turnMs();
  }

  /** Random, so that all waiting instances have the same chance of the next free permit. */
  #turnMs(): number {
    return this.#pollMs * (0.5 + this.#context.environment.random());
  }

  /** The timer does not keep the process alive: those of the callers do. */
  async #pause(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const { environment } = this.#context;
    const [rate, now] = [this.#rate, this.#now()];
    environment.expectWork?.(Math.max(this.#looksAt - now, this.#log.untilRoom(rate, now)));
    const cancel = environment.after(this.#looksAt - now, resolve, true);
    this.#wake = resolve;
    await promise;
    this.#wake = null;
    cancel();
  }
}

/** A step that has begun with this wait has had no effect if the wait fails. */
function asWait(permit: Promise<boolean>): Promise<boolean> {
  return currentAttempt()?.wait(permit) ?? permit;
}
