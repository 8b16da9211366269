/**
 * Load balancer by the power of two choices (Mitzenmacher, "The Power of Two Choices in Randomized
 * Load Balancing", 2001). Of two random instances, the one with the lower load gets the request.
 * That is nearly as good as comparing all instances, and callers do not all rush to the one that
 * was idle a moment ago.
 *
 * Load is the number of pending requests times the recent latency. The latency is a moving average
 * that rises at once and falls slowly ("peak EWMA", as in Finagle). So the first slow answer
 * reveals an instance that has become slow.
 *
 * Outlier ejection follows Envoy: an instance that keeps failing is ejected for a while, longer
 * each time. Never more than half of all are ejected: if most instances fail, the cause lies
 * elsewhere.
 *
 * Synchronous and deterministic: the caller passes time and random numbers. Memory is bounded by
 * the number of instances.
 */
import { bisect } from '../../base/bisect.ts';
import type { ServiceInstance } from './instance.ts';

export interface BalancerOptions {
  /** Age at which a result counts 1/e. Milliseconds. */
  readonly decayMs: number;
  /**
   * Latency that a failure counts as, so that a fast failure does not attract requests.
   * Milliseconds.
   */
  readonly failureMs: number;
  /** Ejects an instance after this many failures in a row. */
  readonly consecutiveFailures: number;
  /** Ejects an instance if this ratio of at least `minRequests` recent requests failed. */
  readonly failureRatio: number;
  readonly minRequests: number;
  /**
   * Duration of the first ejection. Each later one is longer by the same time, up to
   * `maxEjectionMs`. Milliseconds.
   */
  readonly ejectionMs: number;
  readonly maxEjectionMs: number;
}

export const BALANCER_DEFAULTS: BalancerOptions = {
  decayMs: 10_000,
  failureMs: 1000,
  consecutiveFailures: 5,
  failureRatio: 0.5,
  minRequests: 20,
  ejectionMs: 10_000,
  maxEjectionMs: 300_000,
};

/**
 * Latency of an instance that has pending requests and has never answered: higher than that of any
 * other.
 */
const UNKNOWN_COST_MS = 1e9;
/** Latencies within this ratio count as equal; the pending requests then decide. */
const SIMILAR_RATIO = 1.2;
/** Smallest latency. 0 means that there was no answer yet. */
const MIN_COST_MS = 0.001;

interface Candidate {
  instance: ServiceInstance;
  /** Pending requests. */
  inflight: number;
  /** Peak EWMA of the latency, as of `seenAt`; 0 before the first answer. */
  costMs: number;
  seenAt: number;
  failuresInARow: number;
  /** Start of the newest request that succeeded. */
  goodAt: number;
  /** Number of answers, and of failures among them, decayed as of `seenAt`. */
  answers: number;
  failures: number;
  /** End of the last ejection; -Infinity if there was none. */
  ejectedUntil: number;
  /** True while the instance is ejected. */
  isEjected: boolean;
  /** Number of recent ejections. */
  ejections: number;
}

