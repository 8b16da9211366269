/** One election replaces a crashed leader, even if the members are far apart. */
import { expect, test } from 'vitest';

import { TEST_SEED } from '../../support/seed.ts';
import { hostCluster } from './host-cluster.ts';

test.for([
  { nodes: 3, delayMs: 1 },
  { nodes: 3, delayMs: 15 },
  { nodes: 5, delayMs: 15 },
])('no vote is split among $nodes members with a delay of $delayMs ms', async ({ nodes, delayMs }) => {
  for (let round = 1; round <= 10; round++) {
    const seed = (TEST_SEED - 1) * 1000 + round;
    const { cluster, term } = await hostCluster({ nodes, seed, delayMs: () => delayMs });
    const before = term();
    cluster.leader!.crash();
    await cluster.advance(200);
    expect({ seed, term: term(), hasLeader: cluster.leader !== null }).toEqual({
      seed,
      term: before + 1,
      hasLeader: true,
    });
    cluster.close();
  }
});
