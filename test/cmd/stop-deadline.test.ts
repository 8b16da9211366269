/** Tests when a command is stopped whose lock cannot be renewed. */
import { expect, onTestFinished, test } from 'vitest';

import { stopLeadMs, watchDeadline } from '../../cmd/hold/stop-deadline.ts';
import type { Hold } from '../../src/client/index.ts';
import { simCluster, type SimCluster } from '../../src/testing/index.ts';
import { linkedClient } from '../client/generated/lock-link.ts';

const DEFAULTS = { ttlMs: 15_000, delayMs: 0, killAfterMs: 5000, timeoutMs: 4000 };

/** Returns the times at which the command gets its signals. */
function watch({ time }: SimCluster, hold: Hold, options = DEFAULTS): { stop?: number; kill?: number } {
  const times: { stop?: number; kill?: number } = {};
  watchDeadline({ after: (ms, task) => time.schedule(ms, task) }, hold, {
    ...options,
    stop: () => (times.stop = time.now),
    kill: () => (times.kill = time.now),
  });
  return times;
}

async function started(nodes: number, seed = 1): Promise<SimCluster> {
  const cluster = await simCluster({ nodes, seed });
  onTestFinished(() => cluster.close());
  return cluster;
}

test.each([
  { ...DEFAULTS, graceMs: 5000 },
  { ...DEFAULTS, killAfterMs: 60_000, graceMs: 5000 },
  { ...DEFAULTS, ttlMs: 2000, graceMs: 200 },
  { ...DEFAULTS, ttlMs: 2000, delayMs: 5000, graceMs: 5000 },
])('a cut-off command has $graceMs ms, and is killed before its successor (TTL $ttlMs)', async (options) => {
  const cluster = await started(1);
  const { client, link } = linkedClient(cluster);
  const lock = await cluster.run(client.lock('relay', { ttl: options.ttlMs, delay: options.delayMs }));
  const times = watch(cluster, lock, options);
  await cluster.advance(options.ttlMs * 2);
  expect(times).toEqual({});
  link.isCut = true;
  await cluster.run(cluster.client().lock('relay', { wait: '50s' }));
  expect(times.kill).toBeLessThan(cluster.now - 50);
  expect(Math.abs(times.kill! - times.stop! - options.graceMs)).toBeLessThan(2);
});

test('a renewal after SIGTERM puts off SIGKILL', async () => {
  const cluster = await started(1);
  const { client, link } = linkedClient(cluster);
  const times = watch(cluster, await cluster.run(client.lock('relay')));
  link.isCut = true;
  await cluster.until(() => times.stop !== undefined, 'the command is stopped');
  link.isCut = false;
  await cluster.advance('20s');
  expect(times.kill).toBeUndefined();
});

test('a renewal has at least a third of the TTL', () => {
  for (const ttlMs of [1000, 6000, 10_000, 15_000, 3_600_000]) {
    expect(stopLeadMs({ ...DEFAULTS, ttlMs, killAfterMs: 3_600_000 })).toBeLessThanOrEqual(ttlMs / 3);
  }
});

test.each([
  ['crash', 4000],
  ['pause', 4000],
  ['pause', 10_000],
  ['partition', 4000],
] as const)('a change of the leader stops no command: %s, --timeout %i', async (fault, timeoutMs) => {
  for (let seed = 1; seed <= 3; seed++) {
    const cluster = await started(3, seed);
    // The clients begin at different nodes, and their renewals are due at different times.
    const all = [];
    for (let i = 0; i < 20; i++) {
      const client = cluster.client({ timeout: timeoutMs, attemptTimeout: timeoutMs / 2 });
      all.push(watch(cluster, await cluster.run(client.lock(`relay ${i}`)), { ...DEFAULTS, timeoutMs }));
      await cluster.advance(250);
    }
    const leader = cluster.leader!;
    const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name);
    if (fault === 'partition') cluster.partition([leader.name], others);
    else leader[fault]();
    await cluster.advance('16s');
    expect(
      all.filter(({ stop }) => stop !== undefined),
      `seed ${seed}`,
    ).toEqual([]);
  }
});
