import { expect, test } from 'vitest';
import { bisect } from '../../src/base/bisect.ts';

test.each([0, 7, 2 ** 32 - 5, 2 ** 53 - 40])('bisect finds each point of ranges from %i, in log2 probes', (low) => {
  for (let high = low; high < low + 20; high++) {
    for (let point = low; point <= high; point++) {
      const probes: number[] = [];
      const found = bisect(low, high, (at) => {
        probes.push(at);
        return at < point;
      });
      expect(found).toBe(point);
      expect(probes.filter((at) => at < low || at >= high)).toEqual([]);
      expect(probes.length).toBeLessThanOrEqual(Math.ceil(Math.log2(high - low + 1)));
    }
  }
});
