/** Services whose stored state has one example of everything that `kvorum/kit` keeps. */
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { z } from 'zod';

import type { Client } from '../../src/client/index.ts';
import type * as kit from '../../src/kit/index.ts';

/** Services of one version of the kit, on the databases in one directory. */
export interface Shop {
  readonly orders: kit.Service;
  readonly accounting: kit.Service;
  readonly checkout: kit.Flow<{ id: string }, string>;
  readonly rules: kit.Setting<{ vat: number }>;
  /** Steps and undos that this process has executed. */
  readonly executed: string[];
  /** Publishes a sale once. Each repetition resolves with the first `answer`. */
  sell(order: string, answer: string): Promise<string>;
  /** Orders that the subscriber has booked. */
  booked(): unknown[];
  close(): Promise<void>;
}

/** Declares the services, by calls that every release of the kit has. Starts none of them. */
export function openShop(version: typeof kit, cluster: Client, home: string): Shop {
  const { NonRetryableError, service, sqlite, topic } = version;
  const events = topic('sales', { sold: z.object({ order: z.string() }) }, { key: 'order' });
  const books = new DatabaseSync(path.join(home, 'accounting.db'));
  books.exec('create table if not exists sales (order_id text) strict');
  const accounting = service('accounting', { cluster, db: sqlite(books) });
  accounting.on(events.sold, async ({ data }, tx) => {
    await tx.query('insert into sales values ($1)', [data.order]);
  });

  const database = new DatabaseSync(path.join(home, 'orders.db'));
  const orders = service('orders', { cluster, db: sqlite(database), publishes: [events] });
  const executed: string[] = [];
  const checkout = orders.flow('checkout', async (run, { id }: { id: string }) => {
    const charge = (): string => `receipt ${executed.push(`charge ${id}`)}`;
    const undo = (): void => void executed.push(`refund ${id}`);
    const receipt = await run.step('charge', charge, { undo });
    const packed = await run.waitFor('packed', { timeout: '300d', schema: z.object({ parcel: z.int().nullable() }) });
    const parcel = packed?.data.parcel ?? null;
    if (parcel === null) throw new NonRetryableError('sold out');
    return `${receipt}, parcel ${parcel}`;
  });
  return {
    orders,
    accounting,
    checkout,
    executed,
    rules: orders.setting('rules', z.object({ vat: z.int() }), { vat: 1 }),
    async sell(order, answer) {
      const publish = (tx: kit.Transaction): string => {
        tx.publish(events.sold, { order });
        return answer;
      };
      return await orders.tx(publish, { once: order });
    },
    booked: () =>
      books
        .prepare('select order_id from sales order by order_id')
        .all()
        .map((row) => row['order_id']),
    async close() {
      await Promise.all([orders.close(), accounting.close()]);
      books.close();
      database.close();
    },
  };
}

/** Releases without child runs, versions of flows and producers. Their data has no payroll. */
export const BEFORE_PAYROLL = new Set(['637b3d1', '1899bae']);
/** Children of the run `may` that wait for a message. Its other two children have ended. */
export const OPEN_WAGES = ['may/1', 'may/3', 'may/bonus'];

/** Declares a service with a parent of version 3 and its children. Does not start it. */
export function openPayroll({ service, sqlite }: typeof kit, cluster: Client, home: string) {
  const database = new DatabaseSync(path.join(home, 'payroll.db'));
  const payroll = service('payroll', { cluster, db: sqlite(database), keepRuns: '300d' });
  /** Runs whose step this process has executed. */
  const paid: string[] = [];
  const wage = payroll.flow('wage', async (run, waits: boolean) => {
    const receipt = await run.step('pay', () => {
      paid.push(run.id);
      // The long result goes to a value file.
      return run.id.padEnd(waits ? 6000 : 0, '.');
    });
    if (waits) await run.waitFor('booked', { timeout: '300d', name: 'booking' });
    return receipt.length;
  });
  const month = payroll.flow(
    'month',
    async (run) => {
      await run.sleep(1, { name: 'first' });
      const wages = [false, true, false, true].map((input, n) => ({ id: `${run.id}/${n}`, input }));
      const [many, bonus] = await Promise.all([
        run.children('wages', wage, wages),
        run.child(wage, `${run.id}/bonus`, true),
      ]);
      return `${many.map((each) => (each.status === 'fulfilled' ? each.value : 'failed')).join()};${bonus}`;
    },
    { version: 3, earlier: { 2: () => Promise.resolve('the retired version') } },
  );
  const close = async (): Promise<void> => {
    await payroll.close();
    database.close();
  };
  return { payroll, wage, month, paid, close };
}

/** Releases without `run.now`, `oneAtATime` and copies of journals. Their data has no bank. */
export const BEFORE_BANK = new Set([...BEFORE_PAYROLL, 'ed32444']);

/** Declares a service that pays out one at a time, after unnamed sleeps. Does not start it. */
export function openBank({ oneAtATime, service, sqlite }: typeof kit, cluster: Client, home: string) {
  const database = new DatabaseSync(path.join(home, 'bank.db'));
  const bank = service('bank', { cluster, db: sqlite(database), keepRuns: '300d' });
  /** Steps that this process has executed. */
  const executed: string[] = [];
  const payout = bank.flow('payout', async (run, waits: boolean) => {
    const step = (name: string) => run.step(name, () => void executed.push(`${run.id} ${name}`));
    const beganMs = run.now();
    await run.sleep(1);
    await run.sleep(1);
    await Promise.all([1, 50].map((ms, part) => run.sleep(ms).then(() => step(`part ${part}`))));
    if (waits) await Promise.race([run.waitFor('approved'), run.sleep('200d')]);
    await step('pay');
    return beganMs;
  });
  const payouts = oneAtATime('payouts', payout);
  bank.flow(payouts, payouts.loop);
  const close = async (): Promise<void> => {
    await bank.close();
    database.close();
  };
  return { bank, payout, payouts, executed, close };
}
