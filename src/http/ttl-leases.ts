/** Leases for keys that are put with a TTL: each principal shares its own between its puts. */
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';
import { DEFAULT_TIMEOUT_MS } from '../api/limits.ts';
import { REAL_ENVIRONMENT, leaseNow } from '../base/environment.ts';
import { withErrorOutcome } from '../base/retry.ts';
import { SharedLeases } from '../client/locks/shared-leases.ts';
import { KvorumError } from '../errors.ts';
import { currentCaller } from '../node/platform/caller.ts';
import type { KvorumNode } from '../api/kvorum-node.ts';

export class TtlLeases {
  readonly #node: KvorumNode;
  readonly #shared = new Map<string, SharedLeases>();

  constructor(node: KvorumNode) {
    this.#node = node;
  }

  /**
   * Calls `write` with a lease that lasts for at least `ttlMs`, and with the time that remains of
   * `timeoutMs`.
   */
  use<T>(ttlMs: number, timeoutMs: number, write: (lease: string, timeoutMs: number) => Promise<T>): Promise<T> {
    const { leases } = this.#node;
    const deadline = performance.now() + timeoutMs;
    const remainingMs = (): number => Math.max(1, deadline - performance.now());
    return this.#sharedByCaller().use(
      ttlMs,
      {
        // Other puts wait for the grant, too, so a short time limit of this one must not end it.
        grant: async (leaseMs) =>
          (await leases.grant({ ttlMs: leaseMs, timeoutMs: Math.max(timeoutMs, DEFAULT_TIMEOUT_MS) })).id,
        wait: (granted) => withErrorOutcome('none', within(remainingMs(), granted)),
        renew: (lease) => withErrorOutcome('none', leases.renew(lease, { timeoutMs: remainingMs() })),
      },
      (lease) => write(lease, remainingMs()),
    );
  }

  #sharedByCaller(): SharedLeases {
    const principal = currentCaller()?.name ?? '';
    let shared = this.#shared.get(principal);
    if (shared === undefined) {
      this.#shared.set(principal, (shared = new SharedLeases(() => leaseNow(REAL_ENVIRONMENT))));
    }
    return shared;
  }
}

/** Rejects ERR_TIMEOUT if the promise does not settle in time. */
async function within<T>(timeoutMs: number, promise: Promise<T>): Promise<T> {
  const { promise: late, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(() => reject(new KvorumError('ERR_TIMEOUT', 'no lease was granted in time')), timeoutMs);
  try {
    return await Promise.race([promise, late]);
  } finally {
    clearTimeout(timer);
  }
}
