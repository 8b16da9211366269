/** Members that return at other addresses. Whole nodes, on virtual time. */
import { afterEach, expect, test } from 'vitest';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

/**
 * Stops these nodes, and starts them again at the addresses in `to`. `initialCluster`: the
 * configured addresses of the others.
 */
async function move(to: Readonly<Record<string, string>>, initialCluster?: Readonly<Record<string, string>>) {
  const moved = cluster.nodes.filter(({ name }) => name in to);
  for (const node of moved) await cluster.run(node.close());
  for (const node of moved) {
    const { initialCluster: before, ...options } = node.options;
    node.options = {
      ...options,
      listen: to[node.name]!,
      initialCluster: initialCluster ?? { [node.name]: to[node.name]! },
    };
    expect(before).toBeDefined();
  }
  await cluster.start();
}

/** Addresses of the members in the configuration that `name` has applied. */
function addresses(name: string): Record<string, string | undefined> {
  const { members } = cluster.node(name).node.cluster();
  return Object.fromEntries(members.map((member) => [member.name, member.addresses[0]]));
}

async function writes(key: string): Promise<void> {
  const client = cluster.client();
  await cluster.run(client.put(key, 'x'));
  expect((await cluster.run(client.get(key)))?.value).toBe('x');
  await cluster.run(client.close());
}

test('members that have all moved find each other by the new initial cluster, and next time without it', async () => {
  cluster = await simCluster({ seed: 1 });
  const next = { n1: 'n1:2', n2: 'n2:2', n3: 'n3:2' };
  await move(next, next);
  await writes('a');
  expect(addresses('n1')).toEqual(next);
  // The leader writes one new address every ten seconds.
  await cluster.advance(40_000);
  await move(next);
  await writes('b');
});

test('two of three members move, and know nothing of each other but by the third', async () => {
  cluster = await simCluster({ seed: 2 });
  await move({ n2: 'n2:2', n3: 'n3:2' });
  await writes('a');
  await cluster.advance(40_000);
  await cluster.run(cluster.node('n1').close());
  // The two nodes reach each other without the third one.
  await writes('b');
  expect(addresses('n2')).toMatchObject({ n2: 'n2:2', n3: 'n3:2' });
});

test('two members swap their addresses', async () => {
  cluster = await simCluster({ seed: 3 });
  await move({ n1: 'n2:1', n2: 'n1:1' });
  await writes('a');
  await cluster.advance(60_000);
  expect(addresses('n3')).toEqual({ n1: 'n2:1', n2: 'n1:1', n3: 'n3:1' });
  await cluster.run(cluster.node('n3').close());
  await writes('b');
});

test('an agent finds members that have all moved at its configured addresses', async () => {
  cluster = await simCluster({ seed: 4 });
  const agent = cluster.add('a1', { role: 'agent' });
  agent.options = { ...agent.options, dataDir: 'kept' };
  void agent.start();
  await cluster.until(() => agent.state === 'running' && agent.node.readiness().ready, 'the agent has joined');
  await cluster.run(agent.close());
  const next = { n1: 'n1:2', n2: 'n2:2', n3: 'n3:2' };
  cluster.nodes.pop();
  await move(next, next);
  cluster.nodes.push(agent);
  agent.options = { ...agent.options, join: ['n2:2'] };
  void agent.start();
  await cluster.until(
    () => agent.state === 'running' && agent.node.readiness().ready,
    'a member serves the agent',
    5000,
  );
});
