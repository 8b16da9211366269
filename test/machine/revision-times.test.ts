import { expect, test } from 'vitest';

import { RevisionTimes } from '../../src/machine/revision-times.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

const START = 1_800_000_000_000;

test('knows the time of a revision to a second, later to a minute, and forgets it after a day', () => {
  const times = new RevisionTimes();
  const end = 30 * 3_600_000;
  // Revision n is written at 100 n ms.
  for (let ms = 0; ms <= end; ms += 100) times.tick(START + ms, ms / 100 - 1);
  const errorOf = (agoMs: number): number => START + end - agoMs - times.timeOf((end - agoMs) / 100)!;
  for (const agoMs of [0, 100, 60_000, 290_000]) expect(errorOf(agoMs)).toBeLessThanOrEqual(1000);
  for (const agoMs of [400_000, 7_200_000, 86_000_000]) expect(errorOf(agoMs)).toBeLessThanOrEqual(61_000);
  for (const agoMs of [0, 400_000, 86_000_000]) expect(errorOf(agoMs)).toBeGreaterThanOrEqual(0);
  expect(times.timeOf(1)).toBeNull();
});

test('a write after hours without one has its own time, and restored revisions have none', () => {
  const times = new RevisionTimes();
  times.tick(START, 7);
  times.tick(START + 7_200_000, 8);
  times.tick(START + 9_000_000, 8);
  expect([7, 8, 9].map((revision) => times.timeOf(revision))).toEqual([null, START, START + 9_000_000]);
});

test('the revision of a second is that of the last write before it, in bursts and after pauses', () => {
  const random = new Random(TEST_SEED);
  const times = new RevisionTimes();
  times.beginAfter(START);
  const writtenAt: number[] = [];
  let now = START;
  for (let command = 0; command < 500; command++) {
    now += random.pick([0, 1, 300, 1000, 2500]);
    times.tick(now, writtenAt.length);
    if (random.chance(0.6)) writtenAt.push(now);
  }
  expect(times.revisionAt(START + 999, writtenAt.length)).toBeNull();
  for (let ms = START + 1000; ms < now + 3000; ms += 1000) {
    const expected = writtenAt.filter((at) => at < ms).length;
    expect(times.revisionAt(ms + random.between(0, 999), writtenAt.length)).toBe(expected);
  }
});

test('the revisions of seconds are kept for a day, and older ones are unknown instead of wrong', () => {
  const times = new RevisionTimes();
  for (let second = 0; second < 90_000; second++) times.tick(START + 1000 * second, second);
  const at = (second: number): number | null => times.revisionAt(START + 1000 * second, 90_000);
  expect([0, 3599, 3600, 89_999, 90_000].map(at)).toEqual([null, null, 3600, 89_999, 90_000]);
});
