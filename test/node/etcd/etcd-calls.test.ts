/** The calls of etcd's API on whole nodes, on virtual time. */
import { expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { etcdCallsOf, type EtcdCalls, type NestedStep } from '../../../src/api/etcd-calls.ts';
import { ACCESS_KEY } from '../../../src/machine/access/policy.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { ALL, del, only, put, range, txn } from '../../support/kv/steps.ts';

async function start(nodes: number, featureLevel?: number) {
  const cluster = new SimCluster({
    nodes,
    platform: (_, platform) => ({ ...platform, ...(featureLevel && { featureLevel }) }),
  });
  onTestFinished(() => cluster.close());
  await cluster.start();
  const on = <T>(node: SimNode, call: (calls: EtcdCalls) => Promise<T>): Promise<T> =>
    cluster.run(node.call((running) => call(etcdCallsOf(running))));
  return { cluster, on, n1: cluster.node('n1') };
}

test('an agent passes all calls on, and a repeated transaction is applied once', async () => {
  const { cluster, on, n1 } = await start(3);
  const agent = cluster.add('a1', { role: 'agent' });
  void agent.start();
  await cluster.until(() => agent.state === 'running' && agent.node.readiness().ready, 'the agent is served');
  const { id } = await on(agent, (calls) => calls.leaseGrantAs({ id: '18446744073709551615', ttlMs: 60_000 }));
  const write = txn([txn([put('\xff', 'v', { lease: id })]), range(ALL)]);
  const first = await on(agent, (calls) => calls.nestedTxn(write, { once: { key: 'k' } }));
  expect(first).toMatchObject({ revision: 2, responses: [{ type: 'txn' }, { entries: [{ key: '\xff', lease: id }] }] });
  const again = await on(n1, (calls) => calls.nestedTxn(write, { once: { key: 'k' } }));
  expect(again).toMatchObject({ revision: 2, replayed: true });
  expect(await on(agent, (calls) => calls.leaseKeys(id))).toEqual(['\xff']);
  await expect(on(agent, (calls) => calls.nestedTxn(txn([put('a'), put('a')])))).rejects.toMatchObject({
    details: { fault: 'duplicateKey' },
  });
  await cluster.advance(500);
  const hashes = new Set<number>();
  for (const node of cluster.nodes) hashes.add((await on(node, (calls) => calls.hashHistory(2))).hash);
  expect(hashes.size).toBe(1);
});

test('below feature level 5, reads and plain grants work, and the other calls say what to do', async () => {
  const { on, n1 } = await start(1, 4);
  expect(await on(n1, (calls) => calls.nestedTxn(txn([range(ALL)])))).toMatchObject({ responses: [{ count: 0 }] });
  expect(await on(n1, (calls) => calls.leaseGrantAs({ id: null, ttlMs: 5000 }))).toMatchObject({ ttlMs: 5000 });
  const calls: ((calls: EtcdCalls) => Promise<unknown>)[] = [
    (node) => node.nestedTxn(txn([], [put('a')])),
    (node) => node.leaseGrantAs({ id: '7', ttlMs: 5000 }),
    (node) => node.leaseGrantAs({ id: null, ttlMs: 9e12 }),
  ];
  for (const call of calls) {
    const message = expect.stringContaining('kvorum upgrade --finish') as string;
    await expect(on(n1, call)).rejects.toMatchObject({ code: 'ERR_FEATURE_LEVEL', message });
  }
});

test('a TTL beyond the limit of timers runs on, while a short one ends', async () => {
  const { cluster, on, n1 } = await start(1);
  const ttls = { 1: 1000, 2: 2 ** 31, 3: 9e12 };
  for (const [id, ttlMs] of Object.entries(ttls)) await on(n1, (calls) => calls.leaseGrantAs({ id, ttlMs }));
  await cluster.advance(10_000);
  const leases = await cluster.run(n1.node.leases.list());
  expect(leases.map(({ id, ttlMs, remainingMs }) => [id, Math.round((ttlMs - remainingMs) / 1000)])).toEqual([
    ['2', 10],
    ['3', 10],
  ]);
});

test('keys and values have the limits of other calls', async () => {
  const { on, n1 } = await start(1);
  const { maxKeyBytes, maxValueBytes } = n1.node.limits;
  const longest = 'k'.repeat(maxKeyBytes);
  const run = (step: NestedStep) => on(n1, (calls) => calls.nestedTxn(txn([txn([], [step])])));
  await run(range(only(longest)));
  for (const step of [put(`${longest}k`), range(only(`${longest}k`)), put('a', 'v'.repeat(maxValueBytes + 1))]) {
    await expect(run(step)).rejects.toMatchObject({ code: 'ERR_TOO_LARGE' });
  }
  for (const key of ['', ACCESS_KEY]) await expect(run(put(key))).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
});

test('the access policy holds for each step of each branch, and its own key stays hidden', async () => {
  const { cluster, on, n1 } = await start(1);
  const principals = { shop: { write: ['w/'], read: ['r/'] } };
  await cluster.run(accessOf(n1.node)!.apply({ enforce: true, principals }));
  const foreign = await on(n1, (calls) => calls.leaseGrantAs({ id: '7', ttlMs: 60_000 }));
  const guarded = etcdCallsOf(guardNode(n1.node));
  const asShop = <T>(call: () => Promise<T>): Promise<T> => cluster.run(runAs({ name: 'shop', tokenId: null }, call));
  const run = (step: NestedStep) => asShop(() => guarded.nestedTxn(txn([txn([], [step])])));
  const isNew = (key: string) => txn([], [], [{ ...only(key), target: 'version', operator: '=', value: 0 }]);
  for (const step of [put('w/1'), del({ start: 'w/', end: 'w0' }, true), range(only('r/1')), isNew('r/1')]) {
    await run(step);
  }
  const forbidden = [put('r/1'), del({ start: 'w/', end: null }), range(ALL), isNew('x')];
  for (const step of [...forbidden, put('w/1', 'v', { lease: foreign.id })]) {
    await expect(run(step), JSON.stringify(step)).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  }
  await expect(asShop(() => guarded.leaseKeys(foreign.id))).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  const policy = only(ACCESS_KEY);
  expect(await on(n1, (calls) => calls.nestedTxn(txn([range(policy), del(policy, true)])))).toMatchObject({
    responses: [{ count: 0 }, { deleted: 0, prev: [] }],
  });
});
