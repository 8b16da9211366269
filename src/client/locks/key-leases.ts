/**
 * Leases for keys with a TTL (`put` with `ttl`). The client does not renew them for its own sake,
 * and they outlive it.
 *
 * Leases of its own would pile up if clients come and go: three cold starts a second, each with one
 * key for a day, fill the table of leases. So while leases are scarce, a client borrows a lease
 * from a member for each of its first puts. A busy client then saves that request, and fills leases
 * of its own.
 */
import { MAX_TTL_MS, MIN_TTL_MS } from '../../api/call-table/client-limits.ts';
import type { GrantOptions, LeaseAnswer } from '../../api/coordination.ts';
import { MIN_LENT_TTL_MS, SharedLeases } from '../../api/shared-leases.ts';
import { leaseNow } from '../../base/environment.ts';
import { withErrorOutcome, type CallKind } from '../../base/retry.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { Calls, RunOptions } from '../calls/caller.ts';
import { ownerOf } from './owner.ts';

/** Number of puts for which a client borrows a lease. */
const BORROWED_PUTS = 1000;

type Granted = Pick<LeaseAnswer, 'id' | 'ttlMs'>;

interface LeaseUse {
  /** Number of keys that the write attaches to the lease. */
  readonly puts: number;
  /**
   * Time by which keys with a TTL near the longest one may expire early. Without it, each such
   * write must renew its lease first.
   */
  readonly slackMs: number;
}

/** Throws ERR_INVALID_ARGUMENT for a TTL that no key can have. */
export function checkKeyTtl(option: string, ttlMs: number): number {
  if (ttlMs >= MIN_TTL_MS && ttlMs <= MAX_TTL_MS) return ttlMs;
  throw invalidOption(option, "must be from '1s' to '24h'; a number is milliseconds");
}

const BY_CLIENT = new WeakMap<Calls, KeyLeases>();

/** `caller`: that of the client without a scope, so that its scopes share the leases. */
export function keyLeasesOf(caller: Calls): KeyLeases {
  let leases = BY_CLIENT.get(caller);
  if (leases === undefined) BY_CLIENT.set(caller, (leases = new KeyLeases(caller)));
  return leases;
}

export class KeyLeases {
  readonly #caller: Calls;
  readonly #shared: SharedLeases;
  #borrowsLeft = BORROWED_PUTS;
  /** The first request for a loan, which shows whether the members lend. Never rejects. */
  #firstLoan: Promise<unknown> | null = null;
  /** Last renewal that was acknowledged. */
  #renewal: { readonly lease: string; readonly sentAt: number } | null = null;

  constructor(caller: Calls) {
    this.#caller = caller;
    this.#shared = new SharedLeases(() => leaseNow(caller.environment));
  }

  /** Calls `write` with a lease that lasts for at least `ttlMs`. */
  async use<T>(
    ttlMs: number,
    run: RunOptions,
    write: (lease: string, run: RunOptions) => Promise<T>,
    { puts, slackMs }: LeaseUse = { puts: 1, slackMs: 0 },
  ): Promise<T> {
    checkKeyTtl('ttl', ttlMs);
    const caller = this.#caller;
    const { environment, options } = caller;
    const deadline = environment.now() + (run.timeoutMs ?? options.timeoutMs);
    const remaining = (): RunOptions => ({ ...run, timeoutMs: Math.max(1, deadline - environment.now()) });
    const { once } = run;
    if (typeof once === 'object') {
      // A repeated put must have the same lease, so the lease gets an idempotency key of its own.
      const keyed = (): RunOptions => ({ ...remaining(), once: { key: `${once.key}:lease` } });
      const lent = ttlMs < MIN_LENT_TTL_MS ? null : await this.#requestLoan('write', ttlMs, keyed());
      return write(lent?.id ?? (await withErrorOutcome('none', this.grant(ttlMs, keyed()))), remaining());
    }
    const borrowed = ttlMs < MIN_LENT_TTL_MS || this.#borrowsLeft === 0 ? null : await this.#borrow(ttlMs, remaining);
    try {
      if (borrowed !== null) return await write(borrowed, remaining());
    } catch (error) {
      // The lease was revoked a moment ago.
      if (!KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) throw error;
    }
    return this.#shared.use(
      ttlMs,
      {
        // Other puts may wait for the grant, so a short time limit of this one must not end it.
        grant: (leaseMs) => this.grant(leaseMs, { timeoutMs: Math.max(run.timeoutMs ?? 0, options.timeoutMs) }),
        wait: (granted) => withErrorOutcome('none', caller.waitFor(granted, remaining())),
        renew: (lease) => this.#renew(lease, slackMs, remaining()),
      },
      (lease) => write(lease, remaining()),
      puts,
    );
  }

  /** Renews a lease, unless that was done in the last `slackMs`. */
  async #renew(lease: string, slackMs: number, run: RunOptions): Promise<void> {
    const sentAt = leaseNow(this.#caller.environment);
    if (this.#renewal?.lease === lease && sentAt < this.#renewal.sentAt + slackMs) return;
    await withErrorOutcome(
      'none',
      this.#caller.run('idempotent', run, (transport, attempt) => transport.call('leases', 'renew', [lease], attempt)),
    );
    this.#renewal = { lease, sentAt };
  }

  /** Returns a lease for one put; null if the client has to use its own. */
  async #borrow(ttlMs: number, remaining: () => RunOptions): Promise<string | null> {
    if (this.#firstLoan !== null) await this.#caller.waitFor(this.#firstLoan, remaining());
    if (this.#borrowsLeft === 0) return null;
    this.#borrowsLeft--;
    const loan = this.#requestLoan('idempotent', ttlMs, remaining()).then((lease) => {
      // A member that does not lend would grant a lease for each put.
      if (lease === null || lease.ttlMs <= Math.ceil(ttlMs)) this.#borrowsLeft = 0;
      return lease?.id ?? null;
    });
    this.#firstLoan ??= Promise.allSettled([loan]);
    return loan;
  }

  /** Returns null if the node refuses `forKey`, as one of 0.5.0 does over HTTP. */
  async #requestLoan(kind: CallKind, ttlMs: number, run: RunOptions): Promise<Granted | null> {
    try {
      return await withErrorOutcome('none', this.#request(kind, { ttlMs, forKey: true }, run));
    } catch (error) {
      if (KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return null;
      throw error;
    }
  }

  /** Grants a lease that no other client knows. */
  async grant(ttlMs: number, run: RunOptions): Promise<string> {
    return (await this.#request('write', { ttlMs }, run)).id;
  }

  #request(kind: CallKind, lease: Pick<GrantOptions, 'ttlMs' | 'forKey'>, run: RunOptions): Promise<Granted> {
    const owner = ownerOf(this.#caller, run);
    return this.#caller.run(kind, run, (transport, attempt) =>
      transport.call('leases', 'grant', [{ ...lease, owner }], attempt),
    );
  }
}
