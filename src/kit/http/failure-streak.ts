/**
 * Finds calls that failed in a row, in the order in which they began. The order of their ends says
 * little: a time-out ends late, and a lost connection is noticed before an answer has been read.
 */
export interface TrackedCall {
  hasFailed: boolean;
  previous: TrackedCall | null;
  next: TrackedCall | null;
  /** Whether a call that began later has succeeded. */
  isOutdated: boolean;
}

export class FailureStreak {
  /** End of the list of calls that began after the last one that succeeded. */
  #last: TrackedCall | null = null;

  begin(): TrackedCall {
    const call: TrackedCall = { hasFailed: false, previous: this.#last, next: null, isOutdated: false };
    if (this.#last !== null) this.#last.next = call;
    this.#last = call;
    return call;
  }

  succeed(call: TrackedCall): void {
    if (call.isOutdated) return;
    if (call.next === null) this.#last = null;
    else call.next.previous = null;
    for (let old: TrackedCall | null = call; old !== null;) {
      const previous: TrackedCall | null = old.previous;
      Object.assign(old, { isOutdated: true, previous: null, next: null });
      old = previous;
    }
  }

  /** Returns the number of failures in a row around this one, up to `limit`. */
  fail(call: TrackedCall, limit: number): number {
    if (call.isOutdated) return 0;
    call.hasFailed = true;
    let count = 1;
    for (let at = call.previous; at?.hasFailed === true && count < limit; at = at.previous) count++;
    for (let at = call.next; at?.hasFailed === true && count < limit; at = at.next) count++;
    return count;
  }

  /** Removes a call whose result says nothing. */
  ignore(call: TrackedCall): void {
    if (call.isOutdated) return;
    if (call.previous !== null) call.previous.next = call.next;
    if (call.next === null) this.#last = call.previous;
    else call.next.previous = call.previous;
  }
}
