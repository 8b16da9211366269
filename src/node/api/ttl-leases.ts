/** Leases for keys that are put with a TTL: each principal shares its own between its puts. */
import type { Leases } from '../../api/coordination.ts';
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import { SHARED_OWNER, SharedLeases } from '../../api/shared-leases.ts';
import { sleepAwareClock } from '../../base/environment.ts';
import { withErrorOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import { currentCaller } from '../platform/caller.ts';
import type { Environment } from '../platform/env.ts';

export class TtlLeases {
  readonly #node: { readonly leases: Pick<Leases, 'grant' | 'renew'> };
  readonly #env: Environment;
  readonly #leaseNow: () => number;
  readonly #shared = new Map<string, SharedLeases>();

  constructor(node: { readonly leases: Pick<Leases, 'grant' | 'renew'> }, env: Environment) {
    this.#env = env;
    this.#leaseNow = sleepAwareClock(
      () => env.now(),
      () => env.wallTime(),
    );
    this.#node = node;
  }

  /**
   * Calls `write` with a lease that lasts for at least `ttlMs`, and with the time that remains of
   * `timeoutMs`.
   */
  use<T>(ttlMs: number, timeoutMs: number, write: (lease: string, timeoutMs: number) => Promise<T>): Promise<T> {
    const { leases } = this.#node;
    const deadline = this.#env.now() + timeoutMs;
    const remainingMs = (): number => Math.max(1, deadline - this.#env.now());
    return this.#sharedByCaller().use(
      ttlMs,
      {
        // Other puts wait for the grant, too, so a short time limit of this one must not end it.
        grant: async (leaseMs) =>
          (
            await leases.grant({
              ttlMs: leaseMs,
              owner: SHARED_OWNER,
              timeoutMs: Math.max(timeoutMs, DEFAULT_TIMEOUT_MS),
            })
          ).id,
        wait: (granted) => withErrorOutcome('none', within(this.#env, remainingMs(), granted)),
        renew: (lease) => withErrorOutcome('none', leases.renew(lease, { timeoutMs: remainingMs() })),
      },
      (lease) => write(lease, remainingMs()),
    );
  }

  #sharedByCaller(): SharedLeases {
    const principal = currentCaller()?.name ?? '';
    return this.#shared.getOrInsertComputed(principal, () => new SharedLeases(this.#leaseNow));
  }
}

/** Rejects ERR_TIMEOUT if the promise does not settle in time. */
async function within<T>(env: Environment, timeoutMs: number, promise: Promise<T>): Promise<T> {
  const { promise: late, reject } = Promise.withResolvers<never>();
  const cancel = env.after(timeoutMs, () => reject(new KvorumError('ERR_TIMEOUT', 'no lease was granted in time')));
  try {
    return await Promise.race([promise, late]);
  } finally {
    cancel();
  }
}
