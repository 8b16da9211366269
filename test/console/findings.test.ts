import { expect, test } from 'vitest';

import { findingsHeading, problemsIn } from '../../console/state/findings.ts';
import type { Finding } from '../../src/api/findings.ts';

const ok: Finding = { check: 'disk', level: 'ok', message: '', help: null };
const advice: Finding = { ...ok, level: 'warn' };
const warning: Finding = { ...advice, alert: 'KvorumDiskFilling' };
const failure: Finding = { ...warning, level: 'fail' };

test('the overview lists failures first, then warnings, then advice', () => {
  expect(problemsIn([advice, ok, warning, failure])).toEqual([failure, warning, advice]);
});

test('a problem that several members report is listed once, with their names', () => {
  const at = (message: string): Finding => ({ ...warning, message });
  const messages = [
    'n1: a token ends',
    'n1: the disk: 3 %',
    'n2: the disk: 4 %',
    'n2: a token ends',
    'n3: a token ends',
  ];
  expect(problemsIn([...messages.map(at), { ...failure, message: 'n4: a token ends' }])).toEqual([
    { ...failure, message: 'n4: a token ends' },
    ...['n1, n2, n3: a token ends', 'n1: the disk: 3 %', 'n2: the disk: 4 %'].map(at),
  ]);
});

test.each([
  [[advice], 'Cluster healthy', 'live'],
  [[warning, warning, advice], 'Cluster healthy, 2 warnings', 'warn'],
  [[failure, warning], 'Cluster has 1 failure', 'bad'],
])('the heading counts the problems that need a person (%#)', (problems, text, tone) => {
  expect(findingsHeading({ heading: 'Cluster healthy', tone: 'live' }, problems)).toEqual({ text, tone });
});

test('an unreachable member stays in the heading', () => {
  expect(findingsHeading({ heading: 'n3 unreachable', tone: 'warn' }, [warning]).text).toBe('n3 unreachable');
});
