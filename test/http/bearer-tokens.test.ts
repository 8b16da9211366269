/** Tests HTTP bearer tokens that change while the node runs. */
import { expect, test } from 'vitest';

import { BearerTokens } from '../../src/http/bearer-tokens.ts';

test('each token of a list is accepted, with white space around it or not', () => {
  const tokens = new BearerTokens(['one-of-the-test-tokens', 'two-of-the-test-tokens\n'], null);
  expect(
    ['one-of-the-test-tokens', 'two-of-the-test-tokens', 'three-of-the-test-tokens', ''].map((token) =>
      tokens.has(token),
    ),
  ).toEqual([true, true, false, false]);
  const list = new BearerTokens('# kvorum secrets\n#one-of-the-test-tokens\ntwo-of-the-test-tokens\n', null);
  expect(
    ['#one-of-the-test-tokens', 'one-of-the-test-tokens', 'two-of-the-test-tokens'].map((token) => list.has(token)),
  ).toEqual([false, false, true]);
  expect(new BearerTokens('#one-of-the-test-tokens\n', null).has('#one-of-the-test-tokens')).toBe(true);
  expect(() => new BearerTokens([], null)).toThrow(/http.token must be/u);
});

test('a function is called again for each request, and its last tokens survive an error', () => {
  let text: string | Error = 'one-of-the-test-tokens';
  const tokens = new BearerTokens(() => {
    if (text instanceof Error) throw text;
    return text;
  }, null);
  text = 'two-of-the-test-tokens';
  expect(['one-of-the-test-tokens', 'two-of-the-test-tokens'].map((token) => tokens.has(token))).toEqual([false, true]);
  for (text of [new Error('ENOENT'), '', ' \n', 'short']) expect(tokens.has('two-of-the-test-tokens')).toBe(true);
  text = 'two-of-the-test-tokens\r\nthree-of-the-test-tokens\n';
  expect(['two-of-the-test-tokens', 'three-of-the-test-tokens'].map((token) => tokens.has(token))).toEqual([
    true,
    true,
  ]);
});
