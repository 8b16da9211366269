/** Simulated fleets for the tests of this folder. */
import { onTestFinished } from 'vitest';
import type { NodeOptions } from '../../../../src/api/kvorum-node.ts';
import type { SimNode } from '../../../../src/testing/sim-node.ts';
import { FleetWorld } from '../../../sim/life/fleet-world.ts';

/** Returns a world without instances, which ends with the test. */
export function emptyFleet(options: NodeOptions = {}, seed = 1): FleetWorld {
  const world = new FleetWorld(seed, { voters: 3, ...options });
  onTestFinished(() => world.cluster.close());
  return world;
}

/** Founds a fleet whose key `order` has the value `paid`. */
export async function fleetOf(size: number, options: NodeOptions = {}): Promise<FleetWorld> {
  const world = await emptyFleet(options).begin(size);
  await world.cluster.run(world.leader!.call((node) => node.put('order', 'paid')));
  return world;
}

export async function orderAt({ cluster }: FleetWorld, instance: SimNode): Promise<string | null> {
  const { entry } = await cluster.run(instance.call((node) => node.get('order')));
  return entry === null ? null : Buffer.from(entry.value).toString();
}

export function followers(world: FleetWorld): SimNode[] {
  return world.voters.filter((voter) => voter !== world.leader);
}
