/** The condition on a range needs feature level 8. test/kv/ tests its meaning. */
import { expect, test } from 'vitest';

import { RANGE_CONDITION_FEATURE_LEVEL as LEVEL } from '../../src/machine/feature-level.ts';
import { Driver, put } from './harness.ts';

test.each([
  [LEVEL - 1, { code: 'ERR_FEATURE_LEVEL' }],
  [LEVEL, { succeeded: true }],
])('at level %i, a transaction with such a condition gives %o', (level, result) => {
  const d = new Driver();
  d.do({ type: 'upgrade', level });
  const { revision } = d.do(put('a/1'));
  const txn = { compare: [{ target: 'range', start: 'a/', end: 'a0', revision }], then: [], otherwise: [] } as const;
  expect(d.do({ type: 'txn', ...txn })).toMatchObject(result);
  expect(d.do({ type: 'shardsTxn', owned: [], ...txn })).toMatchObject(result);
});
