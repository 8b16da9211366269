/** Enumerates the errors and facts of an attempt, and checks the properties of the verdict. */
import { expect, test } from 'vitest';

import { CancelledError } from '../../../../../src/kit/flow/api/cancelled-error.ts';
import { verdictOn, type Verdict } from '../../../../../src/kit/flow/run/attempts/attempt-verdict.ts';
import { KvorumError, NonRetryableError } from '../../../../../src/kit/index.ts';
import { BOTH, enumerate } from '../../../../support/enumerate.ts';

interface Case {
  /**
   * - `write`, `own write`, `read`: a request of `httpClient` in this attempt.
   * - `inner`: such a request in an inner step or another run.
   * - `sdk`: the user's own client. `transient`: its response asks for a retry.
   * - `user`: a NonRetryableError of the user's code, with the response as its cause.
   */
  readonly source: 'write' | 'own write' | 'read' | 'inner' | 'sdk' | 'transient' | 'user' | 'cancel' | 'plain';
  readonly status: number;
  /** The error has ended a first wait, or the function of a transaction with the step's key. */
  readonly ended: 'nothing' | 'wait' | 'transaction';
  readonly followsLoss: boolean;
  readonly isDeclared: boolean;
  readonly isKeyRead: boolean;
  readonly hasSent: boolean;
  readonly hasWritten: boolean;
  readonly hasOpenWrite: boolean;
}

const DECLINED = new Set([400, 402, 404, 422]);
const isFinal = (status: number): boolean => status < 500 && status !== 408 && status !== 429;
const isWrite = ({ source }: Case): boolean => source === 'write' || source === 'own write';
const mayBeBooked = ({ followsLoss, hasWritten }: Case): boolean => followsLoss || hasWritten;
/** No write of the attempt is open, and the error is that of a request or of the user. */
const isPlain = ({ ended, hasOpenWrite }: Case): boolean => ended === 'nothing' && !hasOpenWrite;

function errorOf({ source, status }: Case): Error {
  const cause = new KvorumError('ERR_HTTP_RESPONSE', `status ${status}`, { outcome: 'unknown', details: { status } });
  if (source === 'plain') return new Error('socket hang up');
  if (source === 'cancel') return Object.assign(new CancelledError('cancelled'), { status });
  if (source === 'user') return new NonRetryableError('the card is declined', { cause });
  if (source === 'sdk') return Object.assign(new Error('failed'), { statusCode: status });
  if (source === 'transient')
    return Object.assign(new Error('failed'), { status, headers: { 'stripe-should-retry': 'true' } });
  return isFinal(status) ? new NonRetryableError(cause.message, { cause }) : cause;
}

function judged(facts: Case): Case & { readonly verdict: Verdict } {
  const { source, ended, followsLoss } = facts;
  const error = errorOf(facts);
  const request = { id: isWrite(facts) ? 'charge' : null, isOwnService: source === 'own write' };
  const attempt = {
    ...facts,
    // The function may have caught such an error, and thrown another one.
    waitError: { error: ended === 'wait' ? error : null },
    rollback: { error: ended === 'transaction' ? error : null },
    requestOf: () => (isWrite(facts) || source === 'read' ? request : undefined),
  };
  return { ...facts, verdict: verdictOn(error, attempt, followsLoss, facts.isDeclared) };
}

const CASES = enumerate<Case>({
  source: ['write', 'own write', 'read', 'inner', 'sdk', 'transient', 'user', 'cancel', 'plain'],
  status: [302, 400, 401, 402, 404, 408, 409, 422, 429, 500],
  ended: ['nothing', 'wait', 'transaction'],
  followsLoss: BOTH,
  isDeclared: BOTH,
  isKeyRead: BOTH,
  hasSent: BOTH,
  hasWritten: BOTH,
  hasOpenWrite: BOTH,
})
  // After a 5xx or 3xx to a write, the attempt counts as written.
  .filter((each) => !isWrite(each) || (each.hasSent && (each.hasWritten || (each.status >= 400 && each.status < 500))))
  .filter((each) => each.ended !== 'wait' || (!each.hasSent && !each.hasWritten && !each.hasOpenWrite))
  .filter((each) => each.ended !== 'wait' || each.source === 'plain')
  .filter((each) => each.hasSent || !each.hasOpenWrite)
  .map(judged);

