/** The rules of `transact`, one by one. histories.slow.test.ts has the faults. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { beforeEach, describe, expect, test } from 'vitest';

import {
  json,
  put,
  unchanged,
  type Client,
  type KeyTransaction,
  type KvorumError,
  type TransactOptions,
} from '../../../src/client/index.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { linkedClient, type LinkedClient } from '../generated/lock-link.ts';

const INVALID = 'ERR_INVALID_ARGUMENT';
/** Only the node knows that this key is too long. */
const LONG_KEY = 'k'.repeat(5000);
let cluster: SimCluster;
let client: Client;
let link: LinkedClient['link'];
/** Another process, with JSON values. */
let other: Client<unknown>;

beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
  ({ client, link } = linkedClient(cluster));
  other = cluster.client().with(json());
  return () => cluster.close();
});

/** Resolves with the value or the error code of each call. */
const all = (...calls: Promise<unknown>[]): Promise<unknown[]> =>
  cluster.run(Promise.all(calls.map((call) => call.catch((error: KvorumError) => error.code ?? error.message))));
const stored = async (key: string): Promise<unknown> => (await cluster.run(other.get(key)))?.value ?? null;
const applied = (): number | null => cluster.nodes[0]!.node.cluster().members[0]!.appliedIndex;
const sleep = (ms: number): Promise<void> => new Promise((resolve) => void cluster.time.schedule(ms, resolve));
const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at));

async function add(tx: KeyTransaction, key = 'n'): Promise<number> {
  const next = ((await tx.get<number>(key)) ?? 0) + 1;
  tx.put(key, next);
  return next;
}
const count = (options?: TransactOptions): Promise<number> => client.transact((tx) => add(tx), options);

/** Makes `write` happen in another process, after the reads of the first attempt. */
function interrupted<T>(read: (tx: KeyTransaction) => Promise<T>, write: () => Promise<unknown>): Promise<T> {
  const reached = Promise.withResolvers<void>();
  const written = reached.promise.then(write);
  return client.transact(async (tx) => {
    const result = await read(tx);
    reached.resolve();
    await written;
    tx.put('done', true);
    return result;
  });
}

describe('isolation', () => {
  test('reads see the writes of their transaction, and lists are ordered by bytes', async () => {
    await all(other.put('p/b', 1), other.put('p/c', 2), other.put('q', 3));
    const seen = client.transact(async (tx) => {
      tx.put('p/\u{1F600}', 4);
      tx.put('p/\uFFFD', { at: new Date(0) });
      tx.put('p/a', 5);
      tx.delete('p/c');
      return [await tx.get('p/a'), await tx.get('p/c'), await tx.list({ prefix: 'p/' })];
    });
    const entries = { 'p/a': 5, 'p/b': 1, 'p/\uFFFD': { at: '1970-01-01T00:00:00.000Z' }, 'p/\u{1F600}': 4 };
    const listed = Object.entries(entries).map(([key, value]) => ({ key, value }));
    expect(await all(seen)).toEqual([[5, null, listed]]);
    expect((await cluster.run(other.list({ prefix: 'p/' }))).entries).toMatchObject(listed);
    expect(await all(other.get('p/a'))).toMatchObject([{ contentType: 'application/json' }]);
  });

  test('a later read sees the revision of the first one', async () => {
    await all(other.put('a', 1), other.put('b', 1));
    const attempts: unknown[] = [];
    const reading = client.transact(async (tx) => {
      const a = await tx.get('a');
      await sleep(100);
      attempts.push([a, await tx.get('b'), await tx.list({ prefix: 'b' })]);
    });
    await cluster.advance(50);
    await all(other.put('b', 2), reading);
    expect(attempts[0]).toEqual([1, 1, [{ key: 'b', value: 1 }]]);
  });

  test.each([
    ['added', () => other.put('p/b', 1), 2],
    ['deleted', () => other.delete('p/a'), 0],
    ['deleted and compacted', () => other.delete('p/a').then(({ revision }) => other.compact(revision)), 0],
  ])('a key that is %s after a list is a conflict', async (_, write, length) => {
    await all(other.put('p/a', 1));
    expect(await all(interrupted(async (tx) => (await tx.list({ prefix: 'p/' })).length, write))).toEqual([length]);
  });

  test('a write outside the list is no conflict', async () => {
    let attempts = 0;
    const read = (tx: KeyTransaction): Promise<unknown> => (attempts++, tx.list({ prefix: 'p/' }));
    await all(interrupted(read, () => other.put('p0', 1)));
    expect(attempts).toBe(1);
  });

  test('the condition unchanged holds within a scope until a key of its range is written', async () => {
    const shop = client.scoped('shop/');
    const { revision } = await cluster.run(shop.put('seats/ann', 'x'));
    const book = (key: string): Promise<boolean> =>
      cluster
        .run(shop.txn({ if: [unchanged({ prefix: 'seats/' }, revision)], then: [put(key, 'x')] }))
        .then(({ succeeded }) => succeeded);
    await all(client.put('seats/outside', 'x'));
    expect([await book('other'), await book('seats/bob'), await book('other')]).toEqual([true, true, false]);
  });

  test('a transaction whose revision is compacted runs again', async () => {
    let attempts = 0;
    const reading = client.transact(async (tx) => {
      await tx.get('a');
      if (++attempts === 1) await sleep(100);
      return await tx.get('b');
    });
    await cluster.advance(50);
    await all(other.put('b', 2).then(({ revision }) => other.compact(revision)));
    expect([...(await all(reading)), attempts]).toEqual([2, 2]);
  });

  test('a transaction that only reads, or throws, adds nothing to the log', async () => {
    const before = applied();
    const fail = async (tx: KeyTransaction): Promise<never> => {
      await add(tx);
      throw new Error('mine');
    };
    const both = client.transact((tx) => Promise.all([tx.get('a'), tx.get('b')]));
    expect(await all(both, client.transact(fail, { once: 'a' }))).toEqual([[null, null], 'mine']);
    expect([before, applied()]).toEqual([expect.any(Number), before]);
  });

  test('a put keeps the lease of its key, whether or not the key was read, until a deletion', async () => {
    const lease = await cluster.run(other.lease());
    await all(...['read', 'blind', 'deleted'].map((key) => other.put(key, 0, { lease })));
    await all(
      client.transact(async (tx) => {
        await add(tx, 'read');
        tx.put('blind', 1);
        tx.delete('deleted');
        tx.put('deleted', 1);
      }),
    );
    expect(await all(other.get('read'), other.get('blind'), other.get('deleted'))).toMatchObject(
      [lease.id, lease.id, null].map((id) => ({ value: 1, lease: id })),
    );
  });
});

