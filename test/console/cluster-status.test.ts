import { expect, test } from 'vitest';

import { inOrder, quorumText, statusOf, toleranceOf } from '../../console/state/cluster-status.ts';
import type { Cluster, Member } from '../../console/state/types.ts';

const member = (name: string, more: Partial<Member> = {}): Member => ({
  id: name,
  name,
  peerId: name,
  version: null,
  featureLevel: null,
  protocols: null,
  role: 'voter',
  addresses: [],
  http: null,
  pid: null,
  health: 'alive',
  matchIndex: null,
  appliedIndex: 1000,
  metadata: null,
  incarnation: null,
  ...more,
});

const cluster = (members: readonly Member[], leader: string | null = 'n1'): Cluster => ({
  clusterId: '1',
  name: 'n1',
  leader,
  term: 3,
  revision: 9,
  members,
});

const five = (down: number): Member[] =>
  [1, 2, 3, 4, 5].map((n) => member(`n${n}`, n > 5 - down ? { health: 'unreachable' } : {}));

test.each([
  [0, 'Cluster healthy', 'live', 'Tolerates 2 failures'],
  [1, 'n5 unreachable', 'warn', 'Tolerates 1 failure'],
  [2, '2 members unreachable', 'warn', 'Tolerates no failure'],
  [3, 'No leader: 2 of 5 voters reachable', 'bad', 'Quorum lost'],
])('with %d of 5 voters down: %s', (down, heading, tone, tolerance) => {
  const status = statusOf(cluster(five(down)));
  expect(status).toMatchObject({ heading, tone, hasLeader: down < 3 });
  expect(toleranceOf(status.quorum)).toBe(tolerance);
});

test('during an election there is no leader', () => {
  expect(statusOf(cluster(five(0), null))).toMatchObject({
    heading: 'No leader: 5 of 5 voters reachable',
    tone: 'bad',
  });
});

test('learners and agents do not count for the quorum', () => {
  const status = statusOf(
    cluster([member('n1'), member('n2', { role: 'learner' }), member('a1', { role: 'agent', health: 'unreachable' })]),
    ['n2'],
  );
  expect(status).toMatchObject({ heading: 'Cluster healthy', catchingUp: ['n2'] });
  expect(quorumText(status.quorum)).toBe('1 of 1 voters reachable, quorum of 1, tolerates no failure');
});

test('the leader comes first, then names in the order of their numbers', () => {
  const members = ['n10', 'n2', 'n1'].map((name) => member(name));
  const learner = member('n0', { role: 'learner' });
  expect(inOrder([learner, ...members], 'n2').map(({ name }) => name)).toEqual(['n2', 'n1', 'n10', 'n0']);
});

test('a gone learner is no problem, and comes last', () => {
  const gone = member('a', { role: 'learner', health: 'unreachable', isGone: true });
  const members = [gone, member('b', { role: 'learner', isSpare: true }), ...five(0)];
  expect(statusOf(cluster(members))).toMatchObject({ heading: 'Cluster healthy', unreachable: [] });
  expect(inOrder(members, 'n1').at(-1)).toBe(gone);
});
