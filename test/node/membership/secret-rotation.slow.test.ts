/** The secret of a running cluster is changed, on virtual time. */
import { afterEach, expect, test } from 'vitest';
import type { NodeOptions } from '../../../src/api/kvorum-node.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

const OLD = 'the old secret of the cluster';
const NEW = 'the new secret of the cluster';

let cluster: SimCluster;
afterEach(() => cluster.close());

test('no write fails while the secret of a running cluster is changed', async () => {
  // As `kvorum start` does: one text, with a secret per line.
  const files = new Map(['n1', 'n2', 'n3'].map((name) => [name, OLD]));
  cluster = await simCluster({ seed: 7 });
  const withFile = (node: SimNode): void => {
    const secret = (): string => files.get(node.name)!;
    node.options = { ...node.options, secret } satisfies NodeOptions;
  };
  for (const node of cluster.nodes) {
    await cluster.run(node.close());
    withFile(node);
  }
  await cluster.start();

  const members = cluster.nodes[0]!.node.members;
  for (const role of ['voter', 'agent'] as const) {
    const { token } = await cluster.run(members.createToken({ role, ttlMs: 600_000 }));
    const node = cluster.add(role === 'voter' ? 'n4' : 'a1', { joinToken: token, role });
    // An agent without a directory would need a new token at its next start.
    node.options = { ...node.options, dataDir: node.name };
    void node.start();
    await cluster.until(() => node.state === 'running', `${node.name} has joined`);
  }

  const client = cluster.client();
  let writing = true;
  let writes = 0;
  const writer = (async (): Promise<void> => {
    while (writing) {
      await client.put('counter', String(++writes));
      await new Promise<void>((resolve) => void cluster.time.schedule(50, resolve));
    }
  })();
  const restart = async (name: string): Promise<void> => {
    const node = cluster.node(name);
    await cluster.run(node.close());
    void node.start();
    await cluster.until(() => node.state === 'running' && node.node.readiness().ready, `${name} is back`);
  };
  // Each step on one node after the other, with time for writes in between.
  for (const step of [`# kvorum secrets\n${OLD}\n${NEW}\n`, `# kvorum secrets\n${NEW}\n${OLD}\n`, `${NEW}\n`]) {
    for (const name of files.keys()) {
      files.set(name, step);
      // Every connection is made again, at a time when the nodes have different files.
      await restart(name);
    }
    await cluster.advance(6000);
  }
  // Both have joined with a token. They can connect again only if they have received the new
  // secret.
  await restart('n4');
  await restart('a1');
  const before = writes;
  expect((await cluster.run(cluster.node('a1').node.put('by/agent', '1'))).created).toBe(true);
  await cluster.advance(1000);
  writing = false;
  await cluster.run(writer);
  await cluster.run(client.close());
  expect(writes).toBeGreaterThan(before);
  expect(before).toBeGreaterThan(100);
});
