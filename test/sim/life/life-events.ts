/** Events in the life of a cluster: the work of its operator, and machines that boot unasked. */
import assert from 'node:assert/strict';
import type { FindingSource } from '../../../src/api/findings.ts';
import type { Origin } from '../../../src/node/backup/new-cluster.ts';
import { withOriginOf } from '../../../src/node/backup/recover.ts';
import { loadClusterMap } from '../../../src/node/records/cluster-map.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { originOf, restoreDisk, save } from '../../support/simulated-backup.ts';
import { isReady, nameOf, type Image, type LifeWorld } from './life-world.ts';

export interface LifeEvent {
  /** Default: always. */
  readonly isPossible?: (world: LifeWorld) => boolean;
  readonly play: (world: LifeWorld) => Promise<void>;
}

const hasSpareVote = ({ members }: LifeWorld): boolean => members.length >= 3;

export const EVENTS = {
  grow: {
    isPossible: ({ members }) => members.length < 5,
    play: async (world) => {
      for (let added = 0; added < 2; added++) await add(world, world.random.pick(world.spare), world.newName());
    },
  },
  shrink: {
    isPossible: hasSpareVote,
    play: async (world) => {
      for (let removed = 0; removed < 2; removed++) await remove(world, world.members[0]!);
    },
  },
  replace: { play: (world) => replace(world, world.members[0]!) },
  replaceAll: {
    play: async (world) => {
      for (const member of world.members) await replace(world, member);
    },
  },
  wipe: { isPossible: hasSpareVote, play: wipe },
  move: { play: move },
  changeSecret: {
    play: async (world) => {
      const [old, next] = [world.secrets[0]!, `the secret number ${world.random.uint32()} of this cluster`];
      for (const secrets of [[old, next], [next, old], [next]]) {
        world.secrets = secrets;
        // A node reads its secret every 5 s.
        await world.cluster.advance('6s');
      }
    },
  },
  restartAll: {
    play: async (world) => {
      for (const member of world.members) member.crash();
      await world.boot(world.members);
    },
  },
  restore: {
    play: async (world) => {
      await backUp(world);
      const origin = await originOf(world.random.pick(world.backups.slice(-2)));
      await succeed(world, world.random.pick(world.machines), origin);
    },
  },
  recover: {
    isPossible: hasSpareVote,
    play: async (world) => {
      const at = world.random.between(0, world.members.length - 1);
      const store = await world.cluster.run(openMemoryStore({ disk: world.takeImages()[at]!.disk }));
      const cluster = loadClusterMap(store)!;
      await withOriginOf(store, (origin) => succeed(world, world.members[at]!, { ...origin, cluster }));
    },
  },
  bootOldDisks: {
    isPossible: (world) => world.images.some((images) => mustStop(world, images)),
    play: (world) => bootStrays(world, world.random.pick(world.images.filter((images) => mustStop(world, images)))),
  },
  bootCopies: {
    isPossible: hasSpareVote,
    play: async (world) => {
      const images = world.takeImages();
      const sources = [world.random.pick(images), world.random.pick(images)];
      await bootStrays(world, [sources[0]!, sources[0]!, ...sources]);
    },
  },
  drill: { play: (world) => restoreBeside(world, world.random.pick(world.spare)) },
  restoreByMistake: {
    isPossible: hasSpareVote,
    play: async (world) => {
      const machine = world.random.pick(world.members);
      const name = nameOf(machine);
      await stop(world, machine);
      await restoreBeside(world, machine);
      await add(world, machine, name, name);
    },
  },
  powerFailure: { play: (world) => failPower(world, []) },
  crashLoop: { play: crashLoop },
  staging: {
    play: async (world) => {
      const retired = world.members[0]!;
      await replace(world, retired);
      await restoreBeside(world, retired);
    },
  },
  discardRestore: { play: discardRestore },
  refusedRestore: { play: refusedRestore },
} as const satisfies Record<string, LifeEvent>;

export type EventName = keyof typeof EVENTS;

async function add(world: LifeWorld, machine: SimNode, name: string, replaces?: string): Promise<void> {
  world.members = [...world.members, machine];
  await world.boot([world.install(machine, name, { replaces })]);
  await world.settle();
}

/** Ends the process, with or without a goodbye. The cluster still lists the member. */
async function stop(world: LifeWorld, member: SimNode): Promise<void> {
  if (world.random.chance(0.5)) member.crash();
  else await world.cluster.run(member.close());
  world.members = world.members.filter((other) => other !== member);
}

