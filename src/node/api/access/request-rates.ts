/** RequestRates measures the requests per second of each principal at this node. */
import { OTHER_PRINCIPALS, type RequestRate } from '../../../api/request-rates.ts';

/** A rate is the mean of the present period and the one before it, so of the last 10 to 20 s. */
const PERIOD_MS = 10_000;
/** As many as a policy can have. Client certificates can name further ones, which share a count. */
const MAX_COUNTED = 1000;
/** Limits the report that a member sends each second while a dashboard is open. */
const MAX_REPORTED = 50;

export class RequestRates {
  readonly #now: () => number;
  #period = 0;
  #counts = new Map<string, number>();
  #earlierCounts = new Map<string, number>();

  /** `now`: monotonic clock in milliseconds. */
  constructor(now: () => number) {
    this.#now = now;
  }

  count(principal: string): void {
    this.#advance();
    const counts = this.#counts;
    const name = counts.size < MAX_COUNTED || counts.has(principal) ? principal : OTHER_PRINCIPALS;
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }

  /** Returns the highest rates in order, and then the sum of all others. */
  rates(): RequestRate[] {
    const seconds = (PERIOD_MS + this.#advance()) / 1000;
    const sums = new Map(this.#earlierCounts);
    for (const [name, count] of this.#counts) sums.set(name, (sums.get(name) ?? 0) + count);
    let others = sums.get(OTHER_PRINCIPALS) ?? 0;
    sums.delete(OTHER_PRINCIPALS);
    const rows = [...sums].toSorted(([, one], [, other]) => other - one);
    for (const [, count] of rows.splice(MAX_REPORTED)) others += count;
    if (others > 0) rows.push([OTHER_PRINCIPALS, others]);
    return rows.map(([principal, count]) => ({ principal, rate: Math.round((100 * count) / seconds) / 100 }));
  }

  /** Returns the time since the begin of the present period. */
  #advance(): number {
    const now = this.#now();
    const period = Math.floor(now / PERIOD_MS);
    if (period !== this.#period) {
      this.#earlierCounts = period === this.#period + 1 ? this.#counts : new Map();
      this.#counts = new Map();
      this.#period = period;
    }
    return now - period * PERIOD_MS;
  }
}
