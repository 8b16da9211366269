/**
 * Caller runs the calls of a client. A call repeats four steps until it has an answer or no time:
 *
 * 1. Session: a write takes a sequence number, which makes it safe to retry (`SessionPool`).
 * 2. Admission: the call takes a seat at an endpoint (`Seats`), and heeds its `Retry-After`.
 * 3. Hedging: if the attempt is late, a second attempt goes to another endpoint (`Race`).
 * 4. Retry: after an error, `OpenCall` decides whether and when the call begins again.
 */
import { maxLeaseHeldMs } from '../../api/call-timing.ts';
import { reasonOf, sleep, within, type ClientEnvironment } from '../../base/environment.ts';
import { Hedging, Race, type After, type Inflow, type RacedAttempt } from '../../base/race.ts';
import { hasNewLeader, isTransient, retryAfterMs, withOutcome, type CallKind } from '../../base/retry.ts';
import { KvorumError, messageOf, type Outcome } from '../../errors.ts';
import type { Attempt, ClientTransport, ClusterInfo, Once } from '../transport/api.ts';
import type { Endpoint, Endpoints } from '../transport/endpoints.ts';
import { GRACE_MS, isAnswer, OpenCall, tooLate, type RetryOptions, type RunOptions } from './open-call.ts';
import { FIRST_SEATS, needsSeats, Seats } from './seats.ts';
import { SessionPool, type SequenceSlot, type SessionCalls } from './session-pool.ts';

export interface CallerOptions extends RetryOptions {
  readonly preferLeader: boolean;
  /** The token comes from a file or a function. */
  readonly renewsToken: boolean;
  /** TTL of the lease behind a session. */
  readonly sessionTtlMs: number;
  /** Maximum number of unanswered writes in a session. */
  readonly sessionWindow: number;
  /** Description that is shown with the lease of a session. */
  readonly owner: unknown;
  /** Longest wait for the release of locks and leases when they are closed. */
  readonly closeTimeoutMs: number;
}

/** Makes one attempt. Several attempts of a call may be pending at once. */
export type Send<T> = (transport: ClientTransport, attempt: Attempt) => Promise<T>;

/** Longest time for which a retry waits for the other addresses of a name. */
const LOOKUP_WAIT_MS = 500;
const CLUSTER_REFRESH_MS = 5000;
const MAX_WAITING_WRITES = 10_000;
const MAX_WAITING_SESSIONS = 16;
const SESSION_IDLE_MS = 300_000;
/** Time limit for revoking a session. A session that is not revoked ends with its lease. */
const REVOKE_TIMEOUT_MS = 1000;
/** Shortest interval between the probes of endpoints that have only streams. */
const STREAM_PROBE_MS = 3000;

class PendingAttempt implements Attempt {
  readonly timeoutMs: number;
  readonly once: Once | null;
  readonly internal: boolean;
  inflow: Inflow | undefined;
  minRevision: number | undefined;
  onResend: (() => void) | undefined;
  /** Time up to which an answer that is arriving extends the limit of the attempt. */
  deadline = 0;
  /** Called at the limit of the attempt. Returns the time by which the limit is extended. */
  extraMs: (() => number) | null = null;
  fail!: (error: Error) => void;
  /** Position among the pending attempts. */
  at = 0;
  #controller: AbortController | null = null;
  #reason: Error | null = null;

  constructor(timeoutMs: number, once: Once | null, internal: boolean) {
    this.timeoutMs = timeoutMs;
    this.once = once;
    this.internal = internal;
  }

  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#reason !== null) this.#controller.abort(this.#reason);
    }
    return this.#controller.signal;
  }

  abort(reason: Error): void {
    this.#reason = reason;
    this.#controller?.abort(reason);
  }
}

