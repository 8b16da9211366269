/** Two short rounds of the soak run, of which one must fail. `test/etcd/soak.ts` runs longer. */
import { expect, test } from 'vitest';

import { runSoak } from '../etcd/soak/soak-run.ts';
import { Cluster } from '../support/processes/node-cluster.ts';

test(
  'gRPC clients pass the checkers while the leader is killed, and a missed event is found',
  { timeout: 400_000 },
  async () => {
    const cluster = await Cluster.start();
    const options = { durationMs: 1, roundMs: 2000, rate: 100, watches: 300, seed: 1, defect: null };
    const lines: string[] = [];
    await runSoak(cluster, options, (line) => lines.push(line));
    expect(lines.at(-1)).toMatch(/^PASSED: 1 kills of the leader, [1-9]\d* answered operations, [1-9]\d* events/u);
    const falsified = runSoak(cluster, { ...options, defect: 'missed-event' }, () => undefined);
    await expect(falsified).rejects.toThrow(/model watch: bad: .* misses /u);
  },
);