export class Balancer {
  readonly #options: BalancerOptions;
  readonly #random: () => number;
  readonly #candidates = new Map<string, Candidate>();
  /**
   * Candidates that are not ejected, with the cumulative sums of their weights. Null: to be
   * computed again.
   */
  #usable: {
    readonly candidates: readonly Candidate[];
    readonly sums: readonly number[];
    readonly least: number;
  } | null = null;
  #ejectedCount = 0;
  /** Time at which the next ejection ends. */
  #returnsAt = Infinity;

  /** `random` returns a uniform random number in [0, 1). */
  constructor(random: () => number, options: Partial<BalancerOptions> = {}) {
    this.#random = random;
    this.#options = { ...BALANCER_DEFAULTS, ...options };
  }

  /**
   * Replaces the set of instances. Keeps the results of known instances; an instance that was
   * registered anew starts without any.
   */
  update(instances: readonly ServiceInstance[], now: number): void {
    const gone = new Set(this.#candidates.keys());
    for (const instance of instances) {
      gone.delete(instance.instance);
      const candidate = this.#candidates.get(instance.instance);
      if (candidate !== undefined && isSameRegistration(candidate.instance, instance)) candidate.instance = instance;
      else this.#candidates.set(instance.instance, candidateOf(instance, now));
    }
    for (const id of gone) this.#candidates.delete(id);
    this.#endEjections(now);
  }

  get size(): number {
    return this.#candidates.size;
  }

  /** Returns the ids of the ejected instances. */
  ejected(now: number): string[] {
    this.#endEjections(now);
    return [...this.#candidates].flatMap(([id, { isEjected }]) => (isEjected ? [id] : []));
  }

  /** Returns the number of pending requests of an instance. */
  inflight(id: string): number {
    return this.#candidates.get(id)?.inflight ?? 0;
  }

  /**
   * Chooses an instance, null if there is none. Avoids the instances that `avoid` selects while
   * others remain.
   */
  next(now: number, avoid?: (instance: ServiceInstance) => boolean): ServiceInstance | null {
    if (now >= this.#returnsAt) this.#endEjections(now);
    let usable = (this.#usable ??= withWeightSums(
      [...this.#candidates.values()].filter(({ isEjected }) => !isEjected),
    ));
    if (avoid !== undefined) {
      const kept = usable.candidates.filter(({ instance }) => !avoid(instance));
      if (kept.length > 0 && kept.length < usable.candidates.length) usable = withWeightSums(kept);
    }
    const { candidates, sums, least } = usable;
    if (candidates.length === 0) return null;
    const first = indexAbove(sums, this.#random() * sums.at(-1)!);
    let candidate = candidates[first]!;
    if (candidates.length > 1) {
      candidate = this.#better(candidate, candidates[this.#second(sums, first, least)]!, now);
    }
    candidate.inflight++;
    return candidate.instance;
  }

  succeeded(instance: ServiceInstance, ms: number, now: number): void {
    const candidate = this.#finish(instance);
    if (candidate === null) return;
    this.#observe(candidate, Math.max(MIN_COST_MS, ms), now, false);
    candidate.failuresInARow = 0;
    candidate.goodAt = Math.max(candidate.goodAt, now - ms);
  }

  /**
   * `ms`: duration of the request. A time-out ends after the answers to later requests, and is no
   * failure in a row with the next one then.
   */
  failed(instance: ServiceInstance, now: number, ms = 0): void {
    const candidate = this.#finish(instance);
    if (candidate === null) return;
    const { consecutiveFailures, failureRatio, minRequests, failureMs } = this.#options;
    this.#observe(candidate, failureMs, now, true);
    if (now - ms >= candidate.goodAt) candidate.failuresInARow++;
    const often = candidate.answers >= minRequests && candidate.failures >= candidate.answers * failureRatio;
    if (candidate.failuresInARow >= consecutiveFailures || often) this.#eject(candidate, now);
  }

  /** Ends a request that neither succeeded nor failed. It changes no average. */
  released(instance: ServiceInstance): void {
    this.#finish(instance);
  }

  /**
   * Draws the second candidate. An instance of weight w counts as w units of weight 1 (1 being the
   * least weight), and two different units are drawn. So each instance gets its share when loads
   * are equal, and with equal weights the two candidates always differ.
   */
  #second(sums: readonly number[], first: number, least: number): number {
    const below = first === 0 ? 0 : sums[first - 1]!;
    const at = this.#random() * (sums.at(-1)! - least);
    // Excludes one unit of the first candidate: the first one of its range.
    return indexAbove(sums, at < below ? at : at + least);
  }

  #better(one: Candidate, other: Candidate, now: number): Candidate {
    const costMs = this.#cost(one, now);
    const otherMs = this.#cost(other, now);
    // A small difference shows who was called last rather than who is faster, and would decide
    // every time.
    const alike = Math.max(costMs, otherMs) <= SIMILAR_RATIO * Math.min(costMs, otherMs);
    return loadOf(other, alike ? costMs : otherMs) < loadOf(one, costMs) ? other : one;
  }

  #cost(candidate: Candidate, now: number): number {
    if (candidate.costMs > 0) return candidate.costMs * this.#decay(candidate, now);
    return candidate.inflight === 0 ? 0 : UNKNOWN_COST_MS;
  }

  /** Returns the factor by which earlier results have decayed. */
  #decay(candidate: Candidate, now: number): number {
    return Math.exp(-Math.max(0, now - candidate.seenAt) / this.#options.decayMs);
  }

  #finish(instance: ServiceInstance): Candidate | null {
    const candidate = this.#candidates.get(instance.instance);
    // The result belongs to an earlier registration, or to an instance that is gone.
    if (candidate === undefined || !isSameRegistration(candidate.instance, instance)) return null;
    candidate.inflight = Math.max(0, candidate.inflight - 1);
    return candidate;
  }

  #observe(candidate: Candidate, ms: number, now: number, failed: boolean): void {
    const kept = this.#decay(candidate, now);
    const costMs = candidate.costMs * kept;
    candidate.costMs = ms > costMs ? ms : costMs + ms * (1 - kept);
    candidate.answers = candidate.answers * kept + 1;
    candidate.failures = candidate.failures * kept + (failed ? 1 : 0);
    candidate.seenAt = now;
  }

  #eject(candidate: Candidate, now: number): void {
    if (candidate.isEjected) return;
    this.#endEjections(now);
    if (this.#ejectedCount + 1 > Math.floor(this.#candidates.size / 2)) return;
    const { ejectionMs, maxEjectionMs } = this.#options;
    if (now - candidate.ejectedUntil >= maxEjectionMs) candidate.ejections = 0;
    candidate.ejections++;
    candidate.isEjected = true;
    candidate.ejectedUntil = now + Math.min(maxEjectionMs, ejectionMs * candidate.ejections);
    // Counts this one, too.
    this.#endEjections(now);
  }

  /** Ends the ejections whose time is over, and those that exceed half of the instances. */
  #endEjections(now: number): void {
    this.#usable = null;
    const ejected = [...this.#candidates.values()].filter((candidate) => candidate.isEjected);
    ejected.sort((a, b) => b.ejectedUntil - a.ejectedUntil);
    const most = Math.floor(this.#candidates.size / 2);
    this.#ejectedCount = 0;
    this.#returnsAt = Infinity;
    for (const candidate of ejected) {
      if (candidate.ejectedUntil > now && this.#ejectedCount < most) {
        this.#ejectedCount++;
        this.#returnsAt = candidate.ejectedUntil;
      } else {
        // Starts like a new instance: it gets one request, and more after an answer.
        const ejectedUntil = Math.min(candidate.ejectedUntil, now);
        Object.assign(candidate, NO_RESULTS, { isEjected: false, ejectedUntil, seenAt: now });
      }
    }
  }
}

