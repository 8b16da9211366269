/**
 * Measures on simulated time what agents cost, and how often running nodes are taken for dead.
 * `traffic` and `churn` fail if a cost grows. Each part takes minutes.
 *
 *     node --expose-gc test/node/gossip/fleet-costs.ts traffic|churn|deaths
 */
import assert from 'node:assert/strict';
import { serialize } from 'node:v8';
import type { Store } from '../../../src/storage/types.ts';
import { aliveAt, falseDeaths, Fleet, idleBytes, metricOf } from './fleets.ts';

const PARTS: Readonly<Record<string, () => Promise<void>>> = {
  async traffic() {
    const [few, many] = [await idleBytes(20, 60_000), await idleBytes(200, 60_000)];
    console.log(`bytes a second to an idle agent: ${few} among 20, ${many} among 200`);
    assert(many < 1.25 * few, 'the traffic to an agent grows with the number of agents');
  },

  /** 5,000 agents come and go at one member, two at a time. Every fourth is killed. */
  async churn() {
    let store: Store | undefined;
    const fleet = await Fleet.start({
      nodes: 1,
      platform: (_, platform) => ({
        ...platform,
        openStore: async (given) => (store = await platform.openStore(given)),
      }),
    });
    const member = fleet.node('n1');
    const rows = [];
    for (let agents = 2; agents <= 5000; agents += 2) {
      const pair = await fleet.addAgents(2);
      await fleet.advance('1s');
      if (agents % 4 === 0) pair[0]!.crash();
      await fleet.run(Promise.all(pair.map((agent) => agent.close())));
      fleet.nodes.length = 1;
      fleet.deaths.length = 0;
      await fleet.advance('2s');
      if (agents % 500 !== 0) continue;
      assert.deepEqual(aliveAt(member), ['n1']);
      globalThis.gc!();
      rows.push({
        agents,
        heapKiB: Math.round(process.memoryUsage().heapUsed / 1024),
        table: await metricOf(member, 'kvorum_gossip_members'),
        storedBytes: serialize(store!.node.get('gossip/members')).length,
        clusterMicroseconds: microsecondsOf(() => member.node.cluster()),
      });
    }
    fleet.close();
    console.table(rows);
    for (const cost of ['heapKiB', 'table', 'storedBytes'] as const) {
      assert(rows.at(-1)![cost] < 1.1 * rows.at(-5)![cost], `${cost} has not levelled off`);
    }
  },

  async deaths() {
    for (const trouble of ['slow', 'cut'] as const) {
      let count = 0;
      for (let seed = 1; seed <= 45; seed++) count += (await falseDeaths(trouble, seed)).length;
      console.log(`${trouble}: a running node was taken for dead ${count} times in 45 seeds`);
    }
  },
};

function microsecondsOf(task: () => void): number {
  const rounds = Array.from({ length: 30 }, () => {
    const began = performance.now();
    for (let i = 0; i < 100; i++) task();
    return (performance.now() - began) * 10;
  });
  return Math.round(Math.min(...rounds));
}

const part = PARTS[process.argv[2] ?? ''];
assert(part !== undefined, `name a part: ${Object.keys(PARTS).join(', ')}`);
await part();
