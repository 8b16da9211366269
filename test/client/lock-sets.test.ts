/** Several names in one call of `lock` or `withLock`, on a simulated cluster. */
import { expect, onTestFinished, test } from 'vitest';

import type { Client, Lease, LockSet } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { simCluster, type SimCluster } from '../../src/testing/index.ts';
import { Random } from '../../src/testing/random.ts';
import { linkedClient, type LinkedClient } from './generated/lock-link.ts';

const TTL_MS = 1500;
const NAMES = ['a', 'b', 'c', 'd'];
/** As the signal of another lock has it. */
const ABORTED = new KvorumError('ERR_LOCK_LOST', 'aborted by the program');
const THROWN = new Error('an error of the program');

async function start(seed = 1): Promise<SimCluster> {
  const cluster = await simCluster({ seed, nodes: 1 });
  onTestFinished(() => cluster.close());
  return cluster;
}

const namesInUse = async (cluster: SimCluster, client: Client): Promise<string[]> =>
  (await cluster.run(client.locks.list())).map(({ name }) => name);

/** Plays callers with overlapping sets. Odd seeds also cut links. Resolves with the outcomes. */
async function play(seed: number): Promise<string[]> {
  const cluster = await start(seed);
  const random = new Random(seed).fork();
  const hasCuts = seed % 2 === 1;
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => void cluster.time.schedule(ms, resolve));
  const programs: (LinkedClient & { readonly lease: Lease })[] = [];
  for (let count = 0; count < 3; count++) {
    const { client, link } = linkedClient(cluster, { timeout: 1500, attemptTimeout: 300 }, random.pick([1, 30]));
    programs.push({ client, link, lease: await cluster.run(client.lease({ ttl: random.pick([TTL_MS, 5000]) })) });
  }
  for (const { link } of hasCuts ? programs.slice(1) : []) {
    const at = random.float() * 1500;
    cluster.time.schedule(at, () => (link.isCut = true));
    cluster.time.schedule(at + random.float() * 2 * TTL_MS, () => (link.isCut = false));
  }

  const faults: string[] = [];
  const working = new Map<LockSet, 'read' | 'write'>();
  const lastWriter = new Map<string, number>();
  const work = async (set: LockSet, names: readonly string[], mode: 'read' | 'write'): Promise<void> => {
    if (set.locks.map(({ name }) => name).join() !== names.join()) faults.push(`other locks than ${names.join()}`);
    for (const [name, token] of Object.entries(set.tokens)) {
      const rivals = [...working].filter(([other]) => name in other.tokens && !other.signal.aborted);
      if (rivals.some(([, its]) => its === 'write' || mode === 'write')) faults.push(`${name} has two holders`);
      if (token <= (lastWriter.get(name) ?? 0)) faults.push(`the token of ${name} has not grown`);
      if (mode === 'write') lastWriter.set(name, token);
    }
    working.set(set, mode);
    await sleep(random.float() * random.pick([20, 600]));
    working.delete(set);
    if (set.signal.aborted !== set.locks.some(({ signal }) => signal.aborted)) faults.push('a loss is not reported');
    if (random.chance(0.15)) throw THROWN;
  };

  let hasLeftOnLease = false;
  const calls = Array.from({ length: 10 }, () => random.pick(programs)).map(async ({ client, lease }) => {
    await sleep(random.pick([0, 0, random.float() * 1500]));
    const names = Array.from({ length: random.pick([1, 2, 3, 5]) }, () => random.pick(NAMES));
    const abort = new AbortController();
    if (random.chance(0.3)) cluster.time.schedule(random.float() * random.pick([50, 900]), () => abort.abort(ABORTED));
    const options = {
      ttl: TTL_MS,
      mode: random.pick(['write', 'write', 'read'] as const),
      wait: random.pick([0, 400, 50_000, Infinity]),
      lease: random.chance(0.3) ? lease : undefined,
      signal: abort.signal,
    };
    try {
      if (random.chance(0.7)) await client.withLock(names, options, (set) => work(set, names, options.mode));
      else {
        const set = await client.lock(names, options);
        try {
          await work(set, names, options.mode);
        } finally {
          // A program need not release a set that is lost.
          if (!set.signal.aborted) await set.release();
        }
      }
      return 'done';
    } catch (error) {
      if (error === THROWN) return 'done';
      hasLeftOnLease ||= error === ABORTED && options.lease !== undefined;
      if (error === ABORTED) return 'aborted';
      const isRefused = KvorumError.is(error, 'ERR_LOCK_HELD') && options.wait <= 400;
      if (!KvorumError.is(error) || !(isRefused || hasCuts)) faults.push(`${names.join()}: ${String(error)}`);
      return (error as KvorumError).code;
    }
  });
  // Holders renew their locks while they wait, so a deadlock would outlast these limits. A wait
  // whose request was lost on a cut link takes up to a minute.
  const outcomes = await cluster.run(Promise.all(calls), hasCuts ? 300_000 : 40_000);
  expect(faults, `seed ${seed}`).toEqual([]);

  // Clients and leases stay open, so that their end cannot free a lock that was forgotten. A grant
  // whose answer has not arrived may last for a TTL.
  await cluster.advance(hasCuts || hasLeftOnLease ? 15_000 : 500);
  expect(await namesInUse(cluster, programs[0]!.client), `seed ${seed}`).toEqual([]);
  cluster.close();
  return outcomes;
}

