/** Tests that the time of the cluster reaches a service over each protocol. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { connect as connectTo } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { service } from '../../src/kit/index.ts';
import { ProducerClock } from '../../src/kit/producer-clock.ts';

const BEHIND_MS = 3 * 86_400_000;
const secret = 'the secret of the cluster in this test: 7f3a9c';

test('an instance that is days behind has the time of the cluster when it has started', async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'kvorum-clock-'));
  const node = await startNode({ dataDir, listen: '127.0.0.1:0', http: { port: 0 }, secret });
  onTestFinished(async () => {
    await node.close();
    await rm(dataDir, { recursive: true });
  });
  const environment = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() - BEHIND_MS };
  for (const [cluster, connect] of [
    [node.url!, { token: secret }],
    [`kvorum://${node.address}`, { secret }],
  ] as const) {
    await using orders = service('orders', { cluster, connect, environment });
    await orders.start();
    const { values } = await orders.registry.getSingleMetric('kvorum_kit_clock_offset_seconds')!.get();
    // In hours, since a busy machine delays the answer.
    expect(Math.round(values[0]!.value / 3600), cluster).toBe(-72);
  }
});

test('a producer that is days behind dates its runs by the clock of the cluster', async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'kvorum-clock-'));
  const node = await startNode({ dataDir, listen: '127.0.0.1:0', http: { port: 0 }, secret });
  onTestFinished(async () => {
    await node.close();
    await rm(dataDir, { recursive: true });
  });
  const clients = [
    node.client(),
    connectTo(node.url!, { token: secret }),
    connectTo(`kvorum://${node.address}`, { secret }),
  ];
  for (const client of clients) {
    onTestFinished(() => client.close());
    // The first call also opens the connection.
    await client.cluster();
    const clock = new ProducerClock({ ...REAL_ENVIRONMENT, wallNow: () => Date.now() - BEHIND_MS }, () => client);
    await clock.read();
    expect(Math.abs(clock.now()! - Date.now())).toBeLessThan(60_000);
  }
});