export class Caller {
  readonly environment: ClientEnvironment;
  readonly endpoints: Endpoints;
  readonly options: CallerOptions;
  /** A call has succeeded, so the endpoints are right, and silence is an outage. */
  hasAnswered = false;
  readonly #hedging: Hedging;
  /** Each class of calls has its own seats, so that it never waits behind another class. */
  readonly #seats: Readonly<Record<'short' | 'stream' | 'release', Seats>>;
  readonly #quick: SessionPool;
  readonly #waiting: SessionPool;
  /** In any order. A Set would keep ended attempts alive: see src/base/transient-map.ts. */
  readonly #pending: PendingAttempt[] = [];
  #closing: KvorumError | null = null;
  /** True once the client's own calls are refused, too. */
  #isClosed = false;
  /** Last error in opening a session, null if unknown. */
  #sessionFailure: KvorumError | null = null;
  /** Revision of the newest write that has had a response. Local reads must have reached it. */
  #writtenRevision = 0;
  #clusterReadAt = -Infinity;
  #streamsProbedAt = -Infinity;

  constructor(environment: ClientEnvironment, endpoints: Endpoints, options: CallerOptions) {
    this.environment = environment;
    this.endpoints = endpoints;
    this.options = options;
    this.#hedging = new Hedging(environment);
    const seats = (commonLimit?: number): Seats => new Seats(endpoints, this.#hedging, commonLimit);
    this.#seats = { short: seats(), stream: seats(FIRST_SEATS), release: seats() };
    const pool = (maxSessions: number): SessionPool =>
      new SessionPool(environment, this.#sessionCalls(), {
        ttlMs: options.sessionTtlMs,
        window: options.sessionWindow,
        maxSessions,
        maxWaiting: MAX_WAITING_WRITES,
        idleMs: SESSION_IDLE_MS,
      });
    this.#quick = pool(1);
    this.#waiting = pool(MAX_WAITING_SESSIONS);
  }

  /**
   * Runs a call: `send` makes one attempt, which is repeated if the error and `kind` permit it.
   * Rejects with the error of the last attempt, whose `outcome` covers all attempts. Rejects with
   * the reason of the signal, or with ERR_CLOSED if the client is closed.
   */
  async run<T>(kind: CallKind, options: RunOptions, send: Send<T>): Promise<T> {
    this.#throwIfClosed(options);
    throwIfAborted(options.signal);
    const call = new OpenCall(this, kind, options);
    const writtenBefore = this.#writtenRevision;
    try {
      for (;;) {
        if (call.needsSlot) {
          const pool = call.waitMs > 0 ? this.#waiting : this.#quick;
          call.slot = pool.take() ?? (await this.#waitForSlot(pool, call));
        }

        let endpoint = this.endpoints.pick(this.environment.now(), call.failed);
        const seats = needsSeats(endpoint) ? this.#seatsOf(options) : null;
        if (seats?.isFree(endpoint) === true) call.leaveSeat = seats.reserve(endpoint);
        else if (seats !== null) {
          const { seat, leave } = seats.wait(call.failed, call.deadline);
          call.leaveSeat = leave;
          endpoint = await this.#waitInQueue(
            call,
            () => call.noSeat(),
            () => seat,
          );
          throwIfAborted(options.signal);
          this.#throwIfClosed(options);
        }
        const restMs = call.restMs(endpoint);
        if (restMs > 0) await this.#pause(restMs, options);

        call.beginRace();
        const race = this.#race(call, endpoint, seats, send);
        try {
          const result = await race.run();
          call.isOpen = false;
          this.hasAnswered = true;
          // The response to a repeated idempotency key has an old revision.
          if (kind === 'write') this.#noteWrite(result, call.key ? null : writtenBefore);
          options.onAnswer?.(race.last);
          this.#probeStreams(race.last);
          if (this.options.preferLeader || this.endpoints.discovers) this.#refreshCluster(race.last);
          return result;
        } catch (thrown) {
          throwIfAborted(options.signal);
          const error = asKvorumError(thrown);
          if (isTransient(error)) this.#throwIfClosed(options, kind === 'read' ? 'none' : 'unknown');
          if (call.afterFailure(error, race.last) === 'newSession') continue;
          const { lookup } = this.endpoints;
          if (lookup !== null) await this.#pause(Math.min(LOOKUP_WAIT_MS, call.leftMs / 2), options, lookup);
          const delayMs = call.retryDelayMs(error);
          if (delayMs > 0) await this.#pause(delayMs, options);
        }
      }
    } catch (error) {
      throw call.finalError(error);
    } finally {
      call.end();
    }
  }

