import { expect, test } from 'vitest';
import { simCluster } from '../../../../src/testing/index.ts';
import { deploy } from '../../../sim/life/fleet-events.ts';
import { playFleet } from '../../../sim/life/fleet-history.ts';
import { isReady } from '../../../sim/life/life-world.ts';
import { fleetOf, followers, orderAt } from './fleet.ts';

test('a fleet survives deploys, a split and lost instances', async () => {
  const events = ['deployBlueGreen', 'splitDuringSwap', 'changeVoters', 'restartAll', 'crashThenEviction'] as const;
  expect(await playFleet(1, undefined, events)).toEqual([]);
});

test('a plain restart of three members moves no vote', async () => {
  const world = await fleetOf(3);
  const { cluster, moves } = world;
  for (const instance of Array.from(world.instances)) {
    await cluster.run(world.close(instance), 3000);
    world.restart(instance);
    await world.ready();
  }
  expect(world.moves).toBe(moves);
});

test('after a stop of all, a waiting node names the last three voters, and two of them suffice', async () => {
  const world = await fleetOf(5, { voters: 5 });
  const all = new Map(world.instances.map((instance) => [instance.node.name, instance]));
  const first = world.leader!;
  await world.cluster.run(Promise.all([...all.values()].map((instance) => world.close(instance))), 8000);
  world.restart(first);
  await world.cluster.advance('12s');
  const line = world.lines.findLast((one) => one.includes('2 of the voters'))!;
  const named = [...all].flatMap(([name, instance]) => (line.includes(name) ? instance : []));
  expect(named).toHaveLength(3);
  world.restart(named.find((instance) => instance !== first)!);
  await world.ready();
  expect(await orderAt(world, first)).toBe('paid');
});

test('a silent voter keeps its vote for 30 s, and a new instance waits for the swap', async () => {
  const world = await fleetOf(3);
  const [lost] = followers(world);
  const { name } = lost!.node;
  world.kill(lost!);
  const [fresh] = world.start();
  await world.cluster.advance('28s');
  expect([fresh!.state, fresh!.node.readiness().ready]).toEqual(['starting', false]);
  await world.cluster.advance('5s');
  expect(isReady(fresh!) && world.voters.includes(fresh!)).toBe(true);
  expect(world.members.find((member) => member.name === name)).toMatchObject({ role: 'learner', isGone: true });
  expect(world.lines).toContainEqual(expect.stringContaining(`because ${name} has been silent for 3`));
});

test('a learner by its role gets no vote, and does not wait for a silent voter', async () => {
  const world = await fleetOf(3);
  const { moves } = world;
  world.kill(followers(world)[0]!);
  const [learner] = world.start(1, { role: 'learner' });
  await world.until(() => isReady(learner!), 'the learner is ready', 3000);
  await world.cluster.advance('40s');
  expect(world.moves).toBe(moves);
});

test('a voter whose disk hangs loses its vote, although it answers', async () => {
  const world = await fleetOf(4);
  const [hung] = followers(world);
  world.writeMs = (name) => (name === hung!.name ? 1e9 : 0.3);
  await world.cluster.run(world.leader!.call((node) => node.put('more', 'data')));
  await world.cluster.advance('35s');
  expect(world.spares.map(({ name }) => name)).toEqual([hung!.name]);
});

test('no vote moves if all members are slow or frozen at once', async () => {
  const world = await fleetOf(5);
  const { cluster, instances, moves } = world;
  world.writeMs = () => world.random.between(300, 3000);
  for (const endMs = cluster.now + 60_000; cluster.now < endMs; await cluster.advance(100))
    await cluster.run(Promise.allSettled([instances[0]!.call((node) => node.put('slow', 'disk'))]));
  world.writeMs = () => 0.3;
  for (const instance of instances) instance.pause();
  await cluster.advance('2m');
  for (const instance of instances) instance.resume();
  await cluster.advance('10s');
  await world.settle();
  expect(world.moves).toBe(moves);
});

