/** The rules of a run, for each combination of facts that its machine can get. */
import { expect, test } from 'vitest';

import { RunMachine } from '../../../../src/kit/flow/run/run-machine.ts';
import type { RunEffect, RunFacts } from '../../../../src/kit/flow/run/run-machine.ts';
import { BOTH, enumerate } from '../../../support/enumerate.ts';

type Failure = Pick<
  RunFacts,
  'failure' | 'undos' | 'unreachedStep' | 'hasUnresolvedStep' | 'mayHoldUndos' | 'undoStop'
>;

interface Decision extends RunFacts {
  readonly outcome: 'none' | 'returned' | 'bug';
  readonly effect: RunEffect['type'] | undefined;
}

const BUG = { kind: 'mistake', problem: 'no country' } as const;
const SHIPPED = { kind: 'pointOfNoReturn', after: 'ship', problem: 'cancelled', isFinal: true } as const;

/** Facts that only a failed run has. */
const FAILURES = enumerate<Failure>({
  failure: [null, 'error', 'cancel'],
  undos: ['none', 'declared', 'missing'],
  unreachedStep: [null, 'charge'],
  hasUnresolvedStep: BOTH,
  mayHoldUndos: BOTH,
  undoStop: [null, SHIPPED],
}).filter(({ failure, undos, unreachedStep, hasUnresolvedStep, mayHoldUndos, undoStop }) => {
  if (failure === null) return undos === 'none' && !(unreachedStep || hasUnresolvedStep || mayHoldUndos || undoStop);
  // An irreversible step has either taken effect, or is unresolved.
  return undoStop === null ? !mayHoldUndos || hasUnresolvedStep : mayHoldUndos;
});

const DECISIONS = enumerate<Omit<Decision, 'effect' | keyof Failure>>({
  replay: enumerate<RunFacts['replay']>({
    isComplete: BOTH,
    takesNewResults: BOTH,
    isStill: BOTH,
    owesResults: BOTH,
    mismatch: [null, 'the code lacks a step'],
  }).filter(({ isComplete, owesResults, mismatch }) => !isComplete || (!owesResults && mismatch === null)),
  outcome: ['none', 'returned', 'bug'],
  hasOpenStep: BOTH,
  isBackingOff: BOTH,
  hasOpenWait: BOTH,
  hasOpenChildren: BOTH,
  hasThrown: BOTH,
  isInterrupted: BOTH,
  isCancelDue: BOTH,
  isStopping: BOTH,
})
  .flatMap((facts) => FAILURES.map((failure) => ({ ...facts, ...failure })))
  .map((facts): Decision => {
    const machine = new RunMachine();
    if (facts.outcome !== 'none') machine.returned(facts.outcome === 'bug' ? BUG : null);
    return { ...facts, effect: machine.decide(facts)?.type };
  });

test.each<[RunEffect['type'], string, (facts: Decision) => boolean]>([
  ['advance', 'a complete replay of a run without a failure', (f) => f.replay.isComplete && f.failure === null],
  ['conclude', 'a complete replay, and an outcome', (f) => f.replay.isComplete && f.outcome === 'returned'],
  ['conclude', 'no open step or cancel', (f) => !f.hasOpenStep && !f.isInterrupted && !f.isCancelDue],
  [
    'undo',
    'a failure, all undos, and no open step',
    (f) => f.failure !== null && f.undos !== 'missing' && !f.hasOpenStep,
  ],
  ['undo', 'all stored results, unless nothing is undone', (f) => !f.replay.owesResults || f.undos === 'none'],
  [
    'undo',
    'a replay that has reached all steps, if the run is cancelled',
    (f) => f.replay.isComplete || f.unreachedStep === null || f.failure !== 'cancel',
  ],
  ['undo', 'no open child', (f) => !f.hasOpenChildren],
  ['undo', 'the outcomes of all steps', (f) => !f.hasUnresolvedStep],
  ['undo', 'no point of no return, unless nothing is undone', (f) => f.undoStop === null || f.undos === 'none'],
  [
    'resolve',
    'a failure, an unresolved step, and no open step',
    (f) => f.failure !== null && f.hasUnresolvedStep && !f.hasOpenStep,
  ],
  ['closeChildren', 'no irreversible step that may have taken effect', (f) => !f.mayHoldUndos],
  ['conclude', 'no open child, unless it stores a failure', (f) => !f.hasOpenChildren || f.hasThrown],
  [
    'closeChildren',
    'a failure, or a complete replay that has returned',
    (f) => f.failure !== null || (f.replay.isComplete && f.outcome === 'returned' && !f.hasThrown),
  ],
  ['stick', 'a missing undo', (f) => f.failure !== null && f.undos === 'missing'],
  [
    'hold',
    'a mismatch, a bug or a point of no return',
    (f) => f.replay.mismatch !== null || f.outcome === 'bug' || f.undoStop !== null,
  ],
  ['advanceInner', 'an open step, and no failure', (f) => f.hasOpenStep && f.failure === null],
  [
    'giveUp',
    'a complete replay that has thrown, and no attempt under way',
    (f) => f.replay.isComplete && f.outcome === 'returned' && f.hasThrown && f.isBackingOff && f.failure === null,
  ],
  ['handOver', 'no open step', (f) => !f.hasOpenStep],
])('%s needs %s', (type, _condition, isMet) => {
  const decisions = DECISIONS.filter(({ effect }) => effect === type);
  expect(decisions.length).toBeGreaterThan(0);
  expect(decisions.find((facts) => !isMet(facts))).toBeUndefined();
});
