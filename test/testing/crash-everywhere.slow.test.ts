/** Tests the crash of a service at each point, with correct services and with faulty ones. */
import { expect, test } from 'vitest';

import type { Client, Shard } from '../../src/client/index.ts';
import { service } from '../../src/kit/index.ts';
import { CrashPointError, crashEverywhere } from '../../src/testing/index.ts';
import type { SimCluster, SimProcessMain } from '../../src/testing/index.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { SimBank, startOrders, statesOf } from './orders.ts';
import type { Order } from './orders.ts';

const order = { id: '42', total: 900 };

test('an order is charged once, wherever its process crashes', async () => {
  const points = await crashEverywhere(async (cluster) => {
    const bank = new SimBank(cluster);
    const db = cluster.database();
    const app = await cluster.startProcess(startOrders, { db });
    await app.run(({ place }) => place(order, 'click'));
    await app.run(({ orders, checkout }) => orders.send(checkout, order.id, 'packed', undefined, { once: 'scan' }));
    expect(await app.run(({ orders, checkout }) => orders.execute(checkout, order.id, order))).toBe('paid');
    expect(bank.bookings).toEqual(['/charges 900']);
    expect(statesOf(db)).toEqual({ 42: 'paid' });
    expect(app.errors).toEqual([]);
  });
  expect(points).toBeGreaterThan(10);
  expect(points).toBeLessThan(50);
});

test('a call to another service takes effect once, wherever one of the two crashes', async () => {
  const crashed = new Set<string>();
  const points = await crashEverywhere(async (cluster) => {
    const db = cluster.database();
    db.exec('create table charges (total int not null) strict');
    const payments = await cluster.startProcess(
      async (options, { serve }) => {
        const own = service('payments', options);
        serve('payments-1:80', async (request) => {
          const { total } = (await request.json()) as Order;
          const once = request.headers.get('idempotency-key')!;
          await own.tx((tx) => tx.query('insert into charges values ($1)', [total]), { once });
          return Response.json({ ok: true });
        });
        await own.start({ address: 'payments-1:80' });
      },
      { db, name: 'payments' },
    );
    const app = await cluster.startProcess(
      async (options) => {
        const orders = service('orders', options);
        const client = orders.httpClient('payments');
        const checkout = orders.flow('checkout', (run) => run.step('charge', () => client.post('/charges', order)));
        await orders.start();
        return () => orders.execute(checkout, order.id);
      },
      { name: 'orders' },
    );
    await app.run((pay) => pay());
    expect(db.prepare('select total from charges').all()).toEqual([{ total: 900 }]);
    for (const { name, starts } of [payments, app]) if (starts > 1) crashed.add(name);
  });
  expect(points).toBeGreaterThan(10);
  expect(points).toBeLessThan(50);
  expect([...crashed].toSorted()).toEqual(['orders', 'payments']);
});

/** Returns the error of a scenario that charges one order. */
async function failureOf(
  main: SimProcessMain<{ readonly pay: () => Promise<unknown> }>,
  options: Parameters<typeof crashEverywhere>[1] = {},
): Promise<CrashPointError> {
  const scenario = async (cluster: SimCluster): Promise<void> => {
    const bank = new SimBank(cluster);
    const app = await cluster.startProcess(main);
    await app.run(({ pay }) => pay());
    await cluster.advance('10s');
    expect(bank.bookings).toEqual(['/charges 900']);
  };
  const error: unknown = await crashEverywhere(scenario, options).catch((reason: unknown) => reason);
  expect(error).toBeInstanceOf(CrashPointError);
  return error as CrashPointError;
}

