/**
 * Events that a fleet must survive, as docs/coordinate/equal-instances.md promises. Each begins in
 * a calm fleet.
 */
import assert from 'node:assert/strict';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { deployBadRelease } from './bad-releases.ts';
import { zoneOf, ZONES, type FleetWorld } from './fleet-world.ts';
import { isReady } from './life-world.ts';

export interface FleetEvent {
  /** No process is killed or cut off, so no running instance may lose its lock. */
  readonly isOrderly?: true;
  /** It also works with one or two instances. */
  readonly isForAnySize?: true;
  isPossible?(world: FleetWorld): boolean;
  play(world: FleetWorld): Promise<void>;
}

/** Replaces all instances as a Deployment of Kubernetes does, which waits for no stopping pod. */
export async function deploy(
  world: FleetWorld,
  surge: number,
  unavailable: number,
  how: 'close' | 'kill' = 'close',
): Promise<void> {
  const old = world.some(world.instances);
  const [size, fresh] = [old.length, [] as SimNode[]];
  const step = (): boolean => {
    while (old.length > 0 && old.length + fresh.filter(isReady).length > size - unavailable)
      void world[how](old.pop()!);
    while (fresh.length < size && old.length + fresh.length < size + surge) {
      const instance = world.add();
      fresh.push(instance);
      world.cluster.time.schedule(world.random.pick([0, 300, 2000]), () => void instance.start());
    }
    return old.length === 0 && fresh.length === size && fresh.every(isReady);
  };
  await world.until(step, 'the deploy has ended', size * (how === 'kill' ? 70_000 : 15_000));
}

function deployByQuarters(world: FleetWorld): Promise<void> {
  return deploy(world, Math.ceil(world.instances.length / 4), Math.floor(world.instances.length / 4));
}

function minority(world: FleetWorld): SimNode[] {
  return world.some(world.voters, Math.floor((world.voters.length - 1) / 2));
}

/** Long events stay with small fleets: a simulated second of 20 instances is costly. */
const isSmall = ({ instances }: FleetWorld): boolean => instances.length <= 8;

const isEphemeral = ({ options }: FleetWorld): boolean => options.ephemeral === true;

/** Runs the Job of a deploy. It must not refuse once the former instances have ended. */
async function runJob(world: FleetWorld): Promise<void> {
  if (world.resumes && world.random.chance(0.8)) return;
  if (world.random.chance(0.3))
    await world.cluster.run(Promise.allSettled([world.foundIfNeeded(), world.foundIfNeeded()]));
  await world.ended();
  await world.cluster.run(world.foundIfNeeded());
}

function closeAll(world: FleetWorld): void {
  const spreadMs = world.random.pick([0, 300, 1500, 5000]);
  for (const instance of world.instances)
    world.cluster.time.schedule(spreadMs * world.random.float(), () => void world.close(instance));
}

/** Lets time pass until some moment of a resumption, which a request to the bucket may mark. */
async function passSome(world: FleetWorld): Promise<void> {
  const { bucket, cluster, random } = world;
  const { delayMs } = bucket;
  const part = random.pick(['.kvorum', '.continued', '.continued', '.withdrawn', null, null]);
  let isReached = part === null;
  bucket.delayMs = (name) => ((isReached ||= name.includes(part!)), delayMs(name));
  for (const endMs = cluster.now + 15_000; !isReached && cluster.now < endMs && !world.instances.some(isReady);)
    await cluster.advance(20);
  bucket.delayMs = delayMs;
  await cluster.advance(random.between(0, random.pick([10, 100, 100, 1000, 3000])));
}

/** The release crashes within the 30 s of a newcomer. */
function badRelease(getsReady: boolean): FleetEvent {
  return {
    isForAnySize: true,
    isPossible: isSmall,
    play(world) {
      const { instances, random } = world;
      const unavailable = random.between(0, instances.length - 1);
      return deployBadRelease(world, {
        surge: random.between(unavailable === 0 ? 1 : 0, instances.length),
        unavailable,
        kept: isEphemeral(world) ? 1 : 2,
        getsReady,
        lifeMs: () => random.pick(getsReady ? [3000, 10_000, 28_000] : [-random.between(1, 600), 0, 3000, 28_000]),
        rollbackAfterMs: random.pick([10_000, 45_000, 80_000]),
      });
    },
  };
}

