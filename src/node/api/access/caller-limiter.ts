/**
 * Limits each caller under an access policy, so that one faulty service does not block the others:
 *
 * - Its rate, if the policy has one: a token bucket with the requests of one second.
 * - Its share of the requests, connections and streams of the node: at most as many as are still
 *   free. So a single caller gets half, two get a third each, and there is always room for another.
 *
 * A principal with tokens is one caller, wherever it runs. All others are told apart by their
 * address or connection.
 */
import { KvorumError } from '../../../errors.ts';
import type { AccessPolicy, Principal } from '../../../machine/access/policy.ts';
import {
  callerKey,
  LIMIT_REASONS,
  type CallerLimits,
  type Limited,
  type LimitReason,
  type Usage,
} from '../../../api/caller-limits.ts';
import { NO_PRINCIPAL, OTHER_PRINCIPALS, type RequestRate } from '../../../api/request-rates.ts';
import { RequestRates } from './request-rates.ts';

export interface CallerLimiterOptions {
  /** Monotonic clock in milliseconds. */
  readonly now: () => number;
  /** Null: nothing is limited. */
  readonly policy: () => AccessPolicy | null;
  /** Called for each refusal of a principal, also for those that are only counted. */
  readonly refused: (principal: string, reason: string) => void;
}

interface Bucket {
  tokens: number;
  filledAt: number;
}

/** Time in which an empty bucket fills, and after which an idle one can be forgotten. */
const FILL_MS = 1000;
/** Pause that a refused caller is asked for. */
const RETRY_AFTER_MS = 1000;
/** Limits the buckets of callers without a token. Further callers share one. */
const MAX_BUCKETS = 10_000;
/** Limits the series of the metric. Further principals share one. */
const MAX_PRINCIPALS = 1000;
/** Above the rounding errors of a bucket. */
const EPSILON = 1e-9;

const OVER_SHARE = {
  requests: 'has more requests in progress than are free at this node',
  connections: 'has more connections than are free at this node',
  streams: 'has more streams and watches than are free at this node',
} as const;

export class CallerLimiter implements CallerLimits {
  readonly #options: CallerLimiterOptions;
  /** Buckets that were used since `#turnedAt`, and in the period before. */
  #buckets = new Map<string, Bucket>();
  #olderBuckets = new Map<string, Bucket>();
  #turnedAt = -Infinity;
  /** Rates of principals in `#ratedPolicy`. */
  #rates: ReadonlyMap<string, number> = new Map();
  #ratedPolicy: AccessPolicy | null = null;
  readonly #limited = new Map<string, Record<LimitReason, number>>();
  readonly #requests: RequestRates;

  constructor(options: CallerLimiterOptions) {
    this.#options = options;
    this.#requests = new RequestRates(options.now);
  }

  get active(): boolean {
    return this.#options.policy() !== null;
  }

  get limited(): readonly Limited[] {
    return [...this.#limited].flatMap(([principal, counts]) =>
      LIMIT_REASONS.filter((reason) => counts[reason] > 0).map((reason) => ({
        principal,
        reason,
        count: counts[reason],
      })),
    );
  }

  get rates(): readonly RequestRate[] {
    return this.#requests.rates();
  }

  count(caller: Principal | null): void {
    this.#requests.count(caller?.name ?? NO_PRINCIPAL);
  }

  refusal(caller: Principal | null, from: string, { own, free }: Usage): KvorumError | null {
    const policy = this.#options.policy();
    if (policy === null) return null;
    if (own >= free) return this.#refuse(policy, caller, 'requests', OVER_SHARE.requests);
    const rate = caller === null ? undefined : this.#ratesOf(policy).get(caller.name);
    if (rate === undefined || this.#take(callerKey(caller, from), rate)) return null;
    return this.#refuse(policy, caller, 'rate', `sends more than ${rate} requests a second to this node`);
  }

  connectionRefusal(caller: Principal | null, usage: Usage): KvorumError | null {
    return this.#shareRefusal(caller, 'connections', usage);
  }

  streamRefusal(caller: Principal | null, usage: Usage): KvorumError | null {
    return this.#shareRefusal(caller, 'streams', usage);
  }

  #shareRefusal(caller: Principal | null, reason: keyof typeof OVER_SHARE, { own, free }: Usage): KvorumError | null {
    const policy = this.#options.policy();
    if (policy === null || own < free) return null;
    return this.#refuse(policy, caller, reason, OVER_SHARE[reason]);
  }

  /** Few principals have a rate. */
  #ratesOf(policy: AccessPolicy): ReadonlyMap<string, number> {
    if (policy !== this.#ratedPolicy) {
      const principals = Object.entries(policy.principals);
      this.#rates = new Map(principals.flatMap(([name, { rate }]) => (rate === undefined ? [] : [[name, rate]])));
      this.#ratedPolicy = policy;
    }
    return this.#rates;
  }

  #take(key: string, rate: number): boolean {
    const now = this.#options.now();
    const bucket = this.#bucketOf(key, rate, now);
    bucket.tokens = Math.min(rate, bucket.tokens + ((now - bucket.filledAt) * rate) / FILL_MS);
    bucket.filledAt = now;
    if (bucket.tokens < 1 - EPSILON) return false;
    bucket.tokens--;
    return true;
  }

  /** Forgets buckets that were not used for `FILL_MS`: they are full, like new buckets. */
  #bucketOf(key: string, rate: number, now: number): Bucket {
    if (now - this.#turnedAt >= FILL_MS) {
      this.#olderBuckets = this.#buckets;
      this.#buckets = new Map();
      this.#turnedAt = now;
    }
    const current = this.#buckets.get(key);
    if (current !== undefined) return current;
    const shared = this.#buckets.size < MAX_BUCKETS ? key : OTHER_PRINCIPALS;
    const bucket = this.#buckets.get(shared) ?? this.#olderBuckets.get(shared) ?? { tokens: rate, filledAt: now };
    this.#buckets.set(shared, bucket);
    return bucket;
  }

  /** Returns null while the policy only counts what it does not allow. */
  #refuse(policy: AccessPolicy, caller: Principal | null, reason: LimitReason, why: string): KvorumError | null {
    this.#countRefusal(caller?.name ?? NO_PRINCIPAL, reason);
    const message = `${caller?.name ?? 'this caller'} ${why}`;
    if (caller !== null) this.#options.refused(caller.name, message);
    if (!policy.enforce) return null;
    const details = { principal: caller?.name ?? null, reason, retryAfterMs: RETRY_AFTER_MS };
    return new KvorumError('ERR_RATE_LIMITED', `${message}; retry later`, { details });
  }

  #countRefusal(principal: string, reason: LimitReason): void {
    const name = this.#limited.has(principal) || this.#limited.size < MAX_PRINCIPALS ? principal : OTHER_PRINCIPALS;
    this.#limited.getOrInsert(name, { rate: 0, requests: 0, connections: 0, streams: 0 })[reason]++;
  }
}
