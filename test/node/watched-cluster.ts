/** Simulated cluster that records the work of each turn of its members, in counts and bytes. */
import type { Budget } from '../../src/base/budget.ts';
import { etcdCallsOf, type EtcdCalls } from '../../src/api/etcd-calls.ts';
import type { KvorumNode } from '../../src/api/kvorum-node.ts';
import type { Slicing } from '../../src/node/platform/platform.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';

export interface WatchedCluster {
  readonly cluster: SimCluster;
  /** The leader, then the followers. */
  readonly members: readonly [SimNode, SimNode, SimNode];
  /** Largest values of any member so far. */
  readonly most: { turnWork: number; usedBytes: number };
  replicaOf(member: SimNode): Replica;
  budgetOf(member: SimNode): Budget;
}

export async function watchedCluster(slicing: Slicing, options: SimClusterOptions = {}): Promise<WatchedCluster> {
  const replicas = new Map<SimNode, Replica>();
  const most = { turnWork: 0, usedBytes: 0 };
  const watch = (member: SimNode, replica: Replica): void => {
    replicas.set(member, replica);
    const turn = replica.turn.bind(replica);
    replica.turn = () => {
      const { meter } = replica.machine.kv;
      const before = meter.total;
      const work = turn();
      most.turnWork = Math.max(most.turnWork, meter.total - before);
      most.usedBytes = Math.max(most.usedBytes, replica.budget.usedBytes);
      return work;
    };
  };
  const cluster = await simCluster({
    ...options,
    platform: (member, platform) => ({ ...platform, slicing, joined: ({ replica }) => watch(member, replica) }),
  });
  const leader = cluster.leader!;
  const [second, third] = cluster.nodes.filter((member) => member !== leader);
  const replicaOf = (member: SimNode): Replica => replicas.get(member)!;
  return {
    cluster,
    members: [leader, second!, third!],
    most,
    replicaOf,
    budgetOf: (member) => replicaOf(member).budget,
  };
}

export function callsOf({ node }: SimNode): KvorumNode & EtcdCalls {
  return etcdCallsOf(node) as KvorumNode & EtcdCalls;
}