test('callers with overlapping sets never deadlock, and leave nothing held', async () => {
  const outcomes = new Set<string>();
  // In the last seed, a caller aborts between a grant and its first renewal.
  for (const seed of [...Array.from({ length: 30 }, (_, at) => at + 1), 360]) {
    for (const outcome of await play(seed)) outcomes.add(outcome);
  }
  expect([...outcomes]).toEqual(expect.arrayContaining(['done', 'aborted', 'ERR_LOCK_HELD', 'ERR_LOCK_LOST']));
});

test('each name has its token, and the loss of one lock ends the others without a release', async () => {
  const cluster = await start();
  const client = cluster.client();
  const set = await cluster.run(client.lock(['b', 'a', 'c'], { ttl: '3s' }));
  for (const { name, token } of set.locks) {
    expect(set.tokens[name]).toBe(token);
    expect((await cluster.run(client.locks.get(name))).holders).toMatchObject([{ token }]);
  }
  await cluster.run(client.locks.break('b'));
  await cluster.until(() => set.signal.aborted, 'the set is lost', 1500);
  expect(() => set.guard()).toThrow('lock "b" was lost');
  expect([set.remaining(), ...set.locks.map((lock) => lock.remaining())]).toEqual([0, 0, 0, 0]);
  expect(await namesInUse(cluster, client)).toEqual(['a', 'c']);
  await cluster.advance('5s');
  expect(await namesInUse(cluster, client)).toEqual([]);
});

test('the loss of an earlier lock ends the wait for a later one', async () => {
  const cluster = await start();
  const client = cluster.client();
  await cluster.run(client.lock('b'));
  const waiting = client.lock(['a', 'b'], { ttl: '3s', wait: Infinity });
  await cluster.advance(100);
  await cluster.run(client.locks.break('a'));
  await expect(cluster.run(waiting)).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' });
  await cluster.advance(100);
  expect(await cluster.run(client.locks.list())).toMatchObject([{ name: 'b', queue: [] }]);
});

test('`wait` counts for the whole set, and a refused set is free when the call rejects', async () => {
  const cluster = await start();
  const client = cluster.client();
  const first = await cluster.run(client.lock('a'));
  await cluster.run(client.lock('b'));
  const began = cluster.now;
  cluster.time.schedule(3000, () => void first.release());
  await expect(cluster.run(client.lock(['b', 'a'], { wait: '4s' }))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  expect(cluster.now - began).toBeLessThan(4500);
  expect(await namesInUse(cluster, client)).toEqual(['b']);
});

test('closing the client keeps all locks until the work has ended', async () => {
  const cluster = await start();
  const [client, observer] = [cluster.client(), cluster.client()];
  const { promise: ended, resolve: end } = Promise.withResolvers<void>();
  let signal: AbortSignal | undefined;
  const working = client.withLock(['a', 'b'], { ttl: '1s' }, (set) => (({ signal } = set), ended));
  await cluster.until(() => signal !== undefined, 'the work begins');
  const closed = client.close();
  await cluster.advance('3s');
  expect([signal!.aborted, await namesInUse(cluster, observer)]).toEqual([true, ['a', 'b']]);
  end();
  await cluster.run(Promise.all([working, closed]));
  expect(await namesInUse(cluster, observer)).toEqual([]);
});

test('another client gets the same tokens for the same idempotency key', async () => {
  const cluster = await start();
  const options = { wait: '1s', once: { key: 'transfer-1' } } as const;
  const { tokens } = await cluster.run(cluster.client().lock(['a', 'b'], options));
  expect((await cluster.run(cluster.client().lock(['b', 'a'], options))).tokens).toEqual(tokens);
});

test.for([[[]], [['a', null]], [['a', '']], [Array.from({ length: 129 }, (_, at) => `n${at}`)]])(
  'an invalid list of names is refused, and nothing stays held (%#)',
  async ([names]) => {
    const cluster = await start();
    const client = cluster.client();
    await expect(cluster.run(client.lock(names as string[]))).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    expect(await namesInUse(cluster, client)).toEqual([]);
  },
);

test('a listener of one lock may close its set while another lock of the set is being lost', async () => {
  const cluster = await start();
  const { client } = linkedClient(cluster);
  const set = await cluster.run(client.lock(['a', 'b'], { ttl: TTL_MS }));
  const closed: Promise<void>[] = [];
  set.locks[1]!.signal.addEventListener('abort', () => closed.push(set.locks[0]!.close(), set.close()));
  cluster.nodes[0]!.crash();
  await cluster.advance(2 * TTL_MS);
  expect(await cluster.run(Promise.all(closed))).toHaveLength(2);
});