async function remove(world: LifeWorld, member: SimNode): Promise<void> {
  const other = world.members.find((one) => one !== member)!;
  await world.call(other, (node) => node.members.remove(nameOf(member), { timeoutMs: 20_000 }));
  await stopsAsRemoved(world, member);
}

async function replace(world: LifeWorld, member: SimNode): Promise<void> {
  const machine = world.install(world.random.pick(world.spare), world.newName(), { replaces: nameOf(member) });
  if (hasSpareVote(world) && world.random.chance(0.5)) await stop(world, member);
  world.members = [...world.members, machine];
  void machine.start();
  await stopsAsRemoved(world, member);
}

async function stopsAsRemoved(world: LifeWorld, member: SimNode): Promise<void> {
  await world.cluster.until(() => !member.alive, `${nameOf(member)} has stopped`);
  world.members = world.members.filter((other) => other !== member);
  await world.settle();
}

/** A member returns with an empty disk, before or after its removal. */
async function wipe(world: LifeWorld): Promise<void> {
  const { cluster, random } = world;
  const machine = world.members[0]!;
  const name = nameOf(machine);
  await stop(world, machine);
  // Its options are those of a sole first member, which name no other node.
  const seed = { initialCluster: { [name]: machine.address }, join: [machine.address] };
  const { options } = world.install(machine, name);
  if (options.initialCluster === undefined || random.chance(0.5)) machine.options = { ...options, ...seed };
  const steps = [
    () => world.call(world.members[0]!, (node) => node.members.remove(name, { timeoutMs: 20_000 })),
    async () => {
      world.members = [...world.members, machine];
      void machine.start();
    },
  ];
  for (const step of random.chance(0.5) ? steps : steps.toReversed()) {
    await cluster.advance(random.between(3000, 30_000));
    await step();
  }
  await world.settle();
  // A restart gives it the usual options again.
  await cluster.run(machine.close());
  machine.options = options;
  await world.boot([machine]);
}

async function move(world: LifeWorld): Promise<void> {
  const [from, to] = [world.random.pick(world.members), world.random.pick(world.spare)];
  await stop(world, from);
  world.install(to, nameOf(from)).copyFrom(from);
  world.members = [...world.members, to];
  await world.boot([to]);
}

async function backUp(world: LifeWorld): Promise<Buffer> {
  world.backups.push(await save(world.cluster, world.members[0]!.name));
  return world.backups.at(-1)!;
}

/** Writes a new cluster to the disk of a machine, and returns its id. */
async function restoreOn(world: LifeWorld, machine: SimNode, origin: Origin): Promise<string> {
  const name = world.newName();
  const { disk, founded } = await restoreDisk(world.cluster, name, origin, null, machine.address);
  world.install(machine, name).copyFrom({ disk });
  return founded.clusterId;
}

/** All members are lost. A new cluster continues their state, and two nodes join it. */
async function succeed(world: LifeWorld, machine: SimNode, origin: Origin): Promise<void> {
  for (const member of world.members) member.crash();
  world.members = [machine];
  world.clusterId = await restoreOn(world, machine, origin);
  while (world.members.length < 3) world.members.push(world.install(world.random.pick(world.spare), world.newName()));
  await world.boot(world.members);
}

/** All machines stop at once, and boot in any order, within the time that the lock lasts. */
async function failPower(world: LifeWorld, others: readonly SimNode[]): Promise<void> {
  const { cluster, members, random } = world;
  const machines = [...members, ...others];
  const [spreadMs, lateMs] = [random.pick([10, 1000, 8000]), random.pick([0, 14_000])];
  for (const machine of machines) machine.crash();
  for (const machine of machines)
    cluster.time.schedule(
      random.float() * spreadMs + (members.includes(machine) ? lateMs : 0),
      () => void machine.start(),
    );
  await cluster.advance(spreadMs + lateMs);
  await world.until(() => members.every(isReady), 'all members are ready after the power failure');
  // The holder renews its lock.
  await cluster.advance('3s');
}

/** A member, or the node that replaces it, dies again and again at any point of its start. */
async function crashLoop(world: LifeWorld): Promise<void> {
  const { cluster, random } = world;
  const machine = random.pick(world.members);
  machine.crash();
  if (hasSpareVote(world) && random.chance(0.5)) world.install(machine, world.newName(), { replaces: nameOf(machine) });
  for (let starts = 0; starts < 6; starts++) {
    void machine.start();
    await cluster.advance(random.float() * random.pick([10, 100, 2000]));
    if (machine.failure !== null) throw machine.failure;
    machine.crash();
  }
  await world.boot([machine]);
}

