/** Checks the rules for repeating a step, for all options and all histories of three failures. */
import { describe, expect, test } from 'vitest';

import type { Evidence } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import {
  evidenceAfter,
  isUnknown,
  NO_EVIDENCE,
  obstacleOf,
  storedEvidence,
  type FailureFacts,
  type RepeatRules,
} from '../../../../../src/kit/flow/run/steps/step-rules.ts';
import { BOTH, enumerate } from '../../../../support/enumerate.ts';

const HOUR = 3_600_000;

const RULES = enumerate<RepeatRules>({
  effect: ['declared', 'possible', 'none'],
  attempts: [undefined, 1, 3],
  retryForMs: [undefined, HOUR, 72 * HOUR],
});
const FAILURES = enumerate<FailureFacts>({
  verdict: ['waited', 'rolled back', 'rejected', 'lost'],
  hasUsedKey: BOTH,
  isUnavailable: BOTH,
});

interface History {
  readonly rules: RepeatRules;
  /** An owner was lost during an attempt before these failures. */
  readonly isLeftOpen: boolean;
  readonly failures: readonly FailureFacts[];
  readonly evidence: Evidence;
}

function longer(histories: readonly History[]): History[] {
  return histories.flatMap((before) =>
    FAILURES.map((failure) => ({
      ...before,
      failures: [...before.failures, failure],
      evidence: evidenceAfter(before.rules, before.evidence, failure),
    })),
  );
}

describe('the evidence of a step', () => {
  const starts = enumerate({
    rules: RULES.filter((rules) => !rules.attempts && !rules.retryForMs),
    isLeftOpen: BOTH,
  }).map((start): History => ({ ...start, failures: [], evidence: storedEvidence(undefined, start.isLeftOpen) }));
  const histories = [starts, longer(starts), longer(longer(starts)), longer(longer(longer(starts)))].flat();

  /** A rollback clears all attempts before it, and a wait is no attempt. */
  function openPart({ failures, isLeftOpen }: History): { attempts: FailureFacts[]; isLeftOpen: boolean } {
    const rollback = failures.findLastIndex(({ verdict }) => verdict === 'rolled back');
    const attempts = failures.slice(rollback + 1).filter(({ verdict }) => verdict !== 'waited');
    return { attempts, isLeftOpen: isLeftOpen && rollback < 0 };
  }

  test('says unknown if and only if the step is guarded, and an attempt may have taken effect', () => {
    const isWrong = (history: History): boolean => {
      const { attempts, isLeftOpen } = openPart(history);
      const expected = {
        declared: isLeftOpen || attempts.length > 0,
        possible: isLeftOpen || attempts.some(({ hasUsedKey }) => hasUsedKey),
        none: false,
      };
      return isUnknown(history.rules, history.evidence) !== expected[history.rules.effect];
    };
    expect(histories.find(isWrong)).toBeUndefined();
  });

  test('keeps a lost response of a guarded step, and invents none', () => {
    const isWrong = (history: History): boolean => {
      const { attempts, isLeftOpen } = openPart(history);
      const { effect } = history.rules;
      const lost = attempts.filter(({ verdict }) => verdict === 'lost');
      const isGuarded = lost.some(({ hasUsedKey }) => effect === 'declared' || (effect === 'possible' && hasUsedKey));
      return history.evidence.hasLostResponse ? !isLeftOpen && lost.length === 0 : isLeftOpen || isGuarded;
    };
    expect(histories.find(isWrong)).toBeUndefined();
  });

  test('counts the attempts until one uses the key, and outages only for a declared effect', () => {
    const isWrong = (history: History): boolean => {
      const { attempts } = openPart(history);
      const { hasUsedKey = false, keylessAttempts = 0 } = history.evidence;
      const isKeyed = attempts.some((attempt) => attempt.hasUsedKey);
      const counted = attempts.filter(({ isUnavailable }) => !isUnavailable || history.rules.effect === 'declared');
      return hasUsedKey !== isKeyed || keylessAttempts !== (isKeyed ? 0 : counted.length);
    };
    expect(histories.find(isWrong)).toBeUndefined();
  });

  test('survives a handoff, and gains a lost response in a crash', () => {
    for (const text of new Set(histories.map(({ evidence }) => JSON.stringify(evidence)))) {
      const stored = JSON.parse(text) as Evidence;
      expect(storedEvidence(stored, false)).toEqual(stored);
      expect(storedEvidence(stored, true)).toEqual({ ...stored, hasLostResponse: true });
    }
  });
});

describe('a step with an unknown outcome', () => {
  const cases = enumerate<{ rules: RepeatRules; evidence: Evidence; ageMs: number }>({
    rules: RULES.filter(({ effect }) => effect !== 'none'),
    evidence: [NO_EVIDENCE, { hasUsedKey: true }, ...[1, 2, 3, 9, 10].map((keylessAttempts) => ({ keylessAttempts }))],
    ageMs: [0, HOUR - 1, HOUR, 23 * HOUR - 1, 23 * HOUR, 72 * HOUR - 1, 72 * HOUR],
  }).map(({ rules, evidence, ageMs }) => ({
    ...rules,
    keyless: evidence.keylessAttempts ?? 0,
    ageMs,
    obstacle: obstacleOf(rules, evidence, ageMs),
  }));
  type Case = (typeof cases)[number];
  const hasNoLimit = ({ attempts, retryForMs }: Case): boolean => attempts === undefined && retryForMs === undefined;

  /** The first matching row counts. */
  const TABLE: [string, (step: Case) => boolean, Case['obstacle']][] = [
    ['has attempts: 1', ({ attempts }) => attempts === 1, 'atMostOnce'],
    [
      'has an effect, and no key',
      (step) => step.effect === 'declared' && hasNoLimit(step) && step.keyless > 0,
      'noKey',
    ],
    [
      'was left open, and has failed ten times without a key',
      (step) => hasNoLimit(step) && step.keyless >= 10,
      'noKey',
    ],
    ['has used up its attempts without a key', ({ attempts = Infinity, keyless }) => keyless >= attempts, 'noKey'],
    ['is within its retryFor', ({ retryForMs = 0, ageMs }) => ageMs < retryForMs, undefined],
    ['is past its retryFor', ({ retryForMs }) => retryForMs !== undefined, 'retryFor'],
    ['is younger than 23 hours', ({ ageMs }) => ageMs < 23 * HOUR, undefined],
    ['is older', () => true, 'oldKey'],
  ];

  test.each(TABLE)('has the obstacle of its row if it %s', (name, _isMet, obstacle) => {
    const matching = cases.filter((step) => TABLE.find(([, isMet]) => isMet(step))![0] === name);
    expect(matching.length).toBeGreaterThan(0);
    expect(matching.find((step) => step.obstacle !== obstacle)).toBeUndefined();
  });
});
