/**
 * Windows of a rate limit, as one instance knows them. No clocks are compared: an instance measures
 * time only from moments at which it has seen the state of the cluster.
 *
 * Invariant: the current window has begun between `#earliest` and `#latest`, by the clock of this
 * instance.
 */
/** Stored state of a rate limit, as JSON. */
export interface StoredWindow {
  /** Number of the window. */
  readonly window: number;
  /** Permits that instances have taken in this window. */
  readonly taken: number;
  /** Milliseconds for which the window had certainly lasted at this write. */
  readonly age: number;
}

export class RateWindow {
  #window = -1;
  #earliest = -Infinity;
  #latest = Infinity;
  /** Time at which the last state was requested. */
  #seenAt = -Infinity;

  /**
   * Takes note of the state of the cluster between `sentAt` and `answeredAt`. The calls are in the
   * order of the states. Returns whether the window is new.
   */
  observe({ window, age }: StoredWindow, sentAt: number, answeredAt: number): boolean {
    const isNew = window !== this.#window;
    if (isNew) {
      // It began after this instance had seen another one.
      this.#earliest = this.#seenAt;
      this.#latest = Infinity;
      this.#window = window;
    }
    this.#latest = Math.min(this.#latest, answeredAt - age);
    this.#seenAt = sentAt;
    return isNew;
  }

  /** This instance has opened the window with a request sent at `sentAt`. */
  opened(window: number, sentAt: number, answeredAt: number): void {
    this.#window = window;
    this.#earliest = sentAt;
    this.#latest = answeredAt;
    this.#seenAt = sentAt;
  }

  /** Milliseconds for which the window has certainly lasted. */
  age(now: number): number {
    return Math.max(0, now - this.#latest);
  }

  /** Time from which permits of this window may belong to the next one. */
  endsAfter(intervalMs: number): number {
    return this.#earliest + intervalMs;
  }

  /** Time from which the window has certainly ended. */
  endsBefore(intervalMs: number): number {
    return this.#latest + intervalMs;
  }
}
