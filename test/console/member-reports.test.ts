/** Reports of the members about each other, and of themselves. */
import { expect, test } from 'vitest';

import { ownReport, queuesText, reportsAbout } from '../../console/state/member-reports.ts';
import type { MemberStats } from '../../console/state/stats.ts';

type Status = NonNullable<MemberStats['status']>;

function member(name: string, status: Partial<Status> | null): MemberStats {
  const queues = { writes: 0, reads: 0, entries: 0 };
  const whole =
    status === null ? null : { leader: 'n2', term: 8, disk: null, queues, unhealthy: {}, requests: [], ...status };
  return { name, roundTripMs: null, now: null, status: whole };
}

test('reports of the others are grouped by state, the worst first', () => {
  const stats = [
    member('n1', { unhealthy: { n4: 'suspect' } }),
    member('n2', {}),
    member('n3', { unhealthy: { n4: 'unreachable' } }),
    member('n4', {}),
    member('n5', null),
  ];
  expect(reportsAbout({ name: 'n4', health: 'unreachable' }, { name: 'n1' }, stats)).toEqual([
    { health: 'unreachable', by: ['n1', 'n3'] },
    { health: 'alive', by: ['n2'] },
  ]);
});

test('without reports, the connected member has its own view of the others, and none of itself', () => {
  expect(reportsAbout({ name: 'n4', health: 'alive' }, { name: 'n1' }, [])).toEqual([{ health: 'alive', by: ['n1'] }]);
  expect(reportsAbout({ name: 'n1', health: 'alive' }, { name: 'n1' }, [])).toEqual([]);
});

test('a member reports whom it follows', () => {
  expect(ownReport(member('n4', {}))).toBe('Follows n2, term 8');
  expect(ownReport(member('n2', {}))).toBe('Leads, term 8');
  expect(ownReport(member('n4', { leader: null }))).toBe('Knows no leader, term 8');
  expect(ownReport(member('n4', null))).toBeNull();
});

test('queues name only what waits', () => {
  expect(queuesText({ writes: 0, reads: 0, entries: 0 })).toBe('Empty');
  expect(queuesText({ writes: 1, reads: 0, entries: 40 })).toBe('1 write, 40 entries to apply');
});
