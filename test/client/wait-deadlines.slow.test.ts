/**
 * Waits for locks, semaphores, elections and barriers end as they would without faults, while
 * members restart and a proxy cuts requests. Whole nodes on virtual time.
 */
import { describe, expect, onTestFinished, test } from 'vitest';

import { createClient } from '../../src/client/client.ts';
import { text, type Client } from '../../src/client/index.ts';
import type { Attempt } from '../../src/client/transport/api.ts';
import { KvorumError } from '../../src/errors.ts';
import { simCluster, type SimCluster, type SimNode } from '../../src/testing/index.ts';
import { Random } from '../../src/testing/random.ts';
import { SimTransport } from '../../src/testing/sim-transport.ts';
import { TEST_SEED } from '../support/seed.ts';

/** Cases of each kind. */
const CASES = 4;
/** Time for a restart, an election, and the back-off of the client. */
const SLACK_MS = 8000;

interface Proxy {
  /** A request is cut after this time. */
  readonly limitMs: number;
  /** The node learns of a cut so much later. */
  readonly lingerMs: number;
  /** Whether an answer is lost. */
  loses(): boolean;
}

const DIRECT: Proxy = { limitMs: 1e9, lingerMs: 0, loses: () => false };

const cut = (): KvorumError => new KvorumError('ERR_UNAVAILABLE', '504 Gateway Timeout', { outcome: 'unknown' });

function clientBehind({ time, random }: SimCluster, nodes: readonly SimNode[], proxy: Proxy): Client {
  const transports = nodes.map((node) => {
    const transport = new SimTransport(node);
    const call = transport.call.bind(transport);
    transport.call = (group, method, args, attempt) =>
      new Promise((resolve, reject) => {
        const upstream = new AbortController();
        const hangUp = (): void => {
          reject(cut());
          time.schedule(proxy.lingerMs, () => upstream.abort(cut()));
        };
        attempt.signal.addEventListener('abort', hangUp);
        const passed: Attempt = { timeoutMs: attempt.timeoutMs, once: attempt.once, signal: upstream.signal };
        void call(group, method, args, passed)
          .then((answer) => (proxy.loses() ? reject(cut()) : resolve(answer)), reject)
          .finally(time.schedule(proxy.limitMs, hangUp));
      });
    return transport;
  });
  const own = random.fork();
  const after = (delayMs: number, task: () => void) => time.schedule(delayMs, task);
  return createClient(transports, text, { environment: { now: () => time.now, random: () => own.float(), after } });
}

/** Closes or kills one node after the other until `untilMs`, and starts each again. */
async function restartNodes(cluster: SimCluster, random: Random, untilMs: number): Promise<void> {
  const sleep = (ms: number) => new Promise<void>((resolve) => void cluster.time.schedule(ms, resolve));
  for (await sleep(random.between(500, 9000)); cluster.now < untilMs; await sleep(random.between(4000, 20_000))) {
    const node = random.pick(cluster.nodes);
    if (random.chance(0.5)) node.crash();
    else await node.close();
    await sleep(random.between(100, 2000));
    await node.start();
  }
}

interface End {
  readonly atMs: number;
  readonly token?: number;
  readonly error?: KvorumError;
}

function endOf(cluster: SimCluster, wait: Promise<{ readonly token: number }>): Promise<End> {
  return wait.then(
    ({ token }) => ({ atMs: cluster.now, token }),
    (error: KvorumError) => ({ atMs: cluster.now, error }),
  );
}

type Take = (client: Client, wait: number) => Promise<{ readonly token: number; close?(): Promise<void> }>;

const KINDS: Readonly<Record<string, Take>> = {
  lock: (client, wait) => client.lock('a', { wait }),
  semaphore: (client, wait) => client.semaphore('a', 2, { wait }),
  election: (client, wait) => client.election('a').campaign({ wait }),
  barrier: (client, wait) => client.barrier('a', 3).enter({ wait }),
};

