/** Instances of the last release and of this one use the same limit, as in a rolling upgrade. */
import { expect, onTestFinished, test } from 'vitest';

import * as kit from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { needs } from '../../support/needs.ts';
import { history, LAST_RELEASE, releasedVersion } from '../../support/processes/released-version.ts';
import { releasedKit } from '../flow/generated/released-kit.ts';
import { kitEnvironment } from '../sim.ts';
import { acquireFor, fullestWindow } from './permit-times.ts';

test(
  'both releases together get the limit once',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 120_000 },
  async () => {
    const released = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => released.remove());
    const cluster = await simCluster({ seed: 41, nodes: 1 });
    onTestFinished(() => cluster.close());
    const limits: kit.RateLimit[] = [];
    const oldKit = await releasedKit(released);
    for (const { service } of [oldKit, oldKit, kit, kit]) {
      const orders = service('orders', { cluster: cluster.client(), environment: kitEnvironment(cluster) });
      await cluster.run(orders.start());
      limits.push(orders.rateLimit('bank', { limit: 50, interval: '1s' }));
    }
    const times = await cluster.run(Promise.all(limits.map((limit) => acquireFor(cluster, limit, 20_000))));
    expect(times.flat().length).toSatisfy((total: number) => total > 0.8 * 50 * 20 && total <= 50 * 20);
    expect(fullestWindow(times.flat(), 1000)).toBeLessThan(100);
    for (const { length } of times) expect(length).toBeGreaterThan(0);
  },
);
