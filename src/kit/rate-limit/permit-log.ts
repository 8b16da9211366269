/**
 * PermitLog is the sliding window of a rate limit, as one instance knows it (ADR 0111).
 *
 * The key of a limit lists the batches of permits that were taken recently. A batch counts until
 * one interval after its last use. Clocks may be days apart, so the key has no time of day. It has
 * the age that each batch had at least when the key was written. An instance that reads an age of
 * 300 ms knows that the batch was used at least 300 ms ago. Each later write can only improve that
 * bound. The age is negative while the permits may still be used.
 *
 * Invariant: no permit of an entry is used after the entry's `at`, by the clock of this instance.
 */

/** The options `limit` and `interval`. */
export interface Rate {
  readonly limit: number;
  readonly intervalMs: number;
}

interface LogEntry {
  /** Random, so that an instance recognizes the entry in later values. */
  readonly id: number;
  count: number;
  at: number;
  /** An entry with a rate has no permits. It says that an instance has used this rate at `at`. */
  readonly rate?: Rate | undefined;
}

type StoredEntry = readonly [id: number, count: number, ageMs: number, limit?: number, intervalMs?: number];

/**
 * Release 0.10.0 counts in fixed windows, and reads and writes only the first three fields. Each
 * write of the log begins a new window for that release, in which the log's permits are taken.
 */
interface StoredLog {
  readonly window: number;
  readonly taken: number;
  readonly age: number;
  readonly log?: readonly StoredEntry[];
}

/** Time for which the rate of an instance binds the others. A raised limit applies after it. */
export const RATE_MS = 60_000;
/** Limit on the batches in the key, which then has about 1 KiB. */
const MAX_BATCHES = 40;

export class PermitLog {
  readonly #random: () => number;
  /** Id of the entry with the rate of this instance, from its last successful write. */
  #rateId: number | undefined;
  #entries: LogEntry[] = [];
  #stored: Pick<StoredLog, 'window' | 'taken'> = { window: 0, taken: 0 };

  constructor(random: () => number) {
    this.#random = random;
  }

  newId(): number {
    return Math.floor(this.#random() * 2 ** 40);
  }

  /** Takes note of a new value of the key, whose ages were counted at `now` or earlier. */
  read(text: string | undefined, now: number): void {
    const { window, taken, log } = parsed(text);
    const known = new Map(this.#entries.map(({ id, at }) => [id, at]));
    if (log !== undefined) {
      this.#entries = log.map(([id, count, ageMs, limit, intervalMs]) => ({
        id,
        count,
        at: Math.min(known.get(id) ?? Infinity, now - ageMs),
        rate: limit === undefined ? undefined : { limit, intervalMs: intervalMs! },
      }));
    } else {
      const isSameWindow = window === this.#stored.window && taken >= this.#stored.taken;
      if (!isSameWindow) this.#entries = [];
      this.#entries.push({ id: this.newId(), count: taken - (isSameWindow ? this.#stored.taken : 0), at: now });
    }
    this.#stored = { window, taken };
  }

  /** This instance has used only `count` permits of its batch, the last of them at `at`. */
  close(id: number, count: number, at: number): void {
    const entry = this.#entries.find((each) => each.id === id);
    if (entry !== undefined) Object.assign(entry, { count, at: Math.min(at, entry.at) });
  }

  /** Returns how many permits are free, by this rate and by those of the other instances. */
  room(own: Rate, now: number): number {
    const rates = [own, ...this.#others(own).flatMap(({ rate, at }) => (now < at + RATE_MS ? rate! : []))];
    return Math.max(0, Math.min(...rates.map(({ limit, intervalMs }) => limit - this.#taken(intervalMs, now))));
  }

  /** Returns the time for which this rate has no room at least. */
  untilRoom({ limit, intervalMs }: Rate, now: number): number {
    if (this.#taken(intervalMs, now) < limit) return 0;
    return Math.ceil(Math.min(...this.#batches(intervalMs, now).map(({ at }) => at + intervalMs - now)));
  }

  /** Returns the next value of the key, with a further batch. */
  text(own: Rate, batch: Omit<LogEntry, 'rate'>, now: number): string {
    // An instance with a longer interval needs the older batches, even if it is idle for now.
    const rates = this.#others(own).filter(({ rate, at }) => now < at + Math.max(RATE_MS, rate!.intervalMs));
    const longestMs = Math.max(own.intervalMs, ...rates.map(({ rate }) => rate!.intervalMs));
    const batches = this.#merged(this.#batches(longestMs, now));
    const entries: LogEntry[] = [...batches, ...(batch.count > 0 ? [batch] : []), ...rates];
    const log = [...entries, { id: this.newId(), count: 0, at: now, rate: own }].map(
      ({ id, count, at, rate }): StoredEntry =>
        rate ? [id, count, Math.floor(now - at), rate.limit, rate.intervalMs] : [id, count, Math.floor(now - at)],
    );
    const taken = this.#taken(own.intervalMs, now) + batch.count;
    return JSON.stringify({ window: this.#stored.window + 1, taken, age: 0, log } satisfies StoredLog);
  }

  /** This instance has written a value that `text` has returned at `sentAt`. */
  wrote(text: string, sentAt: number): void {
    this.read(text, sentAt);
    this.#rateId = this.#entries.at(-1)!.id;
  }

  /** Entries of other rates. The earlier rate of this instance binds nobody. */
  #others({ limit, intervalMs }: Rate): LogEntry[] {
    return this.#entries.filter(
      ({ id, rate }) => rate && id !== this.#rateId && (rate.limit !== limit || rate.intervalMs !== intervalMs),
    );
  }

  #batches(intervalMs: number, now: number): LogEntry[] {
    return this.#entries.filter(({ count, at }) => count > 0 && now < at + intervalMs);
  }

  #taken(intervalMs: number, now: number): number {
    return this.#batches(intervalMs, now).reduce((sum, { count }) => sum + count, 0);
  }

  /** Moves batches into their successors, which delays their permits. The cheapest move first. */
  #merged(given: readonly LogEntry[]): LogEntry[] {
    const batches = given.toSorted((a, b) => a.at - b.at);
    while (batches.length >= MAX_BATCHES) {
      const costs = batches.slice(1).map(({ at }, i) => (at - batches[i]!.at) * batches[i]!.count);
      const i = costs.indexOf(Math.min(...costs));
      const { count, at } = batches[i + 1]!;
      batches.splice(i, 2, { id: this.newId(), count: count + batches[i]!.count, at });
    }
    return batches;
  }
}

/** A missing value counts as empty. So does one written by hand, which the next write replaces. */
function parsed(text = 'null'): Omit<StoredLog, 'age'> {
  try {
    const { window, taken, log } = JSON.parse(text) as StoredLog;
    const isLog = log?.every((entry) => [3, 5].includes(entry.length) && entry.every(Number.isFinite)) ?? true;
    if (isLog && [window, taken].every(Number.isSafeInteger) && taken >= 0)
      return { window, taken, ...(log && { log }) };
  } catch {
    // See above.
  }
  return { window: 0, taken: 0, log: [] };
}
