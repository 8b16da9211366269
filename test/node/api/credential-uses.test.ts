import { expect, test } from 'vitest';

import { stageOf } from '../../../src/base/credential-ends.ts';
import { CredentialUses } from '../../../src/node/api/access/credential-uses.ts';
import { lifetimeOfToken, newAccessToken } from '../../../src/transport/handshake/access-token.ts';

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

test.each([
  [DAY, DAY / 3, 'valid'],
  [DAY, 5 * HOUR, 'ending'],
  [90 * DAY, 30 * DAY, 'valid'],
  [90 * DAY, 21 * DAY, 'ending'],
  [3650 * DAY, 31 * DAY, 'valid'],
  [3650 * DAY, 29 * DAY, 'ending'],
  [DAY, 0, 'expired'],
])('a credential of %d ms with %d ms left is %s', (lifetimeMs, leftMs, stage) => {
  expect(stageOf({ notAfterMs: leftMs, lifetimeMs }, 0)).toBe(stage);
});

test('the id of a token has its lifetime within 5 %, in the form that released members revoke', () => {
  for (let lifetimeMs = 1000; lifetimeMs <= 366 * DAY; lifetimeMs *= 1.07) {
    const { id } = newAccessToken('secret', { clusterId: '1', name: 'a', expiresMs: 1 }, lifetimeMs);
    expect(id).toMatch(/^[0-9a-f]{16}$/u);
    expect(Math.abs(lifetimeOfToken(id) / lifetimeMs - 1)).toBeLessThan(0.05);
  }
  expect(lifetimeOfToken('9f86d081884c7d65')).toBe(90 * DAY);
});

/** Callers of one member, with tokens of a day that are named by the hour of their creation. */
function member() {
  const uses = new CredentialUses('token');
  return {
    use: (created: number, hour: number) =>
      uses.record('orders', `${created}`, { notAfterMs: created * HOUR + DAY, lifetimeMs: DAY }, hour * HOUR),
    warnings: (hour: number, revoked?: number) =>
      uses
        .ends(hour * HOUR, (_, id) => id === `${revoked}`)
        .map((end) => stageOf(end, hour * HOUR))
        .filter((stage) => stage !== 'valid'),
  };
}

test('a service that renews in time is never announced, whichever members it calls', () => {
  for (let movesEvery = 1; movesEvery < 40; movesEvery++) {
    const members = [member(), member(), member()];
    for (let hour = 0; hour < 200; hour++) {
      members[Math.floor(hour / movesEvery) % 3]!.use(hour - (hour % 16), hour);
      expect(members.flatMap((each) => each.warnings(hour + 0.5))).toEqual([]);
    }
  }
});

test('an instance with the old token is announced until it has the new one, or the old one is revoked', () => {
  const { use, warnings } = member();
  use(0, 19);
  expect(warnings(20)).toEqual(['ending']);
  expect(warnings(20, 0)).toEqual([]);
  use(0, 21);
  use(20, 21.001);
  expect(warnings(21.002)).toEqual(['ending']);
  expect(warnings(21.01)).toEqual([]);
  // A job that nobody has thought of.
  use(0, 22);
  expect(warnings(23)).toEqual(['ending']);
});

test('an expired token is announced while a caller tries it', () => {
  const { use, warnings } = member();
  use(0, 30);
  expect([warnings(30.1), warnings(30.2)]).toEqual([['expired'], []]);
});

test('the memory for principals is bounded', () => {
  const uses = new CredentialUses('client_certificate');
  for (let at = 0; at < 1500; at++) uses.record(`p${at}`, '', { notAfterMs: DAY, lifetimeMs: DAY }, 0);
  expect(uses.ends(0)).toHaveLength(1000);
});
