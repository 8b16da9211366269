/**
 * Leases for keys with a TTL (`put` with `ttl`). The client does not renew them for its own sake,
 * and they outlive it.
 *
 * Leases of its own would pile up if clients come and go: three cold starts a second, each with one
 * key for a day, fill the table of leases. So while leases are scarce, a client borrows a lease
 * from a member for each of its first puts. A busy client then saves that request, and fills leases
 * of its own.
 */
import { MAX_TTL_MS, MIN_TTL_MS } from '../../api/client-limits.ts';
import type { GrantOptions, LeaseAnswer } from '../../api/coordination.ts';
import { MIN_LENT_TTL_MS, SHARED_OWNER, SharedLeases } from '../../api/shared-leases.ts';
import { leaseNow } from '../../base/environment.ts';
import { withErrorOutcome, type CallKind } from '../../base/retry.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { Calls } from '../calls/caller.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { ownerOf } from './owner.ts';

/** Number of puts for which a client borrows a lease. */
const BORROWED_PUTS = 1000;
/** A record of 24 hours may expire this much earlier. That saves a renewal before each commit. */
const RECORD_SLACK_MS = 60_000;

type Granted = Pick<LeaseAnswer, 'id' | 'ttlMs'>;

/** Throws ERR_INVALID_ARGUMENT for a TTL that no key can have. */
export function checkKeyTtl(option: string, ttlMs: number): number {
  if (ttlMs >= MIN_TTL_MS && ttlMs <= MAX_TTL_MS) return ttlMs;
  throw invalidOption(option, "must be from '1s' to '24h'; a number is milliseconds");
}

const OF_KEYS = new WeakMap<Calls, KeyLeases>();
const OF_RECORDS = new WeakMap<Calls, KeyLeases>();

/**
 * `caller`: that of the client without a scope, so that its scopes share the leases. The records of
 * `once` have leases of their own, which survive a restore.
 */
export function keyLeasesOf(caller: Calls, isForRecords = false): KeyLeases {
  const byClient = isForRecords ? OF_RECORDS : OF_KEYS;
  return byClient.getOrInsertComputed(caller, () => new KeyLeases(caller, isForRecords));
}

export class KeyLeases {
  readonly #caller: Calls;
  readonly #isForRecords: boolean;
  readonly #shared: SharedLeases;
  #borrowsLeft = BORROWED_PUTS;
  /** The first request for a loan, which shows whether the members lend. Never rejects. */
  #firstLoan: Promise<unknown> | null = null;
  /** Last renewal that was acknowledged. */
  #renewal: { readonly lease: string; readonly sentAt: number } | null = null;

  constructor(caller: Calls, isForRecords: boolean) {
    this.#caller = caller;
    this.#isForRecords = isForRecords;
    this.#shared = new SharedLeases(() => leaseNow(caller.environment));
  }

  /** Calls `write` with a lease that lasts for at least `ttlMs`, for `puts` keys. */
  async use<T>(
    ttlMs: number,
    run: RunOptions,
    write: (lease: string, run: RunOptions) => Promise<T>,
    puts = 1,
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
      const lease = { ttlMs, ...(ttlMs >= MIN_LENT_TTL_MS && { forKey: true }) };
      const { id } = await withErrorOutcome('none', this.#request('write', lease, keyed()));
      return write(id, remaining());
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
        grant: (leaseMs) =>
          this.grant(leaseMs, { owner: SHARED_OWNER, timeoutMs: Math.max(run.timeoutMs ?? 0, options.timeoutMs) }),
        wait: (granted) => withErrorOutcome('none', caller.waitFor(granted, remaining())),
        renew: (lease) => this.#renew(lease, remaining()),
      },
      (lease) => write(lease, remaining()),
      puts,
    );
  }

  async #renew(lease: string, run: RunOptions): Promise<void> {
    const slackMs = this.#isForRecords ? RECORD_SLACK_MS : 0;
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
    const asked = this.#request('idempotent', { ttlMs, forKey: true }, remaining());
    const loan = withErrorOutcome('none', asked).then((lease) => {
      // A member that does not lend would grant a lease for each put.
      if (lease.ttlMs <= Math.ceil(ttlMs)) this.#borrowsLeft = 0;
      return lease.id;
    });
    this.#firstLoan ??= Promise.allSettled([loan]);
    return loan;
  }

  /** Grants a lease that no other client knows. */
  async grant(ttlMs: number, run: RunOptions & { readonly owner?: unknown }): Promise<string> {
    return (await this.#request('write', { ttlMs }, run)).id;
  }

  async #request(kind: CallKind, lease: Pick<GrantOptions, 'ttlMs' | 'forKey'>, run: RunOptions): Promise<Granted> {
    const options = { ...lease, owner: ownerOf(this.#caller, run), ...(this.#isForRecords && { forRecords: true }) };
    return await this.#caller.run(kind, run, (transport, attempt) =>
      transport.call('leases', 'grant', [options], attempt),
    );
  }
}
