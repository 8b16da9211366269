/** Tests the hashes of passwords, and the bound on the work for them. */
import { scryptSync } from 'node:crypto';
import { expect, test } from 'vitest';
import { MAX_WAITING_HASHES, PasswordHasher } from '../../../src/node/api/access/password-hasher.ts';

test('a password matches its own hash only, and each hash has a new salt and id', async () => {
  const hasher = new PasswordHasher();
  const [first, second] = await Promise.all([hasher.hash('pässword'), hasher.hash('pässword')]);
  expect(first.hash).not.toBe(second.hash);
  expect(first.id).not.toBe(second.id);
  expect(await hasher.verify('pässword', first)).toBe(true);
  expect(await hasher.verify('password', first)).toBe(false);
  expect(await hasher.verify('', null)).toBe(false);
});

test('a hash is checked with the cost that it names', async () => {
  const salt = Buffer.alloc(16, 1);
  const key = scryptSync('secret', salt, 32, { N: 16, r: 1, p: 2 });
  const hash = `scrypt$4$1$2$${salt.toString('base64url')}$${key.toString('base64url')}`;
  expect(await new PasswordHasher().verify('secret', { id: '', hash })).toBe(true);
});

test('checks beyond the queue are refused, and those of callers that have left cost nothing', async () => {
  const hasher = new PasswordHasher();
  const left = new AbortController();
  const waiting = Array.from({ length: MAX_WAITING_HASHES }, () => hasher.verify('x', null, { signal: left.signal }));
  const outcomes = Promise.allSettled(waiting);
  left.abort(new Error('left'));
  await expect(hasher.verify('x', null)).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  // The first check has begun at once.
  expect(new Set((await outcomes).slice(1).map(({ status }) => status))).toEqual(new Set(['rejected']));
  expect(await hasher.verify('x', null)).toBe(false);
});

test('addresses take turns, and a remembered password is compared only in its turn', async () => {
  const hasher = new PasswordHasher();
  const stored = await hasher.hash('right');
  await hasher.verify('right', stored);
  const order: string[] = [];
  const checks = ['a wrong', 'a wrong', 'a right', 'b right'].map(async (check) => {
    const [from, password = ''] = check.split(' ');
    const isRight = await hasher.verify(password, stored, { from });
    order.push(`${from} ${isRight}`);
  });
  await Promise.all(checks);
  expect(order).toEqual(['a false', 'b true', 'a false', 'a true']);
  expect(await hasher.verify('right', await hasher.hash('changed'))).toBe(false);
});
