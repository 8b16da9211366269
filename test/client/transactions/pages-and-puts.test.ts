/** Pages of `tx.list`, and what `tx.put` does with TTLs, long numbers and overlapping reads. */
import { describe, expect, test } from 'vitest';

import type { KeyTransaction, TransactionListOptions } from '../../../src/client/index.ts';
import * as fc from '../../support/property.ts';
import { SimShop, times } from './sim-shop.ts';

const shop = new SimShop();
const { all, stored, interrupted } = shop;
const nameOf = (at: number): string => `q/${String(at).padStart(4, '0')}`;
const keysOf = async (tx: KeyTransaction, page: Omit<TransactionListOptions, 'prefix'>): Promise<string[]> =>
  (await tx.list({ prefix: 'q/', ...page })).map(({ key }) => key);

function fill(count: number): Promise<unknown> {
  const part = (tx: KeyTransaction, first: number): void =>
    void times(Math.min(100, count - first), (at) => tx.put(nameOf(first + at), first + at));
  return all(...times(Math.ceil(count / 100), (at) => shop.client.transact((tx) => part(tx, 100 * at))));
}

describe('pages', () => {
  test('a page merges the pending writes, and reads on past deletions', async () => {
    await fill(1200);
    const paging = shop.client.transact(async (tx) => {
      times(100, (at) => tx.delete(nameOf(at)));
      tx.put('q/0100x', 0);
      const pages = [await keysOf(tx, { limit: 3 }), await keysOf(tx, { limit: 2, after: 'q/0100' })];
      const long = await keysOf(tx, { limit: 1000 });
      return [...pages, long.length, (await keysOf(tx, { after: long.at(-1) })).length];
    });
    expect(await all(paging)).toEqual([[['q/0100', 'q/0100x', 'q/0101'], ['q/0100x', 'q/0101'], 1000, 101]]);
  });

  test.each([
    ['an append after a full page', { limit: 2 }, 'q/0001x', 1],
    ['a key within a full page', { limit: 2 }, 'q/0000x', 2],
    ['a change of the last key of a full page', { limit: 2 }, 'q/0001', 2],
    ['an append after a short page', { limit: 4 }, 'q/9', 2],
    ['a change of the key of after', { limit: 1, after: 'q/0000' }, 'q/0000', 1],
    ['a key behind that of after', { limit: 1, after: 'q/0000' }, 'q/0000x', 2],
    ['a key after the prefix', { after: 'q/0000' }, 'q0', 1],
  ])('%s is a conflict only within the range of %j', async (_, page, key, attempts) => {
    await fill(3);
    const results = await interrupted(
      (tx) => keysOf(tx, page),
      () => shop.other.put(key, -1),
    );
    expect(results).toHaveLength(attempts);
  });

  test('pops of a queue of 1,500 share commits, and get each key once', async () => {
    await fill(1500);
    const pop = async (tx: KeyTransaction): Promise<unknown> => {
      const [first] = await tx.list({ prefix: 'q/', limit: 1 });
      tx.delete(first!.key);
      return first!.value;
    };
    const { revision } = await shop.cluster.run(shop.other.keys({ limit: 1 }));
    expect(await all(...times(200, () => shop.client.transact(pop)))).toEqual(times(200, (at) => at));
    expect((await shop.cluster.run(shop.other.keys({ limit: 1 }))).revision - revision).toBeLessThanOrEqual(4);
  });

  test('pops of large values share a commit, but a page of 20 MB is refused', async () => {
    for (const at of times(30, (each) => each)) await all(shop.other.put(nameOf(at), 'x'.repeat(700_000)));
    expect(await all(shop.client.transact((tx) => keysOf(tx, { limit: 30 })))).toEqual(['ERR_TOO_LARGE']);
    const pop = async (tx: KeyTransaction): Promise<void> => tx.delete((await keysOf(tx, { limit: 1 }))[0]!);
    expect(new Set(await all(...times(30, () => shop.client.transact(pop))))).toEqual(new Set([undefined]));
  });

  test.each([{ limit: 0 }, { limit: 1001 }, { limit: 1.5 }, { limit: '1' }, { after: '0001' }, { after: 1 }])(
    'the page %j is refused, and nothing is written',
    async (page) => {
      const listing = shop.client.transact((tx) => (tx.put('partial', 1), keysOf(tx, page as never)));
      expect([...(await all(listing)), await stored('partial')]).toEqual(['ERR_INVALID_ARGUMENT', null]);
    },
  );
});

