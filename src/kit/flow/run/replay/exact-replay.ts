/**
 * ExactReplay continues a run only where the journal or an operator shows the way. Otherwise it
 * gives a reason for a hold. These are the rules of `strict: 'exact'` (ADR 0089):
 *
 * 1. A stored result is due only after all earlier results and calls: see result-order.ts.
 *    The result of a call that was open at the end of the journal comes last, even with `added`.
 * 2. If the replay stands still at a call with `added: 'skip'`, that call is skipped. The function
 *    must then make a call of the journal at once, which proves that the run was past the skip.
 * 3. An open wait with `added` stays open, unless code without it has continued the run.
 *
 * Suppose that a deploy puts the step `review` with `added: 'skip'` between `charge` and `ship`. A
 * run that has begun `ship` stands still at `review`, skips it, and asks for `ship`: the skip is
 * proved. But if `ship` lies in another branch that waits for a cache, no such call follows, and
 * the run may never have come to `review`. It is held, and an operator decides.
 */
import { unprovenReason } from './mismatch-reason.ts';
import { Replay, type DeferredCall, type IdentifiedCall, type QuietFacts } from './replay.ts';

export class ExactReplay extends Replay {
  readonly isExact = true;
  readonly correction = null;
  /**
   * Call that was skipped, until the function makes a call of the journal. `beside`: the calls that
   * were deferred at the last skip. They lie in other branches, and cannot prove it.
   */
  #unproven: { readonly name: string; readonly beside: readonly string[] } | null = null;
  /**
   * Added calls that the function has reached before the result of a removed step, but only after a
   * promise of its own. They may replace that step, or lie in a branch that was slow.
   */
  readonly #possibleReplacements = new Set<string>();

  /** An added call on whose result the flow may have acted must stay in the code. */
  protected furtherPositions(): readonly string[] {
    return this.order.unmade;
  }

  protected delays(call: IdentifiedCall): boolean {
    return this.isLate(call);
  }

  protected isPast(call: IdentifiedCall, isBeforeRemoved: boolean): boolean {
    const { name, isDecided } = call;
    if (isDecided && !this.isComplete) return true;
    if (isBeforeRemoved && (this.isComplete || !this.isLate(call))) return true;
    if (isBeforeRemoved) this.#possibleReplacements.add(name);
    else if (this.#possibleReplacements.has(name) && this.isComplete) this.refuse(unprovenReason(name));
    return false;
  }

  protected repeated(): void {
    this.#unproven = null;
  }

  protected decide({ now, hasOpenStep, hasOpenWait, isAborting }: QuietFacts): boolean {
    // Sleeps come before results, because a sleep may have won a race.
    if (this.#matchSleeps(now) || this.giveResult(now)) return true;
    // The function may still make further calls. But the proof of a skip must come at once.
    if (!this.isStill && this.#unproven === null) return false;
    // An open added step may be all that keeps the function from its next call of the journal.
    if (this.isBlocked && hasOpenStep) return false;
    if (!hasOpenWait) {
      if (this.isBlocked && this.#settleAdded(isAborting)) return true;
      if (this.#unproven !== null) this.refuse(unprovenReason(this.#unproven.name));
    }
    return this.isBlocked && this.#standStill(hasOpenWait);
  }

  #matchSleeps(now: number): boolean {
    if (this.bind(this.sleeps.match(now), now)) return true;
    this.sleeps.goOn(now, false);
    this.stopAtSleeps();
    return false;
  }

  /** Nothing can continue the function. Gives the reason for a hold, unless the run just waits. */
  #standStill(hasOpenWait: boolean): false {
    // An open wait keeps new added calls from being settled. It may be a listener that never ends.
    const isUnsettled = ({ name, added }: DeferredCall): boolean => added !== undefined && !this.hasBegun(name);
    const unsettled = [...this.deferred.values()].find(isUnsettled);
    if (unsettled !== undefined) return this.setMismatch(unprovenReason(unsettled.name));
    const [early] = this.order.waiting;
    // Beside an open wait, the function is in order unless it waits for a result that is not due.
    if (hasOpenWait && early === undefined) return false;
    return this.setMismatch(this.explain(this.order.blockers, early));
  }

  /** The function stands still at added calls. Lets it go on, and returns true, if that is safe. */
  #settleAdded(isAborting: boolean): boolean {
    const beside = this.#unproven?.beside ?? [];
    const calls = [...this.deferred.values()].filter(
      (each) => this.#maySettle(each, isAborting) && !beside.includes(each.name),
    );
    // Calls that may lie in the loser of a race come last.
    const mayHaveLost = ({ name, isLate }: DeferredCall): boolean =>
      isAborting ? this.entries.get(name)?.waitsForReplay === true : isLate;
    const call = calls.find((each) => !mayHaveLost(each)) ?? calls[0];
    if (call === undefined) return false;
    if (call.isLate && call.added === 'run' && !isAborting) return this.#beginLate(calls);
    const name = call.isDecided || isAborting ? this.#unproven?.name : call.name;
    this.#unproven = name === undefined ? null : { name, beside: [...this.deferred.keys()] };
    this.moved();
    // A call that follows a late call is late too.
    this.motion = call.isLate ? 'quiet' : 'reacting';
    this.answer(call, 'skip');
    return true;
  }

  #maySettle(call: DeferredCall, isAborting: boolean): boolean {
    const { name, added, isDecided } = call;
    if (added === undefined) return false;
    if (isAborting) return true;
    if (this.waitsForReplay(call)) return false;
    return isDecided || !this.hasBegun(name) || this.entries.get(name)?.isAwaited === false;
  }

  /** Begins the calls with `added: 'run'`, unless they would act on a skip that may be wrong. */
  #beginLate(calls: readonly DeferredCall[]): boolean {
    if (this.#unproven !== null) return false;
    this.moved();
    for (const call of calls) if (call.added === 'run') this.answer(call, 'begin');
    return true;
  }
}
