/** Crashes a scenario at each point at night, and at every third point with each change. */
import { expect } from 'vitest';

import { crashEverywhere, type SimCluster } from '../../src/testing/index.ts';
import { IS_THOROUGH } from './seed.ts';

export async function crashAtPoints(scenario: (cluster: SimCluster) => unknown): Promise<void> {
  const points = await crashEverywhere(scenario, IS_THOROUGH ? {} : { crashPoint: 0 });
  expect(points, 'number of crash points').toBeGreaterThan(0);
  if (IS_THOROUGH) return;
  for (let crashPoint = 1; crashPoint <= points; crashPoint += 3) await crashEverywhere(scenario, { crashPoint });
}
