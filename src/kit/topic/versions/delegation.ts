/**
 * Delegation lets another instance run the handler of a parked event, if the owner of the shard has
 * none. The owner puts a request, and the delegate adds the outcome to it.
 *
 * The delegate removes the parked event with the token of the owner. With a database, the handler
 * shares that transaction, so the event takes effect once, whichever instance ends.
 */
import { exists, json, put, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { CellShard } from '../../cells/cell-shard.ts';
import { followPrefix, type KeyBatch, type PrefixWatch } from '../../follow-prefix.ts';
import { isOutage, keepTrying } from '../../keep-trying.ts';
import type { KitContext } from '../../types.ts';
import type { AttemptOutcome } from '../subscriber/parked-attempt.ts';
import type { ParkedEvent } from '../subscriber/progress.ts';

interface Request {
  /** Lease of the delegate. */
  readonly to: string;
  readonly shard: Pick<CellShard, 'space' | 'number' | 'token' | 'numberInCell'> & { readonly scope: string };
  readonly topic: string;
  readonly event: ParkedEvent;
}

/** Value of a key. It uses the lease of the owner. */
type Exchange = Request | { readonly outcome: AttemptOutcome };

export interface DelegationOptions {
  /** Makes an attempt for the owner of a shard. */
  readonly attempt: (shard: Shard, topic: string, event: ParkedEvent) => Promise<AttemptOutcome>;
  /** Whether an instance has this lease. */
  readonly hasLease: (lease: string) => boolean;
}

interface OpenRequest {
  readonly to: string;
  readonly resolve: (outcome: AttemptOutcome | null) => void;
}

interface RunningAttempt {
  readonly end: AbortController;
  readonly done: Promise<void>;
}

/** Longest wait for running attempts before the instance leaves. */
const DRAIN_MS = 10_000;

const decoder = new TextDecoder();

const PART = 'delegated events';

export class Delegation {
  readonly #context: KitContext;
  readonly #options: DelegationOptions;
  readonly #prefix: string;
  readonly #watch: PrefixWatch;
  /** Requests of this instance, by key. */
  readonly #requests = new Map<string, OpenRequest>();
  /** Attempts for other instances, by key. */
  readonly #attempts = new Map<string, RunningAttempt>();
  #count = 0;
  #isDraining = false;
  #isStopped = false;

  constructor(context: KitContext, options: DelegationOptions) {
    this.#context = context;
    this.#options = options;
    this.#prefix = context.keys.delegations;
    this.#watch = followPrefix(context, { prefix: this.#prefix, part: 'watch', take: (batch) => this.#take(batch) });
  }

  start(): Promise<void> {
    return this.#watch.start();
  }

  /** Begins no further attempts, and lets running attempts answer while the lease lasts. */
  async drain(): Promise<void> {
    this.#isDraining = true;
    const { promise: timeout, resolve } = Promise.withResolvers<void>();
    const cancel = this.#context.environment.after(DRAIN_MS, resolve);
    await Promise.race([timeout, Promise.all(Array.from(this.#attempts.values(), ({ done }) => done))]);
    cancel();
  }

  /** Resolves when no handler runs any more. The owners have noticed the end of the lease. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    const attempts = [...this.#attempts.values()];
    for (const { end } of attempts) end.abort(withdrawn());
    await Promise.all([this.#watch.stop(), ...attempts.map(({ done }) => done)]);
  }

  /** Ends the requests to instances that have ended. Called when the instances have changed. */
  check(): void {
    for (const { to, resolve } of this.#requests.values()) if (!this.#options.hasLease(to)) resolve(null);
  }

  /**
   * Asks the instance with the lease `to` for an attempt. Resolves with null if that instance ends
   * before it answers, or if the shard is lost.
   */
  async request(to: string, shard: CellShard, topic: string, event: ParkedEvent): Promise<AttemptOutcome | null> {
    const { client, instance } = this.#context;
    const { space, scope = '', number, token, numberInCell, signal } = shard;
    const key = `${this.#prefix}${number}/${token}/${++this.#count}`;
    const { promise, resolve } = Promise.withResolvers<AttemptOutcome | null>();
    const onLoss = (): void => resolve(null);
    this.#requests.set(key, { to, resolve });
    signal.addEventListener('abort', onLoss);
    try {
      const request: Request = { to, shard: { space, scope, number, token, numberInCell }, topic, event };
      await client.with(json<Exchange>()).put(key, request, { lease: instance!.lease, signal });
      this.check();
      return await promise;
    } catch (error) {
      if (!signal.aborted) this.#context.report(error, { part: 'delegated events' });
      return { type: 'interrupted' };
    } finally {
      signal.removeEventListener('abort', onLoss);
      this.#requests.delete(key);
      // Not awaited: the shard may be lost because the cluster does not answer.
      client.delete(key).catch((error: unknown) => this.#report(error));
    }
  }

  #take(batch: KeyBatch): void {
    const deleted = new Set(batch.resync ? [...this.#attempts.keys(), ...this.#requests.keys()] : []);
    const requests = new Map<string, { readonly request: Request; readonly lease: string | null }>();
    for (const entry of batch.resync ? batch.entries : batch.events) {
      const { key } = entry;
      requests.delete(key);
      if (!('value' in entry)) {
        deleted.add(key);
        continue;
      }
      deleted.delete(key);
      const value = JSON.parse(decoder.decode(entry.value)) as Exchange;
      if ('outcome' in value) this.#requests.get(key)?.resolve(value.outcome);
      else requests.set(key, { request: value, lease: entry.lease });
    }
    for (const key of deleted) {
      this.#attempts.get(key)?.end.abort(withdrawn());
      // A restored cluster lacks the request, so no answer can come.
      this.#requests.get(key)?.resolve({ type: 'interrupted' });
    }
    for (const [key, { request, lease }] of requests) {
      if (request.to !== this.#context.instance?.lease || this.#isStopped || this.#attempts.has(key)) continue;
      const end = new AbortController();
      const done = this.#serve(key, request, lease!, end.signal).finally(() => this.#attempts.delete(key));
      this.#attempts.set(key, { end, done });
    }
  }

  /** Makes the attempt, and answers. `lease`: lease of the owner. Never rejects. */
  async #serve(key: string, request: Request, lease: string, signal: AbortSignal): Promise<void> {
    const { client, instance } = this.#context;
    const guard = (): void => {
      // After a pause of this process, the owner may have asked another instance.
      if (signal.aborted || !instance!.isAlive || instance!.lease !== request.to) throw withdrawn();
    };
    const shard: Shard = {
      ...request.shard,
      signal,
      draining: signal,
      guard,
      release: () => undefined,
      countWork: () => undefined,
    };
    const outcome: AttemptOutcome = this.#isDraining
      ? { type: 'interrupted' }
      : await this.#options.attempt(shard, request.topic, request.event);
    await keepTrying(this.#context, { part: PART, signal, isExpected: isOutage }, async () => {
      const answer = put<Exchange>(key, { outcome }, { lease });
      try {
        await client.with(json<Exchange>()).txn({ if: [exists(key)], then: [answer] }, { signal });
      } catch (error) {
        if (!KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) throw error;
      }
      return true;
    });
  }

  /** Other parts report an outage of the cluster. */
  #report(error: unknown): void {
    if (!isOutage(error)) this.#context.report(error, { part: PART });
  }
}

function withdrawn(): KvorumError {
  return new KvorumError('ERR_SHARD_LOST', 'the owner of the shard no longer waits for this instance');
}
