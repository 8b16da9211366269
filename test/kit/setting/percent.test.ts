import { inspect } from 'node:util';
import { expect, test } from 'vitest';
import { z } from 'zod';

import { percent, service } from '../../../src/kit/index.ts';

const USERS = Array.from({ length: 20_000 }, (_, index) => `user-${index}`);
const orders = service('orders');

const enabled = (name: string, value: number): Set<string> => {
  const { value: percentage } = orders.setting(name, percent(), value);
  return new Set(USERS.filter((user) => percentage.isEnabledFor(user)));
};

test('a percentage enables its part of the users, and a larger one keeps them', () => {
  let before = new Set<string>();
  for (const value of [0, 0.5, 10, 50, 99, 100]) {
    const users = enabled('express', value);
    expect(Math.abs(users.size / USERS.length - value / 100), `${value} %`).toBeLessThan(0.01);
    expect(
      [...before].every((user) => users.has(user)),
      `${value} %`,
    ).toBe(true);
    before = users;
  }
  expect(before.size).toBe(USERS.length);
});

test('the users of two settings, and of two members of a setting, are independent', () => {
  const { value } = orders.setting('checkout', z.object({ a: percent(), b: percent() }), { a: 50, b: 50 });
  const members = new Set(USERS.filter((user) => value.a.isEnabledFor(user)));
  const others = new Set(USERS.filter((user) => value.b.isEnabledFor(user)));
  for (const set of [others, enabled('express', 50), enabled('search', 50)]) {
    expect(Math.abs([...members].filter((user) => set.has(user)).length / USERS.length - 0.25)).toBeLessThan(0.01);
  }
});

test('a user is the same as number and as text, and must be given', () => {
  const { value } = orders.setting('express', percent(), 50);
  for (let user = 0; user < 100; user++) expect(value.isEnabledFor(user)).toBe(value.isEnabledFor(String(user)));
  for (const user of ['', null, undefined, {}]) {
    expect(() => value.isEnabledFor(user as never)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
  }
});

test('a percentage is a schema of its own and a member of an object of zod', () => {
  const schema = z.object({ express: percent() });
  expect(schema.parse({ express: 5 }).express.value).toBe(5);
  expect(JSON.stringify(schema.parse(schema.parse({ express: 5 })))).toBe('{"express":5}');
  for (const express of [-1, 101, Number.NaN, '5', null, undefined]) {
    expect(schema.safeParse({ express }).error?.issues, String(express)).toMatchObject([
      { path: ['express'], message: 'must be a number from 0 to 100' },
    ]);
    expect(percent()['~standard'].validate(express)).toHaveProperty('issues');
  }
  expect(schema.safeParse({}).success).toBe(false);
  expect(z.toJSONSchema(schema, { io: 'input' })).toMatchObject({
    properties: { express: { type: 'number', minimum: 0, maximum: 100 } },
  });
});

test('an object of zod makes its percentage optional', () => {
  const schema = z.object({ a: percent() }).partial({ a: true });
  expect(orders.setting('absent', schema, {}).value.a).toBeUndefined();
  expect(orders.setting('present', schema, { a: 100 }).value.a?.isEnabledFor('ada')).toBe(true);
  expect(schema.parse({ a: 5 }).a?.value).toBe(5);
  expect(schema.safeParse({ a: 101 }).success).toBe(false);
});

test('a log shows a percentage as such', () => {
  const rules = orders.setting('logged', z.object({ express: percent() }), { express: 10 });
  expect(inspect(rules.value)).toBe('{ express: 10 % }');
});
