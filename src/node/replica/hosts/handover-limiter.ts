/**
 * HandoverLimiter limits the rate of automatic leadership transfers, or handovers (ADR 0049).
 *
 * Each handover pauses all writes, and some do not help. If the slowness moves with the leadership,
 * n1 hands over to n2, n2 becomes slow and hands back, and so on without end. So:
 *
 * - After a handover, the next one waits for 30 s. If it comes within ten minutes after that wait,
 *   the wait doubles: 30 s, 60 s, and so on up to 64 minutes. Otherwise it is 30 s again.
 * - A transfer that fails is retried with a back-off of its own, from 1.5 s, and does not count as
 *   a further handover.
 * - A leader that an operator has chosen stays, however slow it is, until it gets worse: its commit
 *   latency reaches twice its best plus 20 ms, or more voters are silent than at its best.
 */
import { NOTICEABLE_MS, RECENT_SECONDS } from './worst-times.ts';

const FIRST_WAIT_MS = 30_000;
/** The longest wait is 64 minutes. */
const MAX_DOUBLINGS = 7;
/** Wait after a transfer that has failed. Each attempt holds up the writes, so the wait doubles. */
const FIRST_RETRY_MS = 1500;
/** A handover has helped if no other one follows for this time after its wait. */
const PROOF_MS = 10 * 60_000;

/** The last automatic handover of the cluster. Voters tell each other, so any leader knows it. */
export interface LastHandover {
  /** Term of the member that handed over. */
  readonly term: number;
  /** Number of handovers directly before it that did not help. */
  readonly doublings: number;
  readonly ageMs: number;
}

/** The leader's commit latency by its own measurements, and how many voters do not answer it. */
export interface OwnLatency {
  readonly ms: number;
  readonly silentVoters: number;
}

export class HandoverLimiter {
  #last: { readonly term: number; readonly doublings: number; readonly atMs: number } | null = null;
  /**
   * The term for which an operator has chosen this member, and the seconds that it has led since.
   * `best`: its best figures since then; null for the first six seconds, while they are measured.
   */
  #chosen: { readonly term: number; seconds: number; best: OwnLatency | null } | null = null;
  /** Transfers that this member has begun in `term`. They have failed if it still leads it. */
  #attempts = { term: 0, count: 0, atMs: 0 };

  last(nowMs: number): LastHandover | null {
    const last = this.#last;
    return last === null ? null : { term: last.term, doublings: last.doublings, ageMs: nowMs - last.atMs };
  }

  /** Takes the last handover from the report of another voter, if it is newer. */
  learn({ term, doublings, ageMs }: LastHandover, nowMs: number): void {
    if (term > (this.#last?.term ?? 0)) this.#last = { term, doublings, atMs: nowMs - ageMs };
  }

  /** An operator has made this member the leader of `term`. */
  choose(term: number): void {
    if (term >= (this.#chosen?.term ?? 0)) this.#chosen = { term, seconds: 0, best: null };
  }

  /** Called each second by the leader of `term`. Returns true if it may hand over. */
  permits(term: number, own: () => OwnLatency, nowMs: number): boolean {
    if (this.#keepsChoice(term, own)) return false;
    const attempts = this.#attempts;
    if (attempts.term !== term) return this.#sinceWaitMs(nowMs) >= 0;
    return nowMs - attempts.atMs >= FIRST_RETRY_MS * 2 ** Math.min(attempts.count - 1, MAX_DOUBLINGS);
  }

  handedOver(term: number, nowMs: number): void {
    const isRetry = this.#attempts.term === term;
    this.#attempts = { term, count: isRetry ? this.#attempts.count + 1 : 1, atMs: nowMs };
    if (isRetry) return;
    const doublings = this.#sinceWaitMs(nowMs) >= PROOF_MS ? 0 : this.#last!.doublings + 1;
    this.#last = { term, doublings, atMs: nowMs };
  }

  /** Time since the wait after the last handover has ended; negative while it lasts. */
  #sinceWaitMs(nowMs: number): number {
    const last = this.#last;
    return last === null ? Infinity : nowMs - last.atMs - FIRST_WAIT_MS * 2 ** Math.min(last.doublings, MAX_DOUBLINGS);
  }

  /** True while the operator's choice holds. Each call counts as one second. */
  #keepsChoice(term: number, own: () => OwnLatency): boolean {
    const chosen = this.#chosen;
    if (chosen?.term !== term) return false;
    if (++chosen.seconds <= RECENT_SECONDS) return true;
    const { ms, silentVoters } = own();
    const best = chosen.best ?? { ms, silentVoters };
    chosen.best = { ms: Math.min(best.ms, ms), silentVoters: Math.min(best.silentVoters, silentVoters) };
    return ms < 2 * best.ms + NOTICEABLE_MS && silentVoters <= best.silentVoters;
  }
}
