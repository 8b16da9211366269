/** Clients and agents wait for one node only as long as is usual, and keep their leases. */
import { describe, expect, test } from 'vitest';

import type { Client } from '../../../src/client/client.ts';
import type { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SICKNESS_KINDS } from '../../sim/sick-hosts.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { clientAt, hostCluster } from './host-cluster.ts';

/** Returns a client for each member, which begins its calls there: directly, or by an agent. */
async function clientsOf(cluster: SimCluster, via: 'members' | 'agents'): Promise<Client[]> {
  const members = [...cluster.nodes];
  if (via === 'members') return members.map((_, first) => clientAt(cluster, members, first));
  const agents = new Map<string, SimNode>();
  while (agents.size < members.length) {
    const agent = cluster.add(`a${cluster.nodes.length}`, { role: 'agent' });
    await cluster.start();
    await cluster.advance(500);
    // An agent chooses its member at random.
    const served = agent.node.readiness().checks.find(({ name }) => name === 'member')!.detail;
    if (agents.has(served)) await cluster.run(agent.close()).then(() => cluster.nodes.pop());
    else agents.set(served, agent);
  }
  return [...agents.values()].map((agent) => clientAt(cluster, [agent]));
}

/** Makes calls of all kinds. Returns the time of the longest; rejects if a call fails. */
async function longestCall(cluster: SimCluster, clients: readonly Client[], forMs: number): Promise<number> {
  const calls: Promise<unknown>[] = [];
  let longestMs = 0;
  const timed = async <T>(call: Promise<T>): Promise<T> => {
    const startMs = cluster.now;
    const answer = await call;
    longestMs = Math.max(longestMs, cluster.now - startMs);
    return answer;
  };
  const kinds = [
    (client: Client) => timed(client.put('key', 'value')),
    (client: Client) => timed(client.get('key')),
    async (client: Client) => timed((await timed(client.lock(`lock-${calls.length}`))).release()),
  ];
  for (let turn = 0; turn * 100 < forMs; turn++) {
    for (const client of clients) calls.push(kinds[turn % kinds.length]!(client));
    await cluster.advance(100);
  }
  await cluster.run(Promise.all(calls));
  return longestMs;
}

describe.each([
  { via: 'members', nodes: 3, scale: 0.5 },
  { via: 'members', nodes: 3, scale: 1.5 },
  { via: 'members', nodes: 5, scale: 1 },
  { via: 'agents', nodes: 3, scale: 1.5 },
  { via: 'agents', nodes: 5, scale: 1 },
] as const)('the longest call at $via, with $nodes members and scale $scale', ({ via, nodes, scale }) => {
  const SEEDS = Number(process.env['KVORUM_HOST_SEEDS'] ?? 1);
  test.each([
    { fault: 'leader vanishes', limitMs: 2000 },
    { fault: 'follower vanishes', limitMs: 750 },
    { fault: 'follower is cut off', limitMs: 750 },
  ])(
    'is at most $limitMs ms if a $fault',
    async ({ fault, limitMs }) => {
      for (let round = 1; round <= SEEDS; round++) {
        const seed = (TEST_SEED - 1) * 1000 + round;
        const { cluster } = await hostCluster({ nodes, seed, delayMs: () => scale });
        const members = [...cluster.nodes];
        const clients = await clientsOf(cluster, via);
        await longestCall(cluster, clients, 300);
        // The fault comes at another point between two heartbeats.
        await cluster.advance((37 * seed) % 1000);
        const lost = members.find((node) => (node === cluster.leader) === fault.startsWith('leader'))!;
        const vanishes = fault.endsWith('vanishes');
        const others = (vanishes ? cluster.nodes : members).filter((node) => node !== lost).map(({ name }) => name);
        cluster.partition([lost.name], others);
        if (vanishes) lost.clientDelayMs = () => Infinity;
        expect(await longestCall(cluster, clients, 4000), `seed ${seed}`).toBeLessThanOrEqual(limitMs);
        // The clients stay with the faster node.
        expect(await longestCall(cluster, clients, 600), `seed ${seed}`).toBeLessThan(50);
        cluster.close();
      }
    },
    SEEDS * 10_000,
  );
});

/** Lets each client hold a lock and a part of 256 shards. Returns the losses since then. */
async function holdings(cluster: SimCluster, clients: readonly Client[]) {
  const losses = { shards: 0, locks: 0 };
  for (const [at, client] of clients.entries()) {
    const lock = await cluster.run(client.lock(`lock-${at}`, { ttl: '5s' }));
    lock.signal.addEventListener('abort', () => losses.locks++);
    await cluster.run(client.shards('orders').join({ shards: 256, onAcquire: () => () => void losses.shards++ }));
  }
  await cluster.advance('8s');
  losses.shards = 0;
  return losses;
}

describe.each(['members', 'agents'] as const)('clients of %s keep their shards and locks', (via) => {
  test.each(SICKNESS_KINDS)('with a sick leader: %s', async (kind) => {
    const { cluster, infect } = await hostCluster();
    const losses = await holdings(cluster, await clientsOf(cluster, via));
    infect(cluster.leader!, kind, 1.5);
    await cluster.advance('15s');
    expect(losses).toEqual({ shards: 0, locks: 0 });
  });

  test.each([400, 900])('if all disks take %i ms', async (slowMs) => {
    let writeMs = 2;
    const { cluster, write } = await hostCluster({ writeMs: () => writeMs });
    const losses = await holdings(cluster, await clientsOf(cluster, via));
    writeMs = slowMs;
    await write(() => cluster.nodes[0]!, 20_000, 500);
    expect(losses).toEqual({ shards: 0, locks: 0 });
  });
});