describe.each(Object.entries(KINDS))('the wait for one %s', (kind, take) => {
  const first = TEST_SEED * 10_000 + Object.keys(KINDS).indexOf(kind) * 2500;
  const seeds = Array.from({ length: CASES }, (_, at) => first + at);

  test.each(seeds)('ends with its grant or at its deadline, seed %d', async (seed) => {
    const random = new Random(seed);
    const cluster = await simCluster({ seed });
    onTestFinished(() => cluster.close());
    const waitMs = random.pick([30_000, 55_000, 80_000, Infinity]);
    const isFreed = waitMs === Infinity || random.chance(0.5);
    // The end of the first minute is that of a request.
    const freeMs = Math.min(waitMs - SLACK_MS, random.pick([random.between(5000, 75_000), 60_010]));
    const proxy: Proxy = {
      limitMs: random.pick([4000, 10_000, 25_000, 1e9]),
      lingerMs: random.pick([0, 5, 3000]),
      loses: () => random.chance(0.2),
    };
    const steady = cluster.client();
    const holders = { barrier: 0, semaphore: 2 }[kind] ?? 1;
    const held = await cluster.run(Promise.all(Array.from({ length: holders }, () => take(steady, 0))));

    const began = cluster.now;
    const waiters = Array.from({ length: kind === 'barrier' ? 2 : 1 }, () => {
      const nodes = random.chance(0.3) ? [random.pick(cluster.nodes)] : cluster.nodes;
      return endOf(cluster, take(clientBehind(cluster, nodes, proxy), waitMs));
    });
    const dueMs = isFreed ? freeMs : waitMs;
    const restarts = restartNodes(cluster, random, began + dueMs + 2000);
    await cluster.advance(dueMs);
    if (isFreed && kind === 'barrier') waiters.push(endOf(cluster, take(steady, 2 * SLACK_MS)));
    else if (isFreed) await cluster.run(held[0]!.close!());
    const ends = await cluster.run(Promise.all(waiters), 100_000);
    await cluster.run(restarts);

    for (const { atMs, error } of ends) {
      expect(error?.code, error?.message).toBe(isFreed ? undefined : 'ERR_LOCK_HELD');
      expect(atMs - began).toBeGreaterThanOrEqual(dueMs - 1);
      expect(atMs - began).toBeLessThan(dueMs + SLACK_MS);
    }
    expect(new Set(ends.map(({ token }) => token)).size).toBe(1);
    await cluster.advance(SLACK_MS);
    const queue = await cluster.run(cluster.leader!.call((node) => node.inspect.locks({})));
    expect(queue.locks.filter(({ waiting }) => waiting > 0)).toEqual([]);
  });
});

test('a wait through an agent keeps its deadline when the member restarts', async () => {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const agent = cluster.add('a1', { role: 'agent' });
  void agent.start();
  await cluster.until(() => agent.state === 'running' && agent.node.readiness().ready, 'a1 is served');
  const client = clientBehind(cluster, [agent], DIRECT);
  await cluster.run(client.lock('a', { ttl: '10m' }));
  const began = cluster.now;
  const end = endOf(cluster, client.lock('a', { wait: '40s' }));
  await cluster.advance('20s');
  await cluster.run(cluster.node('n1').close());
  await cluster.start();
  const { atMs, error } = await cluster.run(end);
  expect([error?.code, Math.round((atMs - began) / 1000)]).toEqual(['ERR_LOCK_HELD', 40]);
});

test('a party passes a barrier that has opened while it was cut off for longer than a request', async () => {
  const cluster = await simCluster();
  onTestFinished(() => cluster.close());
  const node = cluster.nodes.find((each) => each !== cluster.leader)!;
  const away = endOf(cluster, clientBehind(cluster, [node], DIRECT).barrier('a', 2).enter());
  await cluster.advance('5s');
  node.crash();
  const { token } = await cluster.run(cluster.client().barrier('a', 2).enter());
  await cluster.advance('75s');
  await cluster.start();
  expect(await cluster.run(away)).toMatchObject({ token });
});