describe('once', () => {
  test('repetitions get the first result, at the same time and in another process', async () => {
    const work = async (tx: KeyTransaction): Promise<object> => ({ n: await add(tx), at: new Date(0) });
    const send = (by: Pick<Client, 'transact'>): Promise<unknown> => by.transact(work, { once: 'ann/1' });
    const results = [...(await all(send(client), send(client), send(other))), ...(await all(send(other)))];
    expect(results).toEqual(times(4, () => ({ n: 1, at: '1970-01-01T00:00:00.000Z' })));
    expect(await stored('n')).toBe(1);
  });

  test('a repetition gets the first result even if its function throws now', async () => {
    const buy = async (tx: KeyTransaction): Promise<void> => {
      if ((await add(tx)) > 1) throw new Error('sold out');
    };
    for (const _ of [1, 2]) expect(await all(client.transact(buy, { once: 'a' }))).toEqual([undefined]);
    expect(await all(client.transact(buy, { once: 'b' }))).toEqual(['sold out']);
    expect(await all(other.get('once/b'))).toEqual([null]);
  });

  test('scopes have records of their own', async () => {
    const calls = ['x/', 'y/'].map((scope) => client.scoped(scope).transact((tx) => add(tx), { once: 'a' }));
    expect(await all(...calls)).toEqual([1, 1]);
    const { entries } = await cluster.run(other.keys());
    expect(entries.map(({ key }) => key)).toEqual(['x/n', 'x/once/a', 'y/n', 'y/once/a']);
  });

  test('a record expires after its TTL, by default after a day, and outlives its client', async () => {
    await all(count({ once: { key: 'short', ttl: '1m' } }), count({ once: 'long' }));
    await all(client.close());
    const records = async (): Promise<number> => await cluster.run(other.count({ prefix: 'once/' }));
    await cluster.advance('59s');
    expect(await records()).toBe(2);
    await cluster.advance('10s');
    expect(await records()).toBe(1);
    const { lease } = (await cluster.run(other.get('once/long')))!;
    expect([await stored('n'), await cluster.run(other.leaseInfo(lease!))]).toMatchObject([
      2,
      { ttlMs: 24 * 3_600_000 },
    ]);
  });

  test('a record costs no further write, and shares its lease with about 10,000 others', async () => {
    for (const once of ['a', 'b', 'c']) await all(count({ once }));
    const before = applied();
    for (const once of ['d', 'e']) await all(count({ once }));
    expect(applied()).toBe(before! + 2);
    for (const round of [0, 1]) await all(...times(5200, (at) => count({ once: `${round}-${at}` })));
    const sizes = new Map<string | null, number>();
    const tally = async (): Promise<void> => {
      for await (const { lease } of other.entries({ prefix: 'once/' })) sizes.set(lease, (sizes.get(lease) ?? 0) + 1);
    };
    await cluster.run(tally());
    expect(Math.max(...sizes.values())).toBeLessThan(10_000 + 128);
  });
});

