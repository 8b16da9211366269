/** An id or an idempotency key that is used again, for another order. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { service } from '../../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';

interface Order {
  readonly cents: number;
  readonly note?: string;
  readonly waits?: true;
}

interface Shop {
  readonly shop: Service;
  readonly order: Flow<Order | undefined, number>;
}

const MISMATCH = { code: 'ERR_IDEMPOTENCY_MISMATCH', outcome: 'none' };

let cluster: SimCluster;
let database: ReturnType<SimCluster['database']>;
let charges: number[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 7, nodes: 1 });
  database = cluster.database();
  charges = [];
});

afterEach(() => cluster.close());

/** An order of 0 cents continues as new, with 1 cent. */
function startShop(version = 1, own: ServiceOptions = {}) {
  return cluster.startProcess(
    async (options): Promise<Shop> => {
      const shop = service('shop', { ...options, ...own });
      const order = shop.flow<Order | undefined, number>(
        'order',
        async (run, input) => {
          if (input!.cents === 0) return run.continueAsNew({ ...input, cents: 1 });
          if (input!.waits) await run.waitFor('paid');
          await run.step('charge', () => void charges.push(input!.cents));
          return input!.cents;
        },
        { version },
      );
      await shop.start();
      return { shop, order };
    },
    { db: database },
  );
}

async function forgetResults(): Promise<void> {
  await cluster.advance('2s');
  expect((await cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/shop/d/' }))).deleted).toBe(1);
}

test.each([
  ['open', { waits: true }, {}],
  ['open in a full service', { waits: true }, { maxRuns: 1 }],
  ['finished', {}, {}],
] as const)('a start with another input is refused while the run is %s', async (_, fields, options) => {
  const app = await startShop(1, options);
  const first = { cents: 900, ...fields };
  const other = { ...first, cents: 50_000 };
  await app.run(({ shop, order }) => shop.startRun(order, '1', first));
  await cluster.advance('10s');
  await expect(app.run(({ shop, order }) => shop.startRun(order, '1', other))).rejects.toMatchObject(MISMATCH);
  await expect(app.run(({ shop, order }) => shop.execute(order, '1', other))).rejects.toMatchObject(MISMATCH);
  await app.run(({ shop, order }) => shop.startRun(order, '1', { ...fields, cents: 900 }));
  if ('waits' in fields) await app.run(({ shop, order }) => shop.send(order, '1', 'paid'));
  expect(await app.run(({ shop, order }) => shop.execute(order, '1', undefined))).toBe(900);
  expect([charges, app.errors]).toEqual([[900], []]);
});

test('execute with another input is refused if only the database knows the id', async () => {
  const app = await startShop(2);
  await app.run(({ shop, order }) => shop.execute(order, '1', { cents: 900 }));
  await forgetResults();
  await expect(app.run(({ shop, order }) => shop.execute(order, '1', { cents: 5 }))).rejects.toMatchObject(MISMATCH);
  expect(await app.run(({ shop, order }) => shop.execute(order, '1', { cents: 900 }))).toBe(900);
  expect([charges, app.errors]).toEqual([[900], []]);
});

test.each([
  ['open', { waits: true }],
  ['finished', {}],
  ['known only to the database', {}],
] as const)('the outbox reports another input for a run that is %s, and goes on', async (state, fields) => {
  const app = await startShop(2);
  await app.run(({ shop, order }) => shop.tx((tx) => tx.start(order, '1', { cents: 900, ...fields })));
  await cluster.advance('10s');
  if (state === 'known only to the database') await forgetResults();
  await app.run(({ shop, order }) => shop.tx((tx) => tx.start(order, '1', { cents: 50_000 })));
  await cluster.advance('10s');
  await app.run(({ shop, order }) => shop.tx((tx) => tx.start(order, '2', { cents: 7 })));
  await cluster.advance('10s');
  expect(charges).toEqual(state === 'open' ? [7] : [900, 7]);
  expect(app.errors).toMatchObject([MISMATCH]);
});

test('transact writes nothing if it starts an id with another input', async () => {
  const app = await startShop();
  const place = (cents: number): Promise<void> =>
    app.run(({ shop, order }) =>
      shop.transact((tx) => {
        tx.put('orders/1', cents);
        tx.start(order, '1', { cents, waits: true });
      }),
    );
  await place(900);
  await place(900);
  await expect(place(50_000)).rejects.toMatchObject(MISMATCH);
  expect((await cluster.run(cluster.client().get('orders/1')))!.value).toBe('900');
});

test.each([
  ['has continued as new', { cents: 0, waits: true }],
  ['has continued as new, and finished', { cents: 0 }],
  ['has kept only the beginning of its input', { cents: 900, note: 'x'.repeat(5000) }],
] as const)('a repeated start is accepted if the run %s', async (_, input) => {
  const app = await startShop();
  for (let i = 0; i < 2; i++) {
    await app.run(({ shop, order }) => shop.startRun(order, '1', input));
    await cluster.advance('10s');
  }
  expect(app.errors).toEqual([]);
});

test('a new version of the flow may repeat a start with its own form of the input', async () => {
  const start = async (version: number, input: Order): Promise<readonly unknown[]> => {
    const app = await startShop(version);
    await app.run(({ shop, order }) => shop.transact((tx) => tx.start(order, '1', input)));
    await cluster.advance('10s');
    await app.run(({ shop }) => shop.close());
    return app.errors;
  };
  await start(1, { cents: 900 });
  expect(await start(2, { cents: 900, note: 'new field' })).toMatchObject([{ code: 'ERR_RUN_FINISHED' }]);
  expect(charges).toEqual([900]);
});

test('tx refuses the key of another request, and compares only named requests', async () => {
  const app = await startShop();
  let calls = 0;
  const place = (key: string, request?: unknown): Promise<number> =>
    app.run(({ shop }) => shop.tx(() => ++calls, { once: { key, request } }));
  expect(await place('a', { customer: 1, cents: 900 })).toBe(1);
  await expect(place('a', { customer: 2, cents: 900 })).rejects.toMatchObject(MISMATCH);
  expect([await place('a', { cents: 900, customer: 1 }), await place('a')]).toEqual([1, 1]);
  expect([await place('b'), await place('b', 'x'), await place('b', 'y')]).toEqual([2, 2, 2]);
});
