/** A cluster whose members have an initial policy is never open, on virtual time. */
import { afterEach, expect, test } from 'vitest';

import { accessOf, type Caller } from '../../../src/api/access.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { parsePolicy } from '../../../src/machine/access/policy.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { originOf } from '../../../src/node/backup/store-content.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { resolveOptions } from '../../../src/node/options/options.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { addNode, restoreDisk } from '../../support/simulated-backup.ts';

const ANONYMOUS: Caller = { name: 'anonymous', tokenId: null };
const POLICY = { enforce: true, principals: { root: { roles: ['admin'] } } };

const CALLS: Readonly<Record<string, (node: KvorumNode) => unknown>> = {
  put: (node) => node.put('a', '1'),
  'stale read': (node) => node.get('a', { consistency: 'stale' }),
  watch: (node) => node.watch({ prefix: '' }),
  lease: (node) => node.leases.grant({ ttlMs: 5000 }),
  'join token': (node) => node.members.createToken(),
  'open policy': (node) => accessOf(node)!.apply({ open: true, principals: {} }),
  metrics: (node) => accessOf(node)!.check([{ role: 'monitor' }]),
};

let cluster: SimCluster;
afterEach(() => cluster.close());

function make(seed: number, initialPolicy: object | undefined): void {
  cluster = new SimCluster({ seed });
  for (const node of cluster.nodes) node.options = { ...node.options, initialPolicy };
}

/** Calls each node without a token every 5 ms, until `isDone`. Returns the served calls. */
async function servedUntil(nodes: readonly SimNode[], isDone: () => boolean): Promise<readonly string[]> {
  const served = new Set<string>();
  const codes = new Set<unknown>();
  for (let turn = 0; !isDone(); turn++) {
    expect(turn).toBeLessThan(10_000);
    for (const { node } of nodes.filter(({ state }) => state === 'running')) {
      for (const [name, call] of Object.entries(CALLS)) {
        (async () => await runAs(ANONYMOUS, () => call(guardNode(node))))().then(
          () => served.add(name),
          (error: { code?: string }) => codes.add(error.code),
        );
      }
    }
    await cluster.advance(5);
  }
  await cluster.advance(1000);
  expect(codes).not.toContain(undefined);
  return [...served].toSorted();
}

const areReady = (): boolean => cluster.nodes.every((each) => each.state === 'running' && each.node.readiness().ready);
const policies = (): unknown[] => cluster.nodes.map(({ node }) => accessOf(node)!.policy());

function startAll(): void {
  for (const node of cluster.nodes) void node.start();
}

test('without an initial policy, a new cluster serves callers without a token', async () => {
  make(1, undefined);
  startAll();
  await cluster.until(areReady, 'all are ready');
  const until = cluster.now + 10;
  expect(await servedUntil(cluster.nodes, () => cluster.now > until)).toEqual(
    expect.arrayContaining(['put', 'stale read', 'watch', 'lease', 'join token', 'metrics']),
  );
});

test.each([1, 2, 3])(
  'no call without a token is served from the first start on, nor after the loss of all disks: seed %i',
  async (seed) => {
    make(seed, POLICY);
    for (const _ of ['first start', 'empty disks']) {
      startAll();
      expect(await servedUntil(cluster.nodes, areReady)).toEqual([]);
      expect(policies()).toEqual([POLICY, POLICY, POLICY]);
      for (const node of cluster.nodes) {
        node.crash();
        node.wipe();
      }
    }
  },
);

test('a member that joins neither uses nor stores its initial policy if the cluster has a later one', async () => {
  const outdated = { enforce: true, principals: { anonymous: { roles: ['admin'] } } };
  make(4, outdated);
  startAll();
  await cluster.until(areReady, 'all are ready');
  await cluster.run(accessOf(cluster.node('n1').node)!.apply(POLICY));
  // The new member gets the log with both policies in one batch.
  const added = cluster.add('n4');
  added.options = { ...added.options, initialPolicy: outdated };
  void added.start();
  expect(await servedUntil([added], areReady)).toEqual([]);
  expect(policies()).toEqual([POLICY, POLICY, POLICY, POLICY]);
});

test('a wrong initial policy keeps the node from starting', () => {
  make(1, POLICY);
  const secret = 'a secret of enough length';
  expect(() => resolveOptions({ secret, initialPolicy: { principals: { a: { roles: ['boss'] } } } })).toThrow(
    /^initialPolicy: .*boss/u,
  );
  expect(() => resolveOptions({ initialPolicy: POLICY })).toThrow('needs a secret');
  expect(() => resolveOptions({ secret, initialPolicy: POLICY, role: 'agent', join: ['a:1'] })).toThrow(
    'an agent has no',
  );
});

test.each([false, true])(
  'an import from etcd (authentication: %s) only adds its users to the policy',
  async (enforce) => {
    make(1, undefined);
    const [few, all] = [[{ access: 'read', key: 'a' }], [{ access: 'readwrite', key: 'a', end: null }]];
    const principals = { root: {}, app: { keyRoles: ['reader', 'taken'] } };
    const policy = parsePolicy({ enforce, open: !enforce, principals, keyRoles: { reader: few, taken: few } });
    async function* versions(): AsyncGenerator<never[]> {
      yield [];
    }
    const member = addNode(cluster, 'r1', { initialPolicy: { ...POLICY, keyRoles: { taken: all } } });
    const origin = originOf({ revision: 1, compactedRevision: 0, leases: [], policy, versions });
    member.copyFrom(await restoreDisk(cluster, 'r1', origin));
    void member.start();
    expect(await servedUntil([member], () => member.state === 'running' && member.node.readiness().ready)).toEqual([]);
    expect(accessOf(member.node)!.policy()).toEqual({
      enforce: true,
      principals: { ...POLICY.principals, app: { keyRoles: ['reader'] } },
      keyRoles: { reader: few, taken: all },
    });

    // An operator may still open the cluster.
    await cluster.run(accessOf(member.node)!.apply({ open: true, principals: {} }));
    await cluster.advance(3000);
    expect(accessOf(member.node)!.policy()).toMatchObject({ open: true });
  },
);
