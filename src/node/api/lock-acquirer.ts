/**
 * Acquires locks, permits and elections, and passes barriers.
 *
 * One command asks for the lock. A caller that is not granted the lock at once waits on this node,
 * until `LockWaits` reports the grant from an applied entry. If the time is over first, one more
 * command cancels the wait. So the state machine alone decides who holds a lock, whatever happens
 * to this node.
 */
import { hash } from 'node:crypto';
import type { UnlessInUse } from '../../api/batch.ts';
import { MAX_WAIT_MS } from '../../api/limits.ts';
import { invalid, KvorumError } from '../../errors.ts';
import type { LockKind, LockMode } from '../../lock/types.ts';
import type { Once, Operation } from '../../machine/types.ts';
import { runAs } from '../platform/caller.ts';
import type { AcquireOptions, LockAnswer } from '../../api/coordination.ts';
import {
  checkLeaseId,
  checkMs,
  checkName,
  checkTimeout,
  checkTtl,
  decodeOwner,
  encodeOwner,
} from './argument-checks.ts';
import { typed, type Done } from './command-results.ts';
import type { RequestHandler } from './request-handler.ts';
import { WaiterPermissions } from './waiter-permissions.ts';
import type { WaitResult, LockWaits } from './lock-waits.ts';
import type { Renewals } from './renewals.ts';

export interface LockRequest {
  readonly kind: LockKind;
  readonly mode: LockMode;
  readonly limit: number;
  readonly delayMs: number;
  readonly value: string | null;
}

type LockResult = Extract<Done, { readonly type: 'lock' }>;

/**
 * Limit on the commands of one request that a retry replays, one for each broken connection. A
 * further command has no key, so no retry finds it.
 */
const MAX_REPLAYS = 32;

/** Limits the remembered releases. A follower lags by a few entries. */
const MAX_RELEASES = 1024;

/** Facts of a request that decide what happens to its grant if the caller leaves. */
interface RequestTerms {
  /** The lease is created for this call. */
  readonly own: boolean;
  /** The request has a number or the caller's lease, so a repetition gets the same token. */
  readonly isRepeatable: boolean;
}

export class LockAcquirer {
  readonly places: WaiterPermissions;
  readonly #calls: RequestHandler;
  readonly #waits: LockWaits;
  readonly #renewals: Renewals;
  readonly #abandoned: (error: unknown) => void;
  /** Tokens of the latest releases that this node has answered, in two generations. */
  #released = [new Set<number>(), new Set<number>()] as const;

  /**
   * `abandoned` logs a failure to release a lock or wait that has no caller any more. It ends with
   * its lease.
   */
  constructor(calls: RequestHandler, waits: LockWaits, renewals: Renewals, abandoned: (error: unknown) => void) {
    this.#calls = calls;
    this.#waits = waits;
    this.#renewals = renewals;
    this.#abandoned = abandoned;
    this.places = new WaiterPermissions(calls, abandoned);
  }