describe('shared commits', () => {
  test('contended transactions run in their order and share commits, even across scopes', async () => {
    const calls = times(100, (at) =>
      at % 2 === 0 ? client.transact((tx) => add(tx, 's/n')) : client.scoped('s/').transact((tx) => add(tx)),
    );
    expect(await all(...calls)).toEqual(times(100, (at) => at + 1));
    expect((await cluster.run(other.get('s/n')))!.version).toBeLessThanOrEqual(2);
  });

  test('transactions that list and add to one range share commits', async () => {
    const book = async (tx: KeyTransaction, seat: number): Promise<boolean> => {
      if ((await tx.list({ prefix: 'seats/' })).length === 30) return false;
      tx.put(`seats/${seat}`, true);
      return true;
    };
    const results = await all(...times(40, (at) => client.transact((tx) => book(tx, at))));
    expect(results.filter(Boolean)).toHaveLength(30);
    const { entries } = await cluster.run(other.keys({ prefix: 'seats/' }));
    expect(new Set(entries.map(({ modRevision }) => modRevision)).size).toBeLessThanOrEqual(2);
  });

  test('a transaction that throws, hangs, is too large or is refused fails alone', async () => {
    const spoiled = (spoil: (tx: KeyTransaction, n: number) => unknown): Promise<unknown> =>
      client.transact(async (tx) => spoil(tx, await add(tx)));
    const calls = [
      count(),
      spoiled((_, n) => (n > 1 ? Promise.reject(new Error('mine')) : null)),
      count(),
      spoiled((tx) => tx.put('large', 'x'.repeat(1_600_000))),
      spoiled((tx) => tx.put('small', 1)),
      spoiled((tx) => tx.put(LONG_KEY, 1)),
      spoiled((_, n) => (n > 1 ? new Promise(() => undefined) : null)),
      count(),
    ];
    const [number, large] = [expect.any(Number) as unknown, 'ERR_TOO_LARGE'];
    expect(await all(...calls)).toEqual([number, 'mine', number, large, undefined, large, 'ERR_TIMEOUT', number]);
    expect(await stored('n')).toBe(4);
  });

  test('a value that is too large is refused even if the next transaction replaces it', async () => {
    const set = (size: number): Promise<unknown> =>
      client.transact(async (tx) => (await tx.get('k'), tx.put('k', 'x'.repeat(size))));
    expect(await all(set(1_600_000), set(1))).toEqual(['ERR_TOO_LARGE', undefined]);
  });

  test('no error rests on a write that is never committed', async () => {
    const buy = async (tx: KeyTransaction, extra: string): Promise<void> => {
      if ((await add(tx)) > 1) throw new Error('sold out');
      tx.put(extra, 1);
    };
    const calls = [LONG_KEY, 'order'].map((extra) => client.transact((tx) => buy(tx, extra)));
    expect(await all(...calls)).toEqual(['ERR_TOO_LARGE', undefined]);
  });

  test('a slow function delays only the transactions that conflict with it', async () => {
    const ended: string[] = [];
    const call = (name: string, keys: readonly string[], ms = 0): Promise<unknown> =>
      client
        .transact(async (tx) => {
          for (const key of keys) await add(tx, key);
          if (ms > 0) await sleep(ms);
        })
        .then(() => ended.push(name));
    const slow = call('slow', ['a', 'b'], 1000);
    await cluster.advance(500);
    await all(call('first', ['a']));
    // The slow function has had a conflict, and runs again. Two calls wait for it.
    await cluster.advance(600);
    const second = call('second slow', ['a'], 300);
    await cluster.advance(400);
    await all(slow, second, call('behind', ['b', 'c']), call('free', ['c']));
    expect(ended).toEqual(['first', 'free', 'slow', 'behind', 'second slow']);
  });

  test('a slow function is not starved by the fast ones of its client', async () => {
    let isOver = false;
    const loop = async (): Promise<void> => {
      for (; !isOver;) await count();
    };
    const slow = client.transact(async (tx) => {
      const n = await tx.get('n');
      await sleep(300);
      tx.put('copy', n);
    });
    const results = await all(
      slow.finally(() => (isOver = true)),
      loop(),
      loop(),
    );
    expect(results[0]).toBeUndefined();
  });

  test('each of ten clients on one key gets its share, even if one of them is nearer', async () => {
    const endsAt = cluster.now + 6000;
    const counts = times(10, () => 0);
    const clients = times(10, (at) => linkedClient(cluster, { timeout: '2s' }, at === 0 ? 1 : 4).client);
    const loop = async (at: number): Promise<void> => {
      for (; cluster.now < endsAt; counts[at]!++) await clients[at]!.transact((tx) => add(tx));
    };
    expect(new Set(await all(...times(20, (at) => loop(at % 10))))).toEqual(new Set([undefined]));
    const total = (await stored('n')) as number;
    expect(counts.reduce((a, b) => a + b)).toBe(total);
    expect(Math.min(...counts)).toBeGreaterThan(total / 30);
  });

  test('a transaction of two busy keys is not starved by its client', async () => {
    const far = linkedClient(cluster, {}, 10).client;
    const state = { isOver: false };
    const stream = async (key: string): Promise<void> => {
      const calls: Promise<number>[] = [];
      for (; !state.isOver; await sleep(4)) calls.push(far.transact((tx) => add(tx, key)));
      await Promise.all(calls);
    };
    const changing = async (tx: KeyTransaction): Promise<void> =>
      void (await Promise.all([add(tx, 'x'), add(tx, 'y')]));
    const reading = async (tx: KeyTransaction): Promise<void> =>
      tx.put('z', await Promise.all([tx.get('x'), tx.get('y')]));
    const both = async (): Promise<void> => {
      await sleep(200);
      for (const work of [changing, reading, changing]) await far.transact(work, { timeout: 300 });
    };
    const results = await all(
      both().finally(() => (state.isOver = true)),
      stream('x'),
      stream('y'),
    );
    expect(results).toEqual([undefined, undefined, undefined]);
  });

  test.each([1, 100_000])('a transaction that keeps losing a value of %i bytes fails alone', async (size) => {
    const far = linkedClient(cluster, {}, 20).client;
    const state = { isOver: false };
    const change = async (): Promise<void> => {
      while (!state.isOver) await other.put('rate', 'x'.repeat(size));
    };
    const losing = far.transact(async (tx) => (await tx.get('rate'), add(tx)), { timeout: '3s' });
    const innocent = sleep(300).then(() => far.transact((tx) => add(tx), { timeout: '2s' }));
    const [result] = await all(
      innocent.finally(() => (state.isOver = true)),
      losing,
      change(),
    );
    expect(result).toEqual(expect.any(Number));
  });

  test('a burst of 2,000 functions of 1 ms is not taken for slow', async () => {
    const buy = async (tx: KeyTransaction): Promise<void> => {
      await add(tx);
      link.compute(1);
    };
    expect(new Set(await all(...times(2000, () => client.transact(buy))))).toEqual(new Set([undefined]));
    const { value, version } = (await cluster.run(other.get('n')))!;
    expect(value).toBe(2000);
    expect(version).toBeLessThanOrEqual(100);
  });

  test.each([
    { functionMs: 1200, writerTimeout: 10_000, burstMs: 8000, timeout: 10_000, targets: ['report'] },
    { functionMs: 300, writerTimeout: 500, burstMs: 4000, timeout: 5000, targets: ['report', 'y0'] },
    { functionMs: 3000, writerTimeout: 10_000, burstMs: 5520, timeout: 10_000, targets: ['report'] },
  ])('slow lists win right after a burst of their own client: %j', async (shape) => {
    const { functionMs, writerTimeout, burstMs, timeout, targets } = shape;
    const report = (key: string): Promise<void> =>
      client.transact(
        async (tx) => {
          await tx.list({ prefix: 'y' });
          await sleep(functionMs);
          tx.put(key, 1);
        },
        { timeout },
      );
    const write = (key: string): Promise<void> =>
      client.transact(async (tx) => tx.put(key, Number(await tx.get(key)) + 1), { timeout: writerTimeout });
    const writes = times(burstMs / 80, (at) => sleep(80 * at).then(() => write(`y${at % 3}`)));
    const results = await all(...targets.map(report), ...writes);
    expect(results.slice(0, targets.length)).toEqual(targets.map(() => undefined));
  });

  test('writers near their timeout do not starve a slow function', async () => {
    const job = client.transact(async (tx) => {
      await tx.get('n');
      await sleep(950);
      tx.put('report', 1);
    });
    const writes = times(60, (at) => sleep(5 + 50 * at).then(() => client.transact(add, { timeout: 1000 })));
    const began = cluster.now;
    const [endedAt] = await all(
      job.then(() => cluster.now),
      ...writes,
    );
    expect(Number(endedAt) - began).toBeLessThan(2000);
  });

  test('a function that computes is slow, also while other functions are open', async () => {
    const { signal } = new AbortController();
    const state = { isOver: false, attempts: 0 };
    const repeat = async (work: (tx: KeyTransaction) => unknown): Promise<void> => {
      for (; !state.isOver; await sleep(10 * cluster.random.float())) await client.transact(work, { signal });
    };
    const report = async (tx: KeyTransaction): Promise<void> => {
      const values = await Promise.all(times(3, (at) => tx.get(`hot/${at}`)));
      link.compute(250);
      await sleep(1);
      state.attempts++;
      tx.put('report', values);
    };
    const writers = times(6, (at) => repeat((tx) => tx.put(`hot/${at % 3}`, cluster.now)));
    const others = [...writers, ...times(2, () => repeat(() => sleep(5000)))];
    for (let i = 0; i < 5; i++) expect(await all(client.transact(report, { timeout: '2s' }))).toEqual([undefined]);
    state.isOver = true;
    await all(...others);
    expect(state.attempts).toBeLessThanOrEqual(5 * 4);
  });

  test('functions that wait for 100 ms at the same time are slow, and run at most twice', async () => {
    let attempts = 0;
    const slow = async (tx: KeyTransaction): Promise<void> => {
      attempts++;
      await add(tx);
      await sleep(100);
    };
    await all(...times(30, () => client.transact(slow)));
    expect([await stored('n'), attempts]).toEqual([30, 59]);
  });

  /** Appends to `inbox/` until `job` has ended. Resolves with its result and the longest append. */
  async function besideAppends(job: Promise<unknown>, timeout = 10_000): Promise<[unknown, number]> {
    const state = { isOver: false, longestMs: 0 };
    const append = async (): Promise<void> => {
      const began = cluster.now;
      await client.transact((tx) => tx.put(`inbox/${began}`, 1), { timeout });
      state.longestMs = Math.max(state.longestMs, cluster.now - began);
    };
    const stream = async (): Promise<void> => {
      const appends: Promise<void>[] = [];
      for (; !state.isOver; await sleep(10)) appends.push(append());
      await Promise.all(appends);
    };
    const [result, failure] = await all(
      job.finally(() => (state.isOver = true)),
      stream(),
    );
    expect(failure).toBeUndefined();
    return [result, state.longestMs];
  }
  const total = (ms: number) => async (tx: KeyTransaction) => {
    const { length } = await tx.list({ prefix: 'inbox/' });
    await sleep(ms);
    tx.put('total', length);
  };

  test.each([20, 100])('a list that takes %i ms is not starved by the appends of its client', async (ms) => {
    expect((await besideAppends(client.transact(total(ms), { timeout: 5 * ms })))[0]).toBeUndefined();
  });

  test.each([5, 100, 400])('appends wait for a list of %i ms once it has lost for half of its time', async (ms) => {
    const began = cluster.now;
    expect((await besideAppends(client.transact(total(ms + 10), { timeout: '6s' })))[0]).toBeUndefined();
    expect(cluster.now - began).toBeLessThan(3300 + 5 * ms);
  });

  test.each([700, 900])('a list of %i ms wins against loops of its client', async (ms) => {
    cluster.nodes[0]!.clientDelayMs = () => 1 + cluster.random.float() * 2;
    const busy = cluster.client();
    const state = { isOver: false };
    const loop = async (at: number): Promise<void> => {
      for (; !state.isOver; await sleep(10)) await busy.transact((tx) => tx.put(`inbox/${at}`, 1));
    };
    const job = busy.transact(total(ms)).finally(() => (state.isOver = true));
    expect(new Set(await all(job, ...times(4, loop)))).toEqual(new Set([undefined]));
  });

  test('six distant clients each increment one key within 14 round trips', async () => {
    cluster.nodes[0]!.clientDelayMs = () => 35 + cluster.random.float() * 2;
    const clients = times(6, () => cluster.client());
    await all(...clients.map((each) => each.get('warm')));
    for (const round of times(5, (at) => at)) {
      const results = await all(
        ...clients.map((each) => each.transact((tx) => add(tx, `n${round}`), { timeout: '1s' })),
      );
      expect(results, `round ${round}`).not.toContain('ERR_TIMEOUT');
    }
  });

  test('a deletion does not pass the put of its key beside a list that has lost once', async () => {
    await all(
      client.transact(total(300)),
      sleep(100).then(() => other.put('inbox/other', 1)),
      sleep(380).then(() => client.transact((tx) => tx.put('inbox/ann', 1))),
      sleep(450).then(() => client.delete('inbox/ann')),
    );
    expect(await cluster.run(other.get('inbox/ann'))).toBeNull();
  });

  test('appends wait for a slow list for at most half of their time', async () => {
    const [, longestMs] = await besideAppends(client.transact(total(2000), { timeout: '5s' }), 1000);
    expect(longestMs).toBeLessThan(550);
  });

  test('a slow writer waits for a starving list for at most a second, and runs once', async () => {
    const job = client.transact(total(900));
    await all(...[100, 1000, 1900, 2800, 3700].map((ms) => sleep(ms).then(() => other.put('inbox/other', 1))));
    const [began, attempts] = [cluster.now, [] as number[]];
    await cluster.run(
      client.transact(async (tx) => (attempts.push(cluster.now), await sleep(200), tx.put('inbox/late', 1))),
    );
    expect([attempts.length, Math.round((cluster.now - began) / 100)]).toEqual([1, 12]);
    await all(job);
  });

  test('appends get a turn while a list keeps losing against another client', async () => {
    const state = { isOver: false };
    void (async () => {
      for (; !state.isOver; await sleep(30)) await other.put('inbox/other', 1);
    })();
    const job = client.transact(total(100), { timeout: '3s' }).finally(() => (state.isOver = true));
    const [result, longestMs] = await besideAppends(job);
    expect(result).toBe('ERR_TIMEOUT');
    expect(longestMs).toBeLessThan(500);
  });

  test('a sequence of writers waits only for the first attempts of a list that keeps losing', async () => {
    const state = { isOver: false };
    const otherClient = async (): Promise<void> => {
      for (; !state.isOver; await sleep(30)) await other.put('inbox/other', 1);
    };
    const importing = async (): Promise<number> => {
      await sleep(150);
      for (const at of times(40, (each) => each)) await client.transact((tx) => tx.put(`inbox/${at}`, 1));
      return cluster.now;
    };
    const began = cluster.now;
    const job = client.transact(total(100), { timeout: '3s' }).finally(() => (state.isOver = true));
    const [endedAt] = await all(importing(), job, otherClient());
    expect((endedAt as number) - began).toBeLessThan(1000);
  });

  /** Another client changes `key` every `everyMs`, until `ms` have passed. */
  async function changeFor(ms: number, key: string, everyMs = 30): Promise<void> {
    for (const end = cluster.now + ms; cluster.now < end; await sleep(everyMs)) await other.put(key, 1);
  }
  const report = (ms: number) => async (tx: KeyTransaction) => {
    const n = await tx.get('n');
    await sleep(ms);
    tx.put('report', n);
  };

  test('a writer with a signal gets a turn while a slow function keeps losing', async () => {
    const job = client.transact(report(100), { timeout: '2s' });
    const controller = new AbortController();
    void sleep(1000).then(() => controller.abort(new Error('deadline')));
    const writer = sleep(500).then(() => client.transact((tx) => tx.put('n', 2), { signal: controller.signal }));
    expect(await all(job, writer, changeFor(2000, 'n'))).toEqual(['ERR_TIMEOUT', undefined, undefined]);
  });

  test('a list wins against its own client after another client has stopped', async () => {
    const job = client.transact(total(20), { timeout: '1s' });
    const [[result]] = await Promise.all([besideAppends(job), changeFor(120, 'inbox/other', 1)]);
    expect(result).toBeUndefined();
  });

  test.each([
    [220, 550, 1000],
    [850, 1300, 3000],
  ])('waiting writers do not spoil the last attempt of a list of %i ms', async (ms, burstMs, timeout) => {
    const writes = times(burstMs / 50, (at) =>
      sleep(5 + 50 * at).then(() => client.transact((tx) => tx.put(`inbox/${at}`, 1))),
    );
    const results = await all(client.transact(total(ms), { timeout }), changeFor(burstMs, 'inbox/other'), ...writes);
    expect(new Set(results)).toEqual(new Set([undefined]));
  });

  test.each([
    [10_000, undefined, 0],
    [4000, undefined, 1],
    [600, 'ERR_TIMEOUT', 1],
  ])(
    'a sequence of writers waits at most for the first of several lists with a timeout of %i ms that lose',
    async (timeout, result, expected) => {
      let waits = 0;
      const importing = async (): Promise<void> => {
        for (const end = cluster.now + 3000; cluster.now < end; await sleep(20)) {
          const began = cluster.now;
          await client.transact((tx) => tx.put('inbox/own', 1));
          if (cluster.now - began > 50) waits++;
        }
      };
      const jobs = times(5, (at) => sleep(500 * at).then(() => client.transact(total(100), { timeout })));
      expect(new Set(await all(importing(), changeFor(3000, 'inbox/other'), ...jobs))).toEqual(
        new Set([undefined, result]),
      );
      expect(waits).toBe(expected);
    },
  );

  test('a list wins against writers that were queued before it lost', async () => {
    cluster.nodes[0]!.clientDelayMs = () => 5;
    const busy = cluster.client();
    const state = { isOver: false };
    const loop = async (at: number): Promise<void> => {
      while (!state.isOver) await busy.transact(async (tx) => (await add(tx), tx.put(`inbox/${at}`, 1)));
    };
    const job = sleep(100).then(() => busy.transact(total(10), { timeout: '300ms' }));
    const [result] = await all(
      job.finally(() => (state.isOver = true)),
      ...times(800, loop),
    );
    expect(result).toBeUndefined();
  });

  test('occasional writers do not wait again for a list that keeps losing against another client', async () => {
    const durations: number[] = [];
    const writing = async (): Promise<void> => {
      await sleep(400);
      for (const at of times(8, (each) => each)) {
        const began = cluster.now;
        await client.transact((tx) => tx.put(`inbox/${at}`, 1));
        durations.push(cluster.now - began);
        await sleep(250);
      }
    };
    await all(client.transact(total(100), { timeout: '3s' }), writing(), changeFor(3000, 'inbox/other'));
    expect(Math.max(...durations)).toBeLessThan(20);
  });

  test('a short timeout does not fail the other calls of its reads', async () => {
    await all(count(), other.put('warm', 1));
    cluster.nodes[0]!.clientDelayMs = () => 3;
    for (let timeout = 2; timeout <= 40; timeout += 2) {
      const book = (name: string, options?: TransactOptions): Promise<unknown> =>
        client.transact(async (tx) => (await tx.list({ prefix: 'seats/' }), tx.put(`seats/${name}`, 1)), options);
      const calls = [book('ann', { timeout }), book('bob'), book('cy'), sleep(1).then(() => other.put('seats/dee', 1))];
      expect((await all(...calls)).slice(1, 3), `${timeout} ms`).toEqual([undefined, undefined]);
    }
  });

  test('a timeout names the contended key', async () => {
    let writes = 0;
    const losing = client.transact(
      async (tx) => {
        await Promise.all([tx.get('quiet'), add(tx, 'hot')]);
        await sleep(20);
      },
      { timeout: 500 },
    );
    const failure = losing.catch((error: unknown) => error);
    for (; writes < 200; writes++) await all(other.put('hot', writes), sleep(5));
    expect(await failure).toMatchObject({ code: 'ERR_TIMEOUT', message: expect.stringContaining('"hot"') as unknown });
  });

  test('each attempt runs in the asynchronous context of its caller', async () => {
    const user = new AsyncLocalStorage<string>();
    const calls = ['ann', 'bob', 'cy'].map((name) =>
      user.run(name, () => client.transact(async (tx) => (await add(tx), user.getStore()))),
    );
    expect(await all(...calls)).toEqual(['ann', 'bob', 'cy']);
  });
});

