/** No change of the members costs the majority. Whole nodes, on virtual time. */
import { afterEach, expect, test } from 'vitest';
import type { Members } from '../../../src/api/members.ts';
import type { KvorumError } from '../../../src/errors.ts';
import { Random } from '../../../src/testing/random.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';

const PATIENT = { timeoutMs: 10_000 };
const REFUSED = { code: 'ERR_VOTERS_UNREACHABLE', outcome: 'none', retryable: true };

let cluster: SimCluster;

afterEach(() => cluster.close());

function votersAt(node: SimNode): string[] {
  const { members } = node.node.cluster();
  return members.flatMap(({ name, role }) => (role === 'voter' ? [name] : [])).toSorted();
}

async function join(name: string, options: Parameters<SimCluster['add']>[1]): Promise<SimNode> {
  const node = cluster.add(name, options);
  void node.start();
  await cluster.until(() => node.state === 'running' && node.node.readiness().ready, `${name} is ready`);
  return node;
}

/** Returns the leader of three voters, a live follower and a dead one. */
async function startWithDeadVoter(warnings: string[] = []): Promise<[SimNode, SimNode, SimNode]> {
  cluster = await simCluster({ seed: TEST_SEED });
  const warn = (_: object, message: string): void => void warnings.push(message);
  for (const node of cluster.nodes) {
    node.crash();
    node.options = { ...node.options, logger: { debug() {}, info() {}, warn, error: warn } };
  }
  await cluster.start();
  const leader = cluster.leader!;
  const [live, dead] = cluster.nodes.filter((node) => node !== leader) as [SimNode, SimNode];
  dead.crash();
  return [leader, live, dead];
}

async function writes(): Promise<boolean> {
  const client = cluster.client();
  const { revision } = await cluster.run(client.put('a', 'b', { timeout: '20s' }));
  await cluster.run(client.close());
  return revision > 0;
}

test.each(Array.from({ length: IS_THOROUGH ? 60 : 20 }, (_, at) => TEST_SEED * 1000 + at))(
  'a change is refused exactly if its voters have no live majority, seed %i',
  async (seed) => {
    const random = new Random(seed);
    cluster = await simCluster({ seed, nodes: random.pick([1, 2, 3, 3, 3, 4, 5, 5, 5]) });
    const voters = cluster.nodes.map(({ name }) => name);
    const learner = await join('l1', { role: 'learner' });
    await cluster.advance(500);

    // The voters keep their majority. The leader may be among the dead, who may be only cut off.
    const dead = new Set<string>();
    const most = Math.floor((voters.length - 1) / 2);
    for (const count = random.chance(0.8) ? most : random.between(0, most); dead.size < count;) {
      dead.add(random.pick(voters));
    }
    const liveVoters = voters.filter((name) => !dead.has(name));
    const [member, other] = [random.pick(voters), random.pick(voters)];
    const without = voters.filter((name) => name !== member);
    const changes: [string[], (members: Members) => Promise<unknown>][] = [
      [[...voters, 'l1'], (members) => members.promote('l1', PATIENT)],
      [[...without, 'l1'], (members) => members.replace(member, 'l1', PATIENT)],
    ];
    if (without.length > 0) {
      changes.push(
        [without, (members) => members.remove(member, PATIENT)],
        [without, (members) => members.demote(member, PATIENT)],
      );
    }
    if (other !== member) changes.push([without, (members) => members.replace(member, other, PATIENT)]);
    const [next, change] = random.pick(changes);
    // A dead learner that is to vote: the leader may still take it for caught up.
    const isLearnerDead = random.chance(0.3);
    if (isLearnerDead) dead.add('l1');
    const live = cluster.nodes.filter(({ name }) => !dead.has(name));
    const isCrash = dead.has(cluster.leader!.name) || random.chance(0.5);
    if (isCrash) for (const name of dead) cluster.node(name).crash();
    else
      cluster.partition(
        [...dead],
        live.map(({ name }) => name),
      );
    await cluster.advance(random.pick([0, 0, 30, 500, 5000]));
    await cluster.until(() => {
      const leader = cluster.leader?.name;
      return leader !== undefined && live.every((node) => node.node.cluster().leader === leader);
    }, 'the live members know a leader');

    const asked = isLearnerDead || random.chance(0.7) ? cluster.node(random.pick(liveVoters)) : learner;
    const error = await cluster.run(change(asked.node.members)).then(
      () => null,
      (cause: unknown) => cause as KvorumError,
    );
    const unreachable = next.filter((name) => dead.has(name));
    const hasMajority = 2 * unreachable.length < next.length;
    const mayLag = isLearnerDead && next.includes('l1') && error?.code === 'ERR_NOT_CAUGHT_UP';
    const named = (error?.details['unreachable'] as string[] | undefined)?.toSorted();
    const outcome = error === null || mayLag ? null : { code: error.code, outcome: error.outcome, named };
    const refusal = { code: REFUSED.code, outcome: 'none', named: unreachable.toSorted() };
    expect(outcome).toEqual(mayLag || hasMajority ? null : refusal);
    expect(await writes()).toBe(true);
    expect(votersAt(cluster.leader!)).toEqual((error === null ? next : voters).toSorted());
  },
);

