/**
 * Kills all nodes of the built program at once with SIGKILL under load, repeatedly: every
 * acknowledged write must survive. `test:all` runs a few rounds, and `.ci/nightly durability`
 * fifty (`KVORUM_TEST_ROUNDS`). The seed is printed, and can be set with `KVORUM_TEST_SEED`.
 *
 * `.ci/release million` acknowledges a million writes (`KVORUM_TEST_WRITES`) in ten rounds. In
 * each, single nodes are killed as well, until all three are.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { Cluster } from '../support/processes/node-cluster.ts';
import { Load } from './load.ts';
import { seededRandom } from '../support/random.ts';
import { report } from '../support/processes/report.ts';
import { until } from '../../src/lab/until.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

const ROUNDS = Number(process.env['KVORUM_TEST_ROUNDS'] ?? (IS_THOROUGH ? 5 : 2));
/** Acknowledged writes of all rounds; 0: a few hundred in each round. */
const WRITES = Number(process.env['KVORUM_TEST_WRITES'] ?? 0);
const WRITERS = WRITES === 0 ? 16 : 64;
/** Size of the values in every other short round. They go into value files. */
const LARGE_VALUE_BYTES = 10_000;

/** Kills one node at a time, and starts it again, until `isOver` returns true. */
async function killInTurn(cluster: Cluster, random: () => number, isOver: () => boolean): Promise<number> {
  let kills = 0;
  for (;;) {
    const end = performance.now() + 1000 + random() * 4000;
    while (performance.now() < end) {
      if (isOver()) return kills;
      await sleep(20);
    }
    const node = cluster.nodes[Math.trunc(random() * cluster.nodes.length)] ?? cluster.node('n1');
    await node.kill('SIGKILL');
    kills++;
    node.start();
    await node.ready();
  }
}

test(
  `${ROUNDS} rounds of killing all three nodes at once lose no acknowledged write`,
  { timeout: 60_000 + ROUNDS * 30_000 + WRITES * 3 },
  async () => {
    const seed = TEST_SEED;
    const random = seededRandom(seed);
    const entry = await builtCommand();
    const cluster = await Cluster.prepare();
    for (const node of cluster.nodes) node.entry = entry;
    await cluster.startAll();
    const everything = new Map<string, string>();
    let kills = 0;
    for (let round = 0; round < ROUNDS; round++) {
      const load = new Load({
        target: (writer) => (cluster.nodes[writer % cluster.nodes.length] ?? cluster.node('n1')).api,
        writers: WRITERS,
        prefix: `round/${round}/`,
        valueBytes: WRITES === 0 && round % 2 === 1 ? LARGE_VALUE_BYTES : 32,
      });
      const enough = WRITES === 0 ? 100 + Math.trunc(random() * 900) : Math.ceil(WRITES / ROUNDS);
      const isEnough = (): boolean => load.acknowledged.size >= enough;
      if (WRITES > 0) kills += await killInTurn(cluster, random, isEnough);
      await until(isEnough, {
        pollMs: 1,
        what: `${enough} acknowledged writes in round ${round} of seed ${seed}`,
        explain: () => JSON.stringify([...load.statuses]),
      });
      await cluster.killAll();
      kills += cluster.nodes.length;
      await load.stop();

      await cluster.startAll();
      const found = new Map<string, string>();
      const reader = cluster.nodes[Math.trunc(random() * cluster.nodes.length)] ?? cluster.node('n1');
      for await (const { key, value } of reader.api.list(`round/${round}/`)) found.set(key, value ?? '');
      const lost = [...load.acknowledged].filter(([key, value]) => found.get(key) !== value).map(([key]) => key);
      expect(lost, `round ${round}, seed ${seed}: ${load.acknowledged.size} acknowledged`).toEqual([]);
      for (const [key, value] of load.acknowledged) everything.set(key, value);
    }
    // No write of an earlier round was lost later, on any node.
    const counts: number[] = [];
    for (const node of cluster.nodes) {
      const left = new Map(everything);
      let count = 0;
      for await (const { key, value } of node.api.list('round/')) {
        count++;
        if (left.get(key) === value) left.delete(key);
      }
      counts.push(count);
      expect([...left.keys()], `${node.name}, seed ${seed}`).toEqual([]);
    }
    expect(new Set(counts).size).toBe(1);
    const what = `${everything.size} acknowledged writes, ${kills} kills, none lost`;
    report(`durability: seed ${seed}, ${ROUNDS} rounds, ${what}`);
  },
);
