/** Tests how the clock of a service decides between its machine and the cluster. */
import { expect, test } from 'vitest';

import { ServiceClock } from '../../src/kit/service-clock.ts';

const HOUR = 3_600_000;
const START_MS = 1_700_000_000_000;

/** Errors of the clocks in hours, for a while. */
interface Phase {
  readonly own: number;
  /** Clock of the cluster. Absent: no node answers. */
  readonly cluster?: number;
  /** State-machine time. Default: the clock of the cluster. */
  readonly state?: number;
  readonly lastsMs?: number;
}

/** Returns the error of the service's clock after the phases, in hours. */
function errorAfter(phases: readonly Phase[]): number {
  let [now, ownError] = [0, 0];
  const timeWith = (error: number): number => START_MS + now + error * HOUR;
  const clock = new ServiceClock({
    now: () => now,
    wallNow: () => timeWith(ownError),
    random: () => 0,
    after: () => () => undefined,
  });
  for (const { own, cluster, state = cluster ?? 0, lastsMs = 2000 } of phases) {
    ownError = own;
    for (const stepMs of [0, lastsMs]) {
      now += stepMs;
      if (cluster === undefined) continue;
      clock.set({ time: timeWith(state), clockMs: timeWith(cluster) });
    }
  }
  return (clock.environment.wallNow() - timeWith(0)) / HOUR;
}

const RIGHT: Phase = { own: 0, cluster: 0 };

test.each<[string, Phase[]]>([
  ['starts ahead', [{ own: 72, cluster: 0 }]],
  ['starts behind', [{ own: -72, cluster: 0 }]],
  ['jumps while the cluster is unreachable', [RIGHT, { own: 72, lastsMs: 5 * HOUR }]],
  ['is corrected', [{ own: -72, cluster: 0 }, RIGHT]],
  ['is right, and a leader was ahead once', [{ own: 0, cluster: 0, state: 72 }]],
  ['is ahead, and a leader was further ahead once', [{ own: 24, cluster: 0, state: 72 }]],
  ['is right, and the only member was set back', [{ own: 0, cluster: -72, state: 0 }]],
  ['is right, and the cluster jumps ahead for 50 minutes', [RIGHT, { own: 0, cluster: 72, lastsMs: 3_000_000 }]],
  [
    'is right, and the cluster is corrected',
    [
      { own: 0, cluster: 72 },
      { ...RIGHT, state: 72 },
    ],
  ],
])('the time of a service is right if the clock of its machine %s', (_, phases) => {
  expect(errorAfter(phases)).toBe(0);
});

test('a jump of the cluster applies at once if the machine confirms it, and else after an hour', () => {
  expect(errorAfter([RIGHT, { own: 72, cluster: 72 }])).toBe(72);
  expect(errorAfter([RIGHT, { own: 0, cluster: 72, lastsMs: HOUR }])).toBe(72);
});