/**
 * True if both records belong to one registration. A later registration of the same id replaces the
 * key, with a lease of its own.
 */
function isSameRegistration(before: ServiceInstance, now: ServiceInstance): boolean {
  return before.createRevision === now.createRevision && before.lease === now.lease;
}

/**
 * Returns the load. The weight applies to the pending requests only; applied to the latency as
 * well, it would count twice.
 */
function loadOf({ inflight, instance: { weight } }: Candidate, costMs: number): number {
  return costMs * (1 + inflight / weight);
}

/** Results of an instance that has not answered yet. */
const NO_RESULTS = { costMs: 0, failuresInARow: 0, goodAt: -Infinity, answers: 0, failures: 0 };

function candidateOf(instance: ServiceInstance, seenAt: number): Candidate {
  return { ...NO_RESULTS, instance, inflight: 0, seenAt, ejectedUntil: -Infinity, isEjected: false, ejections: 0 };
}

function withWeightSums(candidates: readonly Candidate[]): {
  candidates: readonly Candidate[];
  sums: readonly number[];
  least: number;
} {
  let sum = 0;
  let least = Infinity;
  const sums = candidates.map(({ instance: { weight } }) => {
    least = Math.min(least, weight);
    return (sum += weight);
  });
  return { candidates, sums, least };
}

/** Returns the index of the first sum above `at`. */
function indexAbove(sums: readonly number[], at: number): number {
  return bisect(0, sums.length - 1, (index) => sums[index]! <= at);
}
