/** A table of the state is announced before it is full, and then fails only its own calls. */
import type { Registry } from 'prom-client';
import { expect, onTestFinished, test, vi } from 'vitest';

import type { KvorumError } from '../../../src/errors.ts';
import { problemOf } from '../../../src/http/problem.ts';
import { MAX_COUNTERS, MAX_LEASES, MAX_LOCK_RECORDS } from '../../../src/machine/limits.ts';
import { REFUSAL_TEXTS } from '../../../src/machine/refusal-texts.ts';
import { Metrics } from '../../../src/node/health/metrics-text.ts';
import { checkQuota } from '../../../src/node/health/resource-checks.ts';
import { readVitals } from '../../../src/node/health/vitals.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { failure } from '../../client/fake-time.ts';

async function begin() {
  const replicas: Replica[] = [];
  const cluster = await simCluster({
    nodes: 1,
    platform: (_, platform) => ({ ...platform, joined: ({ replica }) => void replicas.push(replica) }),
  });
  onTestFinished(() => cluster.close());
  return { cluster, node: cluster.node('n1').node, coordinator: replicas[0]!.machine.coordinator };
}

test.each([
  ['leases', 'leaseCount', MAX_LEASES],
  ['counters', 'counterCount', MAX_COUNTERS],
  ['locks', 'lockRecordCount', MAX_LOCK_RECORDS],
] as const)('doctor warns when the %s reach four fifths of their limit', async (table, count, limit) => {
  const { node, coordinator } = await begin();
  const verdictAt = async (part: number): Promise<unknown> => {
    vi.spyOn(coordinator, count, 'get').mockReturnValue(limit * part);
    const nodes = [{ name: 'n1', metrics: new Metrics(await readVitals(node.registry as Registry)), clockOffset: 0 }];
    return checkQuota({ cluster: node.cluster(), nodes, nowMs: 0, manual: () => '' });
  };
  expect(await verdictAt(0.79)).toBeTypeOf('string');
  expect(await verdictAt(0.8)).toMatchObject([{ level: 'warn', subjects: [table], alert: 'KvorumStoreFilling' }]);
  expect(await verdictAt(0.99)).toMatchObject([{ level: 'fail' }]);
});

test('a counter without room fails at its first attempt, and asks for no pause', async () => {
  const { cluster, coordinator } = await begin();
  const refusal = {
    ok: false,
    code: 'ERR_OVERLOADED',
    revision: 1,
    message: REFUSAL_TEXTS.countersFull.text(),
  } as const;
  const add = vi.spyOn(coordinator, 'add').mockReturnValue(refusal);
  const error = await cluster.run(failure(cluster.client().counter('a').add(1)));
  expect(error).toMatchObject({ code: 'ERR_OVERLOADED', outcome: 'none' });
  expect(add).toHaveBeenCalledOnce();
  expect(problemOf(error as KvorumError, '1')).toMatchObject({ status: 503, retryAfter: null });
});

test('a lease waits for room, and holds back no other write of its session', async () => {
  const { cluster, coordinator } = await begin();
  const client = cluster.client({ sessionWindow: 2 });
  await cluster.run(client.put('a', 'opens the session'));
  const full = vi.spyOn(coordinator, 'leaseCount', 'get').mockReturnValue(MAX_LEASES);
  const leases = Promise.all([client.lease(), client.lease()]);
  for (let i = 0; i < 10; i++) await cluster.run(client.put('a', 'b', { timeout: 200 }));
  full.mockRestore();
  await cluster.run(leases);
  expect(coordinator.leaseCount).toBe(3);
});
