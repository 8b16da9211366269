/** Rate limits of a service, by name. */
import { checkPart } from '../keys.ts';
import type { KitContext, ServicePart } from '../types.ts';
import { RateLimit, type RateLimitOptions } from './rate-limit.ts';

export class RateLimits implements ServicePart {
  readonly #context: KitContext;
  readonly #limits = new Map<string, RateLimit>();

  constructor(context: KitContext) {
    this.#context = context;
  }

  get(name: string, options: RateLimitOptions): RateLimit {
    const known = this.#limits.get(name);
    if (known !== undefined) {
      known.configure(options);
      return known;
    }
    const limit = new RateLimit(this.#context, checkPart('name', name), options);
    this.#limits.set(name, limit);
    return limit;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#limits.values()].map((limit) => limit.close()));
  }
}
