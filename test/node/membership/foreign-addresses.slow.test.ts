/** Members whose options name a node of another cluster. Whole nodes, on virtual time. */
import { afterEach, expect, test, vi } from 'vitest';
import type { Logger } from '../../../src/api/kvorum-node.ts';
import { simCluster, SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

const WARNING = /another cluster was found: n1 at n1:1 belongs to cluster \d+, and n6 to cluster \d+/;

/** Node n6 has formed its own cluster, and is started again with these addresses in `join`. */
async function restarted(join: readonly string[]): Promise<{ n6: SimNode; warnings: string[] }> {
  const n6 = cluster.add('n6');
  const { join: _, ...alone } = n6.options;
  n6.options = alone;
  await cluster.run(n6.start());
  await cluster.run(n6.close());
  const warnings: string[] = [];
  const warn = (_fields: object, message: string): void => void warnings.push(message);
  const logger: Logger = { debug() {}, info() {}, error() {}, warn };
  n6.options = { ...alone, join, logger };
  await cluster.run(n6.start());
  return { n6, warnings };
}

const isWarning = (message: string): boolean => WARNING.test(message);

test('a node with a cluster of its own stays stopped once join has led to another one', async () => {
  cluster = await simCluster();
  const { n6 } = await restarted(['n1:1']);
  expect(n6.failure).toMatchObject({ code: 'ERR_WRONG_CLUSTER' });
  cluster.node('n1').crash();
  await cluster.run(n6.start());
  expect(n6.failure?.message).toContain('--resume');
});

test('a node that finds the other cluster only later goes on, and warns every ten minutes', async () => {
  cluster = await simCluster();
  for (const { name } of cluster.nodes) cluster.network.cut(`${name}:1`, 'n6:1');
  const { n6, warnings } = await restarted(['n1:1']);
  await cluster.advance(60_000);
  expect(warnings.filter(isWarning)).toEqual([]);
  cluster.heal();
  await cluster.advance(6000);
  expect(warnings.filter(isWarning)).toHaveLength(1);
  await cluster.advance(610_000);
  expect(warnings.filter(isWarning)).toHaveLength(2);
  expect(n6.state).toBe('running');
});

test('a member whose options name its own cluster, or nobody, starts without a warning', async () => {
  cluster = await simCluster();
  const warnings: string[] = [];
  const n4 = cluster.add('n4');
  const warn = (_: object, message: string): void => void warnings.push(message);
  n4.options = { ...n4.options, join: ['n1:1', 'n9:1'], logger: { debug() {}, info() {}, error() {}, warn } };
  await cluster.run(n4.start());
  await cluster.run(n4.close());
  cluster.node('n1').crash();
  await cluster.run(n4.start());
  await cluster.until(() => n4.node.readiness().ready, 'n4 is ready');
  await cluster.advance(700_000);
  expect(warnings.filter((message) => message.includes('another cluster'))).toEqual([]);
});

test('a member does not dial its own address in another spelling again', async () => {
  cluster = new SimCluster({ nodes: 1 });
  const [n1] = cluster.nodes as [SimNode];
  n1.options = { ...n1.options, join: ['host1:1'] };
  cluster.network.addAlias('host1:1', 'n1:1');
  const dial = vi.spyOn(cluster.network, 'dial');
  await cluster.run(n1.start());
  expect(dial).toHaveBeenCalled();
  dial.mockClear();
  await cluster.advance(700_000);
  expect(dial).not.toHaveBeenCalled();
});
