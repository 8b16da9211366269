import { expect, test } from 'vitest';

import { KvorumError, runInContext, topic } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';
import { Transactions } from '../../../src/kit/tx/transactions.ts';
import type { StoredEvent } from '../../../src/kit/types.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { contextWithDatabase } from './context.ts';

const { counted } = topic('numbered', { counted: { type: 'object', required: ['n'] } }, { key: 'order' });
const TRACES = ['1', '2'].map((digit) => `00-${digit.repeat(32)}-${digit.repeat(16)}-01`);

interface Setting {
  readonly time: VirtualTime;
  readonly database: Database;
  readonly transactions: Transactions;
  readonly publish: (n: number) => Promise<void>;
  readonly stored: () => Promise<StoredEvent[]>;
  /** Number of transactions that have begun. */
  readonly count: () => number;
  /** The next transaction fails before it begins. */
  readonly failNext: () => void;
}

async function start(): Promise<Setting> {
  const time = new VirtualTime();
  // Virtual time does not wait for long chains of promises, so it must pass in small steps.
  const tick = (): void => void time.schedule(1, tick);
  tick();
  const context = await contextWithDatabase(time);
  const { database } = context;
  let count = 0;
  let isFailing = false;
  const seen: Database = Object.create(database, {
    transaction: {
      value: async (...args: Parameters<Database['transaction']>) => {
        const fails = isFailing;
        isFailing = false;
        count++;
        // The connection is taken, so that other calls come meanwhile.
        await Promise.resolve();
        if (fails) throw new KvorumError('ERR_UNAVAILABLE', 'no connection');
        return await database.transaction(...args);
      },
    },
  }) as Database;
  const transactions = new Transactions({ ...context, database: seen }, () => undefined);
  return {
    time,
    database,
    transactions,
    count: () => count,
    publish: (n) => transactions.publish(counted, { order: 'a', n }),
    stored: async () => {
      const { rows } = await time.settle(database.query<{ body: string }>('select body from kit_outbox order by id'));
      return rows.map(({ body }) => JSON.parse(body) as StoredEvent);
    },
    failNext: () => {
      isFailing = true;
    },
  };
}

const numbers = (events: readonly StoredEvent[]): unknown[] => events.map(({ data }) => (data as { n: number }).n);

test('events that are published at the same time share transactions, and keep their order', async () => {
  const { time, publish, stored, count } = await start();
  await time.settle(Promise.all(Array.from({ length: 250 }, (_, n) => publish(n))));
  expect(count()).toBe(3);
  expect(numbers(await stored())).toEqual(Array.from({ length: 250 }, (_, n) => n));
});

test('an event does not overtake the transaction that was started before it', async () => {
  const { time, transactions, publish, stored } = await start();
  const first = publish(1);
  const second = transactions.tx((tx) => tx.publish(counted, { order: 'a', n: 2 }));
  await time.settle(Promise.all([first, second, publish(3)]));
  expect(numbers(await stored())).toEqual([1, 2, 3]);
});

test('an event that does not match its schema is refused alone, and each event keeps its trace', async () => {
  const { time, transactions, publish, stored } = await start();
  const traced = TRACES.map((trace, n) => runInContext({ trace }, () => publish(n)));
  const wrong = transactions.publish(counted, { order: 'a' });
  const results = await time.settle(Promise.allSettled([...traced, wrong, publish(2)]));
  expect(results.map(({ status }) => status)).toEqual(['fulfilled', 'fulfilled', 'rejected', 'fulfilled']);
  expect((await stored()).map(({ trace }) => trace)).toEqual([...TRACES, undefined]);
});

test('events are stored after a transaction that could not begin', async () => {
  const { time, publish, stored, failNext } = await start();
  failNext();
  await expect(time.settle(publish(1))).rejects.toThrow('no connection');
  await time.settle(publish(2));
  expect(numbers(await stored())).toEqual([2]);
});

test('an event that is published outside of the open transaction is refused, also if others wait', async () => {
  const { time, transactions, publish, stored } = await start();
  const inside = transactions.tx(async (tx) => {
    await tx.query('select 1');
    await publish(2);
  });
  await expect(time.settle(inside)).rejects.toThrow('called inside of a transaction');
  expect(await stored()).toEqual([]);
});
