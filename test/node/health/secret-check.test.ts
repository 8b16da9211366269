/** What doctor says during a change of the secret. */
import { expect, test } from 'vitest';

import { Metrics } from '../../../src/node/health/metrics-text.ts';
import { judgementsOf } from '../../../src/node/health/problems.ts';
import { checkSecret } from '../../../src/node/health/secret-check.ts';

const [OLD, NEW, OTHER] = [111, 222, 333];
const BOTH = [NEW, OLD];

type Use = readonly [secret: number, kind: string, name: string, idleSeconds: number];

/** `uses`: those of each member; null for a version that reports none. */
function found(lists: readonly (readonly number[])[], uses: readonly (readonly Use[] | null)[] = []) {
  const nodes = lists.map((secrets, at) => {
    const all: readonly Use[] = uses[at] === null ? [] : [[secrets[0]!, 'node', '', 0], ...(uses[at] ?? [])];
    const lines = [
      ...secrets.map((secret, i) => `kvorum_secret_fingerprint{position="${i + 1}"} ${secret}`),
      ...all.map(
        ([secret, kind, name, idle]) =>
          `kvorum_secret_idle_seconds{fingerprint="${secret}",kind="${kind}",name="${name}"} ${idle}`,
      ),
    ];
    return { name: `n${at + 1}`, metrics: new Metrics(lines.join('\n')), clockOffset: 0 };
  });
  const members = ['n1', 'n2', 'n3'].map((name) => ({ name, role: 'voter', health: 'alive' }));
  const cluster = { leader: 'n1', term: 1, members };
  const [finding, ...others] = judgementsOf(
    'secret',
    checkSecret({ cluster, nodes, nowMs: 0, manual: () => 'the page' }),
  );
  expect(others).toEqual([]);
  return `${finding!.level}: ${finding!.message}`;
}

test.each([
  [[[NEW], [NEW], [NEW]], 'ok: one'],
  [[[NEW], [NEW]], 'ok: one on n1, n2; other nodes were not checked'],
  [[BOTH, BOTH, [OLD]], 'warn: step 1 is not finished: the first secret of n1 is missing on n3'],
  [[BOTH, BOTH, [OTHER, OLD]], 'warn: step 1 is not finished: the first secret of n1 is missing on n3'],
  [[BOTH, BOTH], 'warn: 2 secrets are accepted by n1, n2; the secrets of n3 are unknown'],
  [
    [BOTH, BOTH, [OLD, NEW]],
    'warn: all members have the same 2 secrets, but n1, n2 and n3 sign tokens with different ones',
  ],
  [[BOTH, BOTH, BOTH], 'warn: step 2 is due: no member has seen a caller that still needs the old secret'],
  [[[NEW], BOTH, BOTH], 'warn: a further secret, after the first one, is on n2, n3 only'],
  [[[NEW], [NEW], [OLD]], 'fail: n3 shares no secret with n1, n2, and cannot connect again'],
])('members with the lists %j', (lists, expected) => {
  expect(found(lists)).toBe(expected);
});

test('the deletion is advised only if all members would still share a secret, and fails only if two share none', () => {
  const lists = [[OLD], [NEW], BOTH, [OLD, NEW], [OTHER, OLD], [NEW, OTHER, OLD]];
  for (const three of lists.flatMap((a) => lists.flatMap((b) => lists.map((c) => [a, b, c])))) {
    const finding = found(three);
    const areApart = three.some((one) => three.some((other) => !one.some((secret) => other.includes(secret))));
    expect(finding.startsWith('fail'), JSON.stringify(three)).toBe(areApart);
    if (finding.includes('step 2 is due')) expect(new Set(three.map(([first]) => first)).size).toBe(1);
  }
});

test('it names the clients and principals that the deletion would lock out', () => {
  const uses: Use[][] = [
    [
      [OLD, 'client', 'stock', 0],
      // A job that ran a day ago.
      [OLD, 'principal', 'nightly', 86_400],
      [OLD, 'principal', 'renewed', 60],
      [OLD, 'principal', 'half-deployed', 1],
    ],
    [
      [NEW, 'client', 'billing', 0],
      [NEW, 'principal', 'renewed', 2],
      [NEW, 'principal', 'half-deployed', 0],
    ],
  ];
  expect(found([BOTH, BOTH, BOTH], uses)).toBe(
    'warn: step 1 is done; deleting the old secret now would lock out the client stock, and the principals half-deployed, nightly',
  );
});

test('a member of a version that reports no users is not taken for one without users', () => {
  expect(found([BOTH, BOTH, BOTH], [[], [], null])).toContain(
    'the version of n3 does not tell who uses the old secret',
  );
});