  /**
   * A write that began after another has ended has no lower revision, unless the cluster is a new
   * one. The client then adopts the lower revision, since no member would reach the higher one.
   */
  #noteWrite(answer: unknown, before: number | null): void {
    const { revision } = (answer ?? {}) as { readonly revision?: number };
    if (revision === undefined) return;
    if (revision > this.#writtenRevision || before === this.#writtenRevision) this.#writtenRevision = revision;
  }

  #waitInQueue<T>(call: OpenCall, onTimeout: () => Error, start: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { leftMs, options } = call;
    const attempt = new PendingAttempt(leftMs, null, options.internal === true);
    return this.#within(attempt, leftMs, options.signal, onTimeout, start);
  }

  /** Returns the race of an attempt at `first` with its hedges, which share its sequence number. */
  #race<T>(call: OpenCall, first: Endpoint, seats: Seats | null, send: Send<T>): Race<Endpoint, T> {
    const { kind, options, slot } = call;
    const sendAttempt = (raced: RacedAttempt<Endpoint>): Promise<T> => {
      call.attempts++;
      const to = raced.target;
      // The first attempt takes over the seat of the call. A hedge waits for none.
      if (call.leaveSeat === null) seats?.take(to);
      call.leaveSeat = null;
      const limitMs = call.attemptLimit();
      const budgetMs = limitMs(this.#hedging.isSlow(to));
      const attempt = new PendingAttempt(call.attemptMs, call.key ?? slot?.once() ?? null, options.internal === true);
      attempt.deadline = call.deadline;
      if (options.minRevision !== undefined) attempt.minRevision = Math.max(options.minRevision, this.#writtenRevision);
      attempt.onResend = () => (call.isUncertain = true);
      // The late answer to another call may come after this attempt was sent.
      attempt.extraMs = () => limitMs(this.#hedging.slow === to) - budgetMs;
      raced.progress = attempt;
      if (kind === 'read') {
        raced.cancel = () => {
          attempt.abort(new Error('another node has answered'));
          seats?.end(to, null);
        };
      }
      const onTimeout = (): KvorumError => noAnswer(to, budgetMs);
      return this.#within(attempt, budgetMs, options.signal, onTimeout, () => send(to.transport, attempt), raced.after);
    };
    const race: Race<Endpoint, T> = new Race(
      this.#hedging,
      {
        // A wait in a queue is not late, and the node that ends it would end its twin, too.
        isRepeatable: call.waitMs === 0 && call.isRepeatable,
        extraMs: options.extraMs,
        overdueMs: options.overdueMs,
        discard: options.discard,
        send: sendAttempt,
        choose: (tried) => this.#chooseOther(tried, call),
        ended: (at, error, sentAt) => {
          this.#attemptEnded(at, error, options, race.isOver);
          seats?.end(at, error === null || (KvorumError.is(error) && isAnswer(error)) ? sentAt : null);
        },
        overtaken: (slow, _, sentAt) => this.#overtaken(slow, kind, sentAt),
      },
      first,
    );
    return race;
  }

  /** Returns null for a call that waits for no seat. A wait for a lock would keep it for long. */
  #seatsOf({ waitMs = 0, isRenewal, isStream, isPriority }: RunOptions): Seats | null {
    if (waitMs > 0 || isRenewal === true) return null;
    return this.#seats[isStream === true ? 'stream' : isPriority === true ? 'release' : 'short'];
  }

  /** Returns an endpoint for the second attempt of a late call, or null. */
  #chooseOther(tried: readonly Endpoint[], { deadline, options }: OpenCall): Endpoint | null {
    const now = this.environment.now();
    if (now >= deadline) return null;
    if (this.endpoints.size === 1) this.endpoints.lookUp(now);
    const isOpen = (each: Endpoint): boolean =>
      each.restUntil <= now && this.#seatsOf(options)?.isWithinCommonLimit(each) !== false;
    return this.endpoints.best(now, (each) => !tried.includes(each) && (options.isPriority === true || isOpen(each)));
  }

  /**
   * Leaves an endpoint that has lost a race. Its streams move only if it stays silent for a whole
   * attempt. A read that has lost is cancelled, so a small request finds that out in its place.
   */
  #overtaken(endpoint: Endpoint, kind: CallKind, sentAt: number): void {
    const now = this.environment.now();
    this.endpoints.failed(endpoint, now, 0);
    if (kind === 'read') this.#probe(endpoint, Math.max(0, sentAt + this.options.attemptTimeoutMs - now));
  }

  /**
   * Streams stay at their endpoint when the calls leave it, for example after a short pause of its
   * node. No call would then notice that the node freezes, so a probe follows a call elsewhere.
   */
  #probeStreams(answering: Endpoint): void {
    const now = this.environment.now();
    if (now - this.#streamsProbedAt < STREAM_PROBE_MS) return;
    this.#streamsProbedAt = now;
    for (const endpoint of this.endpoints.all) {
      if (endpoint !== answering) this.#probe(endpoint, this.options.attemptTimeoutMs);
    }
  }

  /** Moves the streams of an endpoint unless it responds to a small request in time. */
  #probe(endpoint: Endpoint, timeoutMs: number): void {
    if (endpoint.streams.size === 0 || endpoint.isProbed) return;
    endpoint.isProbed = true;
    void this.#clusterOf(endpoint, timeoutMs + GRACE_MS)
      .catch((error: Error) => this.#attemptEnded(endpoint, error, {}, true))
      .finally(() => (endpoint.isProbed = false));
  }

  /** Records what an attempt says about its endpoint. `isDecided`: the call has its answer. */
  #attemptEnded(endpoint: Endpoint, error: Error | null, options: RunOptions, isDecided: boolean): void {
    if (error === null) return this.endpoints.answered(endpoint);
    // The client has ended the attempt itself.
    if (error === this.#closing || (options.signal?.aborted === true && error === options.signal.reason)) return;
    if (!KvorumError.is(error) || isAnswer(error)) return this.endpoints.answered(endpoint);
    this.#clusterReadAt = -Infinity;
    if (hasNewLeader(error)) return this.endpoints.answered(endpoint);
    this.endpoints.failed(endpoint, this.environment.now(), retryAfterMs(error));
    endpoint.isSilent ||= error.code === 'ERR_TIMEOUT' || error.code === 'ERR_NO_LEADER';
    if (isDecided) this.endpoints.leaveSilent();
  }

  #throwIfClosed({ internal = false }: RunOptions, outcome: Outcome = 'none'): void {
    if (this.#closing !== null && (!internal || this.#isClosed)) throw withOutcome(this.#closing, outcome);
  }

  /**
   * Waits for `delayMs`. Rejects with the reason of the signal, or with ERR_CLOSED if the client is
   * closed.
   */
  async pause(delayMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.#closing !== null) throw this.#closing;
    await this.#pause(delayMs, { signal });
  }

  /**
   * Waits for a promise that several calls share. Rejects with its error, or with ERR_TIMEOUT if it
   * takes too long.
   */
  waitFor<T>(shared: Promise<T>, { timeoutMs = this.options.timeoutMs, signal }: RunOptions): Promise<T> {
    throwIfAborted(signal);
    return this.#within(
      new PendingAttempt(timeoutMs, null, false),
      timeoutMs,
      signal,
      () => tooLate(timeoutMs),
      () => shared,
    );
  }

  /** Reports a broken stream. The client prefers other endpoints for a while. */
  reportBroken(transport: ClientTransport): void {
    const endpoint = this.endpoints.all.find((each) => each.transport === transport);
    if (endpoint !== undefined) this.endpoints.failed(endpoint, this.environment.now(), 0);
  }

  get closing(): KvorumError | null {
    return this.#closing;
  }

  /** Refuses new calls and rejects pending ones. The client's own calls continue. */
  stop(): void {
    if (this.#closing !== null) return;
    this.#closing = new KvorumError('ERR_CLOSED', 'this client was closed');
    for (const attempt of this.#pending.slice()) if (!attempt.internal) attempt.fail(this.#closing);
  }

  /**
   * Ends the sessions and then all remaining calls. Called after `stop`, and after the handles are
   * closed.
   */
  async close(): Promise<void> {
    this.stop();
    const error = this.#closing!;
    const sessions = Promise.all([this.#quick.close(error), this.#waiting.close(error)]);
    await within(this.environment, REVOKE_TIMEOUT_MS, sessions);
    this.#isClosed = true;
    for (const attempt of this.#pending.slice()) attempt.fail(error);
    await sessions;
    await this.endpoints.close();
  }

  #sessionCalls(): SessionCalls {
    const { owner } = this.options;
    return {
      grant: async (ttlMs, deadline) => {
        this.#sessionFailure = null;
        try {
          // A second lease, made by a retry, ends unused.
          const lease = await this.run(
            'idempotent',
            {
              internal: true,
              timeoutMs: Math.max(1, deadline - this.environment.now()),
              onFailure: (error) => {
                this.#sessionFailure = error;
              },
              discard: ({ id }: { readonly id: string }) => void this.#revoke(id),
            },
            async (transport, attempt) => {
              const sentAt = this.environment.now();
              return { ...(await transport.call('leases', 'grant', [{ ttlMs, owner }], attempt)), sentAt };
            },
          );
          this.#sessionFailure = null;
          return lease;
        } catch (error) {
          // The write that needs the session was not sent.
          throw withOutcome(asKvorumError(error), 'none');
        }
      },
      renew: (id, deadline) => {
        const timeoutMs = Math.max(1, deadline - this.environment.now());
        const extraMs = maxLeaseHeldMs(Infinity, timeoutMs);
        const options = { internal: true, isPriority: true, isRenewal: true, timeoutMs, extraMs };
        return this.run('idempotent', options, async (transport, attempt) => {
          const sentAt = this.environment.now();
          return { ...(await transport.call('leases', 'renew', [id, { canWait: true }], attempt)), sentAt };
        });
      },
      revoke: (id) => this.#revoke(id),
    };
  }

  async #revoke(id: string): Promise<void> {
    try {
      await this.run(
        'idempotent',
        { internal: true, isPriority: true, timeoutMs: REVOKE_TIMEOUT_MS },
        (transport, attempt) => transport.call('leases', 'revoke', [id], attempt),
      );
    } catch {
      // The lease expires instead.
    }
  }

  #waitForSlot(pool: SessionPool, call: OpenCall): Promise<SequenceSlot> {
    const { leftMs, deadline } = call;
    return this.#waitInQueue(
      call,
      () => this.#noSession(leftMs),
      (attempt) => pool.wait(deadline, attempt.signal),
    );
  }

  /**
   * Returns the error of a write that was not sent. It names the reason why no session could be
   * opened, if known.
   */
  #noSession(budgetMs: number): KvorumError {
    const missing = `no session for the write within ${Math.round(budgetMs)} ms`;
    const failure = this.#sessionFailure;
    return failure === null ? new KvorumError('ERR_TIMEOUT', missing) : withOutcome(failure, 'none', ` (${missing})`);
  }

  /** `until` ends the pause early. */
  #pause(delayMs: number, { signal, internal = false }: RunOptions, until?: Promise<unknown>): Promise<void> {
    const attempt = new PendingAttempt(delayMs, null, internal);
    return this.#within(attempt, Infinity, signal, null, () =>
      until === undefined ? sleep(this.environment, delayMs, attempt.signal) : within(this.environment, delayMs, until),
    );
  }

  /**
   * Settles as `start` does. Rejects before if the time is over, the signal aborts, or the client
   * is closed.
   */
  #within<T>(
    attempt: PendingAttempt,
    budgetMs: number,
    signal: AbortSignal | undefined,
    onTimeout: (() => Error) | null,
    start: (attempt: PendingAttempt) => Promise<T>,
    after: After = (delayMs, task) => this.environment.after(delayMs, task),
  ): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      let done = false;
      const leave = (): void => {
        done = true;
        cancel?.();
        signal?.removeEventListener('abort', onAbort);
        const last = this.#pending.pop()!;
        last.at = attempt.at;
        if (last !== attempt) this.#pending[last.at] = last;
      };
      attempt.fail = (error) => {
        if (done) return;
        leave();
        reject(error);
        attempt.abort(error);
      };
      const onAbort = (): void => attempt.fail(reasonOf(signal!));
      const failUnlessArriving = (): void => {
        const now = this.environment.now();
        const leftMs = Math.min(attempt.deadline, (attempt.inflow?.arrivedAt ?? -Infinity) + GRACE_MS) - now;
        if (leftMs > 0) cancel = this.environment.after(leftMs, failUnlessArriving);
        else attempt.fail(onTimeout!());
      };
      const onTime = (): void => {
        const leftMs = attempt.extraMs?.() ?? 0;
        if (leftMs > 0) cancel = this.environment.after(leftMs, failUnlessArriving);
        else failUnlessArriving();
      };
      let cancel = onTimeout === null || budgetMs === Infinity ? null : after(Math.max(0, budgetMs), onTime);
      signal?.addEventListener('abort', onAbort, { once: true });
      attempt.at = this.#pending.push(attempt) - 1;
      start(attempt).then(
        (value) => {
          if (done) return;
          leave();
          resolve(value);
        },
        (error: unknown) => {
          if (done) return;
          leave();
          reject(error instanceof Error ? error : new Error(String(error)));
        },
      );
    });
  }

  /** Reads the cluster state in the background, so that no call waits for it. */
  #refreshCluster(endpoint: Endpoint): void {
    const now = this.environment.now();
    if (now - this.#clusterReadAt < CLUSTER_REFRESH_MS) return;
    this.#clusterReadAt = now;
    this.#clusterOf(endpoint).then(
      (cluster) => this.#updateEndpoints(cluster),
      () => {
        // The client continues with the endpoints that it has.
      },
    );
  }

  #clusterOf(endpoint: Endpoint, timeoutMs = this.options.attemptTimeoutMs): Promise<ClusterInfo> {
    const attempt = new PendingAttempt(this.options.attemptTimeoutMs, null, false);
    return this.#within(
      attempt,
      timeoutMs,
      undefined,
      () => noAnswer(endpoint, timeoutMs),
      () => endpoint.transport.cluster(attempt),
    );
  }

  #updateEndpoints(cluster: ClusterInfo): void {
    // A node that has not joined yet knows no members.
    if (this.#closing !== null || cluster.clusterId === '') return;
    const prefer = (): void => {
      if (this.options.preferLeader) this.endpoints.prefer(cluster);
    };
    for (const gone of this.endpoints.update(cluster.members, cluster.clusterId)) {
      gone.close().catch(() => {
        // The transport is no longer used.
      });
    }
    for (const endpoint of this.endpoints.unproved(this.environment.now())) {
      this.#clusterOf(endpoint).then(
        () => {
          this.endpoints.answered(endpoint);
          prefer();
        },
        (error: unknown) => {
          this.endpoints.failed(endpoint, this.environment.now(), retryAfterMs(asKvorumError(error)));
        },
      );
    }
    prefer();
  }
}

/** Members of `Caller` that the other parts of a client use. */
export type Calls = Pick<
  Caller,
  'run' | 'pause' | 'waitFor' | 'reportBroken' | 'closing' | 'environment' | 'options' | 'stop' | 'close'
> & { readonly hasAnswered?: boolean };

function noAnswer({ transport }: Endpoint, budgetMs: number): KvorumError {
  return new KvorumError('ERR_TIMEOUT', `no answer from ${transport.endpoint} within ${Math.round(budgetMs)} ms`, {
    outcome: 'unknown',
  });
}

function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw reasonOf(signal);
}

/** Any other error is a bug of a transport. A write that meets it may have been applied. */
function asKvorumError(error: unknown): KvorumError {
  if (KvorumError.is(error)) return error;
  return new KvorumError('ERR_INTERNAL', messageOf(error), { outcome: 'unknown', cause: error });
}
