import { expect, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../../src/base/environment.ts';
import type { Entry, Operation } from '../../../../src/client/index.ts';
import { ShardEnds } from '../../../../src/kit/flow/copies/shard-ends.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import { Random } from '../../../../src/testing/index.ts';

test.each([1, 2, 3])(
  'the cluster knows exactly the ended runs, with any clock and order of commits (%i)',
  async (seed) => {
    const random = new Random(seed);
    const environment = { ...REAL_ENVIRONMENT, wallNow: () => random.between(1, 1000) };
    const cluster = new Map<string, Entry>();
    const nextOwner = (): ShardEnds => {
      const ends = new ShardEnds({ environment, keys: new ServiceKeys('orders') }, 7);
      ends.load([...cluster.values()]);
      return ends;
    };
    const ends = nextOwner();
    const commits: (() => Promise<void>)[] = [];
    let highestEnded = 0;
    for (let i = 0; i < 200; i++) {
      const number = ends.now();
      expect(number).toBeGreaterThan(nextOwner().last);
      const { promise, resolve } = Promise.withResolvers<void>();
      const commit = async (operations: readonly Operation[]): Promise<void> => {
        await promise;
        for (const entry of operations as unknown as Entry[]) cluster.set(entry.key, entry);
        highestEnded = Math.max(highestEnded, number);
      };
      const ended = ends.end({ number }, commit);
      commits.push(() => (resolve(), ended));
      if (commits.length === 5) await commits.splice(random.between(0, 4), 1)[0]!();
      expect(nextOwner().last).toBeGreaterThanOrEqual(highestEnded);
    }
    expect(cluster.size).toBe(5);
  },
);
