/** How a wait for a grant goes on after an error. wait-deadlines.slow.test.ts has whole waits. */
import { expect, test } from 'vitest';

import { verdictOf, type RoundFacts, type Verdict, type WaitFacts } from '../../src/client/locks/grant-wait.ts';
import { KvorumError, type ErrorCode, type Outcome } from '../../src/errors.ts';

/** A long wait for a lock with a lease of its own, in a cluster that has answered before. */
const USUAL: WaitFacts & RoundFacts = {
  isLong: true,
  isBarrier: false,
  given: undefined,
  mayBeCancelled: false,
  hasWaited: true,
  hasTimeLeft: true,
  hasAnswered: true,
};

test.each<[ErrorCode, Outcome, Partial<typeof USUAL>, Verdict]>([
  ['ERR_LOCK_HELD', 'none', {}, 'askAgain'],
  ['ERR_LOCK_HELD', 'none', { hasWaited: false }, 'fail'],
  ['ERR_LEASE_NOT_FOUND', 'none', {}, 'newLease'],
  ['ERR_LEASE_NOT_FOUND', 'none', { isLong: false }, 'newLease'],
  ['ERR_LEASE_NOT_FOUND', 'none', { given: '7' }, 'fail'],
  ['ERR_LEASE_NOT_FOUND', 'none', { given: '7', mayBeCancelled: true }, 'askAgain'],
  ['ERR_LEASE_NOT_FOUND', 'none', { isBarrier: true }, 'newLease'],
  ['ERR_LEASE_NOT_FOUND', 'unknown', { isBarrier: true }, 'fail'],
  ['ERR_TIMEOUT', 'unknown', {}, 'backOff'],
  ['ERR_SESSION_EXPIRED', 'unknown', {}, 'backOff'],
  ['ERR_TIMEOUT', 'unknown', { isLong: false }, 'fail'],
  ['ERR_TIMEOUT', 'unknown', { hasTimeLeft: false }, 'fail'],
  ['ERR_UNAVAILABLE', 'none', { hasAnswered: false }, 'fail'],
  ['ERR_UNAVAILABLE', 'none', { hasAnswered: false, given: '7' }, 'backOff'],
  ['ERR_TIMEOUT', 'unknown', { isBarrier: true }, 'backOff'],
  ['ERR_TIMEOUT', 'unknown', { isBarrier: true, given: '7' }, 'fail'],
  ['ERR_NO_LEADER', 'none', { isBarrier: true, given: '7' }, 'backOff'],
  ['ERR_INVALID_ARGUMENT', 'none', {}, 'fail'],
])('after %s with the outcome %s and %j: %s', (code, outcome, difference, verdict) => {
  const facts = { ...USUAL, ...difference };
  expect(verdictOf(new KvorumError(code, 'scripted', { outcome }), facts, facts)).toBe(verdict);
});
