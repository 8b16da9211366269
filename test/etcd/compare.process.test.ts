/** Short run of the comparison with a real etcd. `node test/etcd/compare.ts` is the whole run. */
import { beforeAll, describe, expect, it } from 'vitest';

import { report } from '../integration/report.ts';
import { TEST_SEED } from '../seed.ts';
import { CASES } from './compare/all-cases.ts';
import { randomCase } from './compare/cases/random-cases.ts';
import { Comparison } from './compare/comparison.ts';
import { whyNoEtcd } from './etcd-server.ts';

const TIMEOUT_MS = 120_000;
const cases = [...CASES.filter(({ isSlow }) => isSlow !== true), randomCase(TEST_SEED, 200)];

if (whyNoEtcd !== null) report(`comparison with etcd: skipped: ${whyNoEtcd}`);

describe.runIf(whyNoEtcd === null)('etcd and Kvorum give the same answers', { timeout: TIMEOUT_MS }, () => {
  let comparison: Comparison;

  beforeAll(async () => {
    comparison = await Comparison.start({ hasSlowCases: false });
    return () => comparison.stop();
  }, TIMEOUT_MS);

  for (const subject of cases) {
    it(subject.name, async () => {
      const { steps, faults } = await comparison.run(subject);
      expect(faults).toEqual([]);
      expect(steps).not.toEqual([]);
    });
  }
});
