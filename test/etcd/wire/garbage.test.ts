/** The buffers of a long response die young, so lists cause no full collections. */
import { expect, test } from 'vitest';

import { Budget } from '../../../src/base/budget.ts';
import { longList, partsOf, protobufOf } from '../../../src/etcd/long-message.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import { Pace } from '../../../src/base/outflow.ts';
import { collectYoung } from '../../support/heap.ts';

const MIB = 1024 * 1024;

test('a collection of the young generation frees the encoded parts', async () => {
  const budget = new Budget(2 ** 30, realEnvironment);
  const kvs = Array.from({ length: 500 }, () => ({ value: new Uint8Array(2000) }));
  const before = process.memoryUsage().arrayBuffers;
  let sent = 0;
  for (let round = 0; round < 20; round++) {
    const message = {
      kvs: longList(
        partsOf(
          kvs,
          () => 2000,
          (kv) => kv,
        ),
      ),
    };
    for await (const chunks of protobufOf(
      'RangeResponse',
      message,
      new Pace(budget, undefined),
      () => new Uint8Array(5),
    )) {
      for (const { length } of chunks) sent += length;
    }
    collectYoung();
  }
  // V8 frees the buffers of one collection by the start of the next one.
  collectYoung();

  expect(sent).toBeGreaterThan(19 * MIB);
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(8 * MIB);
});
