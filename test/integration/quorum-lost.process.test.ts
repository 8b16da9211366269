/**
 * Two of three nodes are down: no write is acknowledged, stale reads are served, and the cluster
 * recovers when they return.
 */
import { expect, test } from 'vitest';

import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { problem } from '../support/processes/api.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { Load } from './load.ts';
import { until } from '../../src/lab/until.ts';

/** A minute in a release run, less in `test:all`. */
const RETRY_SECONDS = Number(process.env['KVORUM_TEST_RETRY_SECONDS'] ?? 8);
const MIB = 1024 * 1024;

test('without a majority writes fail in time, stale reads work, memory stays, and one node back heals it', async () => {
  const cluster = await Cluster.start();
  const leader = await cluster.leader();
  const [victim, survivor] = await cluster.followers();
  if (victim === undefined || survivor === undefined) throw new Error('a cluster of three has two followers');
  await survivor.api.put('kept', 'safe');
  await until(async () => (await survivor.api.get('kept', { query: { consistency: 'stale' } })).status === 200, {
    what: 'replication to the survivor',
  });
  await Promise.all([leader.kill('SIGKILL'), victim.kill('SIGKILL')]);

  // A write before the survivor notices the loss of its leader may have been forwarded: 504. Later
  // writes get 503.
  const write = async (): Promise<[number, string, string]> => {
    const startedAt = performance.now();
    const answer = await survivor.api.put('lost', 'x', { query: { timeout: '500ms' } });
    expect(performance.now() - startedAt).toBeLessThan(2000);
    const { code, outcome } = problem(answer);
    return [answer.status, code, outcome];
  };
  expect([
    [503, 'ERR_NO_LEADER', 'none'],
    [504, 'ERR_TIMEOUT', 'unknown'],
  ]).toContainEqual(await write());
  await until(async () => (await survivor.api.cluster()).leader === null, {
    what: 'no leader is known',
  });
  expect(await write()).toEqual([503, 'ERR_NO_LEADER', 'none']);
  const refused = await survivor.api.put('lost', 'x', { query: { timeout: '200ms' } });
  expect(refused.headers['retry-after']).toBeDefined();
  assertMatchesSample(
    JSON.stringify(problem(refused), null, 2),
    sampleOf('docs/reference/errors.md', '"title"'),
    /(?<="requestId": ")[^"]+/gu,
  );

  const stale = await survivor.api.get('kept', { query: { consistency: 'stale' } });
  expect([stale.status, stale.body.toString()]).toEqual([200, 'safe']);
  const linearizable = await survivor.api.get('kept', { query: { timeout: '300ms' } });
  expect([linearizable.status, problem(linearizable).code]).toEqual([503, 'ERR_NO_LEADER']);
  expect((await survivor.api.call('GET', '/livez')).status).toBe(200);
  expect((await survivor.api.call('GET', '/readyz')).status).toBe(503);
  expect((await survivor.api.cluster()).members).toHaveLength(3);

  // Clients that keep retrying: their requests must not accumulate.
  const retries = new Load({
    target: () => survivor.api,
    writers: 64,
    prefix: 'retry/',
    valueBytes: 4096,
    query: { timeout: '300ms' },
  });
  const half = (RETRY_SECONDS * 1000) / 2;
  const startedAt = performance.now();
  const passed = async (milliseconds: number): Promise<void> => {
    await until(() => performance.now() - startedAt > milliseconds, {
      timeoutMs: milliseconds + 5000,
      what: 'the clients have tried for long enough',
      pollMs: 100,
    });
  };
  await passed(half);
  const before = survivor.residentBytes();
  await passed(2 * half);
  const growth = survivor.residentBytes() - before;
  expect(survivor.alive).toBe(true);
  expect(growth / MIB).toBeLessThan(64);
  expect(retries.acknowledged.size).toBe(0);
  expect([...retries.statuses.keys()].filter((status) => status !== 503)).toEqual([]);
  expect((await survivor.api.call('GET', '/livez')).status).toBe(200);

  // One node comes back, and the retrying clients succeed.
  await victim.restart();
  await until(() => retries.acknowledged.size > 0, { what: 'writes work again' });
  await retries.stop();
  expect((await survivor.api.put('again', 'x')).status).toBe(200);
  expect((await survivor.api.get('kept')).body.toString()).toBe('safe');
  expect(await survivor.api.ready()).toBe(true);
});
