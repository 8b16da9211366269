/**
 * Derives the reason of a stopped run, which names the command or the change of code that lets the
 * run continue.
 *
 * Instances and commands of 0.10.0 read the sentences of the stops that have no barrier: see
 * older-stops.ts for the parts that they need.
 */
import type { LostWritesStop, PointOfNoReturnStop, RunStop, UnknownOutcomeStop } from './run-stop.ts';

const CAVEATS = {
  'skipped undo': 'A settle also skips its undo, so the keys must be as after that undo',
  'past undo': 'If a step has been undone, the keys must be as after its undo',
  'next attempt': 'An open step runs again after the settle, so do not make its transactions by hand',
  starts: 'If it starts a run or sends a message, check first whether that would happen twice',
};

export function reasonOfStop(stop: RunStop): string {
  switch (stop.kind) {
    case 'unknownOutcome':
      return unknownOutcomeReason(stop);
    case 'pointOfNoReturn':
      return pointOfNoReturnReason(stop);
    case 'lostWrites':
      return lostWritesReason(stop);
    case 'mistake': {
      const place = stop.step === undefined ? '' : ` in the ${stop.isUndo ? 'undo of' : 'step'} ${stop.step}`;
      return `the code has a bug${place}: ${stop.problem}. Deploy a correction`;
    }
    case 'invalidMessage':
      return (
        `an invalid message has come for ${stop.wait}: ${stop.problem}. ` +
        'Send a valid message, and then drop this one with kvorum kit retry'
      );
    case 'failingUndo':
      return stop.isRepetition
        ? `the outcome of ${stop.step} is unknown: ${stop.problem}. Fix the cause, or decide with kvorum kit settle`
        : `the undo of ${stop.step} fails: ${stop.problem}. Fix the cause, or use kvorum kit settle and undo it by hand`;
    case 'openBreaker':
      return (
        `the circuit breaker of "${stop.client}" keeps refusing the ${stop.of === 'undo' ? 'undo of' : 'step'} ${stop.step}. ` +
        'The run continues automatically when the breaker has closed'
      );
    case 'missingUndo':
      return (
        `the run has failed, and the code has no undo for its step ${stop.step} any more. ` +
        'Deploy that undo, or code that reaches the step. Otherwise use kvorum kit settle, and undo it by hand'
      );
    case 'uncaughtDoubt': {
      const remedy = stop.hasLaterSteps
        ? 'Later steps may have reversed it, as a refund does. If so, cancel the run. Otherwise settle the step'
        : 'Repeat it under its key with kvorum kit retry, settle it, or cancel the run';
      return `nobody knows whether the step ${stop.step} has taken effect, and the flow has not caught its error. ${remedy}`;
    }
    case 'mismatch':
    case 'other':
      return stop.problem;
  }
}

function unknownOutcomeReason({ step, of, obstacle }: UnknownOutcomeStop): string {
  const isUndo = of === 'undo';
  const doubt = `nobody knows whether the ${isUndo ? 'undo of' : 'step'} ${step} has taken effect`;
  if (obstacle === undefined) return `${doubt}. It is repeated until it succeeds${isUndo ? '' : ' or is refused'}`;
  const option = isUndo ? 'undoRetryFor' : 'retryFor';
  const why = {
    atMostOnce: 'The step has attempts: 1, so it is not executed again',
    noKey: `It has used no idempotency key, so it is not repeated: pass its key, or set ${option} if a repetition is harmless`,
    oldKey: `It began more than 23 hours ago, so the provider may have forgotten its key: set ${option} if a repetition is harmless`,
    retryFor: `Its ${option} is over: raise that option if a repetition is still harmless`,
    ended: 'The run was cancelled or has failed, so it is not repeated',
  }[obstacle];
  const ifDone = of === 'before undo' ? 'kvorum kit settle --result, which its undo gets' : 'kvorum kit settle';
  const retry = 'kvorum kit retry';
  const withoutEffect = 'kvorum kit settle --without-effect';
  const ifNot = isUndo
    ? retry
    : obstacle === 'ended' || of === 'before undo'
      ? withoutEffect
      : `${retry} to execute it again, or ${withoutEffect} to let it fail`;
  return `${doubt}. ${why}. Ask the provider. If it has taken effect, use ${ifDone}. If not, use ${ifNot}`;
}

function pointOfNoReturnReason({ after, problem, isFinal, step }: PointOfNoReturnStop): string {
  const what = step === undefined ? 'the run cannot finish' : `the step ${step} has failed`;
  const undo = 'kvorum kit undo ends the run and executes its undos. Before that, kvorum kit settle can waive any undo';
  const fix = step === undefined ? 'deploy a correction' : 'use kvorum kit retry';
  const goOn = isFinal ? '' : `To continue, fix the cause and ${fix}. Otherwise `;
  return `${what}, and ${after} has taken effect irreversibly: ${problem}. ${goOn}${undo}`;
}

function lostWritesReason({ writes, count, caveats, areAllOpen, hasEnded, canRetry }: LostWritesStop): string {
  const names = writes.map(({ step, isUndo, isCarried, isOpen, problem }) => {
    const name = `${isUndo ? 'the undo of ' : ''}the step ${JSON.stringify(step)}`;
    if (isCarried) return `${name} and the steps before it${hasEnded ? '' : ' in an earlier round or run'}`;
    return `${name}${isOpen ? ' (still open)' : ''}${problem === undefined ? '' : ` (its repetition ${problem})`}`;
  });
  if (count > writes.length) names.push(`${count - writes.length} more`);
  const remedy = canRetry
    ? `Execute them again with kvorum kit retry, or ${areAllOpen ? '' : 'correct the keys by hand and '}settle each step`
    : `${areAllOpen ? 'Settle' : 'Correct the keys by hand, and settle'} each step`;
  return [
    `a restore may have taken back the transactions of ${names.join(', ')}`,
    ...(hasEnded ? ['The run has ended since, as kit_runs shows'] : []),
    remedy,
    ...caveats.map((caveat) => CAVEATS[caveat]),
  ].join('. ');
}
