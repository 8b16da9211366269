/** A cluster of real processes outlives its machines, a restore, and the loss of all disks. */
import { cpSync, readdirSync, renameSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { ClusterInfo } from '../../src/api/kvorum-node.ts';
import { connect } from '../../src/client/index.ts';
import { joinArguments } from '../support/processes/node-process.ts';
import { kvorum } from '../support/cli.ts';
import { Cluster, type NodeProcess } from '../support/processes/node-cluster.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';

const LOCK = 'orders/payout';

type Three = [NodeProcess, NodeProcess, NodeProcess];

async function run(...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await kvorum(args);
  expect(code, stderr).toBe(0);
  return stdout;
}

async function start(nodes: readonly NodeProcess[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.restart()));
}

/** Waits until each node lists exactly these nodes as voters, and knows them by gossip. */
async function settled(nodes: readonly NodeProcess[]): Promise<void> {
  const wanted = nodes.map(({ name }) => `${name} voter alive true`).toSorted();
  for (const { url } of nodes) {
    const listed = async (): Promise<string[]> => {
      const { members } = (await (await retryingFetch(`${url}/v1/cluster`)).json()) as ClusterInfo;
      return members.map((one) => `${one.name} ${one.role} ${one.health} ${one.incarnation !== null}`).toSorted();
    };
    await expect.poll(listed, { timeout: 30_000 }).toEqual(wanted);
  }
}

function moveAside({ dataDir }: NodeProcess, suffix: string): void {
  renameSync(dataDir, `${dataDir}.${suffix}`);
}

test(
  'one cluster serves after a replacement of all members, a restore, another replacement and two old disks',
  { timeout: 300_000 },
  async () => {
    const cluster = await Cluster.prepare({ nodes: 6 });
    const [left, right] = [cluster.nodes.slice(0, 3) as Three, cluster.nodes.slice(3) as Three];
    const addresses = cluster.nodes.map(({ peerAddress }) => peerAddress);
    const first = left.map(({ name, peerAddress }) => `${name}=${peerAddress}`).join();
    for (const node of cluster.nodes)
      node.args = [
        ...joinArguments(node.args, addresses, null),
        '--initial-cluster',
        first,
        '--listen',
        node.peerAddress,
      ];
    const replace = async (old: Three, next: Three, suffix: string): Promise<void> => {
      await Promise.all(next.map((node, at) => node.restart(['--replace', old[at]!.name])));
      for (const node of old) {
        expect((await node.exited).code).toBe(78);
        moveAside(node, suffix);
      }
      await settled(next);
    };
    await start(left);
    const client = connect(cluster.urls, { timeout: '30s' });
    onTestFinished(() => client.close());
    await client.put('orders/1', 'paid');
    const before = await client.lock(LOCK, { ttl: '20s' });

    await replace(left, right, 'first');
    expect(before.signal.aborted).toBe(false);

    const file = path.join(cluster.directory, 'backup.kvorum');
    await run('snapshot', 'save', file, '--endpoints', right[0].url);
    await cluster.killAll();
    for (const node of right) moveAside(node, 'old');
    await run(
      'snapshot',
      'restore',
      file,
      '--name',
      'n4',
      '--data-dir',
      right[0].dataDir,
      '--listen',
      right[0].peerAddress,
    );
    await start(right);
    await settled(right);
    await until(() => before.signal.aborted, { what: 'the end of the lock of the old cluster' });
    const after = await client.lock(LOCK, { ttl: '1m' });
    expect(after.token).toBeGreaterThan(before.token);

    await replace(right, left, 'restored');
    const strays = right.slice(1);
    for (const node of strays) {
      cpSync(`${node.dataDir}.old`, node.dataDir, { recursive: true });
      node.start();
    }
    for (const node of strays) {
      expect((await node.exited).code).toBe(78);
      expect(node.logTail()).toContain(`kvorum recover --data-dir ${node.dataDir} --resume`);
    }
    expect(after.signal.aborted).toBe(false);
    await expect(client.lock(LOCK)).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
    expect((await client.get('orders/1'))?.value).toBe('paid');
    await settled(left);
    await run('dht', 'put', 'greeting', 'hello', '--endpoints', left[0].url);
    expect(await run('dht', 'get', 'greeting', '--endpoints', left[2].url)).toContain('hello');
    await client.close();

    // The operator chooses the old cluster after all, but forgets to stop the new one.
    for (const { dataDir } of strays)
      expect(await run('recover', '--data-dir', dataDir, '--resume')).toContain('no longer stops');
    await start(strays);
    await expect
      .poll(async () => (await kvorum(['doctor', '--endpoints', left[0].url])).stdout, {
        timeout: 30_000,
        interval: 1000,
      })
      .toContain('a predecessor of this cluster runs too');
  },
);

test('after the loss of all disks, the members wait for a restore, even if only one has the backups', async () => {
  const cluster = await Cluster.prepare();
  const [n1, n2, n3] = cluster.nodes as Three;
  const folderOf = ({ name }: NodeProcess): string => path.join(cluster.directory, `backups-${name}`);
  const join = cluster.nodes.map(({ peerAddress }) => peerAddress).join();
  for (const node of cluster.nodes) node.args = [...node.args, '--join', join];
  await cluster.startAll();
  const client = connect(cluster.urls, { timeout: '30s' });
  onTestFinished(() => client.close());
  await client.put('orders/1', 'paid');
  await run('snapshot', 'save', `${folderOf(n1)}/`, '--endpoints', n1.url);
  expect(readdirSync(folderOf(n1))).toHaveLength(1);
  await cluster.killAll();

  for (const node of cluster.nodes) {
    moveAside(node, 'lost');
    node.start(['--backup-to', folderOf(node)]);
  }
  // The first start may have logged the same line.
  const waitsForN1 = (node: NodeProcess): boolean =>
    node.logTail().split('is formed').at(-1)!.includes('waiting for n1 to agree');
  await until(() => n1.logTail().includes('has backups') && [n2, n3].every(waitsForN1), { what: 'the wait' });
  const headers = { authorization: 'Bearer kva1.of-the-lost-cluster' };
  expect((await retryingFetch(`${n1.url}/livez`)).status).toBe(200);
  expect((await fetch(`${n1.url}/v1/kv/orders/1`, { headers })).status).toBe(503);

  await n1.stop();
  moveAside(n1, 'empty');
  await run('snapshot', 'restore', folderOf(n1), '--name', 'n1', '--data-dir', n1.dataDir);
  await n1.restart();
  await settled(cluster.nodes);
  expect((await client.get('orders/1'))?.value).toBe('paid');
});
