/**
 * Leases for keys with a TTL (`put` with `ttl`). The client does not renew them for its own sake,
 * and they outlive it.
 */
import { MAX_TTL_MS, MIN_TTL_MS } from '../../api/call-table/client-limits.ts';
import { leaseNow } from '../../base/environment.ts';
import { withErrorOutcome } from '../../base/retry.ts';
import { invalidOption } from '../../errors.ts';
import type { Calls, RunOptions } from '../calls/caller.ts';
import { ownerOf } from './owner.ts';
import { SharedLeases } from './shared-leases.ts';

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

  constructor(caller: Calls) {
    this.#caller = caller;
    this.#shared = new SharedLeases(() => leaseNow(caller.environment));
  }

  /** Calls `write` with a lease that lasts for at least `ttlMs`. */
  async use<T>(ttlMs: number, run: RunOptions, write: (lease: string, run: RunOptions) => Promise<T>): Promise<T> {
    if (ttlMs < MIN_TTL_MS || ttlMs > MAX_TTL_MS) {
      throw invalidOption('ttl', "must be from '1s' to '24h'; a number is milliseconds");
    }
    const caller = this.#caller;
    const { environment, options } = caller;
    const deadline = environment.now() + (run.timeoutMs ?? options.timeoutMs);
    const remaining = (): RunOptions => ({ ...run, timeoutMs: Math.max(1, deadline - environment.now()) });
    const { once } = run;
    if (typeof once === 'object') {
      // A repeated put must have the same lease, so the lease gets an idempotency key of its own.
      return write(
        await withErrorOutcome('none', this.#grant(ttlMs, { ...run, once: { key: `${once.key}:lease` } })),
        remaining(),
      );
    }
    return this.#shared.use(
      ttlMs,
      {
        // Other puts may wait for the grant, so a short time limit of this one must not end it.
        grant: (leaseMs) => this.#grant(leaseMs, { timeoutMs: Math.max(run.timeoutMs ?? 0, options.timeoutMs) }),
        wait: (granted) => withErrorOutcome('none', caller.waitFor(granted, remaining())),
        renew: (lease) =>
          withErrorOutcome(
            'none',
            caller.run('idempotent', remaining(), (transport, attempt) =>
              transport.call('leases', 'renew', [lease], attempt),
            ),
          ),
      },
      (lease) => write(lease, remaining()),
    );
  }

  async #grant(ttlMs: number, run: RunOptions): Promise<string> {
    const owner = ownerOf(this.#caller, run);
    const lease = await this.#caller.run('write', run, (transport, attempt) =>
      transport.call('leases', 'grant', [{ ttlMs, owner }], attempt),
    );
    return lease.id;
  }
}