test('a charge without the idempotency key is found, and fails again at the same point', async () => {
  const main: Parameters<typeof failureOf>[0] = async (options, { fetch }) => {
    const orders = service('orders', options);
    const checkout = orders.flow('checkout', async (run) => {
      const body = JSON.stringify(order);
      await run.step('charge', async () => (await fetch('https://bank.example/charges', { method: 'POST', body })).ok);
    });
    await orders.start();
    return { pay: () => orders.execute(checkout, order.id) };
  };
  const { message, seed, crashPoint, cause } = await failureOf(main, { seed: 7 });
  expect(message).toContain('with a crash of process 1, after POST https://bank.example/charges (seed 7, crashPoint');
  // The page wraps the message. The text after the colon is that of the scenario's assertion.
  const sample = sampleOf('docs/coordinate/testing-your-service.md', 'the scenario fails').replace('\n', ' ');
  assertMatchesSample(message, sample, /(?<=seed |crashPoint )\d+|(?<=\): expected ).+/gu);
  expect(cause).toMatchObject({ actual: ['/charges 900', '/charges 900'] });
  expect((await failureOf(main, { seed, crashPoint })).message).toBe(message);
});

test('work that continues after the answer to its caller is found', async () => {
  const { message } = await failureOf(async (options) => {
    const orders = service('orders', options);
    const bank = orders.httpClient('bank', { url: 'https://bank.example' });
    await orders.start();
    return {
      pay: () => {
        void bank.post('/charges', order, { idempotencyKey: order.id });
        return Promise.resolve();
      },
    };
  });
  expect(message).toContain('after the answer to a call');
});

test('a crash between two writes that are sent at once leaves the first one only', async () => {
  const left = new Set<string>();
  await crashEverywhere(async (cluster) => {
    const app = await cluster.startProcess(({ cluster: client }) => client as Client);
    const written = app.call((client) => Promise.all([client.put('a', ''), client.put('b', '')]), { repeat: false });
    await cluster.run(written.catch(() => undefined));
    await cluster.advance('5s');
    const { entries } = await cluster.run(cluster.client().list());
    left.add(entries.map(({ key }) => key).join(' '));
  });
  expect(left).toContain('a');
});

test('a counter that a repeated call adds to again is found', async () => {
  const failure = crashEverywhere(async (cluster) => {
    const app = await cluster.startProcess(({ cluster: client }) => client as Client);
    await app.run((client) => client.counter('visits').add(1));
    expect(await cluster.run(cluster.client().counter('visits').get())).toBe(1);
  });
  await expect(failure).rejects.toThrow('with a crash of process 1, after a write to the cluster, of visits');
});

test.each(['claims', 'a read'])('a repeated insert is found, although it runs beside %s', async (beside) => {
  const failure = crashEverywhere(async (cluster) => {
    const file = cluster.database();
    file.exec('create table visits (id int) strict');
    const app = await cluster.startProcess(({ db, environment }) => ({ db: db!, clock: environment! }), { db: file });
    await app.run(async ({ db, clock }) => {
      await db.createTables();
      const claim = (number: number) => db.claim({ space: 'visits', number, token: 1 } as Shard);
      await claim(0);
      await Promise.all([
        ...(beside === 'claims' ? [claim(1), claim(2)] : [db.query('select 1')]),
        db.transaction(async (sql) => {
          await sql.query('insert into visits values (1)');
          await new Promise<void>((resolve) => clock.after(10, resolve));
        }),
      ]);
    });
    expect(file.prepare('select id from visits').all()).toHaveLength(1);
  });
  await expect(failure).rejects.toThrow('with a crash of process 1, after a commit of its database');
});

test('a process that the scenario crashes stays down', async () => {
  await crashEverywhere(async (cluster) => {
    const app = await cluster.startProcess(({ cluster: client }) => client as Client);
    const written = app.call((client) => client.put('a', ''), { repeat: false }).catch(() => undefined);
    await cluster.advance(10);
    app.crash();
    await cluster.run(written);
    await cluster.advance('5s');
    expect(app.state).toBe('down');
  });
});

test('a scenario that fails without a crash says so', async () => {
  const error = await failureOf(() => ({ pay: () => Promise.reject(new Error('the card was declined')) }));
  expect(error.message).toBe('the scenario fails without a crash (seed 1, crashPoint 0): the card was declined');
});

test('a crash point must be a number', async () => {
  const crash = crashEverywhere(() => undefined, { crashPoint: -1 });
  await expect(crash).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'crashPoint' } });
});