test('a refusal names the dead voter, which can be removed itself', async () => {
  const [leader, live, dead] = await startWithDeadVoter();
  for (const { name } of [live, leader]) {
    await expect(cluster.run(live.node.members.remove(name))).rejects.toMatchObject({
      ...REFUSED,
      details: { unreachable: [dead.name] },
      message: expect.stringContaining(`Start, remove or replace ${dead.name} first`) as string,
    });
  }
  expect(await cluster.run(live.node.members.remove(dead.name))).toEqual({ removed: true });
  expect(await cluster.run(leader.node.members.remove(live.name))).toEqual({ removed: true });
  expect(await writes()).toBe(true);
});

test('a call whose time ends before the answers arrive changes nothing, and may be repeated', async () => {
  cluster = await simCluster({ seed: TEST_SEED });
  const { name, node } = cluster.leader!;
  await expect(cluster.run(node.members.demote(name, { timeoutMs: 0 }))).rejects.toMatchObject({
    ...REFUSED,
    message: expect.stringContaining('Try again with a longer timeout') as string,
  });
  expect(await cluster.run(node.members.demote(name))).toMatchObject({ role: 'learner' });
});

test('a voter that answers late within an election time-out counts', async () => {
  cluster = await simCluster({ seed: TEST_SEED });
  const leader = cluster.leader!;
  const [removed, slow] = cluster.nodes.filter((node) => node !== leader) as [SimNode, SimNode];
  slow.pause();
  cluster.time.schedule(700, () => slow.resume());
  expect(await cluster.run(leader.node.members.remove(removed.name))).toEqual({ removed: true });
});

test('the only voter does not promote a learner by itself that has died after it caught up', async () => {
  cluster = await simCluster({ seed: TEST_SEED, nodes: 1 });
  const learner = await join('n2', { role: 'learner' });
  await cluster.advance(500);
  const { node } = cluster.node('n1');
  const { peerId } = node.cluster().members.find(({ name }) => name === 'n2')!;
  const wish = node.members.add({ name: 'n2', peerId, address: learner.address, role: 'voter' });
  await cluster.run(wish);
  await cluster.advance(5);
  learner.pause();
  await cluster.advance(5000);
  expect(await writes()).toBe(true);
  learner.resume();
  await cluster.until(() => votersAt(cluster.node('n1')).length === 2, 'n2 votes');
});

test.each(Array.from({ length: IS_THOROUGH ? 20 : 10 }, (_, at) => TEST_SEED * 1000 + at))(
  'a removal is refused exactly if too many disks of its voters hang, at rest or not, seed %i',
  async (seed) => {
    const random = new Random(seed);
    cluster = await simCluster({ seed, nodes: random.pick([3, 3, 5]) });
    const leader = cluster.leader!;
    await cluster.advance(2000);
    const hung = cluster.nodes.filter((node) => node !== leader).slice(0, cluster.nodes.length >> 1);
    for (const { disk } of hung) disk.hold();
    if (random.chance(0.5)) await writes();
    await cluster.advance(random.pick([0, 500, 8000]));
    const removed = random.pick(cluster.nodes);
    const outcome = await cluster.run(leader.node.members.remove(removed.name)).catch((error: unknown) => error);
    const unreachable = expect.arrayContaining(hung.map(({ name }) => name)) as string[];
    expect(outcome).toMatchObject(
      hung.includes(removed) ? { removed: true } : { ...REFUSED, details: { unreachable } },
    );
    expect(await writes()).toBe(true);
  },
);

test('a learner gets its vote only when it is linked to the other voters', async () => {
  const warnings: string[] = [];
  const [leader, live, dead] = await startWithDeadVoter(warnings);
  await cluster.run(leader.node.members.remove(dead.name));
  const { address } = cluster.add('n4');
  cluster.network.cut(live.address, address);
  void cluster.node('n4').start();
  await cluster.advance(20_000);
  expect(votersAt(leader)).not.toContain('n4');
  expect(warnings).toContainEqual(expect.stringMatching(/postponed: .*n4 lacks links to other voters/u));
  cluster.heal();
  await cluster.until(() => votersAt(leader).includes('n4'), 'n4 votes');
});

test('a learner takes the place of a voter only with a vote of its own', async () => {
  const warnings: string[] = [];
  const [leader, live, dead] = await startWithDeadVoter(warnings);
  await join('n4', { role: 'learner', replaces: dead.name });
  await cluster.advance(10_000);
  expect(votersAt(leader)).toEqual(['n1', 'n2', 'n3']);
  expect(warnings.filter((line) => line.includes('postponed'))).toEqual([
    expect.stringContaining('kvorum member promote n4'),
  ]);
  // The waiting change does not block another one.
  await join('n5', {});
  await cluster.until(() => votersAt(leader).includes('n5'), 'n5 votes');
  await cluster.run(leader.node.members.promote('n4'));
  expect(votersAt(leader)).toEqual([leader.name, live.name, 'n4', 'n5'].toSorted());
  expect(await writes()).toBe(true);
});

test('a node that takes the name of a live voter waits until the dead voter is back', async () => {
  const [leader, live, dead] = await startWithDeadVoter();
  const warnings: string[] = [];
  const note = (_: object, message: string): void => void warnings.push(message);
  const twin = cluster.add('twin', { replaces: live.name });
  twin.options = { ...twin.options, name: live.name, logger: { debug() {}, info: note, warn: note, error: note } };
  void twin.start();
  await cluster.advance(30_000);
  expect([twin.state, live.state, votersAt(leader)]).toEqual(['starting', 'running', ['n1', 'n2', 'n3']]);
  expect(warnings).toContainEqual(expect.stringContaining(`cannot reach ${dead.name}`));
  void dead.start();
  await cluster.until(() => twin.state === 'running', 'the new node has joined');
  expect(await writes()).toBe(true);
});
