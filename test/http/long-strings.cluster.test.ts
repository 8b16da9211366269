/** A string that no key or value could need is refused before it takes any room in the heap. */
import { expect, test, vi } from 'vitest';

import { serve } from '../support/http/wire.ts';

test.each([
  ['key', { put: { key: `€${'x'.repeat(11 * 2 ** 20)}`, value: '' } }],
  ['value', { put: { key: 'a', value: 'x'.repeat(3 * 2 ** 20) } }],
  ['name', { ['x'.repeat(3 * 2 ** 20)]: 0 }],
])('a transaction with a huge %s is refused without being parsed', async (_, operation) => {
  const { post } = await serve();
  const parse = vi.spyOn(JSON, 'parse');
  const { status, json } = await post('/v1/txn', { then: [operation] });
  expect([status, json['code']]).toEqual([413, 'ERR_TOO_LARGE']);
  expect(Math.max(...parse.mock.calls.map(([text]) => text.length))).toBeLessThan(2 ** 20);
});

test('the largest value fits a transaction, as escapes and as base64', async () => {
  const { node, post } = await serve();
  const largest = Buffer.alloc(node.limits.maxValueBytes, 1);
  for (const form of [{ value: largest.toString() }, { value: largest.toString('base64'), encoding: 'base64' }]) {
    expect((await post('/v1/txn', { then: [{ put: { key: 'a', ...form } }] })).status).toBe(200);
  }
});
