import { expect, test } from 'vitest';

import { hasJudgedAnswers } from '../../src/lab/service/evidence.ts';

test.each([
  ['counter', false, [['add', 1, null]]],
  ['counter', true, [['add', 1, 1]]],
  [
    'counter',
    true,
    [
      ['add', 1, null],
      ['read', null, 1],
    ],
  ],
  ['register', false, [['put', 'a', { stored: true }]]],
  [
    'register',
    true,
    [
      ['put', 'a', null],
      ['get', null, 'a'],
    ],
  ],
  ['set', false, [['add', 'a', null]]],
] as const)('the model %s has judged an answer: %s, for %j', (model, expected, calls) => {
  const operations = calls.map(([op, input, output], at) => {
    return { client: 1, op, key: 'k', input, output, call: 2 * at, return: 2 * at + 1 };
  });
  expect(hasJudgedAnswers(operations, model, undefined)).toBe(expected);
});
