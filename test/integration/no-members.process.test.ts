/** `.ci/release dht`: services find each other through the DHT while all members are killed. */
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { startBoundChild } from '../support/processes/bound-child.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';

test(
  'a picker that opens without members reaches the running instances, and later follows the registry',
  { timeout: 180_000 },
  async () => {
    const cluster = await Cluster.start();
    const join = cluster.nodes.map(({ peerAddress }) => peerAddress);
    const [, killTwo] = ['one', 'two'].map((name) => {
      const child = startBoundChild(path.join(import.meta.dirname, 'agent-instance.ts'), [
        name,
        cluster.secretFile,
        ...join,
      ]);
      const exited = once(child, 'exit');
      const kill = async (): Promise<void> => {
        child.kill('SIGKILL');
        await exited;
      };
      onTestFinished(kill);
      return kill;
    });
    const secret = await readFile(cluster.secretFile, 'utf8');
    const agent = await startNode({ role: 'agent', listen: '127.0.0.1:0', isolate: true, join, secret });
    onTestFinished(() => agent.close());
    await until(async () => (await agent.dht.providers('service/payments')).records.length === 2, {
      what: 'both instances are published',
    });

    await Promise.all(cluster.nodes.map((node) => node.kill('SIGKILL')));
    const client = agent.client({ timeout: '60s' });
    const picker = await client.services.pick('payments').ready();
    const answers = async (): Promise<string> => {
      const requests = Array.from({ length: 10 }, () =>
        picker.use(async ({ address }) => await (await fetch(`http://${address}`)).text()),
      );
      return [...new Set(await Promise.all(requests))].toSorted().join();
    };
    await until(async () => (await answers()) === 'one,two', { what: 'both instances answer' });
    expect(picker.revision).toBe(0);

    await killTwo!();
    await until(() => picker.instances.length === 1, { what: 'the picker drops the killed instance' });
    expect(await answers()).toBe('one');

    await cluster.startAll();
    const { lease } = await client.services.register('payments', { instance: 'three', address: '127.0.0.1:1' });
    // Only the registry has leases.
    await until(() => picker.instances.some((instance) => instance.lease === lease), {
      what: 'the picker follows the registry',
    });
    expect(picker.revision).toBeGreaterThan(0);
  },
);
