/** `tx.add`, on a cluster that can add and on an older one. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import type { AddBounds, Client, KeyTransaction, TransactOptions } from '../../../src/client/index.ts';
import { Snapshot } from '../../../src/client/transactions/snapshot.ts';
import { NUMBERS_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { linkedClient } from '../generated/lock-link.ts';
import { SimShop, times } from './sim-shop.ts';

const INVALID = 'ERR_INVALID_ARGUMENT';
const MAX = Number.MAX_SAFE_INTEGER;
const take = (tx: KeyTransaction): Promise<boolean> => tx.add('stock', -1, { min: 0 });

async function increment(tx: KeyTransaction, key: string): Promise<number> {
  const next = ((await tx.get<number>(key)) ?? 0) + 1;
  tx.put(key, next);
  return next;
}

describe.each([NUMBERS_FEATURE_LEVEL, NUMBERS_FEATURE_LEVEL - 1])('at feature level %i', (featureLevel) => {
  const shop = new SimShop({ platform: (_, platform) => ({ ...platform, featureLevel }) });
  const { all, stored } = shop;
  const add = (key: string, amount: number, bounds?: AddBounds): Promise<boolean> =>
    shop.client.transact((tx) => tx.add(key, amount, bounds));

  test('a missing key is 0, and a sum may equal its bound', async () => {
    const results = [];
    for (const amount of [-1, 2, 2, 1, -3]) results.push(...(await all(add('n', amount, { min: 0, max: 3 }))));
    expect([...results, await stored('n')]).toEqual([false, true, false, true, true, 0]);
    expect(await all(add('refused', -1, { min: 0 }), shop.other.get('refused'))).toEqual([false, null]);
  });

  test('three clients sell exactly the stock', async () => {
    await all(shop.other.put('stock', 50));
    const clients = times(3, () => linkedClient(shop.cluster, {}, 5).client);
    const results = await all(...times(90, (at) => shop.sleep(at / 3).then(() => clients[at % 3]!.transact(take))));
    expect([results.filter((each) => each === true).length, results.filter((each) => each === false).length]).toEqual([
      50, 40,
    ]);
    expect(await stored('stock')).toBe(0);
  });

  test('reads see an addition, and the key keeps its lease', async () => {
    const lease = await shop.cluster.run(shop.other.lease());
    await all(shop.other.put('p/a', 1, { lease }), shop.other.put('blind', 1, { lease }));
    const reading = shop.client.transact(async (tx) => {
      await Promise.all([tx.add('p/a', 2), tx.add('p/b', 3), tx.add('p/b', 4), tx.add('blind', 1)]);
      return [await tx.get('p/a'), (await tx.list({ prefix: 'p/' })).map(({ value }) => value)];
    });
    expect(await all(reading)).toEqual([[3, [3, 7]]]);
    expect(await all(shop.other.get('p/a'), shop.other.get('blind'))).toMatchObject(
      [3, 2].map((value) => ({ value, lease: lease.id, contentType: 'application/json' })),
    );
  });

  test('an addition without a bound needs no await, but one with a bound does', async () => {
    const calls = [{}, { min: 0 }].map((bounds) => shop.client.transact((tx) => void tx.add('n', 1, bounds)));
    expect([...(await all(...calls)), await stored('n')]).toEqual([undefined, INVALID, 1]);
  });

  test.each([' 7\r\n', '\uFEFF7', '7.0'])('the saved text %j is a number', async (text) => {
    await all(shop.client.put('n', text));
    expect([...(await all(add('n', 1, { min: 8 }))), await stored('n')]).toEqual([true, 8]);
  });

  test.each([
    ['"7"', 1, 'its value is not a safe integer'],
    ['1.5', 1, 'its value is not a safe integer'],
    ['plain', 1, 'its value is not a safe integer'],
    [`${MAX}`, 1, 'the sum 9007199254740992 is not a safe integer'],
    ['-1', -MAX, 'the sum -9007199254740992 is not a safe integer'],
  ])('an addition to %s of %i fails alone, and writes nothing', async (text, amount, problem) => {
    await all(shop.client.put('n', text));
    const failing = (more: (tx: KeyTransaction) => unknown): Promise<unknown> =>
      shop.client
        .transact(async (tx) => (tx.put('partial', 1), await tx.add('good', 1), await more(tx)))
        .catch((error: unknown) => error);
    const results = await all(
      add('good', 1),
      failing((tx) => tx.add('n', amount)),
      failing((tx) => tx.add('n', amount, amount > 0 ? { min: 0 } : { max: 0 })),
      failing(async (tx) => (await tx.add('n', amount), tx.put('n', 0))),
    );
    const failure = { code: INVALID, outcome: 'none', message: `cannot add to "n": ${problem}` };
    expect(results).toMatchObject([true, failure, failure, failure]);
    expect([await stored('partial'), await stored('good')]).toEqual([null, 1]);
    expect(await all(shop.client.get('n'))).toMatchObject([{ value: text }]);
  });

  test('the node takes an addition or its condition only from its feature level on', async () => {
    const requests = [{ then: [{ add: { key: 'n', amount: 1 } }] }, { if: [{ key: 'n', target: 'number' }] }] as const;
    const calls = requests.map((request) => shop.cluster.nodes[0]!.call((node) => node.txn(request)));
    const expected = featureLevel < NUMBERS_FEATURE_LEVEL ? 'ERR_FEATURE_LEVEL' : { succeeded: true };
    expect(await all(...calls)).toMatchObject([expected, expected]);
  });

  test('amounts whose sum is no safe integer are exact', async () => {
    await all(shop.other.put('n', -MAX));
    expect([...(await all(add('n', MAX), add('n', MAX - 1))), await stored('n')]).toEqual([true, true, MAX - 1]);
  });

  test.each<[unknown, unknown]>([
    [1.5, {}],
    ['1', {}],
    [Number.NaN, {}],
    [1, 0],
    [1, { minimum: 0 }],
    [1, { min: 0.5 }],
    [1, { max: Number.NaN }],
    [1, { min: 2, max: 1 }],
  ])('the amount %o with the bounds %o is refused', async (amount, bounds) => {
    expect([...(await all(add('n', amount as never, bounds as never))), await stored('n')]).toEqual([INVALID, null]);
  });
});

describe('a cluster that can add', () => {
  const shop = new SimShop();
  const { all, stored, interrupted } = shop;

  test.each([
    [5, 1, [true], 0],
    [5, 0, [true, false], 0],
    [0, -1, [false], -1],
    [0, 1, [false, true], 0],
  ])('a stock of %i that becomes %i is a conflict only for another answer', async (before, after, answers, left) => {
    await all(shop.other.put('stock', before));
    expect(await interrupted(take, () => shop.other.put('stock', after))).toEqual(answers);
    expect(await stored('stock')).toBe(left);
  });

  test('the bound of a second purchase counts the first one of its function', async () => {
    await all(shop.other.put('stock', 2));
    const takeTwo = async (tx: KeyTransaction): Promise<number> => Number(await take(tx)) + Number(await take(tx));
    expect(await interrupted(takeTwo, () => shop.other.put('stock', 1))).toEqual([2, 1]);
    expect(await stored('stock')).toBe(0);
  });

  test.each<[string, (tx: KeyTransaction) => Promise<unknown>]>([
    ['get', (tx) => tx.get('stock')],
    ['list', (tx) => tx.list({ prefix: 'st' })],
  ])('a %s that sees the key makes each change a conflict', async (_, read) => {
    await all(shop.other.put('stock', 5));
    const work = async (tx: KeyTransaction): Promise<unknown> => (await take(tx), await read(tx));
    expect(await interrupted(work, () => shop.other.put('stock', 9))).toHaveLength(2);
    expect(await stored('stock')).toBe(8);
  });

  /** Runs functions that end together, after another process has put a stock of `left`. */
  function together(left: number, ...works: ((tx: KeyTransaction) => Promise<unknown>)[]): Promise<unknown[]> {
    const written = shop.sleep(10).then(() => shop.other.put('stock', left));
    const paused = async (result: Promise<unknown>): Promise<unknown> => {
      await Promise.allSettled([result, written]);
      return await result;
    };
    return all(...works.map((work) => shop.client.transact((tx) => paused(work(tx)))));
  }

  test('the bound of a shared commit counts all its purchases', async () => {
    await all(shop.other.put('stock', 3));
    expect([...(await together(2, take, take, take)), await stored('stock')]).toEqual([true, true, false, 0]);
  });

  test('an error that rests on a bound of a shared commit is checked with that commit', async () => {
    await all(shop.other.put('stock', 2));
    const note = async (tx: KeyTransaction): Promise<boolean> => (await increment(tx, 'count'), await take(tx));
    const refuse = async (tx: KeyTransaction): Promise<boolean> => {
      const isSecond = (await increment(tx, 'count')) === 2;
      if ((await take(tx)) && isSecond) throw new Error('one for each customer');
      return false;
    };
    expect(await together(1, note, refuse)).toEqual([true, false]);
  });

  test('a function that has read the number runs again after the additions of its commit', async () => {
    await all(shop.other.put('stock', 5));
    const reading = async (tx: KeyTransaction): Promise<unknown> => (await take(tx), await tx.get('stock'));
    expect(await together(5, reading, reading)).toEqual([4, 3]);
    await all(shop.other.put('n', 0));
    const numbering = async (tx: KeyTransaction): Promise<unknown> => (await tx.add('n', 1), await tx.get('n'));
    expect(await all(shop.client.transact(numbering), shop.client.transact(numbering))).toEqual([1, 2]);
  });

  test('a function with an older snapshot joins a commit only by running again', async () => {
    const counting = (resumed: Promise<void>) => async (tx: KeyTransaction) => {
      const { length } = await tx.list({ prefix: 'seats/' });
      await resumed;
      await tx.add('calls', 1);
      return length;
    };
    const [older, newer] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const first = shop.client.transact(counting(older.promise));
    await shop.cluster.advance(10);
    await all(shop.other.put('seats/ann', 1));
    const second = shop.client.transact(counting(newer.promise));
    await shop.cluster.advance(10);
    newer.resolve();
    older.resolve();
    expect(await all(first, second)).toEqual([1, 1]);
  });

  test('an addition whose read ends just after a throw of another branch is not committed', async () => {
    const ticks = async (count: number): Promise<void> => {
      for (let left = count; left > 0; left--) await Promise.resolve();
    };
    const failing = async (tx: KeyTransaction, readTicks: number): Promise<void> => {
      await tx.get('wallet');
      // An embedded node responds within a few microtasks.
      vi.spyOn(Snapshot.prototype, 'get').mockImplementationOnce(() => ticks(readTicks).then(() => null));
      await Promise.all([Promise.reject(new Error('sold out')), tx.add('wallet', 1, { min: 0 })]);
    };
    onTestFinished(() => void vi.restoreAllMocks());
    for (const readTicks of times(20, (at) => at)) {
      expect(await all(shop.client.transact((tx) => failing(tx, readTicks)))).toEqual(['sold out']);
    }
    expect(await stored('wallet')).toBeNull();
  });

  test('a burst of 2,000 orders of 1 ms runs each function about once, in few commits', async () => {
    await all(shop.other.put('stock', 2000));
    let attempts = 0;
    const buy = (at: number): Promise<unknown> =>
      shop.client.transact(
        async (tx) => {
          attempts++;
          const isTaken = await take(tx);
          shop.link.compute(1);
          tx.put(`orders/${at}`, true);
          return isTaken;
        },
        { once: `${at}` },
      );
    expect(new Set(await all(...times(2000, buy)))).toEqual(new Set([true]));
    const { value, version } = (await shop.cluster.run(shop.other.get('stock')))!;
    expect([value, attempts]).toEqual([0, 2000]);
    expect(version - 1).toBeLessThanOrEqual(100);
  });

  test('a reader of the number is not starved by the additions of its client', async () => {
    const state = { isOver: false };
    const stream = async (): Promise<void> => {
      for (; !state.isOver; await shop.sleep(1)) void shop.client.transact((tx) => tx.add('n', 1));
    };
    const closing = async (tx: KeyTransaction): Promise<void> => {
      const n = await tx.get('n');
      await shop.sleep(20);
      tx.put('total', n);
    };
    const job = shop.sleep(50).then(() => shop.client.transact(closing, { timeout: 300 }));
    expect(
      await all(
        job.finally(() => (state.isOver = true)),
        stream(),
      ),
    ).toEqual([undefined, undefined]);
    await shop.cluster.advance(100);
  });
});

