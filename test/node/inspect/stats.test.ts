/** Load of the members of whole clusters on virtual time. */
import { afterEach, expect, test } from 'vitest';
import type { ClusterStats, KvorumNode } from '../../../src/index.ts';
import { isReachable, StatusReporter } from '../../../src/node/inspect/member-status.ts';
import { decodeStats, encodeStats, type StatsMessage } from '../../../src/node/inspect/stats-frames.ts';
import { packFrame, FRAME } from '../../../src/node/peers/frame-kinds.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
  return cluster.run(node.call(action));
}

function stats(node: SimNode, series = false): Promise<ClusterStats> {
  return on(node, (called) => called.inspect.stats({ series }));
}

function follower(): SimNode {
  return cluster.nodes.find((node) => node.alive && node !== cluster.leader)!;
}

test('every member shows the calls of all members, and how far each is', async () => {
  cluster = await simCluster({ seed: 7 });
  const [caller, other] = cluster.nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
  await stats(other);
  await cluster.advance(1100);
  for (let i = 0; i < 20; i++) await on(caller, (node) => node.put(`a/${i}`, 'x'));
  await on(caller, (node) => node.get('a/1'));
  await cluster.advance(2000);

  const answer = await stats(other, true);
  expect(answer.leader).toBe(cluster.leader!.name);
  expect(answer.leaderSinceMs).toBeLessThanOrEqual(answer.timeMs);
  expect(answer.members.map(({ name }) => name).toSorted()).toEqual(cluster.nodes.map(({ name }) => name).toSorted());
  const called = answer.members.find(({ name }) => name === caller.name)!;
  const seconds = called.seconds!;
  const sum = (values: readonly (number | null)[]): number => values.reduce<number>((all, one) => all + one!, 0);
  expect(sum(seconds.writes)).toBeGreaterThan(18);
  expect(sum(seconds.writes)).toBeLessThan(22);
  expect(sum(seconds.reads)).toBeGreaterThan(0.5);
  expect(seconds.writeP99Ms.find((ms) => ms !== null)).toBeGreaterThan(0);
  expect(called.now).toMatchObject({ writes: 0, writeP50Ms: null, keys: 20 });
  for (const member of answer.members) {
    expect(member.appliedIndex).toBeGreaterThan(20);
    expect(member.startedMs).toBeLessThan(answer.timeMs);
    if (member.name === cluster.leader!.name) expect(member.roundTripMs).toBeNull();
    else expect(member.roundTripMs).toBeGreaterThan(0);
    expect(sum(member.seconds!.writes) > 10).toBe(member.name === caller.name);
  }
  const info = other.node.cluster();
  expect(info.leaderSinceMs).toBe(answer.leaderSinceMs);
  for (const { appliedIndex, startedMs } of info.members) {
    expect(appliedIndex).toBeGreaterThan(20);
    expect(startedMs).not.toBeNull();
  }
});

test('minutes follow from the seconds', async () => {
  cluster = await simCluster({ seed: 8 });
  await on(cluster.leader!, (node) => node.put('a', 'x'));
  await cluster.advance(125_000);
  const { members } = await stats(follower(), true);
  for (const { minutes, seconds } of members) {
    expect(minutes!.writes).toHaveLength(2);
    expect(seconds!.writes.length).toBeGreaterThan(115);
    // Five seconds have passed since the second minute.
    expect(seconds!.endMs - minutes!.endMs).toBeGreaterThan(1000);
    expect(seconds!.endMs - minutes!.endMs).toBeLessThan(60_000);
  }
});

test('a crashed member keeps its series, and has no current values', async () => {
  cluster = await simCluster({ seed: 9 });
  const [reader, crashed] = cluster.nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
  await stats(reader);
  await cluster.advance(3000);
  crashed.crash();
  await cluster.advance(6000);
  const { members } = await stats(reader, true);
  const gone = members.find(({ name }) => name === crashed.name)!;
  expect(gone.now).toBeNull();
  expect(gone.seconds!.writes.length).toBeGreaterThan(1);
  expect(reader.node.cluster().members.find(({ name }) => name === crashed.name)?.appliedIndex).toBeNull();
});

