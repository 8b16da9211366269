/** Short run of the comparison with a real etcd. `node test/etcd/compare.ts` is the whole run. */
import { beforeAll, describe, expect, it } from 'vitest';

import { needs } from '../support/needs.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { CASES } from './compare/all-cases.ts';
import { randomCase } from './compare/cases/random-cases.ts';
import { Comparison, judge } from './compare/comparison.ts';
import { findReference, referenceNeed } from './etcd-server.ts';

const TIMEOUT_MS = 120_000;
const cases = [...CASES.filter(({ isSlow }) => isSlow !== true), randomCase(TEST_SEED, IS_THOROUGH ? 200 : 80)];

describe('the verdict on a case', () => {
  const stepsOf = (...outcomes: unknown[]) => outcomes.map((outcome) => ({ what: 'a call', outcome }));
  const listed = [{ case: 'a', etcd: /^1$/, kvorum: /^2$/, reason: 'intended' }];

  it('accepts a listed difference only in its case, and only with its outcomes', () => {
    expect(judge('a', stepsOf(0, 1), stepsOf(0, 2), listed)).toMatchObject({ faults: [], intended: listed });
    expect(judge('b', stepsOf(1), stepsOf(2), listed).faults).toHaveLength(1);
    expect(judge('a', stepsOf(1, 1), stepsOf(2, 3), listed).faults).toHaveLength(1);
  });

  it('reports a missing step, and a listed difference that is gone', () => {
    expect(judge('a', stepsOf(1, 1), stepsOf(1), listed).faults).toEqual([
      expect.stringContaining('Kvorum: no step'),
      'a listed difference did not appear: intended',
    ]);
  });
});

const reference = findReference();

describe('etcd and Kvorum give the same answers', { ...needs(referenceNeed()), timeout: TIMEOUT_MS }, () => {
  let comparison: Comparison;

  beforeAll(async () => {
    comparison = await Comparison.start(reference!, { hasSlowCases: false });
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
