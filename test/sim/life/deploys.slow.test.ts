import { expect, test } from 'vitest';
import { TEST_SEED } from '../../support/seed.ts';
import { playDeploys } from './deploys.ts';

test.each([TEST_SEED, TEST_SEED + 1])('gossip and the DHT are true soon after each event: seed %i', async (seed) => {
  const lines: string[] = [];
  const faults = await playDeploys(seed, (line) => lines.push(line));
  expect(faults, lines.join('\n')).toEqual([]);
});