  async acquire(given: string, wanted: LockRequest, options: AcquireOptions & UnlessInUse): Promise<LockAnswer> {
    const name = checkName(given);
    const waitMs = checkMs('waitMs', options.waitMs, 0, MAX_WAIT_MS, 0);
    const timeoutMs = checkTimeout(options.timeoutMs);
    const { env } = this.#calls;
    const waitsUntil = env.now() + waitMs;
    const deadline = waitsUntil + timeoutMs;
    const operation = {
      type: 'lockAcquire',
      name,
      ...wanted,
      lease: options.lease === undefined ? { ttlMs: checkTtl(options.ttlMs) } : checkLeaseId(options.lease),
      owner: encodeOwner(options.owner),
      wait: waitMs > 0,
    } as const;
    const { signal } = options;
    signal?.throwIfAborted();
    const own = options.lease === undefined;
    const { keepPlace = false } = options;
    if (keepPlace && own) throw invalid('keepPlace needs a lease, which keeps the place');
    const isInUse = options.unlessInUse === true && this.#isInUse(name);
    // A caller without permission must not learn whether the name is in use.
    if (isInUse && this.#calls.refusal(operation) === null) {
      throw new KvorumError('ERR_LOCK_HELD', `${name} is in use`, { details: { isUntried: true } });
    }
    let { once } = options;
    for (let replays = 1; ; replays++) {
      const terms = { own, isRepeatable: !own || once !== undefined };
      const leftMs = Math.max(0, deadline - env.now());
      const proposed = this.#calls.propose(operation, { timeoutMs: Math.min(timeoutMs, leftMs), once });
      const result = typed(
        await this.#unlessAborted(proposed, signal, (done) =>
          keepPlace ? Promise.resolve() : this.#undo(name, wanted, terms, done),
        ),
        'lock',
      );
      if (result.token !== null) return answer(name, result, result.token);
      const left = keepPlace ? null : wanted.kind;
      const decision = await this.#wait(name, left, result, waitsUntil - env.now(), terms, signal);
      if (decision.type === 'granted') {
        // The answer may get lost, and the state has no trace of a barrier that has opened.
        if (wanted.kind === 'barrier') this.#waits.remember(name, result.waitId, decision);
        await this.#checkCaller(operation, decision.token);
        return answer(name, result, decision.token);
      }
      if (decision.type === 'closed') {
        // A retry at another node continues the wait at the same position.
        const { code, message } = this.#calls.stallError ?? {
          code: 'ERR_CLOSED',
          message: `the node closed during the wait for ${name}`,
        };
        throw new KvorumError(code, message, { outcome: 'unknown' });
      }
      if (decision.type === 'waited') throw this.#held(name, wanted.kind, keepPlace);
      const mayHavePassed = wanted.kind === 'barrier' && !decision.isDropped;
      if (mayHavePassed && keepPlace && this.#calls.machine.coordinator.leases.has(result.lease)) {
        const message = `lease ${result.lease} no longer waits at ${name}, which has probably opened`;
        throw new KvorumError('ERR_LEASE_NOT_FOUND', `${message}: this node does not know the token`, {
          outcome: 'unknown',
        });
      }
      if (once === undefined || result.replayed !== true) {
        throw new KvorumError('ERR_LEASE_NOT_FOUND', `lease ${result.lease} ended while it waited for ${name}`, {
          outcome: mayHavePassed ? 'unknown' : 'none',
        });
      }
      // A retry has found that its wait was cancelled when the connection broke.
      once = replays < MAX_REPLAYS ? nextOnce(once, result) : undefined;
    }
  }

  /** A follower answers a release before it applies it, so the lock looks held for a moment. */
  noteRelease(token: number): void {
    const [recent] = this.#released;
    if (recent.add(token).size >= MAX_RELEASES) this.#released = [new Set(), recent];
  }

  /** Predicts whether an acquisition would wait. A wrong prediction costs only time. */
  #isInUse(name: string): boolean {
    const { locks } = this.#calls.machine.coordinator;
    const holders = locks.get(name)?.holders;
    if (holders === undefined) return false;
    const isReleased =
      holders.length > 0 && holders.every(({ token }) => this.#released.some((tokens) => tokens.has(token)));
    return !isReleased || locks.waiting(name) > 0;
  }

  /**
   * Resolves with the state machine's decision on this wait, or `waited` when the time is over. The
   * waiter has left the queue by then, unless `kind` is null (`keepPlace`), which keeps its
   * position.
   */
  async #wait(
    name: string,
    kind: LockKind | null,
    queued: LockResult,
    waitMs: number,
    terms: RequestTerms,
    signal: AbortSignal | undefined,
  ): Promise<WaitResult | { readonly type: 'waited' }> {
    const decision = await this.#waitForDecision(name, queued, waitMs, terms.own, signal);
    if (decision !== null) return decision;
    if (kind === null) {
      // A barrier keeps no holders. Its retries are replayed, so no member would learn of them.
      const isBarrier = this.#calls.machine.coordinator.locks.get(name)?.kind === 'barrier';
      if (!isBarrier) await this.places.keep({ name, lease: queued.lease, waitId: queued.waitId });
      signal?.throwIfAborted();
      return { type: 'waited' };
    }
    const cancelled = this.#cancel(name, queued);
    if (signal?.aborted === true) {
      cancelled.then((token) => this.#giveUp(name, token, terms, kind)).catch(this.#abandoned);
      signal.throwIfAborted();
    }
    const token = await cancelled;
    if (token !== null) return { type: 'granted', token };
    if (kind !== 'barrier') return { type: 'waited' };
    // A barrier keeps no holders, so the result of the cancellation does not show whether the
    // barrier opened before. After the read, this node has applied that grant.
    await this.#calls.confirm({});
    return this.#waits.rememberedGrant(name, queued.waitId) ?? { type: 'waited' };
  }

  /** Resolves with null if the time is over or the caller aborts before the decision. */
  #waitForDecision(
    name: string,
    { waitId, lease, ttlMs }: LockResult,
    waitMs: number,
    own: boolean,
    signal: AbortSignal | undefined,
  ): Promise<WaitResult | null> {
    const { env } = this.#calls;
    return new Promise((resolve) => {
      const stops: (() => void)[] = [];
      const settle = (decision: WaitResult | null): void => {
        for (const stop of stops) stop();
        resolve(decision);
      };
      stops.push(this.#waits.wait(name, waitId, settle));
      stops.push(env.after(Math.max(0, waitMs), () => settle(null)));
      if (signal !== undefined) {
        const onAbort = (): void => settle(null);
        signal.addEventListener('abort', onAbort);
        stops.push(() => signal.removeEventListener('abort', onAbort));
      }
      // The lease was created for this wait, so only this node can renew it.
      if (own) {
        stops.push(
          env.every(ttlMs / 3, () => {
            // If renewals fail until the lease ends, the wait ends with it.
            this.#renewals.renew(lease, ttlMs).catch(this.#abandoned);
          }),
        );
      }
      const { machine } = this.#calls;
      // Effects of entries that are already applied are not reported again. If this node has not
      // applied the request yet, the decision will be reported.
      const isApplied = machine.appliedNumber >= waitId || this.#waits.closed;
      const decision = isApplied ? this.#waits.decisionOn(machine.coordinator.locks, name, waitId) : null;
      if (decision !== null || signal?.aborted === true) settle(decision);
      else if (this.#calls.stallError !== null) settle({ type: 'closed' });
    });
  }

  /** Cancels the wait. Resolves with the token if the lock was granted before, otherwise null. */
  async #cancel(name: string, { lease, waitId }: LockResult): Promise<number | null> {
    // Also after the permission of the caller has ended.
    const result = await runAs(null, () => this.#calls.propose({ type: 'lockCancel', name, lease, waitId }, {}));
    return typed(result, 'lock').token;
  }

  /** Takes back a request whose caller aborted before the result arrived. */
  async #undo(name: string, { kind }: LockRequest, terms: RequestTerms, done: Done): Promise<void> {
    const result = typed(done, 'lock');
    if (result.token === null) await this.#giveUp(name, await this.#cancel(name, result), terms, kind);
    else await this.#giveUp(name, result.token, terms, kind);
  }

  /**
   * Releases a lock of which its caller can never learn. If the request can be repeated, the lock
   * stays: another node may already have given the same token to the caller.
   */
  async #giveUp(name: string, token: number | null, { isRepeatable }: RequestTerms, kind: LockKind): Promise<void> {
    if (token === null || isRepeatable) return;
    await this.#release(name, kind, token);
  }

  async #release(name: string, kind: LockKind, token: number): Promise<void> {
    await runAs(null, () => this.#calls.propose({ type: 'lockRelease', name, kind, holder: { token } }, {}));
  }

  /** Releases the lock and rejects if the permission of the caller has ended during the wait. */
  async #checkCaller(operation: Operation & { readonly type: 'lockAcquire' }, token: number): Promise<void> {
    const refusal = this.#calls.refusal(operation);
    if (refusal === null) return;
    const { name, kind } = operation;
    // A barrier keeps no holders.
    if (kind !== 'barrier') await this.#release(name, kind, token).catch(this.#abandoned);
    throw refusal;
  }

  /** Rejects as soon as the caller aborts. A result that arrives later goes to `late`. */
  #unlessAborted<T>(
    promise: Promise<T>,
    signal: AbortSignal | undefined,
    late: (value: T) => Promise<void>,
  ): Promise<T> {
    if (signal === undefined) return promise;
    return new Promise((resolve, reject) => {
      let gone = false;
      const onAbort = (): void => {
        gone = true;
        reject(signal.reason as Error);
      };
      signal.addEventListener('abort', onAbort, { once: true });
      promise.then(
        (value) => {
          signal.removeEventListener('abort', onAbort);
          if (gone) late(value).catch(this.#abandoned);
          else resolve(value);
        },
        (error: Error) => {
          signal.removeEventListener('abort', onAbort);
          reject(error);
        },
      );
    });
  }

  #held(name: string, kind: LockKind, stays: boolean): KvorumError {
    const { locks } = this.#calls.machine.coordinator;
    const [holder] = locks.get(name)?.holders ?? [];
    const shown =
      holder === undefined
        ? null
        : {
            token: holder.token,
            lease: holder.lease,
            mode: holder.mode,
            owner: decodeOwner(holder.owner),
            since: holder.since,
          };
    // A caller that has left the queue by now had entered, too.
    const entered = kind === 'barrier' ? { entered: locks.waiting(name) + (stays ? 0 : 1) } : {};
    return new KvorumError('ERR_LOCK_HELD', `${name} is still held: timed out waiting`, {
      details: { holder: shown, ...entered },
    });
  }
}

/**
 * Returns the key under which a request queues again after its wait was cancelled. Every node
 * derives the same key, so the next retry finds the new wait. Without that, the caller would be in
 * the queue twice: a barrier would open too early, and a lock would go to nobody for a TTL.
 */
function nextOnce(once: Once | string, { lease, waitId }: LockResult): Once {
  const request = typeof once === 'string' ? once : 'key' in once ? once.key : [once.session, once.sequence];
  return { key: `kvorum-wait-${hash('sha256', JSON.stringify([request, lease, waitId]), 'base64url')}` };
}

function answer(name: string, { revision, lease, ttlMs, replayed }: LockResult, token: number): LockAnswer {
  const more = replayed === true ? ({ replayed } as const) : {};
  return { name, token, lease, ttlMs, revision, ...more };
}
