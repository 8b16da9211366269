/**
 * TurnBatch merges small requests of one kind on this node into one Raft command.
 *
 * If 1,000 clients renew their leases at once, a log entry for each would be mostly overhead. So
 * the requests that arrive in one turn of the event loop are proposed together at the end of that
 * turn, and each caller gets its own part of the result. A request with `waitMs` stays for up to
 * that time, and leaves earlier if another request causes a command.
 *
 * A batch is split at `maxBatch` requests or about 256 KiB. Commands do not wait for each other.
 * Each caller keeps its own timeout, and if a command fails, all its callers get the error.
 */
import { MAX_TIMEOUT_MS } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { runAs } from '../platform/caller.ts';
import type { Environment } from '../platform/env.ts';
import { outcomeUnknown } from '../replica/proposals.ts';

/** Approximate bytes at which a command is full: a large entry would delay others. */
const MAX_BATCH_BYTES = 256 * 1024;

export interface TurnBatchOptions<I, O> {
  readonly env: Environment;
  /** Noun for messages, such as `renewals`. */
  readonly what: string;
  /** Limit on the requests in one command. */
  readonly maxBatch: number;
  /** Approximate size of a request in the command. Default: 0 bytes. */
  readonly bytesOf?: (request: I) => number;
  /** Limit on waiting callers. */
  readonly maxWaiting: number;
  /** Resolves with one answer for each request, in order. */
  propose(requests: readonly I[], timeoutMs: number): Promise<readonly O[]>;
}

interface Waiting<I, O> {
  readonly request: I;
  readonly deadline: number;
  /** Calls after the first have no effect. */
  readonly done: (error: Error | null, answer: O | null) => void;
}

export class TurnBatch<I, O> {
  readonly #options: TurnBatchOptions<I, O>;
  #next: Waiting<I, O>[] = [];
  #waiting = 0;
  #isScheduled = false;
  /** Time at which the requests that can wait are proposed at the latest. */
  #flushAt = Infinity;
  #cancelFlush: () => void = () => undefined;

  constructor(options: TurnBatchOptions<I, O>) {
    this.#options = options;
  }

  /** Number of requests that have no answer yet. */
  get waiting(): number {
    return this.#waiting;
  }

  /** Number of requests that are not proposed yet. */
  get gathered(): number {
    return this.#next.length;
  }

  /**
   * Adds a request to the next command. Rejects like any other proposed write. `waitMs`: time for
   * which the request can wait for others to share its command.
   */
  add(request: I, timeoutMs: number, waitMs = 0): Promise<O> {
    const { env, what, maxWaiting } = this.#options;
    return new Promise((resolve, reject) => {
      if (this.#waiting >= maxWaiting) {
        reject(new KvorumError('ERR_OVERLOADED', `too many ${what} are waiting on this node`));
        return;
      }
      this.#waiting++;
      let isOpen = true;
      this.#next.push({
        request,
        deadline: env.now() + timeoutMs,
        done: (error, answer) => {
          if (!isOpen) return;
          isOpen = false;
          this.#waiting--;
          if (error === null) resolve(answer as O);
          else reject(error);
        },
      });
      if (waitMs > 0) this.#flushWithin(waitMs);
      else this.#flushAfterTurn();
    });
  }

  /** Proposes the gathered requests now, if one of them is `request`. */
  hurry(request: I): void {
    if (this.#next.some((each) => each.request === request)) this.#flush();
  }

  #flushAfterTurn(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#options.env.endOfTurn(() => {
      this.#isScheduled = false;
      this.#flush();
    });
  }

  #flushWithin(waitMs: number): void {
    const { env } = this.#options;
    const at = env.now() + waitMs;
    if (at >= this.#flushAt) return;
    this.#cancelFlush();
    this.#flushAt = at;
    this.#cancelFlush = env.after(waitMs, () => this.#flush());
  }

  #flush(): void {
    this.#cancelFlush();
    this.#flushAt = Infinity;
    const gathered = this.#next;
    this.#next = [];
    this.#split(gathered);
  }

  #split(gathered: readonly Waiting<I, O>[]): void {
    const { maxBatch, bytesOf = () => 0 } = this.#options;
    let batch: Waiting<I, O>[] = [];
    let bytes = 0;
    for (const one of gathered) {
      const more = bytesOf(one.request);
      if (batch.length === maxBatch || (batch.length > 0 && bytes + more > MAX_BATCH_BYTES)) {
        this.#propose(batch);
        batch = [];
        bytes = 0;
      }
      batch.push(one);
      bytes += more;
    }
    if (batch.length > 0) this.#propose(batch);
  }

  #propose(batch: readonly Waiting<I, O>[]): void {
    const { env, what } = this.#options;
    // The command gets the time of the caller that waits longest. The others have timers of their
    // own.
    const deadline = batch.reduce((latest, one) => Math.max(latest, one.deadline), 0);
    const stops = batch
      .filter((one) => one.deadline < deadline)
      .map((one) =>
        env.after(Math.max(0, one.deadline - env.now()), () =>
          one.done(outcomeUnknown(`the ${what} were not confirmed in time`), null),
        ),
      );
    const requests = batch.map(({ request }) => request);
    // Propose as the node itself, because the requests may come from several callers. The timeout
    // is clamped, since rounding could take it above the maximum.
    runAs(null, () => this.#options.propose(requests, Math.min(MAX_TIMEOUT_MS, Math.max(0, deadline - env.now()))))
      .then((answers) => {
        for (const [at, one] of batch.entries()) one.done(null, answers[at] as O);
      })
      .catch((error: Error) => {
        for (const one of batch) one.done(error, null);
      })
      .finally(() => {
        for (const stop of stops) stop();
      });
  }
}
