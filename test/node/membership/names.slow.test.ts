/** Nodes whose `join` is one DNS name for all nodes. Whole nodes, on virtual time. */
import { afterEach, expect, test } from 'vitest';
import { separateAddresses } from '../../../src/base/name-addresses.ts';
import { SimCluster, type SimNode } from '../../../src/testing/index.ts';

const NAME = 'all:1';

let cluster: SimCluster;
/** Addresses of the name; null while the name server is away. */
let addresses: readonly string[] | null;
let lookups: number;

afterEach(() => cluster.close());

function createCluster(seed: number, lookupMs = 20): void {
  addresses = null;
  lookups = 0;
  cluster = new SimCluster({
    seed,
    platform: (_, platform) => ({
      ...platform,
      createTransport: async (options) =>
        Object.assign(await platform.createTransport(options), {
          lookUp: (address: string, done: (found: readonly string[] | null) => void): void => {
            if (address !== NAME) return done([address]);
            lookups++;
            platform.env.after(lookupMs, () => done(addresses));
          },
        }),
    }),
  });
}

function add(name: string, options: SimNode['options'] = {}): SimNode {
  const node = cluster.add(name);
  node.options = { ...node.options, join: [NAME], ...options };
  return node;
}

test.each(['voter', 'agent'] as const)(
  'a node in the role %s joins by a name that has its own address and a dead one',
  async (role) => {
    createCluster(1);
    await cluster.start();
    addresses = ['a4:1', 'gone:1', 'n2:1'];
    const node = add('a4', { role });
    await cluster.run(node.start());
    expect(node.node.clusterId).toBe(cluster.node('n1').node.clusterId);

    await cluster.advance(20_000);
    const before = lookups;
    await cluster.advance(24_000);
    // A member goes on dialling the addresses of the name, which it resolves every 8 s.
    expect(lookups - before).toBe(role === 'voter' ? 3 : 0);
  },
);

test('a node waits while the name has no member, and joins when it gets one', async () => {
  createCluster(2);
  await cluster.start();
  const node = add('n4');
  void node.start();
  await cluster.advance(3000);
  addresses = ['n4:1', 'gone:1'];
  await cluster.advance(10_000);
  expect(node.state).toBe('starting');
  addresses = ['n4:1', 'n3:1'];
  await cluster.until(() => node.state === 'running', 'n4');
});

test('a wrong secret is final, although the name also has the address of the node itself', async () => {
  createCluster(3);
  await cluster.start();
  addresses = ['n4:1', 'n1:1', 'n2:1'];
  const node = add('n4', { secret: 'another-secret-0123456789abcdefgh' });
  await cluster.run(node.start());
  expect(node.failure).toMatchObject({ code: 'ERR_WRONG_SECRET' });
});

test('first members form a cluster if the name has only their own addresses', async () => {
  createCluster(4);
  addresses = ['n1:1', 'n2:1', 'n3:1'];
  for (const node of cluster.nodes) node.options = { ...node.options, join: [NAME] };
  const started = cluster.time.now;
  await cluster.start();
  expect(cluster.time.now - started).toBeLessThan(10_000);
});

test('a first member joins the cluster behind a slow name, and forms no other', async () => {
  createCluster(5, 4000);
  await cluster.start();
  addresses = ['n4:1', 'n1:1'];
  const node = add('n4', { initialCluster: { n4: 'n4:1' } });
  await cluster.run(node.start());
  expect(node.node.clusterId).toBe(cluster.node('n1').node.clusterId);
});

test('members that have all moved find each other by the name', async () => {
  createCluster(6);
  await cluster.start();
  for (const node of cluster.nodes) await cluster.run(node.close());
  addresses = ['n1:2', 'n2:2', 'n3:2'];
  for (const node of cluster.nodes) {
    const listen = `${node.name}:2`;
    node.options = { ...node.options, listen, initialCluster: { [node.name]: listen }, join: [NAME] };
  }
  await cluster.start();
  await cluster.run(cluster.node('n1').call((node) => node.put('a', 'x')));
  expect(cluster.leader).not.toBeNull();
});

test('a name stands for several machines if it has two addresses of one family', () => {
  const of = (...all: string[]): string[] =>
    separateAddresses(all.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }))).map(
      ({ address }) => address,
    );
  expect(of('127.0.0.1', '::1', '127.0.0.1', 'fe80::1%eth0')).toEqual([]);
  expect(of('127.0.0.1', '::1', '127.0.0.2')).toEqual(['127.0.0.1', '::1', '127.0.0.2']);
  expect(of(...Array.from({ length: 200 }, (_, at) => `127.0.0.${at}`))).toHaveLength(32);
});
