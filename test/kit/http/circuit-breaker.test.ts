import { beforeEach, expect, test } from 'vitest';

import { CircuitBreaker } from '../../../src/kit/http/circuit-breaker.ts';
import type { CallResult } from '../../../src/kit/http/circuit-breaker.ts';

let now: number;
let changes: boolean[];
let breaker: CircuitBreaker;

beforeEach(() => {
  now = 0;
  changes = [];
  breaker = new CircuitBreaker(
    { now: () => now, random: () => 0, after: () => () => undefined },
    { name: 'bank', failures: 3, resetMs: 1000, onChange: (isOpen) => changes.push(isOpen) },
  );
});

const call = (...results: CallResult[]): void => {
  for (const result of results) breaker.enter().end(result);
};
const rejected = expect.objectContaining({ code: 'ERR_BREAKER_OPEN' });

test('failures in a row open the breaker, and a successful trial closes it', () => {
  call('failed', 'failed', 'succeeded', 'failed', 'ignored', 'failed');
  expect(breaker.isOpen).toBe(false);
  call('failed');
  expect(() => breaker.enter()).toThrow(
    expect.objectContaining({ details: { retryAfterMs: 1000, refusedBy: 'breaker bank' } }),
  );
  now = 1000;
  const trial = breaker.enter();
  expect(trial.isTrial).toBe(true);
  expect(() => breaker.enter()).toThrow(rejected);
  trial.end('succeeded');
  call('failed', 'failed');
  expect(changes).toEqual([true, false]);
});

test('a failed trial keeps the breaker open, and one without a result permits another', () => {
  call('failed', 'failed', 'failed');
  now = 1000;
  call('ignored', 'failed');
  expect(() => breaker.check()).toThrow(rejected);
  now = 2000;
  call('succeeded');
  expect(changes).toEqual([true, true, false]);
});

test('results of calls from before the last change have no effect', () => {
  const [first, second] = [breaker.enter(), breaker.enter()];
  call('failed', 'failed', 'failed');
  first.end('succeeded');
  expect(breaker.isOpen).toBe(true);
  now = 1000;
  call('succeeded');
  second.end('failed');
  call('failed', 'failed');
  expect(breaker.isOpen).toBe(false);
});

test('an operator keeps the breaker open regardless of results', () => {
  breaker.force(true);
  now = 60_000;
  expect(() => breaker.enter()).toThrow('an operator has opened it');
  breaker.force(false);
  call('succeeded');
  expect(changes).toEqual([true, false]);
});

test('failures in a row are those of calls that began one after the other', () => {
  const calls = Array.from({ length: 12 }, () => breaker.enter());
  const end = (result: CallResult, ...numbers: readonly number[]): void => {
    for (const number of numbers) calls[number]?.end(result);
  };
  end('failed', 0, 2, 4, 6); // noticed before the answers of the calls between them
  expect(breaker.isOpen).toBe(false);
  end('succeeded', 5, 3, 1);
  end('failed', 7);
  expect(breaker.isOpen).toBe(false);
  end('succeeded', 10);
  end('failed', 8, 9); // time-outs of calls that began before it
  expect(breaker.isOpen).toBe(false);
  end('failed', 11);
  call('failed');
  expect(breaker.isOpen).toBe(false);
  call('failed');
  expect(breaker.isOpen).toBe(true);
});
