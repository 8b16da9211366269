/** The limit on the instances of a service, whichever command registers them. */
import { expect, test } from 'vitest';

import { MAX_INSTANCES } from '../../src/client/services/instance.ts';
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import type { Operation } from '../../src/machine/types.ts';
import { Driver, put } from '../machine/harness.ts';

const keyOf = (instance: number | string, service = 'shop'): string => `_kvorum/services/${service}/${instance}`;
const txn = (...keys: string[]): Operation => ({
  type: 'txn',
  compare: [],
  then: keys.map((key) => put(key)),
  otherwise: [],
});

test('a service takes as many instances as its callers read, and no more', () => {
  const d = new Driver();
  d.do({ type: 'upgrade', level: FEATURE_LEVEL });
  for (let count = 1; count < MAX_INSTANCES; count++) expect(d.do(put(keyOf(count))).ok).toBe(true);
  const refusal = { ok: false, code: 'ERR_TOO_LARGE', details: { limit: MAX_INSTANCES } };
  expect(d.do(txn(keyOf('a'), keyOf('b')))).toMatchObject(refusal);
  expect(d.do(txn(keyOf('a'), keyOf('b', 'shop-2'))).ok).toBe(true);

  const nested = { ...put(keyOf('b')), keepValue: false, keepLease: false };
  expect(d.do(put(keyOf('b')))).toMatchObject(refusal);
  expect(d.do({ type: 'nestedTxn', compare: [], then: [nested], otherwise: [] })).toMatchObject(refusal);
  // An instance can still report its health, and one that leaves makes room.
  expect(d.do(put(keyOf('a'), 'failing')).ok).toBe(true);
  d.do({ type: 'delete', key: keyOf('a'), prev: false, condition: null });
  expect(d.do(put(keyOf('b'))).ok).toBe(true);
});
