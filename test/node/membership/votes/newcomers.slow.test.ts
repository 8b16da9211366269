import { expect, test } from 'vitest';
import { hasFindings } from '../../../../src/api/findings.ts';
import type { RaftCore } from '../../../../src/raft/types.ts';
import { deployBadRelease } from '../../../sim/life/bad-releases.ts';
import { emptyFleet, fleetOf, followers, orderAt } from './fleet.ts';

test('a newcomer is ready at once, and votes after 30 s, although the leader has changed', async () => {
  const world = await fleetOf(3, { voters: 5 });
  const { cluster } = world;
  const [fresh] = world.start();
  await cluster.advance('2s');
  expect(fresh!.state).toBe('running');
  await cluster.advance('20s');
  await cluster.run(world.leader!.call((node) => node.transferLeadership()));
  await cluster.advance('7s');
  expect(world.voters).toHaveLength(3);
  await cluster.advance('5s');
  expect(world.voters).toHaveLength(4);
});

test('the 30 s of a newcomer begin after its wait for a link, when its service runs', async () => {
  const world = await fleetOf(3, { voters: 5 });
  const { cluster } = world;
  const [follower] = followers(world);
  const [fresh] = world.start();
  cluster.network.cut(fresh!.address, follower!.address);
  await cluster.advance('38s');
  expect(fresh!.state).toBe('starting');
  await cluster.advance('30s');
  expect([fresh!.state, world.voters.length]).toEqual(['running', 3]);
  await cluster.advance('10s');
  expect(world.voters).toHaveLength(4);
});

test('a restart makes a spare a newcomer again, and the oldest proven spare gets the vote', async () => {
  const world = await fleetOf(3, { metadata: {} });
  for (let count = 0; count < 3; count++) await world.ready(world.start());
  const [restarted, older] = world.spares;
  await world.cluster.advance('32s');
  restarted!.crash();
  await world.cluster.run(restarted!.start());
  await world.cluster.run(world.close(followers(world)[0]!));
  expect(world.voters.map(({ name }) => name)).toContain(older!.name);
});

test('two old instances keep writing through a release that crashes, and through its rollback', async () => {
  const world = await fleetOf(3, { voters: 5 });
  const release = { surge: 1, unavailable: 1, kept: 2, getsReady: false, rollbackAfterMs: 20_000 };
  await deployBadRelease(world, { ...release, lifeMs: () => 8000 });
  await world.ready();
  expect(await orderAt(world, world.leader!)).toBe('paid');
});

test('the last old voter takes back the vote of a newcomer, gives none away, and warns', async () => {
  const world = await fleetOf(3, { ephemeral: true });
  const { cluster } = world;
  await cluster.advance('32s');
  const fresh = world.start(2);
  await world.ready();
  await cluster.run(world.close(world.leader!));
  expect(world.voters).toHaveLength(3);
  await cluster.run(world.close(world.leader!));
  await cluster.advance('3s');
  for (const instance of fresh) world.kill(instance);
  const sole = world.instances[0]!;
  expect(await orderAt(world, sole)).toBe('paid');
  const findings = await cluster.run(sole.call(async (node) => (hasFindings(node) ? await node.findings() : [])));
  expect(findings.find(({ check }) => check === 'voters')?.message).toContain('only 1 of the members can vote');
});

test('without ephemeral, only the stop that ends the majority logs a warning', async () => {
  const world = await fleetOf(3);
  const warnings: number[] = [];
  for (const instance of followers(world)) {
    await world.cluster.run(world.close(instance));
    warnings.push(world.lines.filter((line) => line.includes('leaves no majority')).length);
  }
  expect(warnings).toEqual([0, 1]);
});

test('a program can restart instances with lasting disks one after the other', async () => {
  const world = await fleetOf(4);
  const all = [...world.spares, ...world.voters];
  for (const instance of all) instance.crash();
  for (const instance of all) await world.cluster.run(instance.start());
  expect(await orderAt(world, all[0]!)).toBe('paid');
});

test('the restart of an instance does not end without data', async () => {
  const world = await fleetOf(3);
  let isAdmitted = false;
  world.platform = () => ({ joined: () => void (isAdmitted = true) });
  const [fresh] = world.start();
  await world.cluster.until(() => isAdmitted, 'the instance is admitted');
  fresh!.crash({ keepUnsynced: Infinity });
  world.isolate([fresh!]);
  void fresh!.start();
  await world.cluster.advance('25s');
  expect([fresh!.state, fresh!.node.clusterId]).toEqual(['starting', world.leader!.node.clusterId]);
});

test('the restart of an ephemeral instance does not end without a leader', async () => {
  const world = await fleetOf(3, { ephemeral: true });
  const [instance] = followers(world);
  instance!.crash();
  world.isolate([instance!]);
  void instance!.start();
  await world.cluster.advance('25s');
  expect(instance!.state).toBe('starting');
  world.cluster.heal();
  await world.ready();
});

test('a closing voter stays while its demotion is not committed', async () => {
  const world = emptyFleet();
  const cores = new Map<string, RaftCore>();
  world.platform = ({ name }) => ({ joined: ({ replica }) => void cores.set(name, replica.core) });
  const { cluster } = await world.begin(4);
  const closing = followers(world)[0]!;
  const core = cores.get(closing.name)!;
  void world.close(closing);
  await cluster.until(() => core.status().configuration.learners.includes(closing.node.id), 'it has the last entry');
  world.isolate([closing]);
  await cluster.advance('10s');
  expect([core.status().configurationCommitted, closing.alive]).toEqual([false, true]);
});