test.each<[Verdict, string, (facts: Case) => boolean]>([
  ['waited', 'the error of the first wait, and an unread key', (f) => f.ended === 'wait' && !f.isKeyRead],
  [
    'rolled back',
    'the error of the transaction, and no write',
    (f) => f.ended === 'transaction' && !f.hasSent && !f.hasWritten,
  ],
  ['refused', 'a final response to each write', (f) => !f.hasOpenWrite],
  [
    'refused',
    'the error of a write, of an SDK or of the user',
    (f) => isWrite(f) || f.source === 'sdk' || f.source === 'user',
  ],
  [
    'refused',
    'a final 4xx, unless the user decides',
    (f) => f.source === 'user' || (f.status >= 400 && isFinal(f.status)),
  ],
  ['refused', 'a status that declines, from an SDK', (f) => f.source !== 'sdk' || DECLINED.has(f.status)],
  [
    'refused',
    "402, an own service or the user's error, if a request may be booked",
    (f) =>
      !mayBeBooked(f) ||
      f.source === 'user' ||
      f.status === 402 ||
      (f.source === 'own write' && DECLINED.has(f.status)),
  ],
  ['rejected', 'an attempt without a write that may be booked', (f) => !f.hasWritten && !f.hasOpenWrite],
  [
    'rejected',
    'an unread key and no declared effect, after a read',
    (f) => f.source !== 'read' || !(f.isKeyRead || f.isDeclared),
  ],
  [
    'rejected',
    'a wait, a request of httpClient, or a 4xx that decides',
    (f) =>
      f.ended === 'wait' ||
      isWrite(f) ||
      f.source === 'read' ||
      ((f.source === 'sdk' || f.source === 'cancel') && [400, 401, 402, 404, 422, 429].includes(f.status)),
  ],
])('the verdict %s needs %s', (verdict, _condition, isMet) => {
  const cases = CASES.filter((each) => each.verdict === verdict);
  expect(cases.length).toBeGreaterThan(0);
  expect(cases.find((each) => !isMet(each))).toBeUndefined();
});

test.each<[string, Verdict, (facts: Case) => boolean]>([
  ['the error of the first wait', 'waited', (f) => f.ended === 'wait' && !f.isKeyRead],
  ['the error of the first wait after a read of the key', 'rejected', (f) => f.ended === 'wait' && f.isKeyRead],
  ['the error of the only transaction', 'rolled back', (f) => f.ended === 'transaction' && !f.hasSent && !f.hasWritten],
  ["the user's NonRetryableError", 'refused', (f) => isPlain(f) && f.source === 'user'],
  ['402', 'refused', (f) => isPlain(f) && f.status === 402 && (isWrite(f) || f.source === 'sdk')],
  ['a decline of an own service', 'refused', (f) => isPlain(f) && f.source === 'own write' && DECLINED.has(f.status)],
  ['a final 4xx to a first write', 'refused', (f) => isPlain(f) && isWrite(f) && !mayBeBooked(f) && isFinal(f.status)],
  [
    'a first decline from an SDK',
    'refused',
    (f) => isPlain(f) && f.source === 'sdk' && !mayBeBooked(f) && DECLINED.has(f.status),
  ],
  ['429', 'rejected', (f) => isPlain(f) && !f.hasWritten && f.status === 429 && (isWrite(f) || f.source === 'sdk')],
  [
    'a read without the key',
    'rejected',
    (f) => isPlain(f) && f.source === 'read' && !f.hasWritten && !f.isKeyRead && !f.isDeclared,
  ],
  ['any error alongside an open write', 'lost', (f) => f.hasOpenWrite],
])('%s has the verdict %s', (_case, verdict, isMet) => {
  const cases = CASES.filter(isMet);
  expect(cases.length).toBeGreaterThan(0);
  expect(cases.find((each) => each.verdict !== verdict)).toBeUndefined();
});

test('a thrown value whose fields cannot be read counts as a lost response', () => {
  const facts = { isKeyRead: true, hasSent: false, hasWritten: false, hasOpenWrite: false };
  const attempt = { ...facts, waitError: null, rollback: null, requestOf: () => undefined };
  const unreadable = {
    get status(): never {
      throw new Error('the response is closed');
    },
  };
  expect([unreadable, null, 402].map((error) => verdictOn(error, attempt, false))).toEqual(['lost', 'lost', 'lost']);
});
