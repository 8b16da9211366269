/** Trouble that hits all members alike makes no leader hand over. */
import { expect, test } from 'vitest';

import { Random } from '../../../src/testing/random.ts';
import { SICKNESS_KINDS } from '../../sim/sick-hosts.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { hostCluster } from './host-cluster.ts';

/** `KVORUM_HOST_SEEDS=300` searches for longer. */
const CASES = Number(process.env['KVORUM_HOST_SEEDS'] ?? 15);
const KINDS = [...SICKNESS_KINDS, 'pauses'] as const;

test.each(Array.from({ length: CASES }, (_, at) => TEST_SEED * 1000 + at))('seed %i', async (seed) => {
  const random = new Random(seed);
  const { cluster, infect, warnings, write } = await hostCluster({ seed, nodes: random.pick([3, 3, 5]) });
  const [kind, scale] = [KINDS[seed % KINDS.length]!, random.pick([0.1, 0.3, 0.5, 0.8, 1, 1.5, 2.5])];
  const at = random.pick(cluster.nodes);
  const writeFor = (forMs: number): Promise<unknown> => write(() => at, forMs, 250);
  await writeFor(2000);
  if (kind === 'pauses') {
    for (let left = random.between(1, 8); left > 0; left--) {
      for (const node of cluster.nodes) node.pause();
      await cluster.advance(1000 * scale);
      for (const node of cluster.nodes) node.resume();
      await write(() => at, 50, random.pick([50, 50, 2000]));
    }
  } else {
    // The hosts fall sick one after the other, within less than a pause of a starved process.
    const apartMs = random.pick([0, 0, 20, 60]) * scale;
    const cures = [];
    for (const node of cluster.nodes) {
      cures.push(infect(node, kind, scale));
      await cluster.advance(apartMs);
    }
    await writeFor(random.pick([3000, 10_000, 30_000]));
    for (const cure of cures) cure();
  }
  await writeFor(15_000);
  expect({ kind, scale, handovers: warnings.filter((line) => line.startsWith('handing')) }).toEqual({
    kind,
    scale,
    handovers: [],
  });
});
