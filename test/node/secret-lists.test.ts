/** Members with different lists of secrets, on virtual time. */
import { afterEach, expect, test } from 'vitest';

import { SimCluster } from '../../src/testing/sim-cluster.ts';

const [OLD, NEW] = ['the old secret of the cluster', 'the new secret of the cluster'];

let cluster: SimCluster;
afterEach(() => cluster.close());

test.each([
  ['during step 1', [[NEW, OLD], [OLD], [OLD]]],
  ['in either order', [[NEW, OLD], [OLD, NEW], [OLD]]],
  ['during step 2', [[NEW], [OLD, NEW], [NEW, OLD]]],
])('members that share any secret form a cluster, and each can restart: %s', async (_, lists) => {
  cluster = new SimCluster();
  for (const [at, node] of cluster.nodes.entries()) node.options = { ...node.options, secret: lists[at]! };
  await cluster.start();
  for (const each of cluster.nodes) {
    each.crash();
    await cluster.run(each.start());
    const seesAll = (): boolean => each.node.cluster().members.every(({ health }) => health === 'alive');
    await cluster.until(() => each.node.readiness().ready && seesAll(), `${each.name} is connected to all`);
    expect(await cluster.run(each.node.put('a', each.name))).toHaveProperty('revision');
  }
});
