/** Rate limits that a service uses: its own, and those of other services. */
import { checkPart, ServiceKeys } from '../keys.ts';
import { checkOptions } from '../options.ts';
import type { KitContext, ServicePart } from '../types.ts';
import { RateLimit, type RateLimitOptions } from './rate-limit.ts';

export class RateLimits implements ServicePart {
  readonly #context: KitContext;
  /** By their keys. */
  readonly #limits = new Map<string, RateLimit>();

  constructor(context: KitContext) {
    this.#context = context;
  }

  get(name: string, options: RateLimitOptions): RateLimit {
    checkOptions('rateLimit', options, { limit: true, interval: true, service: true });
    const { service } = options;
    const keys = service === undefined ? this.#context.keys : new ServiceKeys(checkPart('service', service));
    const key = keys.rateLimit(checkPart('name', name));
    const limit = (this.#limits.get(key) ?? new RateLimit(this.#context, name, key)).configure(options);
    this.#limits.set(key, limit);
    return limit;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#limits.values()].map((limit) => limit.close()));
  }
}
