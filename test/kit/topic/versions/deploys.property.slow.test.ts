import { expect, test } from 'vitest';

import { simCluster } from '../../../../src/testing/index.ts';
import { IS_THOROUGH, TEST_SEED } from '../../../support/seed.ts';
import { DeployModel } from './deploy-model.ts';

const SEEDS = Array.from({ length: IS_THOROUGH ? 3 : 1 }, (_, i) => 100 * TEST_SEED + i);

test.each(SEEDS)(
  'each wanted event takes effect once while handlers come and go, seed %i',
  { timeout: 120_000 },
  async (seed) => {
    const cluster = await simCluster({ seed, nodes: 1 });
    try {
      const model = new DeployModel(cluster, seed);
      expect(await model.run(3), model.log.join(', ')).toEqual([]);
    } finally {
      cluster.close();
    }
  },
);
