/** Limits of callers: their rate, and their share of what all use together. */
import { expect, test } from 'vitest';

import type { AccessPolicy } from '../../../src/machine/access/policy.ts';
import { CallerLimiter } from '../../../src/node/api/access/caller-limiter.ts';
import * as fc from '../../support/property.ts';

const ORDERS = { name: 'orders', tokenId: '1' };
const ROOM = { own: 0, free: 10 };

function limiterOf(policy: Partial<AccessPolicy> | null) {
  const clock = { now: 0 };
  const reasons: string[] = [];
  const applied = policy === null ? null : { enforce: true, principals: {}, ...policy };
  const limiter = new CallerLimiter({
    now: () => clock.now,
    policy: () => applied,
    refused: (_, reason) => void reasons.push(reason),
  });
  const admits = (caller: typeof ORDERS | null | { name: string; tokenId: null }, from = 'a'): boolean =>
    limiter.refusal(caller, from, ROOM) === null;
  return { admits, clock, limiter, reasons };
}

test('a principal gets its rate: at once after a pause, then evenly', () => {
  const { admits, clock, limiter, reasons } = limiterOf({ principals: { orders: { rate: 3 } } });
  const burst = (): number => Array.from({ length: 10 }, () => admits(ORDERS)).filter(Boolean).length;
  expect(burst()).toBe(3);
  clock.now += 334;
  expect(burst()).toBe(1);
  clock.now += 10_000;
  expect(burst()).toBe(3);
  expect(limiter.limited).toEqual([{ principal: 'orders', reason: 'rate', count: 23 }]);
  expect(new Set(reasons)).toEqual(new Set(['orders sends more than 3 requests a second to this node']));
});

test('no second has more than twice the rate, and a steady caller below it is never refused', async () => {
  const gaps = fc.array(fc.integer({ min: 0, max: 400 }), { minLength: 1, maxLength: 200 });
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 20 }), gaps, (rate, times) => {
      const { admits, clock } = limiterOf({ principals: { orders: { rate }, stock: { rate } } });
      const admitted: number[] = [];
      let steadyAt = 0;
      for (const gap of times) {
        clock.now += gap;
        if (admits(ORDERS)) admitted.push(clock.now);
        if (clock.now < steadyAt) continue;
        expect(admits({ name: 'stock', tokenId: '2' })).toBe(true);
        steadyAt = clock.now + 1000 / rate;
      }
      for (const start of admitted) {
        const within = admitted.filter((at) => at >= start && at < start + 1000).length;
        expect(within).toBeLessThanOrEqual(2 * rate);
      }
    }),
  );
});

test('all processes of a principal share its rate; callers without a token have one for each address', () => {
  const { admits } = limiterOf({ principals: { orders: { rate: 1 }, anonymous: { rate: 1 } } });
  const anonymous = { name: 'anonymous', tokenId: null };
  expect([admits(ORDERS, 'a'), admits({ name: 'orders', tokenId: '2' }, 'b')]).toEqual([true, false]);
  expect([admits(anonymous, 'a'), admits(anonymous, 'a'), admits(anonymous, 'b')]).toEqual([true, false, true]);
});

test('one caller gets half, two get a third each, and there is always room for another', () => {
  const { limiter } = limiterOf({});
  const used = [0, 0, 0];
  const fill = (callers: readonly number[]): void => {
    for (let round = 0; round < 1000; round++) {
      for (const at of callers) {
        const free = 900 - used.reduce((sum, each) => sum + each, 0);
        if (limiter.refusal(ORDERS, String(at), { own: used[at]!, free }) === null) used[at]!++;
      }
    }
  };
  fill([0]);
  expect(used).toEqual([450, 0, 0]);
  used[0] = 0;
  fill([0, 1]);
  expect(used).toEqual([300, 300, 0]);
  fill([2]);
  expect(used).toEqual([300, 300, 150]);
});

test('without a policy nothing is refused, and a policy that is not enforced only counts', () => {
  const without = limiterOf(null);
  expect(without.limiter.refusal(ORDERS, 'a', { own: 9, free: 0 })).toBeNull();
  expect(without.limiter.connectionRefusal(null, { own: 9, free: 0 })).toBeNull();
  expect(without.limiter.limited).toEqual([]);
  const { limiter } = limiterOf({ enforce: false });
  expect(limiter.refusal(ORDERS, 'a', { own: 9, free: 9 })).toBeNull();
  expect(limiter.connectionRefusal(null, { own: 9, free: 9 })).toBeNull();
  expect(limiter.limited).toEqual([
    { principal: 'orders', reason: 'requests', count: 1 },
    { principal: '(none)', reason: 'connections', count: 1 },
  ]);
});

test('a refusal names the caller, the reason and the pause', () => {
  const { limiter } = limiterOf({});
  expect(limiter.refusal(ORDERS, 'a', { own: 9, free: 9 })).toMatchObject({
    code: 'ERR_RATE_LIMITED',
    message: 'orders has more requests in progress than are free at this node; retry later',
    outcome: 'none',
    details: { principal: 'orders', reason: 'requests', retryAfterMs: 1000 },
  });
});

test('the metric and the buckets stay bounded', () => {
  const names = Array.from({ length: 1200 }, (_, at) => `p${at}`);
  const principals = Object.fromEntries(names.map((name) => [name, { rate: 1 }]));
  const { admits, clock, limiter } = limiterOf({ principals: { ...principals, anonymous: { rate: 1 } } });
  for (const name of names) {
    admits({ name, tokenId: '1' });
    admits({ name, tokenId: '1' });
  }
  expect(limiter.limited).toHaveLength(1001);
  expect(limiter.limited.at(-1)).toEqual({ principal: '(others)', reason: 'rate', count: 200 });
  const anonymous = { name: 'anonymous', tokenId: null };
  const admitted = Array.from({ length: 12_000 }, (_, at) => admits(anonymous, String(at))).filter(Boolean);
  expect(admitted).toHaveLength(10_000 - 1200 + 1);
  clock.now += 1000;
  expect(admits(anonymous, 'new')).toBe(true);
});
