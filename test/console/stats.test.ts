import { expect, test } from 'vitest';

import { addSample, progressOf } from '../../console/state/progress.ts';
import { clusterSeries, mergeStats, scaleOf, SECONDS } from '../../console/state/stats.ts';
import type { AllSeries, MemberStats, Step } from '../../console/state/stats.ts';

const step = (writes: number | null, writeP50Ms: number | null = null): Step => ({
  writes,
  writeP50Ms,
  writeP99Ms: writeP50Ms === null ? null : writeP50Ms * 3,
  reads: 0,
  readP50Ms: null,
  readP99Ms: null,
  syncMs: null,
  loopDelayMs: 0,
  bytes: 0,
  keys: 0,
  locks: 0,
  leases: 0,
});

const member = (name: string, more: Partial<MemberStats> = {}): MemberStats => ({
  name,
  roundTripMs: null,
  appliedIndex: 10,
  startedMs: 0,
  now: step(1),
  ...more,
});

const frame = (...members: MemberStats[]) => ({ timeMs: 0, members });

const series = (...frames: MemberStats[][]): AllSeries =>
  frames.reduce<AllSeries>((all, members) => mergeStats(all, frame(...members)), new Map());

test('the rates of the members are added, aligned at their ends', () => {
  const seconds = { writes: [1, 2, 3], writeP50Ms: [null, 4, 8] };
  const all = series(
    [member('n1', { seconds }), member('n2', { now: step(10) })],
    [member('n1', { now: step(4, 2) }), member('n2', { now: step(12, 6) })],
  );
  const { writes, writeP50Ms, writeP99Ms } = clusterSeries(all, 'seconds');
  expect(writes).toEqual([1, 2, 13, 16]);
  expect(writeP50Ms).toEqual([null, 4, 8, 5]);
  expect(writeP99Ms).toEqual([null, null, null, 18]);
});

test('a member that does not report leaves a gap', () => {
  const all = series([member('n1', { now: step(3, 1) })], [member('n1', { now: null })], [member('n1')]);
  expect(clusterSeries(all, 'seconds')).toMatchObject({ writes: [3, 0, 1], writeP50Ms: [1, null, null] });
});

test('seconds are kept for five minutes, and each 60 of them become a minute', () => {
  let all: AllSeries = new Map();
  for (let second = 0; second < 420; second++) all = mergeStats(all, frame(member('n1', { now: step(second) })));
  const { writes } = clusterSeries(all, 'seconds');
  expect([writes.length, writes.at(-1)]).toEqual([SECONDS, 419]);
  expect(clusterSeries(all, 'minutes').writes).toEqual([30.5, 90.5, 150.5, 210.5, 270.5, 330.5]);
});

test('without members there is nothing to draw', () => {
  expect(clusterSeries(new Map(), 'minutes')).toEqual({ writes: [], reads: [], writeP50Ms: [], writeP99Ms: [] });
});

test('the scale grows in steps', () => {
  expect([[1], [11], [900, null], [4180]].map((values) => scaleOf(values, 10))).toEqual([15, 15, 1000, 5000]);
});

const positions = (leader: number[], follower: (number | null)[]) =>
  leader.reduce<ReturnType<typeof addSample>>(
    (samples, index, second) =>
      addSample(samples, {
        timeMs: second * 1000,
        members: [member('n1', { appliedIndex: index }), member('n2', { appliedIndex: follower[second] ?? null })],
      }),
    [],
  );

test('a lag within the time of a report is none', () => {
  expect(progressOf(positions([1000, 2000], [200, 1000]), 'n2', 'n1')).toEqual({ lag: 0, share: 1, leftMs: null });
  expect(progressOf(positions([1000, 1000], [999, 999]), 'n2', 'n1')?.lag).toBe(1);
});

test('a learner that catches up has a time left', () => {
  expect(progressOf(positions([1000, 1000], [200, 600]), 'n2', 'n1')).toEqual({ lag: 400, share: 0.6, leftMs: 1000 });
  expect(progressOf(positions([1000, 1000], [200, 200]), 'n2', 'n1')?.leftMs).toBeNull();
});

test('a member without a known position has no lag', () => {
  expect(progressOf(positions([1000], [null]), 'n2', 'n1')).toBeNull();
  expect(progressOf([], 'n2', 'n1')).toBeNull();
});
