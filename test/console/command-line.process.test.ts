import { execFileSync } from 'node:child_process';

import { expect, test } from 'vitest';

import { commandLine, keyWords, putCommand } from '../../console/state/command-line.ts';

test.each(['shop/orders/7', "it's", '$(rm -rf x) `y` "z" \\', 'a b\n\tc', "\u0001\u202e\\'", '-x', '日本 👩‍🚀', ''])(
  'a shell reads %j as it was',
  (word) => {
    const script = `printf %s ${commandLine([word])}`;
    expect(script).not.toMatch(/\p{Cc}|\u202e/u);
    expect(execFileSync('bash', ['-c', script], { env: { LC_ALL: 'C.UTF-8' }, encoding: 'utf8' })).toBe(word);
  },
);

test('a long value comes from a file', () => {
  expect(putCommand({ key: 'a' }, 7, '-x')).toBe('kvorum put --if-revision 7 -- a -x');
  expect(putCommand({ key: '-a' }, 7, 'x'.repeat(201))).toBe('kvorum put --if-revision 7 --file FILE -- -a');
});

test('a key that is not text, or begins with a dash', () => {
  expect(commandLine(['kvorum', 'del', ...keyWords({ key: '_4AB', keyEncoding: 'base64url' })])).toBe(
    'kvorum del --key-encoding base64url _4AB',
  );
  expect(commandLine(['kvorum', 'del', ...keyWords({ key: '-a' })])).toBe('kvorum del -- -a');
});
