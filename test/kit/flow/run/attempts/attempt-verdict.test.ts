/** Enumerates all facts about an attempt of a step, and checks the properties of the verdict. */
import { describe, expect, test } from 'vitest';

import { kindOfError, verdictOn } from '../../../../../src/kit/flow/run/attempts/attempt-verdict.ts';
import type {
  AttemptFacts,
  AttemptVerdict,
  FailureFacts,
  RepairFacts,
  SuccessFacts,
} from '../../../../../src/kit/flow/run/attempts/attempt-verdict.ts';
import { BOTH, enumerate } from '../../../../support/enumerate.ts';

const STEP = { openRequests: ['none', 'conflicts', 'unknown'], isKeyRead: BOTH, hasSent: BOTH } as const;
const ERROR = { ...STEP, isCertain: BOTH, isDeclined: BOTH, isInconclusive: BOTH };
const isKeyUsed = ({ isKeyRead, hasSent }: AttemptFacts): boolean => isKeyRead || hasSent;

/** Returns the values of a field of the verdict under a condition. None if no facts meet it. */
function valuesOf<T extends AttemptFacts>(all: readonly T[]) {
  const cases = all.map((facts) => [facts, verdictOn(facts)] as const);
  return (field: keyof AttemptVerdict, condition: (facts: T, verdict: AttemptVerdict) => boolean): unknown[] =>
    [...new Set(cases.filter((each) => condition(...each)).map(([, verdict]) => verdict[field]))].toSorted((a, b) =>
      String(a).localeCompare(String(b)),
    );
}

test.each([
  ['an error of the function', {}, { isRefused: false, isAttempt: true }],
  ['a NonRetryableError', { isNonRetryable: true }, { isRefused: true, isAttempt: true }],
  ['a NonRetryableError of an undo', { isNonRetryable: true, untilSuccess: true }, { isRefused: false }],
  ['status 402 without a guard', { isDeclined: true }, { isRefused: false }],
  ['status 402 under a guard', { isDeclined: true, isWatched: true }, { isRefused: true }],
  ['a rate limit', { isUnavailable: true, countsOutages: true }, { isAttempt: false, mayHavePaid: false }],
  ['an outage', { isUnavailable: true, isOutage: true }, { isAttempt: false, mayHavePaid: false }],
  [
    'an outage in a step that must not be repeated',
    { isUnavailable: true, isOutage: true, countsOutages: true },
    { isAttempt: true, mayHavePaid: true },
  ],
])('the kind of %s', (_, facts, kind) => {
  const error = { isNonRetryable: false, isDeclined: false, isUnavailable: false, isOutage: false };
  const step = { untilSuccess: false, isWatched: false, countsOutages: false };
  expect(kindOfError({ ...error, ...step, ...facts })).toMatchObject(kind);
});

describe('a success', () => {
  const values = valuesOf(enumerate<SuccessFacts>({ ...STEP, end: ['success'], untilSettled: BOTH, isLast: BOTH }));
  const isEarly = (facts: SuccessFacts): boolean =>
    facts.untilSettled && facts.openRequests !== 'none' && !facts.isLast;

  test('is settled exactly if no request is open', () => {
    expect(values('isSettled', ({ openRequests }) => openRequests === 'none')).toEqual([true]);
    expect(values('isSettled', ({ openRequests }) => openRequests !== 'none')).toEqual([false]);
  });

  test('is repeated only if an open request could follow the undo', () => {
    expect(values('next', isEarly)).toEqual(['repeat']);
    expect(values('next', (facts) => !isEarly(facts))).toEqual(['end']);
  });

  test('may have an effect exactly if the step has used its key', () => {
    expect(values('mayHaveEffect', isKeyUsed)).toEqual([true]);
    expect(values('mayHaveEffect', (facts) => !isKeyUsed(facts))).toEqual([false]);
  });
});

describe('a failure', () => {
  const values = valuesOf(
    enumerate<FailureFacts>({
      ...ERROR,
      end: ['failure'],
      untilSettled: BOTH,
      isLast: BOTH,
      isRefused: BOTH,
      isConflict: BOTH,
      rulesOutEffect: BOTH,
      wasCertain: BOTH,
      hasOverrun: BOTH,
      isWatched: BOTH,
      repair: ['none', 'ended', 'cut short'],
    }),
  );
  const hasProof = (facts: FailureFacts): boolean =>
    facts.repair === 'cut short'
      ? facts.wasCertain && !isKeyUsed(facts)
      : facts.isRefused || facts.isCertain || facts.rulesOutEffect;

  test('is settled only with a proof that it has no effect, and no unanswered request', () => {
    expect(values('isSettled', (facts) => !hasProof(facts) || facts.openRequests === 'unknown')).toEqual([false]);
    expect(values('isSettled', (facts) => hasProof(facts) && facts.openRequests === 'none')).toEqual([true]);
  });

  test('takes a conflict for a refusal only in the last attempt of a step that is not watched', () => {
    const hasConflict = (facts: FailureFacts): boolean => hasProof(facts) && facts.openRequests === 'conflicts';
    expect(values('isSettled', (facts) => hasConflict(facts) && facts.isLast && !facts.isWatched)).toEqual([true]);
    expect(values('isSettled', (facts) => hasConflict(facts) && (!facts.isLast || facts.isWatched))).toEqual([false]);
  });

  test('is repeated while attempts are left, unless a refusal is final', () => {
    const isOpen = (facts: FailureFacts): boolean =>
      facts.isConflict || (facts.untilSettled && facts.openRequests !== 'none');
    const goesOn = (facts: FailureFacts): boolean => !facts.isLast && (!facts.isRefused || isOpen(facts));
    expect(values('next', goesOn)).toEqual(['repeat']);
    expect(values('next', (facts) => !goesOn(facts))).toEqual(['doubt', 'end']);
  });

  test('of a watched step reaches the flow exactly if it is settled, or a repair has ended it', () => {
    const mayReach = (facts: FailureFacts, { isSettled }: AttemptVerdict): boolean =>
      !facts.isWatched || facts.repair !== 'none' || (isSettled && !facts.hasOverrun);
    expect(values('next', mayReach)).toEqual(['end', 'repeat']);
    expect(values('next', (facts, verdict) => !mayReach(facts, verdict))).toEqual(['doubt', 'repeat']);
  });

  test('may have an effect if the step has used its key, unless a conclusive error rules that out', () => {
    const isRuledOut = (facts: FailureFacts, { isSettled }: AttemptVerdict): boolean =>
      !isKeyUsed(facts) || ((isSettled || facts.isDeclined) && !facts.isInconclusive);
    expect(values('mayHaveEffect', isRuledOut)).toEqual([false]);
    expect(values('mayHaveEffect', (facts, verdict) => !isRuledOut(facts, verdict))).toEqual([true]);
  });
});

describe('a repair during a pause', () => {
  const values = valuesOf(enumerate<RepairFacts>({ ...ERROR, end: ['repair'] }));
  const isClear = ({ isCertain, openRequests }: RepairFacts): boolean => isCertain && openRequests === 'none';

  test('ends the attempts, which are settled exactly if none of them can take effect later', () => {
    expect(values('next', () => true)).toEqual(['end']);
    expect(values('isSettled', isClear)).toEqual([true]);
    expect(values('isSettled', (facts) => !isClear(facts))).toEqual([false]);
  });
});