describe('failures', () => {
  test('an abort before the commit has no effect, and an abort during it waits for the outcome', async () => {
    const [early, late] = [new AbortController(), new AbortController()];
    const calls = [
      client.transact(async (tx) => (await add(tx, 'early'), early.abort(new Error('early'))), {
        signal: early.signal,
      }),
      client.transact(async (tx) => void (link.pausedUntil = cluster.now + 100 * (await add(tx))), {
        signal: late.signal,
      }),
    ];
    cluster.time.schedule(50, () => late.abort());
    expect([...(await all(...calls)), await stored('early'), await stored('n')]).toEqual(['early', undefined, null, 1]);
  });

  test('a commit whose response is lost is unknown, and a repetition with once finds it', async () => {
    // The session and the lease of the records exist after these calls.
    for (const once of ['x', 'y', 'z']) await all(count({ once }));
    const losing = async (tx: KeyTransaction): Promise<string> => ((link.losesAnswers = (await add(tx)) > 0), 'first');
    const outcomes = [1, 2].map(() =>
      client.transact(losing, { once: 'a' }).catch(({ outcome }: KvorumError) => outcome),
    );
    expect(await all(...outcomes)).toEqual(['unknown', 'unknown']);
    expect(await all(other.transact(() => 'second', { once: 'a' }))).toEqual(['first']);
    expect(await stored('n')).toBe(4);
  });

  test('transactions whose response is lost with their session are unknown, and not tried again', async () => {
    await all(count());
    const losing = async (tx: KeyTransaction): Promise<void> => {
      if ((await add(tx)) === 3) link.losesAnswers = true;
    };
    const calls = [1, 2].map(() => client.transact(losing).catch(({ outcome }: KvorumError) => outcome));
    await cluster.advance(100);
    for (const { id } of await cluster.run(other.leases())) await cluster.run(other.revoke(id));
    link.losesAnswers = false;
    expect([...(await all(...calls)), await stored('n')]).toEqual(['unknown', 'unknown', 3]);
  });

  test('closing the client ends the waiting transactions', async () => {
    const calls = times(1000, () => count());
    const results = await all(
      ...calls,
      calls[0]!.then(() => client.close()),
    );
    expect(new Set(results.filter((each) => typeof each === 'string'))).toEqual(new Set(['ERR_CLOSED']));
    expect(await all(count())).toEqual(['ERR_CLOSED']);
  });
});

