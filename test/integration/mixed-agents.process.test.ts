/**
 * `.ci/release dht`: gossip and the DHT in a rolling upgrade and back, with an agent of each
 * version. upgrade-and-back.process.test.ts makes the same checks with members only.
 */
import { expect, onTestFinished, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { MixedHints } from './mixed-hints.ts';

test(
  'agents and members of two versions gossip and share a DHT',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 400_000 },
  async () => {
    const released = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => released.remove());
    const older = await builtCommand(released.root);
    const newer = await builtCommand();
    const cluster = await Cluster.prepare();
    for (const node of cluster.nodes) node.entry = older;
    await cluster.startAll();
    const hints = new MixedHints(cluster);
    await hints.addAgent('older', older);
    await hints.addAgent('newer', newer);
    await hints.check(cluster.node('n1'));
    for (const entry of [newer, older]) {
      for (const node of cluster.nodes) {
        const metrics = await (await fetch(`${node.url}/metrics`)).text();
        expect(metrics).toContain('kvorum_dht_refused_total{reason="malformed"} 0\n');
        await node.kill('SIGTERM');
        node.entry = entry;
        node.start();
        await node.ready();
        await hints.check(node);
      }
    }
  },
);
