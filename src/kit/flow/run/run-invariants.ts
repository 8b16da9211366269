/**
 * Invariants of a run, which are checked in production too. If one is broken, the kit has a defect
 * or the journal is damaged, and the run becomes stuck. All other runs continue.
 *
 * Such an error must never reach the flow's function. Suppose that an order is charged, and the
 * call `run.children('ship', …)` rejects because of a defect of the kit. The function would take
 * that for a failed shipment, and the run would refund an order that may be on its way.
 *
 * The code ERR_INVARIANT does not identify these errors: a step may get it from a node, and then
 * fails like any other step. So they have a class of their own.
 */
import { KvorumError } from '../../../errors.ts';
import type { RunEffect, RunFacts } from './run-machine.ts';

/** A `catch` around the code of a run must pass this error on, or halt the run. */
export class RunInvariantError extends KvorumError {}

/** Like `invariant` of errors.ts, for the state of one run. */
export function runInvariant(condition: boolean, message: string): asserts condition {
  if (!condition) throw new RunInvariantError('ERR_INVARIANT', message);
}

/** Checks that the facts permit an effect of RunMachine, since none of these can be taken back. */
export function checkEffect({ type }: RunEffect, facts: RunFacts): void {
  if (type === 'advance' || type === 'advanceInner' || type === 'giveUp' || type === 'conclude') {
    runInvariant(facts.replay.isComplete, 'a run neither advances nor ends before its replay is complete');
  }
  if (type === 'conclude') {
    runInvariant(!facts.hasOpenStep, 'a run does not end while a step is open');
    // After a throw, `conclude` only stores the failure, which cancels the children.
    runInvariant(!facts.hasOpenChildren || facts.hasThrown, 'a run does not end while a child is open');
  }
  if (type === 'undo') {
    runInvariant(facts.failure !== null, 'only a failed run is undone');
    runInvariant(!facts.hasOpenStep && !facts.hasOpenChildren, 'no undo begins while a step or child is open');
    runInvariant(!facts.hasUnresolvedStep, 'no undo begins while the outcome of a step is unknown');
    runInvariant(facts.undoStop === null || facts.undos === 'none', 'no undo passes a point of no return');
    runInvariant(!facts.replay.owesResults || facts.undos === 'none', 'no undo begins before the stored results');
  }
}