/** A restored member serves and dies, so the backup is restored again. Then that member returns. */
async function discardRestore(world: LifeWorld): Promise<void> {
  const file = await backUp(world);
  const machine = world.random.pick(world.spare);
  for (const member of world.members) member.crash();
  await serveDrill(world, machine, file);
  machine.crash();
  world.drill = null;
  const [{ disk }, name] = [machine, nameOf(machine)];
  await succeed(world, world.members[0]!, await originOf(file));
  await world.settle();
  // A disk belongs to the process of its machine, so the stray gets a copy.
  const stray = world.install(world.spare.includes(machine) ? machine : world.random.pick(world.spare), name);
  stray.copyFrom({ disk });
  await staysOut(world, stray);
}

/** A backup is restored with the options of a sole first member, while the cluster runs. */
async function refusedRestore(world: LifeWorld): Promise<void> {
  const machine = world.random.pick(world.spare);
  await restoreOn(world, machine, await originOf(await backUp(world)));
  machine.options = { ...machine.options, initialCluster: { [nameOf(machine)]: machine.address } };
  await staysOut(world, machine);
}

/** A node stops for the cluster. It does not serve after a power failure, nor stop any member. */
async function staysOut(world: LifeWorld, stray: SimNode): Promise<void> {
  void stray.start();
  await world.until(() => stray.state === 'failed', `${nameOf(stray)} has stopped`);
  assert.equal((stray.failure as { code?: string }).code, 'ERR_WRONG_CLUSTER');
  await failPower(world, [stray]);
  await world.until(() => stray.state === 'failed', `${nameOf(stray)} has stopped again`);
}

async function serveDrill(world: LifeWorld, machine: SimNode, backup: Buffer): Promise<void> {
  await restoreOn(world, machine, await originOf(backup));
  machine.options = { ...machine.options, join: undefined };
  world.drill = machine;
  await world.boot([machine]);
}

/** Waits until doctor reports two clusters at the drill, and at a member. */
async function expectReports(world: LifeWorld): Promise<void> {
  for (const at of [world.drill!, world.random.pick(world.members)]) {
    await world.until(
      async () => {
        const findings = await world.call(at, (node) => (node as unknown as FindingSource).findings());
        return findings.some(({ alert }) => alert === 'KvorumTwoClusters');
      },
      `${nameOf(at)} reports the other cluster`,
      15_000,
    );
  }
}

/** A restored cluster serves beside the members, through a power failure and rolling restarts. */
async function restoreBeside(world: LifeWorld, machine: SimNode): Promise<void> {
  const { cluster } = world;
  await cluster.advance('3s');
  await serveDrill(world, machine, await backUp(world));
  // Each side learns of the other with one handshake, and these are up to 5 s apart.
  await cluster.advance('8s');
  await failPower(world, [machine]);
  await expectReports(world);
  for (const member of world.members) {
    await cluster.run(member.close());
    await cluster.advance(world.random.between(0, 5000));
    await world.boot([member]);
    await world.until(() => world.members.every(isReady), 'all members are ready again');
  }
  machine.crash();
  world.drill = null;
}

/**
 * False for the two limits in docs/reference/edge-cases-of-recovery.md: the disk of a member that
 * was alone does not stop for a successor, and only another member can tell a member from its copy.
 */
function mustStop({ clusterId, members }: LifeWorld, images: readonly Image[]): boolean {
  if (images.length === 1 && images[0]!.clusterId !== clusterId) return false;
  return members.length > 1 || images.every(({ id }) => id !== members[0]!.node.id);
}

/** Machines boot from images, at the old address if that is free. Each stops, at each boot. */
async function bootStrays(world: LifeWorld, images: readonly Image[]): Promise<void> {
  const { cluster, random } = world;
  const strays: SimNode[] = [];
  for (const image of images) {
    const spare = world.spare.filter((machine) => !strays.includes(machine));
    const machine = spare.find(({ address }) => address === image.options.listen) ?? random.pick(spare);
    world.install(machine, image.options.name!).copyFrom(image);
    strays.push(machine);
  }
  for (let boots = 0; boots < 2; boots++) {
    for (const stray of strays) {
      void stray.start();
      await cluster.advance(random.float() * random.pick([1, 10, 2000]));
    }
    await world.until(() => strays.every(({ state }) => state === 'failed'), 'the nodes on old disks have stopped');
    for (const { failure } of strays) {
      const { code } = failure as { code?: string };
      if (!['ERR_MEMBER_REMOVED', 'ERR_MEMBER_REPLACED', 'ERR_WRONG_CLUSTER'].includes(code!)) throw failure!;
    }
  }
}
