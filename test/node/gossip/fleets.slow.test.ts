/** Gossip among members and agents that come and go, on simulated time. */
import { afterEach, expect, test } from 'vitest';
import type { SimNode } from '../../../src/testing/index.ts';
import { aliveAt, Fleet, idleBytes, metricOf } from './fleets.ts';

let fleet: Fleet;
afterEach(() => fleet.close());

/** Opens a watch, and returns the list to which its error is added. */
function watch(agent: SimNode): unknown[] {
  const errors: unknown[] = [];
  agent
    .call(async (node) => {
      for await (const _ of await node.watch({ prefix: 'a/' }));
    })
    .catch((error: unknown) => errors.push(error));
  return errors;
}

/** Returns all names that a node lists as alive at any time of the next seconds. */
async function everAliveAt(node: SimNode, seconds: number): Promise<string[]> {
  const names = new Set<string>();
  for (let i = 0; i < 10 * seconds; i++) {
    for (const name of aliveAt(node)) names.add(name);
    await fleet.advance(100);
  }
  return [...names].toSorted();
}

test('the news that a member is dead does not end a watch while the member answers', async () => {
  let isDeaf = false;
  // The member hears no accusation, so it refutes none. It still answers calls.
  const lose = (_: string, to: string, channel: string): boolean => isDeaf && to === 'n1:1' && channel !== 'client';
  fleet = await Fleet.start({ nodes: 1, network: { lose } });
  const agents = await fleet.addAgents(2);
  await fleet.advance('5s');
  const errors = agents.map(watch);
  isDeaf = true;
  await fleet.advance('40s');
  expect(fleet.deaths).toContainEqual(expect.objectContaining({ node: 'a1', member: 'n1' }));
  expect(errors).toEqual([[], []]);
});

test('a frozen member is given up as soon as it is declared dead', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  const [agent] = await fleet.addAgents(3);
  await fleet.advance('5s');
  const errors = watch(agent!);
  await fleet.advance('1s');
  fleet.node('n1').pause();
  await fleet.until(() => fleet.deaths.some(({ node }) => node === 'a1'), 'n1 is dead');
  await fleet.advance(1);
  expect(errors).toMatchObject([{ code: 'ERR_UNAVAILABLE' }]);
});

test('a restarted member lists the running agents, and never those that died', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  const [before, meanwhile] = await fleet.addAgents(3);
  const member = fleet.node('n1');
  await fleet.advance('10s');
  before!.crash();
  await fleet.advance('20s');
  await fleet.run(member.close());
  meanwhile!.crash();
  await fleet.advance('30s');
  await fleet.run(member.start());
  expect(await everAliveAt(member, 5)).toEqual(['a3', 'n1']);
});

test.each([
  ['killed', 24, '5s'],
  // Their links break after ten seconds of silence.
  ['cut off', 12, '15s'],
] as const)('agents that are %s together (%i) are not alive after %s', async (how, count, time) => {
  fleet = await Fleet.start({});
  const agents = await fleet.addAgents(count);
  await fleet.advance('6s');
  if (how === 'cut off') fleet.cutOff(...agents);
  for (const agent of agents) agent.crash();
  await fleet.advance(time);
  expect(fleet.members.map(aliveAt)).toEqual(fleet.members.map(() => ['n1', 'n2', 'n3']));
});

test('a member does not blame itself for agents whose hosts refuse its dials', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  const agents = await fleet.addAgents(5);
  await fleet.advance('5s');
  for (const agent of agents) agent.crash();
  await fleet.advance('10s');
  expect(await metricOf(fleet.node('n1'), 'kvorum_gossip_health_score')).toBe(0);
});

test('agents that are gone are forgotten, and a suspended agent does not bring them back', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  const [suspended, killed, closed] = await fleet.addAgents(3);
  const member = fleet.node('n1');
  await fleet.advance('10s');
  suspended!.pause();
  fleet.cutOff(suspended!);
  killed!.crash();
  await fleet.run(closed!.close());
  await fleet.advance('11m');
  expect(await metricOf(member, 'kvorum_gossip_members')).toBe(1);
  // Not even a tombstone is left then.
  await fleet.run(member.close());
  await fleet.run(member.start());
  fleet.heal();
  suspended!.resume();
  expect(await everAliveAt(member, 40)).toEqual(['a1', 'n1']);
  expect(aliveAt(suspended!)).toEqual(['a1', 'n1']);
});

test('an agent that was suspended while the members were replaced finds them by its join', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  fleet.network.addAlias('members:1', 'n1:1');
  const [agent] = await fleet.addAgents(1, ['members:1']);
  await fleet.advance('5s');
  agent!.pause();
  await fleet.advance('90s');
  await fleet.run(fleet.add('n2', { replaces: 'n1' }).start());
  await fleet.until(() => !fleet.node('n1').alive, 'n1 is removed');
  fleet.network.addAlias('members:1', 'n2:1');
  await fleet.advance('10s');
  agent!.resume();
  await fleet.advance('10s');
  await fleet.run(agent!.call((node) => node.put('key', 'value')));
  expect(aliveAt(agent!)).toEqual(['a1', 'n2']);
});

test.each(['alone', 'frozen'])('agents that join a member that was %s for long soon know each other', async (how) => {
  fleet = await Fleet.start({ nodes: 1 });
  const [first] = await fleet.addAgents(1);
  await fleet.advance('3s');
  if (how === 'frozen') fleet.node('n1').pause();
  await fleet.run(first!.close());
  await fleet.advance('20s');
  fleet.node('n1').resume();
  const agents = await fleet.addAgents(4);
  await fleet.advance('4s');
  expect(agents.map(aliveAt)).toEqual(agents.map(() => ['a2', 'a3', 'a4', 'a5', 'n1']));
});

test('an agent describes the other agents as a member does, also after their restart', async () => {
  fleet = await Fleet.start({ nodes: 1 });
  const [agent] = await fleet.addAgents(1);
  const other = fleet.add('other', { role: 'agent', metadata: { zone: 'b' } });
  other.options = { ...other.options, dataDir: 'other' };
  const describedBy = ({ node }: SimNode): unknown => node.cluster().members.find(({ name }) => name === 'other');
  for (const pid of [1, 2]) {
    await fleet.run(other.start());
    await fleet.advance('3s');
    expect(describedBy(agent!)).toMatchObject({ pid, metadata: { zone: 'b' } });
    expect(describedBy(agent!)).toEqual(describedBy(fleet.node('n1')));
    other.crash();
  }
});

test('the traffic to an idle agent does not grow with the number of agents', async () => {
  fleet = new Fleet();
  expect(await idleBytes(12, 20_000)).toBeLessThan(1.1 * (await idleBytes(3, 20_000)));
});
