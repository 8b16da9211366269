import { expect, test } from 'vitest';
import { save } from '../../../support/simulated-backup.ts';
import { TEST_SEED } from '../../../support/seed.ts';
import type { FleetWorld } from '../../../sim/life/fleet-world.ts';
import { emptyFleet, fleetOf, orderAt } from './fleet.ts';

async function found(world: FleetWorld, backup?: Buffer): Promise<readonly string[]> {
  return await world.cluster.run(world.found(await world.founder(backup)));
}

test('instances form no cluster, name the command, and need a majority for it', async () => {
  const world = emptyFleet({ voters: 5 });
  world.start(2);
  await expect(found(world)).rejects.toThrow('2 instances could vote, but a majority of 5 voters');
  expect(world.instances.map(({ node }) => node.clusterId)).toEqual(['', '']);
  expect(world.lines).toContainEqual(expect.stringContaining('kvorum found [BACKUP] --join orders.internal:1'));
  world.start(1);
  expect(await found(world)).toHaveLength(3);
});

test('a second command founds nothing, even if most instances wait and the rest has no leader', async () => {
  const world = await fleetOf(3);
  const backup = await save(world.cluster, world.leader!.name);
  await expect(found(world)).rejects.toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });
  for (const instance of world.instances.slice(1)) world.kill(instance);
  world.start(3);
  await expect(found(world, backup)).rejects.toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });

  world.kill(world.instances[0]!);
  await found(world, backup);
  await world.settle();
  expect([world.members.length, await orderAt(world, world.leader!)]).toEqual([3, 'paid']);
});

test.each(Array.from({ length: 12 }, (_, at) => TEST_SEED + at))(
  'of several commands at once, at most one founds a cluster: seed %i',
  async (seed) => {
    const world = emptyFleet({}, seed);
    const { cluster, random } = world;
    const instances = world.start(random.between(3, 6));
    const founders = [await world.founder(), await world.founder(), await world.founder()];
    const isCut = seed % 2 === 0;
    // Each founder reaches other instances, and no instance can warn another.
    if (isCut) cluster.partition(...instances.map(({ name }) => [name]));
    for (const { address } of isCut ? founders : [])
      for (const instance of instances) if (random.chance(0.3)) cluster.network.cut(address, instance.address);
    const runs: Promise<boolean>[] = [];
    for (const founder of founders) {
      runs.push(Promise.allSettled([world.found(founder)]).then(([{ status }]) => status === 'fulfilled'));
      await cluster.advance(random.pick([0, 0, 0.5, 100]));
    }
    await cluster.advance(isCut ? '8s' : 0);
    cluster.heal();
    expect((await cluster.run(Promise.all(runs))).filter(Boolean)).toHaveLength(1);
    await world.settle();
    expect(new Set(instances.map(({ node }) => node.clusterId)).size).toBe(1);
  },
);
