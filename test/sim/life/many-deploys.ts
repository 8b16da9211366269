/**
 * Deploys a simulated fleet 200 times, and fails if the member list, the state or the heap grows.
 * One learner runs through all of it, and so meets every instance.
 *
 *     node --expose-gc test/sim/life/many-deploys.ts [DEPLOYS]
 */
import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { getHeapCodeStatistics } from 'node:v8';
import { save } from '../../support/simulated-backup.ts';
import { FleetWorld } from './fleet-world.ts';

const SIZE = 3;
const MAX_GROWTH_MIB = 2;

const deploys = Number(process.argv[2] ?? 200);
const world = await new FleetWorld(1, { voters: 3, limits: { logKeepBytes: 65_536 } }).begin(SIZE);
const { cluster } = world;
const [witness] = world.start(1, { role: 'learner' });

/** Leaves out compiled code, which V8 makes and drops by the megabyte. */
async function dataHeapMiB(): Promise<number> {
  for (let round = 0; round < 3; round++) {
    await setImmediate();
    globalThis.gc!();
  }
  const code = getHeapCodeStatistics();
  return (process.memoryUsage().heapUsed - code.code_and_metadata_size - code.bytecode_and_metadata_size) / 2 ** 20;
}

async function deployAndMeasure(count: number): Promise<{ members: number; stateBytes: number; heapMiB: number }> {
  for (let deployed = 0; deployed < count; deployed++) {
    const old = world.instances.filter((instance) => instance !== witness);
    await world.ready(world.start(SIZE));
    await cluster.run(Promise.all(old.map((instance) => world.close(instance))));
    cluster.nodes.splice(0, Infinity, ...world.instances);
    world.lines.length = 0;
    await cluster.jumpClocks('1h');
  }
  // Gossip remembers a node for ten minutes that have really passed.
  await cluster.advance('11m');
  const { length: stateBytes } = await save(cluster, witness!.name);
  const sizes = { members: world.members.length, stateBytes, heapMiB: await dataHeapMiB() };
  console.log(
    `${count} more deploys: ${sizes.members} members, ${stateBytes} bytes of state, ${sizes.heapMiB.toFixed(1)} MiB of heap`,
  );
  return sizes;
}

const half = await deployAndMeasure(deploys / 2);
const end = await deployAndMeasure(deploys / 2);
assert.equal(end.members, SIZE + 1);
assert(end.stateBytes <= 1.1 * half.stateBytes, 'the state has grown');
assert(end.heapMiB <= half.heapMiB + MAX_GROWTH_MIB, 'the heap has grown');
cluster.close();
