/** Releases up to 0.10.0 store only a sentence for a stopped run. No other code reads sentences. */
import type { RunStop } from './run-stop.ts';

const UNKNOWN =
  /^nobody knows whether the step (.+?) has taken effect(, and the flow has not caught its error)?\. (.*)$/su;
const LOST_STEP = /the step ("(?:[^"\\\p{Cc}]|\\["\\bfnrt]|\\u[\da-f]{4})*")/gu;

/** Returns the fields on which repairs decide. The next owner of the run stores the whole stop. */
export function stopOfSentence(state: 'held' | 'stuck', reason: string): RunStop {
  const [, step, uncaught, sequel = ''] = UNKNOWN.exec(reason) ?? [];
  if (step !== undefined) {
    if (uncaught !== undefined) return { kind: 'uncaughtDoubt', step, hasLaterSteps: sequel.startsWith('Later steps') };
    if (sequel.startsWith('It is repeated')) return { kind: 'unknownOutcome', step, of: 'step' };
    const obstacle = sequel.startsWith('It has used no idempotency key') ? 'noKey' : 'oldKey';
    return { kind: 'unknownOutcome', step, of: 'step', obstacle };
  }
  if (reason.startsWith('a restore may have taken back the transactions of')) {
    const writes = [...reason.matchAll(LOST_STEP)].map(([, name]) => ({ step: JSON.parse(name!) as string }));
    const facts = { areAllOpen: false, hasEnded: false, canRetry: reason.includes('kvorum kit retry') };
    return { kind: 'lostWrites', writes, count: writes.length, caveats: [], ...facts };
  }
  const [, wait, problem] = /^an invalid message has come for (.+?): (.*)\. Send a valid/su.exec(reason) ?? [];
  if (wait !== undefined) return { kind: 'invalidMessage', wait, problem: problem! };
  const [, undone] = /^the run has failed, and the code has no undo for its step (.+) any more/su.exec(reason) ?? [];
  if (undone !== undefined) return { kind: 'missingUndo', step: undone };
  return { kind: state === 'held' ? 'mismatch' : 'other', problem: reason };
}
