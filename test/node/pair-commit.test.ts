/** Tests on virtual time that a call at a follower of three voters takes one round trip. */
import { afterEach, expect, test, vi } from 'vitest';
import type { NodePlatform } from '../../src/node/joined-node.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import type { Ready } from '../../src/raft/types.ts';
import { simCluster, type SimCluster, type SimClusterOptions, type SimNode } from '../../src/testing/index.ts';

const ROUND_TRIP_MS = 20;

let cluster: SimCluster;
/** Frames that were sent on the channels of Raft and of forwarded calls. */
let frames = 0;
const replicas = new Map<string, Replica>();

afterEach(() => cluster.close());

interface Setup extends SimClusterOptions {
  readonly roundTripMs?: number;
  /** Names of the members that speak the protocol of 0.9.0 when they start. */
  readonly older?: readonly string[];
}

/** Returns the leader n1 and its followers. */
async function start({ roundTripMs = ROUND_TRIP_MS, older, ...options }: Setup = {}): Promise<
  [SimNode, SimNode, SimNode]
> {
  const delayMs = (_from: string, _to: string, traffic: string): number => {
    if (traffic === 'raft' || traffic === 'client') frames++;
    return roundTripMs / 2;
  };
  const platform = ({ name }: SimNode, real: NodePlatform): NodePlatform => ({
    ...(older?.includes(name) === true ? withProtocol4(real) : real),
    joined: ({ replica }) => void replicas.set(name, replica),
  });
  cluster = await simCluster({ network: { delayMs }, writeMs: () => 0.1, platform, ...options });
  await cluster.run(cluster.node('n1').node.transferLeadership('n1'));
  await cluster.advance(3000);
  return cluster.nodes as [SimNode, SimNode, SimNode];
}

function withProtocol4(real: NodePlatform): NodePlatform {
  return {
    ...real,
    createTransport: (options) => {
      const { handlers } = options;
      const hello = handlers.hello.bind(handlers);
      handlers.hello = () => ({ ...hello(), extra: { ...hello().extra, protocols: [1, 4] } });
      return real.createTransport(options);
    },
  };
}

async function roundTripsOf(call: () => Promise<unknown>): Promise<number> {
  await cluster.advance(137);
  const startMs = cluster.now;
  await cluster.run(call());
  return Math.round((2 * (cluster.now - startMs)) / ROUND_TRIP_MS) / 2;
}

const put = (at: SimNode) => () => at.node.put('key', 'value');

test('a put, a read and a lock take one round trip at every voter', async () => {
  for (const at of await start()) {
    const calls = [put(at), () => at.node.get('key'), () => at.node.locks.acquire(at.name, {})];
    for (const call of calls) expect(await roundTripsOf(call)).toBe(1);
  }
});

test('a release at one follower reaches a waiter at the other in one round trip', async () => {
  const [, holder, waiter] = await start();
  const held = await cluster.run(holder.node.locks.acquire('door', {}));
  const waiting = waiter.node.locks.acquire('door', { waitMs: 5000 });
  expect(
    await roundTripsOf(() => Promise.race([holder.node.locks.release('door', held).then(() => waiting), waiting])),
  ).toBe(1);
});

test('every member reads a write as soon as a follower has acknowledged it', async () => {
  const nodes = await start();
  const { revision } = await cluster.run(put(nodes[1])());
  expect(replicas.get('n1')!.machine.appliedIndex).toBeLessThan(replicas.get('n2')!.machine.appliedIndex);
  const reads = await cluster.run(Promise.all(nodes.map(({ node }) => node.get('key'))));
  expect(reads.map(({ entry }) => entry?.modRevision)).toEqual([revision, revision, revision]);
});

test('a follower of five voters waits for the answer of the leader', async () => {
  const [, follower] = await start({ nodes: 5 });
  expect(await roundTripsOf(put(follower))).toBe(2);
});

test.each(['n2', 'n3'])('no follower commits by itself while %s runs an earlier release', async (older) => {
  const [, follower, other] = await start({ older: [older] });
  expect(await roundTripsOf(put(follower))).toBe(2);
  if (older !== other.name) return;
  other.crash();
  await cluster.advance(3000);
  expect(await roundTripsOf(put(follower))).toBe(1);
});

test('watches stay prompt at each stage of a rolling upgrade and of its rollback', async () => {
  const older = ['n1', 'n2', 'n3'];
  const nodes = await start({ older });
  for (const restarted of [...nodes, ...nodes]) {
    if (older.includes(restarted.name)) older.splice(older.indexOf(restarted.name), 1);
    else older.push(restarted.name);
    await cluster.run(restarted.close());
    await cluster.run(restarted.start());
    await cluster.advance(3000);
    const [writer, watcher] = nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
    const watch = await cluster.run(watcher.node.watch({ key: 'key' }));
    const event = watch[Symbol.asyncIterator]().next();
    expect(await roundTripsOf(() => Promise.all([put(writer)(), event]))).toBe(older.length === 0 ? 1 : 2);
    watch.close();
  }
});

