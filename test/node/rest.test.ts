/** Members at rest on virtual time: their timers and frames, and their timeouts after a sleep. */
import { afterEach, describe, expect, it } from 'vitest';
import { simCluster, type SimCluster, type SimClusterOptions, type SimNode } from '../../src/testing/index.ts';

interface Counts {
  timers: number;
  frames: number;
  ticks: number;
  preVotes: number;
  /** Times of the last heartbeat, and of the first tick that left the node without a leader. */
  heartbeatMs: number;
  leaderlessMs: number | null;
}

let cluster: SimCluster;
const counts = new Map<SimNode, Counts>();

afterEach(() => cluster.close());

function countsOf(node: SimNode): Counts {
  const found = counts.get(node) ?? { timers: 0, frames: 0, ticks: 0, preVotes: 0, heartbeatMs: 0, leaderlessMs: null };
  counts.set(node, found);
  return found;
}

const counting: SimClusterOptions['platform'] = (node, platform) => {
  const { env } = platform;
  const counted = (task: () => void) => () => {
    countsOf(node).timers++;
    task();
  };
  return {
    ...platform,
    env: {
      now: () => env.now(),
      wallTime: () => env.wallTime(),
      random: () => env.random(),
      soon: (task) => env.soon(task),
      endOfTurn: (task) => env.endOfTurn(task),
      after: (delayMs, task) => env.after(delayMs, counted(task)),
      every: (intervalMs, task) => env.every(intervalMs, counted(task)),
    },
    createTransport: async (options) => {
      const transport = await platform.createTransport(options);
      const send = transport.send.bind(transport);
      transport.send = (...frame) => {
        countsOf(node).frames++;
        return send(...frame);
      };
      return transport;
    },
    createCore: (...options) => {
      const core = platform.createCore(...options);
      const [tick, step] = [core.tick.bind(core), core.step.bind(core)];
      core.tick = () => {
        tick();
        countsOf(node).ticks++;
        if (core.status().leader === null) countsOf(node).leaderlessMs ??= cluster?.now;
      };
      core.step = (message) => {
        if (message.type === 'Heartbeat') countsOf(node).heartbeatMs = cluster?.now;
        if (message.type === 'VoteRequest') countsOf(node).preVotes++;
        step(message);
      };
      return core;
    },
  };
};

async function startAtRest(options: SimClusterOptions): Promise<{ leader: SimNode; followers: SimNode[] }> {
  cluster = await simCluster({ ...options, platform: counting });
  await cluster.run(cluster.leader!.call((node) => node.put('a', '1')));
  await cluster.advance(10_000);
  counts.clear();
  const leader = cluster.leader!;
  return { leader, followers: cluster.nodes.filter((node) => node !== leader) };
}

describe('a member at rest', () => {
  it('runs few timers, sends only heartbeats and probes, and counts every tick', async () => {
    const { leader } = await startAtRest({ seed: 1 });
    await cluster.advance(30_000);
    for (const node of cluster.nodes) {
      const { timers, frames, ticks } = countsOf(node);
      expect(timers / 30).toBeLessThanOrEqual(node === leader ? 13 : 8);
      expect(frames / 30).toBeLessThanOrEqual(node === leader ? 23 : 13);
      expect(Math.abs(ticks - 3000)).toBeLessThanOrEqual(20);
    }
  });

  it('runs hardly more timers at ten writes a second', async () => {
    const { leader } = await startAtRest({ seed: 1 });
    // n3 has the data format of the first release, whose flush is due after 50 ms.
    const measured = cluster.nodes.filter(({ name }) => name !== 'n3');
    expect(measured).toContain(leader);
    const began = cluster.now;
    for (let count = 0; count < 100; count++) {
      await cluster.run(cluster.nodes[count % 3]!.call((node) => node.put('a', `${count}`)));
      await cluster.advance(60 + ((count * 37) % 70));
    }
    const seconds = (cluster.now - began) / 1000;
    for (const node of measured) {
      expect(countsOf(node).timers / seconds).toBeLessThanOrEqual(node === leader ? 15 : 9);
    }
  });

  it('gives a frozen leader up one to two election timeouts after its last heartbeat', async () => {
    const silences: number[] = [];
    const { leader } = await startAtRest({ seed: 2 });
    for (let frozen = leader, round = 0; round < 40; round++, frozen = cluster.leader!) {
      counts.clear();
      await cluster.advance(1000 + 7 * round);
      frozen.pause();
      const others = cluster.nodes.filter((node) => node !== frozen).map(countsOf);
      await cluster.until(() => others.some(({ leaderlessMs }) => leaderlessMs !== null), 'a pre-vote');
      const { leaderlessMs, heartbeatMs } = others.find((other) => other.leaderlessMs !== null)!;
      silences.push(leaderlessMs! - heartbeatMs);
      frozen.resume();
      await cluster.advance(3000);
    }
    // The first tick follows the heartbeat within 10 ms.
    expect(Math.min(...silences)).toBeGreaterThanOrEqual(990);
    expect(Math.min(...silences)).toBeLessThan(1100);
    expect(Math.max(...silences)).toBeLessThanOrEqual(2000);
  });

  it.each([1000, 200])('does not campaign after a pause, with an election timeout of %i ms', async (timeoutMs) => {
    const { leader, followers } = await startAtRest({ seed: 3, timing: { electionTimeoutMs: timeoutMs } });
    for (let round = 0; round < 20; round++) {
      followers[0]!.pause();
      await cluster.advance(3000);
      followers[0]!.resume();
      await cluster.advance(500 + 7 * round);
    }
    expect(cluster.leader).toBe(leader);
    expect(countsOf(leader).preVotes).toBe(0);
  });

  it('ends a call at its deadline, not at the end of a sleep', async () => {
    const { leader, followers } = await startAtRest({ seed: 4 });
    leader.pause();
    for (let round = 0; round < 4; round++) {
      await cluster.advance(13);
      const began = cluster.now;
      const read = cluster.run(followers[0]!.call((node) => node.get('a', { timeoutMs: 30 })));
      await expect(read).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
      expect(cluster.now - began).toBeLessThanOrEqual(60);
    }
  });

  it.each([30, 190, 210, 260])('ends a write at its deadline of %i ms', async (timeoutMs) => {
    const { leader, followers } = await startAtRest({ seed: 6 });
    for (let round = 0; round < 8; round++) {
      await cluster.advance(1000 + 23 * round);
      const [caller, paused] = round % 2 === 0 ? [followers[0]!, [leader]] : [leader, followers];
      for (const node of paused) node.pause();
      const began = cluster.now;
      const write = cluster.run(caller.call((node) => node.put('a', '2', { timeoutMs })));
      await expect(write).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
      expect(cluster.now - began).toBeLessThanOrEqual(timeoutMs + 30);
      for (const node of paused) node.resume();
    }
  });
});
