/** Tables for the guard of a step, the meaning of its end, and its entry. */
import { expect, test } from 'vitest';

import { KvorumError } from '../../../../../src/errors.ts';
import { ABANDONED_EFFECT, KEYLESS_EFFECT, UNDECLARED_EFFECT } from '../../../../../src/kit/flow/doubts.ts';
import type { StepOutcome } from '../../../../../src/kit/flow/run/attempts/attempt-types.ts';
import {
  endOf,
  failedEntry,
  riskOf,
  undoFields,
  type StepFacts,
} from '../../../../../src/kit/flow/run/steps/step-rules.ts';

type Step = Partial<StepFacts>;

const PLAIN = { hasUndo: false, isIrreversible: false, wasInDoubt: false, isStrict: false, isExact: false };
const EXACT = { isStrict: true, isExact: true };
const risk = (step: Step) => riskOf({ type: 'step', ...PLAIN, ...step });

const error = new Error('no response');
const SUCCESS: StepOutcome = { value: { result: 1 }, isSettled: true };
const REFUSAL: StepOutcome = { error, isSettled: true };
const LOST: StepOutcome = { error, isSettled: false, mayHaveEffect: true };
const LOST_WITHOUT_KEY: StepOutcome = { error, isSettled: false };
const DECLINED: StepOutcome = { error: Object.assign(new Error('declined'), { status: 402 }), isSettled: false };
const UNSTORED: StepOutcome = { error, isSettled: true, unstored: { result: 1n } };
const FOREIGN: StepOutcome = {
  error: new KvorumError('ERR_NOT_OWNER', '', { details: { entity: 'a' } }),
  isSettled: true,
};

test.each<[Step, string | null]>([
  [{ hasUndo: true }, null],
  [{ isStrict: true }, null],
  [{ isStrict: true, hasUndo: true }, 'outcome'],
  [{ isStrict: true, isIrreversible: true }, 'outcome'],
  [{ wasInDoubt: true }, 'outcome'],
  [EXACT, 'key'],
  [{ ...EXACT, hasUndo: true }, 'outcome'],
  [{ ...EXACT, hasUndo: true, type: 'tx' }, null],
])('the guard of %j is %s', (step, guard) => {
  expect(risk(step).guard).toBe(guard);
});

test.each<[string, Step, StepOutcome, object, object?]>([
  ['a success', { hasUndo: true }, SUCCESS, {}],
  ['a refusal', { hasUndo: true }, REFUSAL, {}],
  ['a declined card', { hasUndo: true }, DECLINED, {}],
  ['a lost response before an undo', { hasUndo: true }, LOST, { warning: '' }],
  ['the same without a key', { hasUndo: true }, LOST_WITHOUT_KEY, { warning: KEYLESS_EFFECT }],
  ['a lost response without an undo', {}, LOST, { warning: UNDECLARED_EFFECT, isInDoubt: true }],
  ['the same without a key', {}, LOST_WITHOUT_KEY, {}],
  ['the same in another step', {}, LOST, { warning: UNDECLARED_EFFECT }, { isInner: true }],
  ['the same after a cancel', {}, LOST, { warning: ABANDONED_EFFECT, isInDoubt: true }, { isGone: true }],
  [
    'a cancelled irreversible step',
    { isIrreversible: true },
    LOST_WITHOUT_KEY,
    { warning: ABANDONED_EFFECT },
    { isGone: true },
  ],
  ['a failed transaction', { type: 'tx' }, LOST, {}],
  ['a result that cannot be stored', { hasUndo: true, isStrict: true }, UNSTORED, { warning: '', isBug: true }],
  ['the same after a cancel', { hasUndo: true, isStrict: true }, UNSTORED, {}, { isGone: true }],
  ['an entity of another instance', { isStrict: true }, FOREIGN, { isBug: true }],
  ['the same without strict', {}, FOREIGN, {}],
])('the end of %s: %j', (_, step, outcome, end, caller = {}) => {
  const got = endOf(risk(step), outcome, { isInner: false, isGone: false, ...caller });
  expect(got).toEqual({ warning: null, isInDoubt: false, isBug: false, ...end });
});

test.each<[string, Step, StepOutcome, object, object]>([
  ['a success without an undo', { hasUndo: false }, SUCCESS, {}, {}],
  ['a success', {}, SUCCESS, { keyUse: { hasUsedKey: true }, hasChild: true }, { undo: 'open' }],
  ['a refusal', {}, REFUSAL, { keyUse: { hasUsedKey: true } }, { undo: 'open', hasUsedKey: true }],
  ['a lost response', {}, LOST, { hasChild: true }, { undo: 'unknown', hasChild: true }],
  ['a doubt', { hasUndo: false }, LOST, { isInDoubt: true }, { isInDoubt: true }],
  ['a settle of an operator', {}, { ...SUCCESS, isSettled: false }, { isAnswered: true }, { undo: 'open' }],
  ['a result that cannot be stored', {}, UNSTORED, {}, { undo: 'unknown' }],
  ['a lost commit', { type: 'tx' }, LOST, {}, { undo: 'open' }],
  ['a rollback', { type: 'tx' }, REFUSAL, { isRolledBack: true }, {}],
])('the undo fields after %s', (_, step, outcome, given, fields) => {
  const facts = { isRolledBack: false, isAnswered: false, keyUse: undefined, isInDoubt: false, hasChild: false };
  expect(undoFields(risk({ hasUndo: true, ...step }), outcome, { ...facts, ...given })).toEqual(fields);
});

test('a failed entry says whether its outcome is unknown, and whether the function may see it', () => {
  const outcomeOf = (type: 'step' | 'tx', outcome: StepOutcome): unknown =>
    failedEntry({ type }, outcome, new KvorumError('ERR_TIMEOUT', 'no response'), false).error!.fields?.['outcome'];
  expect([outcomeOf('step', LOST), outcomeOf('step', REFUSAL), outcomeOf('tx', LOST)]).toEqual([
    'unknown',
    'none',
    'none',
  ]);
  expect(failedEntry({ type: 'step' }, REFUSAL, error, true).isWithheld).toBe(true);
  expect(failedEntry({ type: 'step', undo: 'open' }, SUCCESS, error, false).undo).toBe('unknown');
});
