/** Leases that renew themselves. */
import { DEFAULT_TTL_MS } from '../../api/client-limits.ts';
import { durationMs, type Duration } from '../../base/duration-option.ts';
import { within } from '../../base/environment.ts';
import { isTransient, withOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { LeaseAnswer } from '../transport/api.ts';
import type { Send } from '../calls/caller.ts';
import type { RunOptions } from '../calls/open-call.ts';
import type { ClientContext, AddCleanup } from '../client-context.ts';
import { sharedState } from '../shared-state.ts';
import { drainAll } from './holds.ts';
import { EXPIRY_DELAY_MS, KeepAlive, safePart, type Renewal } from './keep-alive.ts';
import { ownerOf } from './owner.ts';
import type { CallOptions } from '../options.ts';
import { runOptions } from '../calls/run-options.ts';

/** Options of `client.lease`. */
export interface LeaseOptions extends CallOptions {
  /** How long the lease lasts without a renewal: 1 s to 24 h. Default '15s'. */
  readonly ttl?: Duration | undefined;
  /**
   * Description of the lease, shown to all clients: any JSON up to 4 KiB. Default: `owner` of the
   * client.
   */
  readonly owner?: unknown;
}

/**
 * A lease. Keys and locks that are attached to it end with it. The client renews it after a third
 * of its TTL, until it is closed or lost.
 */
export interface Lease extends AsyncDisposable {
  /** Decimal number. */
  readonly id: string;
  readonly ttlMs: number;
  /**
   * Aborts when the lease may have ended, or was closed; always before the cluster can end it. Its
   * `reason` is the error that `guard` throws.
   */
  readonly signal: AbortSignal;
  /**
   * Throws ERR_LEASE_NOT_FOUND if the lease may have ended, or was closed. It reads the clock
   * itself, since a stalled event loop delays timers and `signal`.
   */
  guard(): void;
  /**
   * Returns the milliseconds until the lease counts as lost unless a renewal succeeds; 0 once it is
   * lost.
   */
  remaining(): number;
  /**
   * Revokes the lease, which ends its keys and locks at once. Retries until the cluster answers or
   * the lease must have expired, and resolves after `closeTimeout` of the client at the latest. May
   * be repeated.
   *
   * If functions of `withLock` or `withElection` run on the lease, it first aborts their signals
   * and waits for them for up to `closeTimeout`. If one has not ended by then, the lease expires
   * instead.
   */
  close(): Promise<void>;
}

/**
 * Handles of all copies of the client. Locks use `context` and `ageMs` of such a handle, so a
 * change of those needs a new name here.
 */
const handles = sharedState('leaseHandles', () => new WeakSet<object>());

/** Whether a client in this process renews the lease. */
export function isLeaseHandle(lease: object | string | null | undefined): lease is LeaseHandle {
  return handles.has(lease as object);
}

export class LeaseHandle implements Lease {
  readonly id: string;
  readonly #context: ClientContext;
  readonly #life: KeepAlive;
  #closing: Promise<void> | null = null;
  #isClosing = false;

  constructor(context: ClientContext, id: string, life: { readonly ttlMs: number; readonly sentAt: number }) {
    this.id = id;
    this.#context = context;
    this.#life = new KeepAlive({
      environment: context.caller.environment,
      what: `lease ${id}`,
      lostCode: 'ERR_LEASE_NOT_FOUND',
      ...life,
      renew: (deadline, signal) => context.renew(this.ttlMs, deadline, signal, renewalOf(id, true)),
      onEnd: () => {
        if (!this.#isClosing) this.#forget();
      },
    });
    handles.add(this);
    context.track(this);
    context.holds.leases.set(id, this);
  }

  get context(): ClientContext {
    return this.#context;
  }

  get ttlMs(): number {
    return this.#life.ttlMs;
  }

  /** Time since the last acknowledged renewal was sent. Other clients have other clocks. */
  get ageMs(): number {
    return this.#context.leaseNow() - this.#life.sentAt;
  }

  get signal(): AbortSignal {
    return this.#life.signal;
  }

  guard(): void {
    this.#life.guard();
  }

  remaining(): number {
    return this.#life.remaining();
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Ends the renewals without a revocation, so that lock delays apply. */
  expire(): void {
    this.#life.end(this.#life.lostError('it is no longer renewed'));
  }

  #forget(): void {
    this.#unlist();
    this.#context.untrack(this);
  }

  #unlist(): void {
    const { leases } = this.#context.holds;
    if (leases.get(this.id) === this) leases.delete(this.id);
  }

  async #close(): Promise<void> {
    this.#isClosing = true;
    // A lock that is granted on this id before the revocation must count as lost.
    this.#context.holds.leases.set(this.id, this);
    const holds = this.#context.holds.of(this.id);
    // First, so that the locks do not count as lost when the signal aborts.
    const drained = holds.length === 0 ? null : drainAll(holds, 'its lease was closed');
    this.#life.end(new KvorumError('ERR_LEASE_NOT_FOUND', `lease ${this.id} was closed`));
    const revoke: Send<unknown> = (transport, attempt) => transport.call('leases', 'revoke', [this.id], attempt);
    try {
      const isIdle = drained === null || (await drained);
      // The handles of the locks report the errors of their releases.
      const released = Promise.allSettled(holds.flatMap((hold) => hold.released(this.id) ?? []));
      if (!isIdle || this.#life.isGone) this.#unlist();
      else await releaseOrExpire(this.#context, this.#life.endsBy(), revoke, () => this.#unlist());
      await released;
    } finally {
      this.#context.untrack(this);
    }
  }
}