export const FLEET_EVENTS = {
  crashBeforeReady: badRelease(false),
  crashAfterReady: badRelease(true),
  /** One new instance gets a vote, and crashes within `minReadySeconds: 45`. */
  crashWithVote: {
    isPossible: isSmall,
    play: (world) =>
      deployBadRelease(world, {
        surge: 1,
        unavailable: 0,
        kept: 3,
        getsReady: false,
        lifeMs: () => 40_000,
        rollbackAfterMs: 60_000,
      }),
  },
  scaleToZero: {
    isForAnySize: true,
    isPossible: isEphemeral,
    async play(world) {
      closeAll(world);
      await world.until(() => world.instances.length === 0, 'all instances close');
      await world.ended();
      assert(world.bucket.isFinal, 'the last voter has stored no final backup');
      world.start(world.random.pick([1, 1, 2, 3, 5, world.random.between(6, 20)]));
      await runJob(world);
    },
  },
  /** Instances and commands stop at any moment, with slow storage and wrong clocks. */
  interruptResumptions: {
    isForAnySize: true,
    isPossible: ({ resumes }) => resumes,
    async play(world) {
      const { bucket, random, writeMs } = world;
      const [{ delayMs }, slowestMs, diskMs] = [bucket, random.pick([20, 600, 2000]), random.pick([0.3, 0.3, 20])];
      bucket.delayMs = () => random.between(5, slowestMs);
      world.writeMs = () => diskMs;
      closeAll(world);
      await world.until(() => world.instances.length === 0, 'all instances close');
      for (let step = 0; step < 8; step++) {
        if (random.chance(0.75)) await world.ended();
        for (const instance of Array.from({ length: random.between(1, 3) }, () => world.add())) {
          if (random.chance(0.3)) instance.jumpClock(random.pick([-3, -0.01, 0.01, 3]) * 86_400_000);
          // An instance that is missing in the name of the others takes no turn.
          if (random.chance(0.5)) world.hide(instance, random.between(0, 8000));
          void instance.start();
        }
        if (random.chance(0.3)) void Promise.allSettled([world.foundIfNeeded()]);
        await passSome(world);
        for (const founder of world.founders) if (random.chance(0.5)) founder.crash();
        const stopped = world.some(world.instances, random.chance(0.75) ? Infinity : random.between(1, 3));
        for (const instance of stopped) void world.close(instance);
      }
      world.start();
      await world.ended();
      [bucket.delayMs, world.writeMs] = [delayMs, writeMs];
      for (const founder of world.founders) founder.crash();
    },
  },
  /** `maxUnavailable: 100%`. The new instances come in time for the vote, or too late. */
  deployAllAtOnce: {
    isForAnySize: true,
    isPossible: isEphemeral,
    async play(world) {
      const old = [...world.instances];
      closeAll(world);
      await world.cluster.advance(world.random.between(0, 4000));
      world.start(old.length);
      await world.until(() => !old.some((one) => world.instances.includes(one)), 'all old instances close');
      await runJob(world);
    },
  },
  /** Instances start and close, and nothing waits for their readiness. */
  scaleWildly: {
    isForAnySize: true,
    isPossible: (world) => isEphemeral(world) && isSmall(world),
    async play(world) {
      const { cluster, random } = world;
      for (let step = 0; step < 12; step++) {
        if (random.chance(0.45)) world.start(random.between(1, 2));
        else for (const instance of world.some(world.instances, random.between(1, 3))) void world.close(instance);
        await cluster.advance(random.between(1, random.pick([30, 500, 3000])));
      }
      await world.ended();
      world.start();
      await runJob(world);
    },
  },
  deployAnyhow: {
    isOrderly: true,
    isForAnySize: true,
    isPossible: isSmall,
    play(world) {
      const { instances, random } = world;
      const unavailable = random.between(0, instances.length - (isEphemeral(world) ? 1 : 2));
      return deploy(world, random.between(unavailable === 0 ? 1 : 0, instances.length), unavailable);
    },
  },
  scale: {
    isForAnySize: true,
    isOrderly: true,
    async play(world) {
      const { instances, random } = world;
      const sizes = isEphemeral(world) ? [1, 1, 2, 3, 4, 5, 7] : [3, 3, 4, 5, 7];
      const size = isSmall(world) && random.chance(0.5) ? random.between(9, 20) : random.pick(sizes);
      if (size > instances.length) return await world.ready(world.start(size - instances.length));
      const pauseMs = random.pick([0, 0, 150, 1000]);
      for (const instance of world.some(instances, instances.length - size)) {
        void world.close(instance);
        await world.cluster.advance(pauseMs);
      }
    },
  },
  deployNewFirst: { isOrderly: true, isPossible: isSmall, play: (world) => deploy(world, 1, 0) },
  deployOldFirst: { isOrderly: true, isPossible: isSmall, play: (world) => deploy(world, 0, 1) },
  deployByQuarters: { isOrderly: true, play: deployByQuarters },
  deployBlueGreen: {
    isForAnySize: true,
    isOrderly: true,
    isPossible: ({ instances }) => instances.length <= 10,
    async play(world) {
      const old = [...world.instances];
      await world.ready(world.start(old.length));
      for (const instance of old) void world.close(instance);
    },
  },
  deployWithoutGoodbyes: {
    isPossible: ({ instances }) => instances.length <= 5,
    play: (world) => deploy(world, 1, 0, 'kill'),
  },
  changeVoters: {
    isOrderly: true,
    async play(world) {
      const voters = world.random.pick([3, 5, 7].filter((count) => count !== world.options.voters));
      world.options = { ...world.options, voters };
      await deployByQuarters(world);
    },
  },
  restartInTurn: {
    isForAnySize: true,
    isOrderly: true,
    isPossible: isSmall,
    async play(world) {
      for (const instance of world.some(world.instances)) {
        await world.cluster.run(world.close(instance));
        world.restart(instance);
        await world.ready();
      }
    },
  },
  restartAll: {
    isForAnySize: true,
    async play(world) {
      const all = world.some(world.instances);
      await world.cluster.run(Promise.all(all.map((instance) => world.close(instance))));
      for (const instance of all) world.restart(instance);
    },
  },
  killMinority: {
    async play(world) {
      const killed = minority(world);
      for (const instance of killed) world.kill(instance);
      await world.ready(world.start(killed.length));
    },
  },
  killOneByOne: {
    isPossible: isSmall,
    async play(world) {
      const count = Math.min(3, world.instances.length - 2);
      for (let killed = 0; killed < count; killed++) {
        world.kill(world.random.pick(world.voters));
        await world.cluster.advance('45s');
      }
      await world.ready(world.start(count));
    },
  },
  crashThenEviction: {
    isPossible: isSmall,
    async play(world) {
      await world.ready(world.start());
      world.kill(world.instances.at(-1)!);
      await world.cluster.advance(world.random.pick([2000, 15_000, 40_000]));
      await world.cluster.run(world.close(world.random.pick(world.voters)));
      await world.ready(world.start());
    },
  },
  loseZone: {
    isPossible: ({ voters }) =>
      ZONES.every((zone) => 2 * voters.filter((one) => zoneOf(one) === zone).length < voters.length),
    async play(world) {
      const zone = world.random.pick(ZONES);
      const lost = world.instances.filter((one) => zoneOf(one) === zone);
      const returns = isSmall(world) && world.random.chance(0.5);
      if (returns) world.isolate(lost);
      else for (const instance of lost) world.kill(instance);
      await world.cluster.advance('40s');
      assert(
        world.instances.every((one) => lost.includes(one) || isReady(one)),
        'the other zones do not serve',
      );
      if (returns) world.cluster.heal();
      else world.start(lost.length);
    },
  },
  splitDuringSwap: {
    isPossible: isSmall,
    async play(world) {
      const { cluster, random } = world;
      await world.ready(world.start());
      const leaving = random.pick(world.voters);
      const before = world.moves;
      void world.close(leaving);
      await cluster.until(() => world.moves > before, 'the swap is proposed');
      await cluster.advance(random.between(0, 6));
      world.isolate([...world.instances, leaving].filter(() => random.chance(0.5)));
      await cluster.advance(random.pick([1500, 8000, 35_000]));
      cluster.heal();
    },
  },
  bootOldDisk: {
    isPossible: isSmall,
    async play(world) {
      // The disk of a running instance is a copy; that of a stopped one may have been removed.
      const source = world.random.pick(
        world.cluster.nodes.filter(
          (one) => one.name.startsWith('pod') && one.starts > 0 && !world.predecessors.includes(one),
        ),
      );
      const instance = world.add();
      instance.copyFrom(source);
      void instance.start();
      await world.ready();
    },
  },
} as const satisfies Record<string, FleetEvent>;

export type FleetEventName = keyof typeof FLEET_EVENTS;
