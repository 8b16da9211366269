/** Tests instances of a service on a simulated cluster whose nodes fail. */
import { afterEach, expect, test } from 'vitest';

import type { Client, Shard, ShardInstance } from '../../../src/client/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';

let cluster: SimCluster | null = null;

afterEach(() => {
  cluster?.close();
  cluster = null;
});

interface Service {
  readonly client: Client;
  readonly instance: ShardInstance;
  readonly held: Shard[];
}

async function serve(sim: SimCluster, name: string): Promise<Service> {
  const client = sim.client();
  const held: Shard[] = [];
  const joining = client.shards('orders').join({
    instance: name,
    address: name,
    shards: 64,
    drainTimeout: '2s',
    onAcquire: (shard) => void held.push(shard),
  });
  return { client, held, instance: await sim.run(joining) };
}

const isOwned = (shard: Shard): boolean => {
  try {
    shard.guard();
    return true;
  } catch {
    return false;
  }
};

test('shards have one owner at a time, and are evenly distributed, with failures of any node', async () => {
  const sim = await simCluster({ nodes: 3, seed: 7 });
  cluster = sim;
  const services = [await serve(sim, 'a'), await serve(sim, 'b'), await serve(sim, 'c')];
  const sizes = (): number[] => services.map(({ instance }) => instance.owned.length).toSorted((a, b) => a - b);
  const isEven = (): boolean => sizes().join() === '21,21,22';
  const ownersOf = (number: number): number =>
    services.flatMap(({ held }) => held.filter((shard) => shard.number === number && isOwned(shard))).length;
  const checkOwners = (): void => {
    for (let shard = 0; shard < 64; shard++) expect(ownersOf(shard)).toBeLessThanOrEqual(1);
  };
  await sim.until(isEven, 'each instance has its part', 20_000);
  checkOwners();

  const grants = (): number => services.reduce((sum, { held }) => sum + held.length, 0);
  const granted = grants();
  const leader = sim.leader!;
  leader.crash();
  for (let i = 0; i < 20; i++) {
    await sim.advance(100);
    checkOwners();
  }
  // The leases have survived, so no shard has moved.
  expect(grants()).toBe(granted);
  await sim.start();

  // One instance stops in an orderly way.
  const [first, second] = services as [Service, Service, Service];
  await sim.run(first.instance.close());
  await sim.until(() => sizes().join() === '0,32,32', 'the others have its shards', 20_000);
  checkOwners();

  // The whole cluster is down for longer than the leases last.
  for (const node of sim.nodes) node.crash();
  await sim.advance(6000);
  expect(services.flatMap(({ held }) => held.filter(isOwned))).toEqual([]);
  await sim.start();
  await sim.until(() => sizes().join() === '0,32,32', 'the instances have joined again', 60_000);
  checkOwners();

  const routed = second.client.shards('orders').route('42', ({ address }) => address);
  expect(['b', 'c']).toContain(await sim.run(routed));
  for (const { client } of services) await sim.run(client.close(), 30_000);
});
