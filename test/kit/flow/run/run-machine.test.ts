/** The rules of a run, for each combination of facts that its machine can get. */
import { expect, test } from 'vitest';

import { RunMachine } from '../../../../src/kit/flow/run/run-machine.ts';
import type { RunEffect, RunFacts } from '../../../../src/kit/flow/run/run-machine.ts';
import { BOTH, enumerate } from '../../../support/enumerate.ts';

interface Decision extends RunFacts {
  readonly outcome: 'none' | 'returned' | 'bug';
  readonly effect: RunEffect['type'] | undefined;
}

const DECISIONS = enumerate<Omit<Decision, 'effect'>>({
  replay: enumerate<RunFacts['replay']>({
    isComplete: BOTH,
    takesNewResults: BOTH,
    isStill: BOTH,
    owesResults: BOTH,
    isMisled: BOTH,
    isExact: BOTH,
    mismatch: [null, 'the code lacks a step'],
  }).filter(
    ({ isComplete, owesResults, isMisled, mismatch }) =>
      !isComplete || (!owesResults && !isMisled && mismatch === null),
  ),
  outcome: ['none', 'returned', 'bug'],
  failure: [null, 'error', 'cancel'],
  undos: ['none', 'declared', 'missing'],
  unreachedStep: [null, 'charge'],
  hasOpenStep: BOTH,
  isBackingOff: BOTH,
  hasOpenWait: BOTH,
  hasOpenChildren: BOTH,
  hasThrown: BOTH,
  isInterrupted: BOTH,
  isCancelDue: BOTH,
  isStopping: BOTH,
}).map((facts): Decision => {
  const machine = new RunMachine();
  if (facts.outcome !== 'none') machine.returned(facts.outcome === 'bug' ? 'the code has a bug' : null);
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
    'a replay that has reached all steps, if an exact run is cancelled',
    (f) => f.replay.isComplete || f.unreachedStep === null || !f.replay.isExact || f.failure !== 'cancel',
  ],
  ['undo', 'no open child', (f) => !f.hasOpenChildren],
  ['conclude', 'no open child, unless it stores a failure', (f) => !f.hasOpenChildren || f.hasThrown],
  [
    'closeChildren',
    'a failure, or a complete replay that has returned',
    (f) => f.failure !== null || (f.replay.isComplete && f.outcome === 'returned' && !f.hasThrown),
  ],
  ['stick', 'a missing undo', (f) => f.failure !== null && f.undos === 'missing'],
  ['hold', 'a mismatch or a bug', (f) => f.replay.mismatch !== null || f.outcome === 'bug'],
  ['advanceInner', 'an open step, and no failure', (f) => f.hasOpenStep && f.failure === null],
  [
    'giveUp',
    'a complete replay that has thrown, and no attempt under way',
    (f) => f.replay.isComplete && f.outcome === 'returned' && f.hasThrown && f.isBackingOff && f.failure === null,
  ],
  ['replayAgain', 'a wrong skip, and no open step', (f) => f.replay.isMisled && !f.hasOpenStep],
  ['handOver', 'no open step', (f) => !f.hasOpenStep],
])('%s needs %s', (type, _condition, isMet) => {
  const decisions = DECISIONS.filter(({ effect }) => effect === type);
  expect(decisions.length).toBeGreaterThan(0);
  expect(decisions.find((facts) => !isMet(facts))).toBeUndefined();
});
