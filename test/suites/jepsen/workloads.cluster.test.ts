/** The workloads report no violation where the cluster has kept its promises. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';

import type { Operation } from '../../../src/checker/index.ts';
import { startNode } from '../../../src/index.ts';
import { Load } from '../../../src/lab/run/load.ts';
import type { LabNode, Scene } from '../../../src/lab/types.ts';
import { Random } from '../../../src/testing/random.ts';
import { until } from '../../../src/lab/until.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { KvClient } from './kv-client.ts';
import { RevisionLog } from './revision-log.ts';
import { leases } from './workloads/leases.ts';
import { watch } from './workloads/watch.ts';

const nodeAt = (url: string): LabNode => ({ name: 'n1', url }) as LabNode;

test('a lease that ends before its grant arrives breaks no contract', async () => {
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 } });
  onTestFinished(() => node.close());
  const realFetch = fetch;
  vi.stubGlobal('fetch', async (url: string, init: RequestInit) => {
    const answer = await realFetch(url, init);
    if (!url.includes('/v1/leases?')) return answer;
    const { id, ttlMs } = (await answer.clone().json()) as { id: string; ttlMs: number };
    // The lease of a session lasts longer.
    if (ttlMs === 1000) await Promise.all([node.leases.revoke(id), delay(ttlMs)]);
    return answer;
  });
  onTestFinished(() => void vi.unstubAllGlobals());
  const recorded: [Operation, string | undefined][] = [];
  const scene: Scene = {
    nodes: [nodeAt(node.url!)],
    chance: Object.assign(new Random(1), { pick: <T>(items: readonly T[]): T => items[0]! }),
    clients: 1,
    stopping: new AbortController().signal,
    giveUp: new AbortController().signal,
    nowUs: () => Math.floor(performance.now() * 1000),
    pace: () => Promise.resolve(recorded.length === 0),
    takeKey: () => ({ name: 'leases/1', unknown: 0 }),
    newClient: () => 1,
    record: (operation, error) => void recorded.push([operation, error]),
  };
  const workload = leases();
  await workload.open!(scene);
  onTestFinished(() => workload.close!());
  // The third actor uses the client library.
  await workload.act(scene, 2);
  expect(recorded).toMatchObject([[{ op: 'grant', return: null }, 'client: ERR_LEASE_NOT_FOUND']]);
});

test.each(['is closed', 'is aborted during its last write'])('a load that %s records its open writes', async (how) => {
  const arrived: string[] = [];
  // Writes may have been applied, but no response comes.
  const server = createServer(({ method, url = '' }, response) => {
    if (method === 'GET') return;
    arrived.push(url);
    if (how !== 'is closed' && !url.includes('watch/end')) response.destroy();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const load = new Load({
    workloads: [watch(new KvClient(new RevisionLog(), { staleReads: false }))],
    nodes: [nodeAt(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)],
    clients: 1,
    rate: 100,
    seed: 1,
    fileOf: () => path.join(testDirectory(), 'history.jsonl'),
    failed: (error) => expect.unreachable(String(error)),
  });
  load.start();
  await until(() => arrived.length > 0, { what: 'a write' });
  if (how !== 'is closed') {
    void load.stop();
    await until(() => arrived.at(-1)!.includes('watch/end'), { what: 'the last write' });
  }
  await load.close();
  const open = load.records()[0]!.history.operations.filter((each) => each.return === null && each.fail !== true);
  expect(load.timeline.calls[0]).toMatchObject({ ending: 'unknown', target: 'n1' });
  expect(open.length).toBeGreaterThanOrEqual(arrived.length);
  if (how === 'is closed') return;
  expect(open.at(-1)).toMatchObject({ op: 'put', key: 'watch/end' });
  // The last write is retried at every node, so it belongs to none.
  expect(load.timeline.calls.at(-1)).toMatchObject({ target: null });
});