test.each([
  { down: '15s', up: '8s', most: 0 },
  { down: '35s', up: '20s', most: 2 },
  // The first return looks like the end of an outage.
  { down: '35s', up: '45s', most: 6 },
] as const)('a link that is down for $down and up for $up moves $most votes', async ({ down, up, most }) => {
  const world = await fleetOf(4);
  const { cluster, moves } = world;
  // It is alone in its zone, so the zones ask for its vote back.
  const flapping = followers(world).find(({ options }) => options.metadata!['zone'] !== 'a')!;
  for (let flaps = 0; flaps < 4; flaps++) {
    world.isolate([flapping]);
    await cluster.advance(down);
    cluster.heal();
    await cluster.advance(up);
  }
  expect(world.moves - moves).toBe(most);
});

test('the wanted number changes only when all members agree, and ends with the option', async () => {
  const world = await fleetOf(5);
  const wanted = (): number | undefined => world.leader!.node.cluster().wantedVoters;
  await world.ready(world.start(1, { voters: 5 }));
  await world.cluster.run(world.close(world.leader!));
  await world.settle();
  expect(wanted()).toBe(3);
  for (const instance of Array.from(world.instances)) {
    instance.options = { ...instance.options, name: instance.node.name, voters: undefined };
    await world.cluster.run(world.close(instance));
    world.restart(instance);
    await world.ready();
  }
  world.options = {};
  await world.settle();
  expect(wanted()).toBeUndefined();
});

test('first members turn the option on by restarts, and keep their names', async ({ onTestFinished }) => {
  const cluster = await simCluster({ nodes: 5 });
  onTestFinished(() => cluster.close());
  for (const node of cluster.nodes) {
    await cluster.run(node.close());
    node.options = { ...node.options, name: undefined, join: ['n1:1', 'n2:1'], voters: 3 };
    await cluster.start();
  }
  await cluster.advance('3s');
  const { members, wantedVoters } = cluster.leader!.node.cluster();
  expect(members.map(({ name }) => name)).toEqual(['n1', 'n2', 'n3', 'n4', 'n5']);
  expect([wantedVoters, members.filter(({ isSpare }) => isSpare).length]).toEqual([3, 2]);
});

test('a deploy without goodbyes keeps the data', async () => {
  const world = await fleetOf(3);
  await deploy(world, 1, 0, 'kill');
  await world.settle();
  expect(await orderAt(world, world.leader!)).toBe('paid');
});

test('the silence of a voter counts on under the next leader', async () => {
  const world = await fleetOf(5, { voters: 5 });
  world.kill(followers(world)[0]!);
  await world.cluster.advance('28s');
  world.kill(world.leader!);
  await world.cluster.advance('6s');
  expect(world.members.filter(({ role }) => role === 'voter')).toHaveLength(4);
});

test.each(['before', 'after'])('closing voters outlast a break of the network %s their goodbyes', async (when) => {
  const world = await fleetOf(6);
  const { cluster, instances, voters } = world;
  const cut = (): void => cluster.partition(...instances.map(({ name }) => [name]));
  if (when === 'before') cut();
  for (const voter of voters) void world.close(voter);
  await cluster.advance(5);
  cut();
  for (const a of voters) for (const b of voters) cluster.network.reset(a.address, b.address);
  await cluster.advance('9s');
  cluster.heal();
  await world.settle();
  expect(await orderAt(world, world.leader!)).toBe('paid');
});

test.each([3, 5])('of %i voters, the closing ones wait for members that pause for some seconds', async (voters) => {
  const world = await fleetOf(voters === 3 ? 6 : 5, { voters });
  const [paused, closing] =
    voters === 3 ? [world.spares, world.voters] : [followers(world).slice(2), followers(world).slice(0, 2)];
  for (const instance of paused) instance.pause();
  await world.cluster.advance('2s');
  for (const instance of closing) void world.close(instance);
  await world.cluster.advance('6s');
  for (const instance of paused) instance.resume();
  await world.settle();
  expect(await orderAt(world, world.leader!)).toBe('paid');
});

test('a closing voter does not leave the majority to voters whose disks hang', async () => {
  const world = await fleetOf(5, { voters: 5 });
  const [closing, ...hung] = followers(world).slice(1);
  const write = () => world.cluster.run(world.leader!.call((node) => node.put('more', 'data')));
  world.writeMs = (name) => (hung.some((one) => one.name === name) ? 1e9 : 0.3);
  await write();
  await world.cluster.run(world.close(closing!));
  expect(await write()).toMatchObject({ created: false });
});
