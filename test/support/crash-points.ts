/** Crashes a scenario at each point at night, and at every third point with each change. */
import { crashEverywhere, type SimCluster } from '../../src/testing/index.ts';
import { IS_THOROUGH } from './seed.ts';

export async function crashAtPoints(scenario: (cluster: SimCluster) => unknown): Promise<void> {
  if (IS_THOROUGH) return void (await crashEverywhere(scenario));
  const points = await crashEverywhere(scenario, { crashPoint: 0 });
  for (let crashPoint = 1; crashPoint <= points; crashPoint += 3) await crashEverywhere(scenario, { crashPoint });
}
