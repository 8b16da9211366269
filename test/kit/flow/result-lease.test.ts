/** Results of runs share leases, but only so many that their end is a short entry. */
import { expect, onTestFinished, test } from 'vitest';

import { ResultLease } from '../../../src/kit/flow/record/result-lease.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { simCluster } from '../../../src/testing/index.ts';

test('a lease takes at most 5,000 results, of one instance', async () => {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const context = {
    client: cluster.client(),
    keys: new ServiceKeys('orders'),
    environment: { now: () => cluster.now },
  };
  const instances = [new ResultLease(context as KitContext), new ResultLease(context as KitContext)];
  const ids = await cluster.run(
    Promise.all(instances.flatMap((each) => Array.from({ length: 6000 }, () => each.id()))),
  );
  expect([...new Set(ids)].map((id) => ids.filter((each) => each === id).length)).toEqual([5000, 1000, 5000, 1000]);
});
