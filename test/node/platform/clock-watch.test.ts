import { describe, expect, test } from 'vitest';
import { ClockWatch } from '../../../src/node/platform/clock-watch.ts';

const WALL = 1_800_000_000_000;
const HOUR = 3_600_000;

describe('a warning about clocks', () => {
  test('is not reported while the clocks agree within five seconds, however long a machine runs', () => {
    const watch = new ClockWatch();
    for (let ms = 0; ms < 10 * HOUR; ms += HOUR / 4) {
      // The wall clock drifts.
      expect(watch.check(ms, WALL + ms * 1.001, WALL + ms * 1.001 - 4000)).toBeNull();
    }
  });

  test('is reported once for each jump, forward or back', () => {
    const watch = new ClockWatch();
    expect(watch.check(0, WALL, WALL)).toBeNull();
    expect(watch.check(10, WALL + 24 * HOUR, WALL + 24 * HOUR)).toContain('jumped 86400 s ahead');
    expect(watch.check(20, WALL + 24 * HOUR, WALL + 24 * HOUR)).toBeNull();
    expect(watch.check(30, WALL, WALL)).toContain('jumped 86400 s back');
  });

  test('is reported every hour while the clock differs from that of the cluster', () => {
    for (const [differenceMs, warning] of [
      [60_000, '60 s behind the time of the cluster'],
      [-60_000, '60 s ahead of the time of the cluster'],
    ] as const) {
      const watch = new ClockWatch();
      const check = (ms: number): string | null => watch.check(ms, WALL + ms, WALL + ms + differenceMs);
      expect(check(0)).toBeNull();
      expect(check(60_000)).toContain(warning);
      expect(check(61_000)).toBeNull();
      expect(check(60_000 + HOUR)).toContain(warning);
    }
  });

  test('is not reported for a difference that ends within a minute', () => {
    const watch = new ClockWatch();
    for (let ms = 0; ms < 600_000; ms += 1000) {
      expect(watch.check(ms, WALL + ms, WALL + ms - (ms % 60_000 === 0 ? 0 : 20_000))).toBeNull();
    }
  });
});
