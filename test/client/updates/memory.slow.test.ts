/** The memory of entities is bounded, and ends with their shard. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../src/base/environment.ts';
import { bytes } from '../../../src/client/index.ts';
import type { ValuePlace } from '../../../src/client/updates/change.ts';
import { ChangeQueues } from '../../../src/client/updates/change-queues.ts';
import { MAX_CACHED_BYTES, MAX_CACHED_VALUES, ValueCache } from '../../../src/client/updates/value-cache.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;
const place: ValuePlace = {
  store: {},
  read: async () => ({ bytes: null }),
  write: async (changes) => ({ written: (await changes.apply({ bytes: null }))! }),
};

test.for([
  { size: 16, held: MAX_CACHED_VALUES },
  { size: MAX_CACHED_BYTES / 64, held: 64 },
])(
  'after ten times as many values of $size bytes as it holds, the cache has levelled off',
  { timeout: 120_000 },
  async ({ size, held }) => {
    const [queues, cache, shard] = [new ChangeQueues(REAL_ENVIRONMENT), new ValueCache(), new AbortController()];
    const value = new Uint8Array(size);
    let count = 0;
    const fillTo = async (last: number): Promise<number> => {
      while (count < last) {
        const key = String(count++);
        await queues.run(key, {
          key,
          place: cache.before(place, key, shard, false),
          codec: bytes,
          change: () => value,
          timeoutMs: 60_000,
        });
        if (count % 50 === 0) cache.get('0', place);
      }
      // Buffers are freed by the collection after their last reference.
      for (const _ of [1, 2]) collect();
      const { heapUsed, arrayBuffers } = process.memoryUsage();
      return heapUsed + arrayBuffers;
    };
    const [empty, full, later] = [await fillTo(0), await fillTo(2 * held), await fillTo(10 * held)];
    expect(later - empty).toBeLessThan(1.3 * (full - empty));
    expect(['0', '1'].map((key) => cache.get(key, place) !== undefined)).toEqual([true, false]);
    shard.abort();
    expect(cache.get('0', place)).toBeUndefined();
  },
);