test('each member reports its leader, its queues, and the members that it does not see alive', async () => {
  cluster = await simCluster({ seed: 10 });
  const [reader, crashed] = cluster.nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
  const leader = cluster.leader!.name;
  await stats(reader);
  await cluster.advance(1100);
  for (const { status } of (await stats(reader)).members) {
    expect(status).toMatchObject({ leader, queues: { writes: 0, reads: 0, entries: 0 }, unhealthy: {} });
  }
  crashed.crash();
  await cluster.advance(40_000);
  await stats(reader);
  await cluster.advance(2000);
  const { members } = await stats(reader);
  const of = (name: string) => members.find((member) => member.name === name)?.status;
  expect(of(leader)?.unhealthy).toEqual({ [crashed.name]: 'unreachable' });
  expect(of(reader.name)?.unhealthy).toEqual({ [crashed.name]: 'unreachable' });
  expect(of(crashed.name) ?? null).toBeNull();
  const { members: short } = await on(reader, ({ inspect }) => inspect.stats({ series: false, status: false }));
  expect(short.every((member) => !('status' in member))).toBe(true);
});

test('a disk that does not answer is asked once', async () => {
  cluster = await simCluster({ seed: 1 });
  let now = 0;
  let reads = 0;
  const core = { status: () => ({ commit: 0 }) };
  const replica = { softState: { leader: null }, term: 1, core, machine: { appliedIndex: 0 } } as unknown as Replica;
  const diskSpace = (): Promise<never> => {
    reads++;
    return new Promise(() => undefined);
  };
  const env = { now: () => now };
  const reporter = new StatusReporter({
    isLinked: () => true,
    env,
    replica,
    store: { diskSpace },
    unhealthy: () => new Map(),
    requests: () => [],
  });
  for (; now < 60_000; now += 1000) expect(reporter.status().disk).toBeNull();
  expect(reads).toBe(1);
});

test('a suspected member is reachable while the reporter has a link to it', async () => {
  cluster = await simCluster({ seed: 1 });
  const core = { status: () => ({ commit: 0 }) };
  const replica = { softState: { leader: null }, term: 1, core, machine: { appliedIndex: 0 } } as unknown as Replica;
  const unhealthy = new Map([
    ['suspected', 'suspect'],
    ['unlinked', 'suspect'],
    ['given-up', 'unreachable'],
  ] as const);
  const status = new StatusReporter({
    isLinked: (id) => id !== 'unlinked',
    env: { now: () => 0 },
    replica,
    store: {},
    unhealthy: () => unhealthy,
    requests: () => [],
  }).status();
  const ids = ['healthy', ...unhealthy.keys()];
  expect(ids.filter((id) => isReachable(status, id))).toEqual(['healthy', 'suspected']);
});

test('a frame keeps every field, and a malformed one is refused', async () => {
  cluster = await simCluster({ seed: 1 });
  const row = Array.from({ length: 12 }, (_, i) => i + 0.5);
  const report: StatsMessage = {
    type: 'report',
    endMs: 7,
    startedMs: 3,
    appliedIndex: 9,
    roundTripMs: 0.4,
    leaderSinceMs: null,
    second: row,
    minute: null,
    all: { seconds: [row, row], minutes: [], minutesEndMs: 5 },
    status: {
      leader: '12',
      term: 4,
      disk: { freeBytes: 2 ** 40, sizeBytes: 2 ** 41 },
      queues: { writes: 1, reads: 2, entries: 3 },
      unhealthy: new Map([['7', 'unreachable']]),
      requests: [{ principal: 'orders', rate: 2 }],
      stillLinked: ['7'],
    },
  };
  const joined = (parts: readonly Uint8Array[]): Uint8Array => Buffer.concat(parts);
  for (const message of [report, { type: 'ask', all: true }, { type: 'ping', sentMs: 1.5 }] as const) {
    expect(decodeStats(joined(encodeStats(message)))).toEqual(message);
  }
  for (const body of [[], [9], ['ask'], [1, 7, 3], [1, 7, 3, 9, null, null, [1], null, null], [2, 'x']]) {
    expect(() => decodeStats(joined(packFrame(FRAME.stats, body)))).toThrow(/malformed stats frame/u);
  }
});