test('a member of an earlier release gets no read index that is only vouched for', async () => {
  let isStalled = false;
  const writeMs = (name: string): number => (isStalled && name !== 'n1' ? 60_000 : 0.1);
  const [, follower, older] = await start({ older: ['n3'], writeMs });
  cluster.partition(['n1', 'n2'], ['n3']);
  await cluster.advance(20_000);
  isStalled = true;
  const written = put(follower)().catch((error: unknown) => error);
  await cluster.advance(2 * ROUND_TRIP_MS);
  const sent = vi.spyOn(replicas.get('n1')!.core, 'ready');
  const received = vi.spyOn(replicas.get('n3')!.core, 'step');
  cluster.heal();
  const read = older.node.get('key', { timeoutMs: 20_000 }).catch((error: unknown) => error);
  await cluster.run(Promise.all([written, read]));
  const vouched = expect.objectContaining({ type: 'ReadIndexResponse', isVouched: true }) as unknown;
  expect(sent.mock.results.flatMap(({ value }) => (value as Ready).messages)).toContainEqual(vouched);
  expect(received.mock.calls.flat()).not.toContainEqual(vouched);
});

test('members without distance send no further frames', async () => {
  const framesOfPuts = async (setup: Setup): Promise<number> => {
    const [, follower] = await start({ roundTripMs: 0.4, ...setup });
    frames = 0;
    for (let i = 0; i < 100; i++) await cluster.run(put(follower)());
    return frames;
  };
  const before = await framesOfPuts({ older: ['n3'] });
  cluster.close();
  expect(await framesOfPuts({})).toBeLessThan(before + 10);
});

test('a follower whose state is damaged passes on the answer of the leader', async () => {
  const [, follower] = await start();
  await cluster.advance(137);
  const startMs = cluster.now;
  const written = put(follower)();
  await cluster.advance(ROUND_TRIP_MS / 2);
  const { trust } = replicas.get('n2')!;
  vi.spyOn(trust, 'mark', 'get').mockReturnValue({ reason: 'a test' } as typeof trust.mark);
  await cluster.run(written);
  expect(cluster.now - startMs).toBeGreaterThan(2 * ROUND_TRIP_MS);
});

test('every member serves reads while the disks of both followers hang', async () => {
  let isStalled = false;
  const nodes = await start({ writeMs: (name) => (isStalled && name !== 'n1' ? 900 : 0.1) });
  isStalled = true;
  const written = put(nodes[1])();
  await cluster.advance(ROUND_TRIP_MS);
  const readEverywhere = (): Promise<unknown> => Promise.all(nodes.map(({ node }) => node.get('other')));
  const startMs = cluster.now;
  await cluster.run(readEverywhere());
  expect(cluster.now - startMs).toBeLessThan(4 * ROUND_TRIP_MS);
  expect(await roundTripsOf(readEverywhere)).toBe(2);
  await cluster.run(written);
});

test('the leader serves reads while one follower is silent and the disk of the other hangs', async () => {
  let isStalled = false;
  const [leader, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  cluster.partition(['n1', 'n2'], ['n3']);
  await cluster.advance(300);
  isStalled = true;
  const written = put(follower)();
  expect(await roundTripsOf(() => leader.node.get('other'))).toBe(1);
  await cluster.run(written);
});

test('reads notice that the disks hang at the second of two writes in flight', async () => {
  let isStalled = false;
  const [, follower, other] = await start({ writeMs: (name) => (isStalled && name !== 'n1' ? 900 : 0.1) });
  const writes = [put(other)()];
  await cluster.advance(5);
  writes.push(put(follower)());
  await cluster.advance(ROUND_TRIP_MS - 3);
  isStalled = true;
  for (let i = 0; i < 3; i++) expect(await roundTripsOf(() => other.node.get('other'))).toBe(2);
  await cluster.run(Promise.all(writes));
});

test('a read that has timed out causes no further heartbeats', async () => {
  let isStalled = false;
  const [leader, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  cluster.partition(['n1', 'n2'], ['n3']);
  isStalled = true;
  const written = put(follower)();
  await cluster.advance(137);
  await expect(cluster.run(leader.node.get('other', { timeoutMs: 100 }))).rejects.toMatchObject({
    code: 'ERR_TIMEOUT',
  });
  const { core } = replicas.get('n1')!;
  const { round } = core.status();
  await cluster.advance(300);
  expect(core.status().round - round).toBeLessThan(5);
  await cluster.run(written);
});

test('with the default network, the leader has applied each write that a follower acknowledges', async () => {
  cluster = await simCluster();
  await cluster.advance(3000);
  const follower = cluster.nodes.find((node) => node !== cluster.leader)!;
  for (let i = 0; i < 20; i++) {
    const { revision } = await cluster.run(put(follower)());
    expect(cluster.leader!.node.head().revision).toBe(revision);
  }
});

test('a follower with a stalled disk passes on the answer of the leader', async () => {
  let isStalled = false;
  const [, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  isStalled = true;
  expect(await roundTripsOf(put(follower))).toBe(2);
});