describe('ttl', () => {
  test('a key expires after its TTL, also if later writes have none', async () => {
    await all(
      shop.client.transact(async (tx) => {
        for (const key of ['put', 'added']) tx.put(key, 1, { ttl: '2s' });
        tx.put('long', 1, { ttl: '1m' });
        tx.put('put', 2);
        await tx.add('added', 1);
      }),
    );
    const values = (): Promise<unknown[]> => Promise.all([stored('put'), stored('added'), stored('long')]);
    await shop.cluster.advance(1900);
    expect(await values()).toEqual([2, 2, 1]);
    await shop.cluster.advance(1000);
    expect(await values()).toEqual([null, null, 1]);
  });

  test('a commit that is held up for longer than a TTL is made again', async () => {
    await all(shop.client.put('warm', ''));
    const holding = shop.client.transact((tx) => tx.put('hold', 1, { ttl: '1s' }));
    await shop.cluster.advance(0.001);
    shop.link.pausedUntil = shop.cluster.now + 1;
    shop.cluster.time.schedule(1.001, () => (shop.link.pausedUntil = shop.cluster.now + 1500));
    expect([...(await all(holding)), await stored('hold')]).toEqual([undefined, 1]);
  });

  test.each([null, 0, false, '', Number.NaN, Infinity])('the TTL %o is refused, with the remedy', async (ttl) => {
    const putting = shop.client.transact((tx) => tx.put('k', 1, { ttl: ttl as never }));
    await expect(shop.cluster.run(putting)).rejects.toThrow('call tx.delete() before tx.put()');
    expect(await all(shop.other.get('k'))).toEqual([null]);
  });

  test('a deletion before a put makes a key permanent, alone and in a shared commit', async () => {
    const hold = (key: string): Promise<void> => shop.client.transact((tx) => tx.put(key, 'held', { ttl: '2s' }));
    const pay = (key: string): Promise<void> =>
      shop.client.transact(async (tx) => {
        if (key !== 'unread') await tx.get(key);
        tx.delete(key);
        tx.put(key, 'paid');
      });
    const send = (key: string): Promise<void> =>
      shop.client.transact(async (tx) => tx.put(key, `${await tx.get<string>(key)}, sent`));
    await all(hold('read'), hold('unread'), hold('before'));
    await all(pay('read'), pay('unread'), pay('before'), send('before'));
    await all(hold('after'), pay('after'));
    await shop.cluster.advance('1m');
    const values = await Promise.all(['read', 'unread', 'before', 'after'].map(stored));
    expect(values).toEqual(['paid', 'paid', 'paid, sent', 'paid']);
  });

  test('an invalid TTL and an unknown option are refused', async () => {
    const calls = [{ ttl: '2d' }, { tll: '2s' }].map((options) =>
      shop.client.transact((tx) => tx.put('k', 1, options)),
    );
    expect(await all(...calls)).toEqual(['ERR_INVALID_ARGUMENT', 'ERR_INVALID_ARGUMENT']);
  });
});

describe('long numbers', () => {
  const ORDER = '{"customer":1234567890123456789,"lines":[{"id":9007199254740993},{"id":2}],"state":"open"}';

  test('untouched numbers keep their digits, also in a shared commit', async () => {
    await all(shop.client.put('order', ORDER));
    const change = (fields: (order: { lines: unknown[] }) => object): Promise<unknown> =>
      shop.client.transact(async (tx) => {
        const order = (await tx.get<{ lines: unknown[] }>('order'))!;
        tx.put('order', { ...order, ...fields(order) });
      });
    await all(
      change(() => ({ state: 'paid' })),
      change(({ lines }) => ({ lines: lines.toReversed() })),
    );
    const value = '{"customer":1234567890123456789,"lines":[{"id":2},{"id":9007199254740993}],"state":"paid"}';
    expect(await all(shop.client.get('order'))).toMatchObject([{ value }]);
  });

  test('a rounded copy is refused each time', async () => {
    await all(shop.client.put('orders/1', ORDER));
    for (const _ of [1, 2]) {
      const copying = shop.client.transact(async (tx) => tx.put('archive', await tx.list({ prefix: 'orders/' })));
      await expect(shop.cluster.run(copying)).rejects.toThrow('has rounded the number 1234567890123456789');
    }
    expect(await all(shop.client.get('archive'))).toEqual([null]);
  });
});

describe('overlapping reads', () => {
  test('one change beside a reader is no mistake', async () => {
    await all(shop.other.put('stock', 10));
    const take = async (tx: KeyTransaction): Promise<void> => tx.put('stock', (await tx.get<number>('stock'))! - 1);
    const results = await all(shop.client.transact((tx) => Promise.all([take(tx), tx.get('stock')])));
    expect(results).toEqual([[undefined, 10]]);
  });

  test('parallel branches lose no change, or their transaction is refused', async () => {
    const turns = fc.integer({ min: 0, max: 30 });
    const branches = fc.array(fc.tuple(turns, turns), { minLength: 2, maxLength: 4 });
    const pass = async (count: number): Promise<void> => {
      for (let turn = 0; turn < count; turn++) await Promise.resolve();
    };
    const property = fc.asyncProperty(branches, fc.boolean(), async (delays, hasRead) => {
      await all(shop.other.put('stock', 10));
      const order = shop.client.transact(async (tx) => {
        if (hasRead) await tx.get('stock');
        const take = async ([before, between]: readonly [number, number]): Promise<void> => {
          await pass(before);
          const left = (await tx.get<number>('stock'))!;
          await pass(between);
          tx.put('stock', left - 1);
        };
        // Even a function that catches the refusal writes nothing.
        await Promise.allSettled(delays.map(take));
      });
      const [result] = await all(order);
      expect([result, await stored('stock')]).toEqual(
        result === undefined ? [undefined, 10 - delays.length] : ['ERR_INVALID_ARGUMENT', 10],
      );
    });
    await fc.assert(property, { numRuns: 200 });
  });

  test('a transfer from an account to itself is refused', async () => {
    await all(shop.other.put('ann', 10));
    const transfer = shop.client.transact(async (tx) => {
      const [from, to] = [await tx.get<number>('ann'), await tx.get<number>('ann')];
      tx.put('ann', from! - 3);
      tx.put('ann', to! + 3);
    });
    expect([...(await all(transfer)), await stored('ann')]).toEqual(['ERR_INVALID_ARGUMENT', 10]);
  });

  test('lines of one item that are taken one after another are committed', async () => {
    await all(shop.other.put('stock', 10));
    await all(
      shop.client.transact(async (tx) => {
        for (const _ of [1, 2, 3]) {
          if ((await tx.get('stock')) !== 0) tx.put('stock', (await tx.get<number>('stock'))! - 1);
        }
      }),
    );
    expect(await stored('stock')).toBe(7);
  });
});