describe('additions and a job of their client that resets their number', () => {
  const shop = new SimShop();
  const { all, stored } = shop;
  type Work = (tx: KeyTransaction) => Promise<unknown>;
  const sell: Work = (tx) => tx.add('sales/today', 1);
  const reset: Work = async (tx) => {
    tx.put('archive', await tx.get('sales/today'));
    tx.put('sales/today', 0);
  };

  /** Runs a job among loops of sales. Resolves with its result, and the work of both. */
  async function runAmong(clients: readonly Client[], job: Work, sale = sell, options: TransactOptions = {}) {
    const state = { isOver: false, sales: 0, attempts: 0 };
    const loops = clients.map(async (client, at) => {
      for (await shop.sleep(at * 0.7); !state.isOver; state.sales++) await client.transact(sale, options);
    });
    await shop.cluster.advance(50);
    const [result] = await all(shop.client.transact((tx) => (state.attempts++, job(tx)), { timeout: '1s' }));
    state.isOver = true;
    await shop.cluster.run(Promise.all(loops));
    return { result, ...state };
  }

  test.each<[string, Work, Work, TransactOptions]>([
    ['a put', reset, sell, {}],
    ['a put, if the additions have a signal', reset, sell, { signal: new AbortController().signal }],
    ['a put, if the additions have a bound', reset, (tx) => tx.add('sales/today', 1, { min: 0 }), {}],
    ['a put, if the additions share a key', reset, async (tx) => (await increment(tx, 'orders'), sell(tx)), {}],
    [
      'a subtraction',
      async (tx) => {
        const total = (await tx.get<number>('sales/today'))!;
        tx.put('archive', total);
        await tx.add('sales/today', -total);
      },
      sell,
      {},
    ],
    [
      'a list and a deletion',
      async (tx) => {
        const [first] = await tx.list({ prefix: 'sales/' });
        tx.put('archive', first!.value);
        tx.delete(first!.key);
      },
      sell,
      {},
    ],
  ])('the job wins in few attempts with %s, and no sale is lost', async (_, job, sale, options) => {
    const buyers = times(8, () => shop.client);
    const { result, attempts, sales } = await runAmong(buyers, job, sale, options);
    expect([result, Number(await stored('archive')) + Number(await stored('sales/today'))]).toEqual([undefined, sales]);
    expect(attempts).toBeLessThanOrEqual(6);
  });

  test('additions stop waiting for a job that keeps losing against other clients', async () => {
    const others = times(16, () => linkedClient(shop.cluster).client);
    const waits: number[] = [];
    const measure = async (): Promise<void> => {
      await shop.sleep(150);
      for (const end = shop.cluster.now + 300; shop.cluster.now < end;) {
        const began = shop.cluster.now;
        await shop.client.transact(sell);
        waits.push(shop.cluster.now - began);
      }
    };
    const measuring = measure();
    const job: Work = async (tx) => (await reset(tx), shop.sleep(3));
    expect(await runAmong(others, job)).toMatchObject({ result: 'ERR_TIMEOUT' });
    await measuring;
    expect(Math.max(...waits)).toBeLessThan(4);
  });

  test('an addition with a signal waits only briefly for a job whose commit hangs', async () => {
    let attempts = 0;
    const hangs = Promise.withResolvers<void>();
    const job = shop.client.transact(async (tx) => {
      await reset(tx);
      if (++attempts === 1) await written;
      if (attempts !== 2) return;
      shop.link.lateMs = 5000;
      hangs.resolve();
    });
    const written = shop.sleep(5).then(() => shop.other.put('sales/today', 1));
    await shop.cluster.run(hangs.promise.then(() => shop.sleep(1)));
    shop.link.lateMs = 0;
    const began = shop.cluster.now;
    await shop.cluster.run(shop.client.transact(sell, { signal: new AbortController().signal }));
    expect(shop.cluster.now - began).toBeGreaterThan(10);
    expect(shop.cluster.now - began).toBeLessThan(60);
    expect([...(await all(job)), await stored('archive')]).toEqual([undefined, 2]);
  });
});
