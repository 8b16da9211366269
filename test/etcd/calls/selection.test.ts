import { expect, test } from 'vitest';

import { Budget } from '../../../src/base/budget.ts';
import { rangeStep } from '../../../src/etcd/calls/range-reader.ts';
import { Selection } from '../../../src/etcd/calls/range/selection.ts';
import type { KvEntry } from '../../../src/kv/types.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import { Pace } from '../../../src/base/outflow.ts';

test.each([{ minModRevision: 99 }, { sortOrder: 'descend', limit: 2 }] as const)(
  'a range with %o keeps no more memory than it counts',
  async (options) => {
    const shared = new Uint8Array(100_000);
    const page = Array.from({ length: 100 }, (_, at): KvEntry => {
      const value = shared.subarray(1000 * at, 1000 * (at + 1));
      return {
        key: `k${100 + at}`,
        value,
        createRevision: 1,
        modRevision: at + 1,
        version: 1,
        lease: null,
        contentType: null,
      };
    });
    const newPace = (): Pace => new Pace(new Budget(2 ** 30, realEnvironment), undefined);
    const selection = new Selection(rangeStep({ start: 'k', end: 'l' }, options), false, newPace);
    selection.add(page);
    await selection.finish();

    expect((selection.entries as KvEntry[]).map(({ value }) => value.buffer.byteLength)).toEqual([1000, 1000]);
  },
);
