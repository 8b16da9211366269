/**
 * Holds the frames and synced writes that an operation costs, so that no change adds one unnoticed.
 * The cluster runs on virtual time, so the counts are the same in every run. Socket writes for the
 * frames of a turn: test/transport/noise-framing.cluster.test.ts.
 */
import { describe, expect, test } from 'vitest';
import { typed, type Done } from '../../../src/node/api/command-results.ts';
import { MemoryCluster, type MemoryNode } from '../memory-cluster.ts';

const MEASURED_MS = 150;

interface FrameCount {
  frames: number;
  raftFrames: number;
}

interface Costs {
  /** Puts in each batch. */
  readonly puts: number;
  /** Frames on the `raft` channel, and on all channels, for each batch. */
  readonly raftFrames: number;
  readonly frames: number;
  /** Synced writes of the three nodes for each batch. */
  readonly syncs: number;
}

type Place = (caller: number, nodes: readonly MemoryNode[]) => number;

/** Starts a cluster that counts its frames. The leader comes first. */
async function start(): Promise<{ cluster: MemoryCluster; nodes: MemoryNode[]; count: FrameCount }> {
  const cluster = await MemoryCluster.start({ delayMs: 0.1, writeMs: 1 });
  const leader = await cluster.leader();
  const nodes = [leader, ...cluster.nodes.filter((node) => node !== leader)];
  await cluster.settle(leader.put('first', 'x'));
  const count = { frames: 0, raftFrames: 0 };
  for (const node of nodes) {
    const send = node.transport.send.bind(node.transport);
    node.transport.send = (to, channel, parts) => {
      count.frames++;
      if (channel === 'raft') count.raftFrames++;
      return send(to, channel, parts);
    };
  }
  return { cluster, nodes, count };
}

/** Runs callers that put in closed loops. `at` selects the node of a caller. */
async function measure(callers: number, at: Place): Promise<Costs> {
  const { cluster, nodes, count } = await start();
  let puts = 0;
  const syncsOf = (node: MemoryNode): number => node.store.stats().syncedBatches;
  const before = nodes.map(syncsOf);
  const end = cluster.time.now + MEASURED_MS;
  const call = async (caller: number): Promise<void> => {
    const node = nodes[at(caller, nodes)]!;
    while (cluster.time.now < end) {
      await node.put(`key-${caller}`, 'value');
      puts++;
      await new Promise<void>((resolve) => cluster.time.schedule(0.1 + cluster.random() * 0.4, resolve));
    }
  };
  await cluster.settle(Promise.all(Array.from({ length: callers }, (_, caller) => call(caller))));
  const batches = syncsOf(nodes[0]!) - before[0]!;
  const { frames, raftFrames } = count;
  const syncs = nodes.reduce((sum, node, i) => sum + syncsOf(node) - before[i]!, 0);
  return { puts: puts / batches, raftFrames: raftFrames / batches, frames: frames / batches, syncs: syncs / batches };
}

describe('a put costs', () => {
  test('one caller at the leader: two appends, two responses, and few notices of the commit index', async () => {
    const { puts, frames, syncs } = await measure(1, () => 0);
    expect(puts).toBe(1);
    expect(syncs).toBe(3);
    expect(frames).toBeGreaterThanOrEqual(4);
    expect(frames).toBeLessThan(4.4);
  });

  test('one caller at a follower: also the forwarded put and its result', async () => {
    const { puts, frames, syncs } = await measure(1, () => 1);
    expect(puts).toBe(1);
    expect(syncs).toBe(3);
    expect(frames).toBeGreaterThanOrEqual(6);
    expect(frames).toBeLessThan(6.5);
  });

  test('64 callers: a batch holds most of them, and costs no more Raft messages than a single put', async () => {
    const { puts, raftFrames, syncs } = await measure(64, (caller, { length }) => caller % length);
    expect(puts).toBeGreaterThan(50);
    expect(raftFrames).toBeLessThan(5);
    expect(syncs).toBeLessThan(3.1);
  });
});

describe('a handoff of a contended lock costs', () => {
  const ACQUIRE = {
    type: 'lockAcquire',
    name: 'shared',
    kind: 'lock',
    lease: { ttlMs: 60_000 },
    mode: 'write',
    limit: 1,
    delayMs: 0,
    owner: null,
    value: null,
    wait: true,
  } as const;

  /** Returns a function that resolves with the token of a wait when the node applies its grant. */
  function watchGrants(node: MemoryNode): (waitId: number) => Promise<number> {
    const grants = new Map<number, PromiseWithResolvers<number>>();
    const grantOf = (waitId: number): PromiseWithResolvers<number> => {
      if (!grants.has(waitId)) grants.set(waitId, Promise.withResolvers());
      return grants.get(waitId)!;
    };
    node.onApplied = (effects) => {
      for (const each of effects) {
        if (each.type === 'lock' && each.effect.type === 'granted')
          grantOf(each.effect.waitId).resolve(each.effect.token);
      }
    };
    return (waitId) => grantOf(waitId).promise;
  }

  test('one batch, for the release and for the next request of the last holder', async () => {
    const { cluster, nodes } = await start();
    const batches = (): number => nodes[0]!.store.stats().syncedBatches;
    const roundTrip = (): Promise<void> => new Promise((resolve) => cluster.time.schedule(0.3, resolve));
    const before = batches();
    const [workers, rounds] = [6, 15];
    const grants = nodes.map(watchGrants);
    const work = async (worker: number): Promise<void> => {
      const node = nodes[worker % nodes.length]!;
      for (let round = 0; round < rounds; round++) {
        const result = typed((await node.propose(ACQUIRE)) as Done, 'lock');
        const token = result.token ?? (await grants[worker % nodes.length]!(result.waitId));
        await roundTrip();
        await node.propose({ type: 'lockRelease', name: 'shared', kind: 'lock', holder: { token } });
        await roundTrip();
      }
    };
    await cluster.settle(Promise.all(Array.from({ length: workers }, (_, worker) => work(worker))));
    expect((batches() - before) / (workers * rounds)).toBeLessThan(1.1);
  });
});

describe('a linearizable read costs', () => {
  /** Returns the frames for each of 20 reads, one after the other. */
  async function framesOfReads(at: number): Promise<number> {
    const { cluster, nodes, count } = await start();
    const node = nodes[at]!;
    await cluster.settle(node.get('first'));
    const before = count.frames;
    for (let i = 0; i < 20; i++) await cluster.settle(node.get('first'));
    return (count.frames - before) / 20;
  }

  test('at the leader: a heartbeat to each follower, and its response', async () => {
    expect(await framesOfReads(0)).toBeCloseTo(4, 0);
  });

  test('at a follower: one request and its response', async () => {
    expect(await framesOfReads(1)).toBeCloseTo(2, 0);
  });
});