describe('mistakes', () => {
  const ignoring = (call: (tx: KeyTransaction) => unknown) => async (tx: KeyTransaction) => {
    tx.put('partial', 1);
    await Promise.allSettled([(async () => await call(tx))()]);
  };

  test.each<[string, (tx: KeyTransaction) => unknown, string]>([
    ['a Map', (tx) => tx.put('k', { items: new Map() }), INVALID],
    ['NaN', (tx) => tx.put('k', [Number.NaN]), INVALID],
    ['undefined', (tx) => tx.put('k', undefined), INVALID],
    ['a missing await', (tx) => tx.put('k', tx.get('n')), INVALID],
    ['an empty key', (tx) => tx.get(''), 'ERR_BAD_KEY'],
    ['a list without a prefix', (tx) => tx.list('p/' as never), INVALID],
    ['a list with an unknown option', (tx) => tx.list({ prefix: 'p/', reverse: true } as never), INVALID],
    ['a value that is no JSON', (tx) => tx.get('text'), INVALID],
    ['129 keys', (tx) => times(128, (at) => tx.put(`k${at}`, 1)), 'ERR_TOO_LARGE'],
    ['more than 4 MiB', (tx) => times(5, (at) => tx.put(`k${at}`, 'x'.repeat(1_000_000))), 'ERR_TOO_LARGE'],
  ])('%s fails the transaction, even if its function catches the error', async (_, call, code) => {
    await all(client.put('text', 'plain'));
    expect([...(await all(client.transact(ignoring(call)))), await stored('partial')]).toEqual([code, null]);
  });

  test('an error that rests on a failed read is replaced by the error of that read', async () => {
    await all(client.put('text', 'plain'));
    const buying = client.transact((tx) => tx.get('text').catch(() => Promise.reject(new Error('sold out'))));
    expect(await all(buying)).toEqual([INVALID]);
  });

  test('128 keys and a list of 1000 are allowed, and a list of 1001 is refused', async () => {
    const fill = (from: number, length: number): Promise<unknown> =>
      client.transact((tx) => void times(length, (at) => tx.put(`p/${from + at}`, 1)));
    expect(new Set(await all(...times(7, (at) => fill(128 * at, 128)), fill(896, 104)))).toEqual(new Set([undefined]));
    const list = async (tx: KeyTransaction): Promise<number> => (await tx.list({ prefix: 'p/' })).length;
    expect(await all(client.transact(list))).toEqual([1000]);
    await all(fill(1000, 1));
    expect(await all(client.transact(list), count())).toEqual(['ERR_TOO_LARGE', 1]);
  });

  test('past 10,000 waiting transactions of one key, a call is refused, and other keys work', async () => {
    const calls = times(10_500, () => count({ timeout: '1m' }));
    const results = await all(
      client.transact((tx) => sleep(1).then(() => add(tx, 'free'))),
      ...calls,
    );
    const refused = results.filter((each) => each === 'ERR_OVERLOADED').length;
    expect([results[0], refused > 0, await stored('n')]).toEqual([1, true, 10_500 - refused]);
  });

  test('a function that ends before its reads fails, and tx cannot be used afterwards', async () => {
    let kept!: KeyTransaction;
    const early = client.transact((tx) => {
      kept = tx;
      tx.put('partial', 1);
      void tx.get('a');
    });
    expect(await all(early)).toEqual([INVALID]);
    expect([...(await all(kept.get('a'))), await stored('partial')]).toEqual([INVALID, null]);
    expect(() => kept.put('a', 1)).toThrow('after its function had ended');
  });

  test.each<[string, () => Promise<unknown>]>([
    ['put', () => other.put('k', 1)],
    ['update', () => other.update('k', () => 1)],
    ['delete', () => other.delete('k')],
    ['txn', () => other.txn({ then: [put('k', 1)] })],
    ['counter', () => other.counter('k').add()],
    ['transact', () => other.transact((tx) => tx.put('k', 1))],
  ])('%s is refused inside the function, and allowed after it', async (_, write) => {
    let later!: Promise<unknown>;
    const inside = client.transact(async (tx) => {
      await tx.get('a');
      later = sleep(100).then(write);
      await write();
    });
    expect(await all(inside)).toEqual([INVALID]);
    expect(await all(later)).not.toEqual([INVALID]);
  });

  test.each([{ once: '' }, { once: null }, { once: { key: 'a', ttl: '2d' } }, { idempotencyKey: 'a' }])(
    'the options %j are refused',
    async (options) => {
      expect([...(await all(count(options as never))), await stored('n')]).toEqual([INVALID, null]);
    },
  );

  test('a result that cannot be stored fails a transaction with once', async () => {
    const work = async (tx: KeyTransaction): Promise<Set<number>> => new Set([await add(tx)]);
    expect(await all(client.transact(work, { once: 'a' }))).toEqual([INVALID]);
    expect(await all(client.transact(work))).toEqual([new Set([1])]);
  });
});
