/** Tests the findings about credentials, from the uses at each member up to the judgement. */
import { Registry } from 'prom-client';
import { expect, test } from 'vitest';

import { HttpMetrics } from '../../../src/http/metrics.ts';
import { isOpenToAnonymous } from '../../../src/machine/access/anonymous.ts';
import { parsePolicy } from '../../../src/machine/access/policy.ts';
import { CredentialUses } from '../../../src/node/api/access/credential-uses.ts';
import { checkCredentials } from '../../../src/node/health/credential-checks.ts';
import { Metrics } from '../../../src/node/health/metrics-text.ts';
import type { Vital } from '../../../src/node/health/vitals.ts';

const HOUR = 3_600_000;
const DAY = 24 * HOUR;
const GAUGES = ['not_after', 'warn_after', 'idle'].map((name) => `kvorum_credential_${name}_seconds`);

function cluster() {
  let nowMs = 0;
  const members = ['n1', 'n2', 'n3'].map((name) => {
    const [uses, registry] = [new CredentialUses('token'), new Registry()];
    const state = { credentialEnds: () => uses.ends(nowMs), isOpenToAnonymous: () => false };
    void new HttpMetrics(registry, () => expect.unreachable(), state);
    return { name, uses, registry };
  });
  return {
    members,
    async problemsAt(atMs: number) {
      nowMs = atMs;
      const nodes = await Promise.all(
        members.map(async ({ name, registry }) => {
          const texts = await Promise.all(GAUGES.map((gauge) => registry.getSingleMetricAsString(gauge)));
          return { name, metrics: new Metrics<Vital>(texts.join('\n')), clockOffset: 0 };
        }),
      );
      const view = { leader: null, term: 1, members: [] };
      const verdict = checkCredentials({ cluster: view, nodes, nowMs, manual: (section) => section });
      return typeof verdict === 'string' ? [] : (verdict ?? []);
    },
  };
}

test('a token is announced exactly while a service uses it late, wherever the service calls', async () => {
  for (let seed = 1; seed <= 20; seed++) {
    let state = seed;
    const below = (bound: number): number => (state = (state * 48_271) % 2_147_483_647) % bound;
    const { members, problemsAt } = cluster();
    let [issued, renewsAfter, at] = [0, 20, 0];
    for (let hour = 0; hour < 100; hour++) {
      // In time, late, or after the end of the token.
      if (hour - issued >= renewsAfter) [issued, renewsAfter] = [hour, 10 + below(18)];
      if (below(3) === 0) at = below(3);
      members[at]!.uses.record(
        'orders',
        `${issued}`,
        { notAfterMs: issued * HOUR + DAY, lifetimeMs: DAY },
        hour * HOUR,
      );
      const problems = await problemsAt(hour * HOUR + 60_000);
      const age = hour - issued;
      const expected = age >= 24 ? ['fail'] : age >= 18 ? ['warn'] : [];
      expect([...new Set(problems.map(({ level }) => level))], `seed ${seed}, hour ${hour}`).toEqual(expected);
      for (const problem of problems) {
        expect(problem).toMatchObject({ alert: 'KvorumCredentialExpires', subjects: ['token orders'] });
      }
    }
  }
});

test.each([
  [{ write: [''] }, true],
  [{ roles: ['admin'] }, true],
  [{ roles: ['operate'] }, true],
  [{ keyRoles: ['all'] }, true],
  [{ read: [''], write: ['public/'], roles: ['monitor'] }, false],
  [undefined, false],
])('anonymous with %j leaves the store open: %s', (anonymous, isOpen) => {
  const keyRoles = { all: [{ access: 'write', key: '', end: null }] };
  const principals = { root: { roles: ['admin'] }, ...(anonymous && { anonymous }) };
  expect(isOpenToAnonymous(parsePolicy({ enforce: true, principals, keyRoles }))).toBe(isOpen);
});
