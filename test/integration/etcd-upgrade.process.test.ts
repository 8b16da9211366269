/**
 * A stopped cluster of an early release starts with this version, as a client of etcd sees it.
 * Calls that need a higher feature level say so until the upgrade is finished. All others work.
 */
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { ENTRY } from '../support/cli.ts';
import { GrpcClient, type GrpcStream, type Message } from '../etcd/compare/grpc-client.ts';
import { KvClient } from '../suites/jepsen/kv-client.ts';
import type { LabNode } from '../../src/lab/types.ts';
import { startLab } from '../suites/jepsen/lab.ts';
import { Load } from '../../src/lab/run/load.ts';
import { RevisionLog } from '../suites/jepsen/revision-log.ts';
import { chooseWorkloads } from '../suites/jepsen/workloads.ts';
import { needs } from '../support/needs.ts';
import { history, releasedVersion } from '../support/processes/released-version.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { report } from '../support/processes/report.ts';
import { retryingKvorum } from './retries.ts';
import { until } from '../../src/lab/until.ts';
import { expectWholeHistory } from './whole-history.ts';

const KEYS = { key: 'etcd/', range_end: 'etcd0' };
const [RESOURCE_EXHAUSTED, FAILED_PRECONDITION, UNAVAILABLE] = [8, 9, 14];

type Calls = readonly (readonly [name: string, request: Message])[];

const OLD_CALLS: Calls = [
  ['KV.Put', { key: 'etcd/a', value: '1', prev_kv: true }],
  ['KV.Range', { ...KEYS, sort_target: 'Mod', sort_order: 'Descend', limit: 1 }],
  [
    'KV.Txn',
    { compare: [{ key: 'etcd/a', target: 'Value', value: '1' }], success: [{ request_put: { key: 'etcd/b' } }] },
  ],
  ['KV.DeleteRange', { key: 'etcd/b' }],
  ['Lease.LeaseGrant', { TTL: 60 }],
  ['Maintenance.HashKV', {}],
];
const NEW_CALLS: Calls = [
  ['KV.Put', { key: 'etcd/a', ignore_value: true }],
  ['KV.Txn', { success: [{ request_txn: { success: [{ request_put: { key: 'etcd/b' } }] } }] }],
  ['KV.Txn', { compare: [{ ...KEYS, result: 'Greater', version: 0 }], success: [{ request_put: { key: 'etcd/c' } }] }],
  ['KV.DeleteRange', { ...KEYS, prev_kv: true }],
  ['Lease.LeaseGrant', { TTL: 9_000_000_000 }],
  ['Lease.LeaseGrant', { ID: -7, TTL: 60 }],
];

for (const commit of IS_THOROUGH ? ['637b3d1', '2c618b9'] : ['2c618b9']) {
  test(
    `etcd's API during and after an upgrade from ${commit}`,
    { ...needs(history(commit)), timeout: 240_000 },
    async () => {
      const released = releasedVersion(commit);
      onTestFinished(() => released.remove());
      const directory = testDirectory();
      const lab = await startLab({ nodes: 3, seed: TEST_SEED, network: 'proxy' });
      onTestFinished(async ({ task }) => {
        if (task.result?.state === 'fail') report(lab.logTails());
        await lab.dispose();
      });
      for (const node of lab.nodes) node.entry = released.entry;
      await lab.startAll();
      await Promise.all(lab.nodes.map((node) => node.kill('SIGTERM')));
      const members = await Promise.all(lab.nodes.map(upgrade));
      const first = members[0]!;
      // The store of the release is empty, and so at revision 0.
      expect(await call(first, 'KV.Range', KEYS)).toMatchObject({ header: { revision: 1 } });

      const revisionLog = new RevisionLog();
      const client = new KvClient(revisionLog, { staleReads: false });
      const failures: unknown[] = [];
      const load = new Load({
        workloads: chooseWorkloads(client, ['register', 'locks']),
        nodes: lab.nodes,
        clients: 2,
        rate: IS_THOROUGH ? 60 : 30,
        seed: TEST_SEED,
        fileOf: ({ name }) => path.join(directory, `${name}.jsonl`),
        failed: (error) => failures.push(error),
      });
      load.start();
      const watch = await until(() => openWatch(first, 'etcd/last'), { what: 'a watch' });

      for (const member of members) await expectUnfinished(member);
      const env = { KVORUM_ENDPOINTS: lab.nodes.map(({ url }) => url).join(',') };
      await until(async () => (await retryingKvorum(['upgrade', '--finish'], { env })).code === 0, {
        what: 'the upgrade is finished',
      });
      for (const member of members) {
        for (const [name, request] of [...OLD_CALLS, ...NEW_CALLS.slice(0, -1)])
          await expectDone(member, name, request);
      }
      // A repeated grant may find the lease of its first attempt.
      await call(first, ...NEW_CALLS.at(-1)!);
      const { header } = await expectDone(members[1]!, 'KV.Put', { key: 'etcd/last', lease: -7 });
      expect(await watch.next()).toMatchObject({ events: [{ kv: { key: 'etcd/last', lease: -7 } }] });
      watch.cancel();

      const hashes = new Set<unknown>();
      for (const member of members) {
        await expectDone(member, 'KV.Range', KEYS);
        hashes.add((await expectDone(member, 'Maintenance.HashKV', { revision: header.revision }))['hash']);
      }
      expect(hashes.size).toBe(1);
      await expectWholeHistory({ title: `upgrade from ${commit}`, lab, load, client, revisionLog, failures });
    },
  );
}

/** Starts a node with this version, and returns its client. */
async function upgrade(node: LabNode): Promise<GrpcClient> {
  node.entry = ENTRY;
  node.start();
  await node.ready();
  const client = new GrpcClient(node.url);
  onTestFinished(() => client.close());
  return client;
}

/** Resolves with null if the node is too busy. */
async function openWatch(client: GrpcClient, key: string): Promise<GrpcStream | null> {
  const stream = client.stream('Watch.Watch');
  stream.send({ create_request: { key } });
  return (await stream.next())['created'] === true ? stream : null;
}

async function expectUnfinished(client: GrpcClient): Promise<void> {
  for (const [name, request] of OLD_CALLS) await expectDone(client, name, request);
  for (const [name, request] of NEW_CALLS) {
    expect(await call(client, name, request), `${name} ${JSON.stringify(request)}`).toEqual({
      error: { code: FAILED_PRECONDITION, text: expect.stringContaining('kvorum upgrade --finish') as string },
    });
  }
}

async function expectDone(client: GrpcClient, name: string, request: Message): Promise<Message> {
  const answer = await call(client, name, request);
  expect(answer['error'], `${name} ${JSON.stringify(request)}`).toBeUndefined();
  expect(answer['header'].revision).toBeGreaterThanOrEqual(1);
  return answer;
}

/** Repeats a call while the cluster has no leader or is overloaded. */
function call(client: GrpcClient, name: string, request: Message): Promise<Message> {
  const attempt = async (): Promise<Message | null> => {
    const answer = await client.call(name, request);
    return [UNAVAILABLE, RESOURCE_EXHAUSTED].includes(answer['error']?.code) ? null : answer;
  };
  return until(attempt, { what: `an answer to ${name}` });
}