/**
 * Sends a release or revocation until the cluster answers, or until `endsBy` (`leaseNow`), when the
 * lease has expired anyway. Resolves after `closeTimeout` of the client at the latest. Rejects with
 * errors that a retry cannot cure. `onEnd` is called after the last attempt, which may be later.
 */
export async function releaseOrExpire(
  context: ClientContext,
  endsBy: number,
  send: Send<unknown>,
  onEnd?: () => void,
): Promise<void> {
  const { environment, options } = context.caller;
  const errors: unknown[] = [];
  const given = retryRelease(context, endsBy, send)
    .catch((error: unknown) => errors.push(error))
    .then(onEnd);
  await within(environment, options.closeTimeoutMs, given);
  if (errors.length > 0) throw errors[0];
}

async function retryRelease(context: ClientContext, endsBy: number, send: Send<unknown>): Promise<void> {
  try {
    const timeoutMs = Math.max(1, endsBy - context.leaseNow());
    await context.caller.run('idempotent', { internal: true, isPriority: true, timeoutMs }, send);
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    // Either the lease or lock had ended before, or the cluster was unreachable until it expired.
    if (error.code === 'ERR_LEASE_NOT_FOUND' || error.code === 'ERR_LOCK_LOST' || isTransient(error)) return;
    throw error;
  }
}

/** How to undo a write whose answer its caller never received. */
interface Undoing<T> {
  readonly ttlMs: number;
  /** Sends the write again, to get its answer. */
  readonly ask: Send<T>;
  readonly undo: (made: T, endsBy: number) => Promise<unknown>;
}

/**
 * Options for a write that makes something with a lease. The write may end without an answer,
 * because its caller gave up or the cluster was unreachable. The client then repeats it with the
 * same sequence number, and undoes what the answer names.
 */
export function undoUnanswered<T>(
  context: ClientContext,
  addCleanup: AddCleanup,
  { ttlMs, ask, undo }: Undoing<T>,
): RunOptions {
  return {
    unanswered: (slot) => {
      const endsBy = context.leaseNow() + ttlMs + EXPIRY_DELAY_MS;
      const run = { internal: true, slot, timeoutMs: ttlMs + EXPIRY_DELAY_MS };
      const undone = context.caller.run('write', run, ask).then((made) => undo(made, endsBy));
      // A failure is harmless: nothing was made, or it has expired.
      const settled = undone.catch(() => undefined);
      addCleanup(settled);
      return settled;
    },
  };
}

/**
 * Grants a lease, and resolves only while it lasts: a signal that has aborted already calls no
 * listener. A grant that has waited for an outage may have used up its TTL by this clock, and the
 * answer to an idempotency key may be of any age. Such a lease is renewed first.
 */
export function openLiveLease(context: ClientContext, options: LeaseOptions): Promise<LeaseHandle> {
  return context.runWithCleanup(async (addCleanup) => {
    const { caller } = context;
    const { once, signal, timeoutMs = caller.options.timeoutMs } = runOptions(options);
    const deadline = context.now() + timeoutMs;
    const { id, ttlMs, sentAt } = await grantLease(context, options, addCleanup);
    let life: Renewal = { ttlMs, sentAt: once ? -Infinity : sentAt };
    const ageMs = (): number => context.leaseNow() - life.sentAt;
    if (ageMs() >= ttlMs / 3) {
      try {
        const renewal = context.renew(ttlMs, context.leaseNow() + deadline - context.now(), signal, renewalOf(id));
        // A renewal goes on while the client closes, but this call must end.
        life = await caller.waitFor(renewal, { timeoutMs: Infinity });
      } catch (error) {
        signal?.throwIfAborted();
        if (!KvorumError.is(error) || error.code === 'ERR_LEASE_NOT_FOUND') throw error;
        // While the lease lasts, its handle goes on trying. Otherwise it expires unused.
        if (caller.closing !== null || ageMs() >= safePart(ttlMs)) throw withOutcome(error, 'unknown');
      }
    }
    const lease = new LeaseHandle(context, id, life);
    lease.guard();
    return lease;
  });
}

/** Grants a lease, which may be lost already, for a caller that replaces lost leases. */
export function openLease(context: ClientContext, options: LeaseOptions): Promise<LeaseHandle> {
  return context.runWithCleanup(async (addCleanup) => {
    const { id, ...life } = await grantLease(context, options, addCleanup);
    return new LeaseHandle(context, id, life);
  });
}

function renewalOf(id: string, canWait = false): Send<LeaseAnswer> {
  return (transport, attempt) => transport.call('leases', 'renew', [id, { canWait }], attempt);
}

/** Rejects as every write. */
async function grantLease(
  context: ClientContext,
  options: LeaseOptions,
  addCleanup: AddCleanup,
): Promise<Renewal & { readonly id: string }> {
  const ttlMs = durationMs('ttl', options.ttl ?? DEFAULT_TTL_MS);
  const owner = ownerOf(context.caller, options);
  let sentAt = Infinity;
  const ask: Send<LeaseAnswer> = (transport, attempt) => transport.call('leases', 'grant', [{ ttlMs, owner }], attempt);
  const undo = ({ id }: LeaseAnswer, endsBy: number): Promise<void> =>
    releaseOrExpire(context, endsBy, (transport, attempt) => transport.call('leases', 'revoke', [id], attempt));
  const run = { ...runOptions(options), ...undoUnanswered(context, addCleanup, { ttlMs, ask, undo }) };
  const answer = await context.caller.run('write', run, (transport, attempt) => {
    // An earlier attempt may have granted the lease, so the TTL counts from the first one.
    sentAt = Math.min(sentAt, context.leaseNow());
    return ask(transport, attempt);
  });
  return { id: answer.id, ttlMs: answer.ttlMs, sentAt };
}
