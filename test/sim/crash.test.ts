/**
 * Trap 6: a disk drops all writes that were not synced, at every step of every scenario. Each
 * script runs again for each of its commands and each node, with a crash and a restart of that node
 * after that command. The script's later output differs and is not compared. Every invariant must
 * hold at every step, and in the end the cluster must converge without losing an acknowledged
 * entry.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import type { NodeId } from '../../src/raft/types.ts';
import { IS_THOROUGH } from '../support/seed.ts';
import { CoreCluster } from '../support/raft/core-cluster.ts';
import { parseScenario, Scenario } from '../raft/scenario.ts';

const directory = new URL('../raft/testdata/', import.meta.url);

/** Starts nodes that are down, loses no more packets, and ticks until all logs are equal. */
function heal(cluster: CoreCluster, scenario: Scenario): void {
  // Different election time-outs, as in a real cluster.
  [...cluster.hosts.keys()].forEach((id, i) => scenario.run(`random ${id} ${(i * 0.37) % 1}`));
  for (const host of cluster.hosts.values()) if (!host.up) cluster.act(host.id, () => host.start());
  cluster.settle();
  const whole = (): boolean => {
    const leader = cluster.leader();
    if (leader === undefined || leader.status.commit !== leader.status.lastIndex) return false;
    const reached = [...leader.status.configuration.voters, ...leader.status.configuration.learners];
    return reached.every((id) => cluster.node(id).applied.index === leader.applied.index);
  };
  for (let ticks = 0; !whole(); ticks++) {
    if (ticks > 400) throw new Error('the cluster is not whole after 400 ticks without faults');
    cluster.tick();
  }
}

function runWithCrash(commands: readonly string[], at: number, victim: NodeId, survivors: number): void {
  const cluster = new CoreCluster();
  const scenario = new Scenario(cluster);
  commands.forEach((command, i) => {
    scenario.run(command);
    if (i === at && cluster.node(victim).up) {
      cluster.node(victim).crash(survivors);
      cluster.act(victim, (host) => host.start());
    }
  });
  heal(cluster, scenario);
}

describe('a crash at every step', () => {
  for (const file of readdirSync(directory).toSorted()) {
    if (!file.endsWith('.txt')) continue;
    test(file, () => {
      const commands = parseScenario(readFileSync(new URL(file, directory), 'utf8')).map(({ command }) => command);
      const probe = new CoreCluster();
      const scenario = new Scenario(probe);
      // Running nodes at each step.
      const up = commands.map((command) => {
        scenario.run(command);
        return [...probe.hosts.values()].filter((host) => host.up).map((host) => host.id);
      });
      let runs = 0;
      up.forEach((ids, at) => {
        for (const victim of ids) {
          for (const survivors of IS_THOROUGH ? [0, 1] : [at % 2]) {
            try {
              runWithCrash(commands, at, victim, survivors);
              runs += 1;
            } catch (error) {
              const step = `${file}: node ${victim} crashes after step ${at + 1} (${commands[at]}), ${survivors} survive`;
              throw new Error(`${step}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
            }
          }
        }
      });
      expect(runs).toBeGreaterThan(0);
    });
  }
});
