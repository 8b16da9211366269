import type { Registry } from 'prom-client';
import { expect, test } from 'vitest';
import { FEATURE_LEVEL } from '../../../../src/machine/feature-level.ts';
import { loadMemberId } from '../../../../src/node/identity/identity.ts';
import { openMemoryStore } from '../../../../src/storage/memory/memory-store.ts';
import type { FleetWorld } from '../../../sim/life/fleet-world.ts';
import { emptyFleet, fleetOf, followers, orderAt } from './fleet.ts';

const lists = (world: FleetWorld, id: string): boolean => world.members.some((member) => member.id === id);

test('a spare that is cut off is removed after an hour, and joins again without a restart', async () => {
  const world = await fleetOf(4);
  const { cluster } = world;
  const away = world.spares[0]!;
  const { id } = away.node;
  world.isolate([away]);
  await cluster.advance('35s');
  await cluster.skip('55m');
  await cluster.run(world.leader!.call((node) => node.transferLeadership()));
  await cluster.advance('10s');
  expect(lists(world, id)).toBe(true);
  await cluster.skip('6m');
  await world.until(() => !lists(world, id), 'the spare is removed', 20_000);
  cluster.heal();
  world.writeMs = (name) => (name === away.name ? 200 : 0.3);
  await cluster.until(() => away.node.id !== id && away.node.clusterId !== '', 'the spare has joined again');
  await expect(away.node.get('order', { consistency: 'stale' })).rejects.toMatchObject({ code: 'ERR_NO_LEADER' });
  await world.settle();
  expect([away.starts, away.node.id === id, await orderAt(world, away)]).toEqual([1, false, 'paid']);
  const metric = await (away.node.registry as Registry).getSingleMetricAsString('kvorum_gossip_members');
  expect(metric).toContain('{state="alive",role="voter"} 3');
});

test('a removal after a goodbye lets the node join again, and a removal by a person does not', async () => {
  const world = await fleetOf(5);
  const { cluster, spares } = world;
  const [closed, expelled] = [spares[0]!, spares[1]!];
  const ids = spares.map(({ node }) => node.id);
  await cluster.run(Promise.all(spares.map((spare) => world.close(spare))));
  await cluster.run(world.leader!.call((node) => node.members.remove(ids[1]!)));
  await cluster.skip('2m');
  await world.until(() => world.members.length === 3, 'both are removed', 20_000);
  world.restart(closed);
  await cluster.run(expelled.start());
  await world.settle();
  expect(expelled.failure).toMatchObject({ code: 'ERR_MEMBER_REMOVED' });
  expect([closed.node.id === ids[0], await orderAt(world, closed)]).toEqual([false, 'paid']);
});

test('a copy of a running voter becomes a member of its own', async () => {
  const world = await fleetOf(3);
  const ids = world.instances.map(({ node }) => node.id);
  const copy = world.add();
  copy.copyFrom(world.leader!);
  await world.cluster.run(copy.start());
  expect(world.members.map(({ id }) => id).toSorted()).toEqual([...ids, copy.node.id].toSorted());
});

test('a refused node keeps its data while no leader admits it', async () => {
  const world = await fleetOf(3);
  const { cluster } = world;
  const [source, other] = followers(world);
  const { id } = source!.node;
  const copy = world.add();
  copy.copyFrom(source!);
  void copy.start();
  await cluster.until(() => world.lines.some((line) => line.includes('under a new key')), 'the copy is refused');
  for (const voter of [source!, other!]) world.kill(voter);
  await cluster.advance('15s');
  await cluster.run(copy.close(), 1000);
  expect(loadMemberId(await openMemoryStore({ disk: copy.disk }))).toBe(id);
});

test('a given name passes to a new node only when its member is silent', async () => {
  const world = emptyFleet();
  const [first] = world.start(1, { name: 'orders-0' });
  await world.begin(2);
  const [second] = world.start(1, { name: 'orders-0' });
  await world.cluster.advance('35s');
  expect([second!.state, lists(world, first!.node.id)]).toEqual(['starting', true]);
  world.kill(first!);
  await world.settle();
  expect(world.members.find(({ name }) => name === 'orders-0')).toMatchObject({ id: second!.node.id, role: 'voter' });
});

test('a learner that is gone holds back no upgrade', async () => {
  const world = emptyFleet();
  world.platform = ({ name }) => (/^founder|^pod4$/u.test(name) ? { featureLevel: FEATURE_LEVEL - 1 } : {});
  await world.begin(4);
  const finish = () => world.cluster.run(world.leader!.call((node) => node.members.upgrade()));
  await expect(finish()).rejects.toMatchObject({ code: 'ERR_FEATURE_LEVEL' });
  await world.cluster.run(world.close(world.instances[3]!));
  await world.cluster.advance('1s');
  expect(await finish()).toMatchObject({ featureLevel: FEATURE_LEVEL });
});

test('a member that a person has demoted joins again without a claim to a vote', async () => {
  const world = await fleetOf(4);
  const { cluster } = world;
  const demoted = world.spares[0]!;
  await cluster.run(demoted.call((node) => node.members.demote(node.id)));
  await cluster.run(world.close(demoted));
  await cluster.skip('3m');
  await world.until(() => world.members.length === 3, 'it is removed');
  world.restart(demoted);
  await world.ready();
  expect(world.members.filter(({ role }) => role === 'learner').map(({ isSpare }) => isSpare)).toEqual([undefined]);
});

test('members that refuse each other stop with their data, and do not wait for a leader', async () => {
  const world = await fleetOf(3);
  const all = [...world.instances];
  await world.cluster.run(Promise.all(all.map((instance) => world.close(instance))));
  for (const instance of all) {
    instance.options = { ...instance.options, name: `renamed-${instance.name}` };
    world.restart(instance);
  }
  await world.cluster.advance('10s');
  expect(all.map(({ failure }) => failure?.message)).toContainEqual(expect.stringContaining('under its own name'));
  expect(world.lines.filter((line) => line.includes('under a new key'))).toEqual([]);
});
