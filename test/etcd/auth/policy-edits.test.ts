/** Edits of the access policy in clusters on virtual time. */
import { expect, onTestFinished, test } from 'vitest';
import { accessOf, type PolicyEdit } from '../../../src/api/access.ts';
import { addRole, addUser, disable } from '../../../src/etcd/auth/policy-edits.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';

function edit(cluster: SimCluster, member: number, apply: PolicyEdit['apply']): Promise<unknown> {
  return accessOf(cluster.nodes[member % 3]!.node)!.edit({ subject: {}, apply });
}

test.each([1, 2])('concurrent edits at three members are all applied, each once (seed %i)', async (seed) => {
  const cluster = await simCluster({ seed });
  onTestFinished(() => cluster.close());
  const names = Array.from({ length: 15 }, (_, at) => `user${at}`);
  const edits = [...names, ...names].map((name, at) => edit(cluster, at + (at >= 15 ? 1 : 0), (p) => addUser(p, name)));
  const outcomes = await cluster.run(Promise.allSettled(edits));
  const errors = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [String(outcome.reason)] : []));
  expect(errors).toEqual(names.map(() => 'EtcdError: etcdserver: user name already exists'));
  const { policy } = await cluster.run(accessOf(cluster.leader!.node)!.get());
  expect(Object.keys(policy!.principals).toSorted()).toEqual(names.toSorted());
});

test('below feature level 5 no policy gets a field that older members would ignore', async () => {
  const cluster = await simCluster({ seed: 1, platform: (_, platform) => ({ ...platform, featureLevel: 4 }) });
  onTestFinished(() => cluster.close());
  const access = accessOf(cluster.leader!.node)!;
  const tooEarly = { code: 'ERR_FEATURE_LEVEL', message: expect.stringContaining('kvorum upgrade --finish') };
  await cluster.run(edit(cluster, 0, disable));
  expect(access.policy()).toBeNull();
  await expect(cluster.run(edit(cluster, 0, (policy) => addUser(policy, 'a')))).rejects.toMatchObject(tooEarly);
  await cluster.run(access.apply({ principals: { a: {} } }));
  await expect(cluster.run(edit(cluster, 0, (policy) => addRole(policy, 'r')))).rejects.toMatchObject(tooEarly);
  await expect(cluster.run(access.apply({ principals: { a: { keyRoles: [] } } }))).rejects.toMatchObject(tooEarly);
});
