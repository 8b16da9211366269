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
