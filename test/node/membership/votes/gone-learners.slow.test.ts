/** Learners that are gone, as operators and the rest of a node see them. */
import { expect, test } from 'vitest';
import { hasFindings } from '../../../../src/api/findings.ts';
import type { Replica } from '../../../../src/node/replica/replica.ts';
import { emptyFleet, fleetOf } from './fleet.ts';

test('gone learners raise no finding, and an agent tells them from spares', async () => {
  const world = await fleetOf(6);
  const { cluster } = world;
  const [closed, killed] = world.spares;
  await cluster.run(world.close(closed!));
  world.kill(killed!);
  await world.until(() => world.members.filter(({ isGone }) => isGone).length === 2, 'both are gone');

  for (const instance of world.instances) {
    const findings = await cluster.run(instance.call(async (node) => (hasFindings(node) ? await node.findings() : [])));
    expect(findings.filter(({ level, message }) => level !== 'ok' || message.includes('not checked'))).toEqual([]);
    expect(findings.find(({ check }) => check === 'voters')?.message).toMatch(/; 3 wanted, 1 spare$/);
  }

  const [agent] = world.start(1, { name: 'agent', role: 'agent', voters: undefined, backup: undefined });
  await world.ready();
  await world.until(() => agent!.node.cluster().wantedVoters === 3, 'the agent knows the wanted voters');
  const { members } = agent!.node.cluster();
  expect(members.filter(({ isGone }) => isGone)).toHaveLength(2);
  expect(members.filter(({ isSpare }) => isSpare)).toHaveLength(1);
});

test('an instance that dies during its snapshot holds back the log only for a minute', async () => {
  const world = emptyFleet({ limits: { logKeepBytes: 100_000 } });
  const replicas = new Map<string, Replica>();
  world.platform = ({ name }) => ({ joined: ({ replica }) => void replicas.set(name, replica) });
  const { cluster, leader } = await world.begin(3);
  const replica = replicas.get(leader!.name)!;
  const fill = async (): Promise<void> => {
    for (let at = 0; at < 20; at++) await cluster.run(leader!.call((node) => node.put(`k${at}`, 'x'.repeat(50_000))));
    await cluster.advance('2s');
  };
  await fill();
  const [newcomer] = world.start();
  await cluster.until(() => replica.activeSnapshots > 0, 'the snapshot begins');
  world.kill(newcomer!);
  const { lastIndex } = replica.core.status();
  await fill();
  expect(replica.core.status().firstIndex).toBeLessThanOrEqual(lastIndex + 1);

  await cluster.advance('70s');
  expect(world.members.filter(({ isGone }) => isGone)).toHaveLength(1);
  expect(replica.core.status().firstIndex).toBeGreaterThan(lastIndex + 10);
});
