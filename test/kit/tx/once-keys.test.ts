/** The option `once` of the kit's calls, and the warnings about transactions without an effect. */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { currentTrace, service, topic } from '../../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions, ServiceTransaction } from '../../../src/kit/index.ts';
import { listParked } from '../../../src/kit/tools.ts';
import { simCluster } from '../../../src/testing/index.ts';

const cart: Flow<unknown, unknown> = { name: 'cart' };

async function open(declare: (shop: Service) => unknown, options: ServiceOptions = {}) {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const app = await cluster.startProcess(
    async (given) => {
      const shop = service('shop', { ...given, ...options });
      declare(shop);
      await shop.start();
      return shop;
    },
    { db: cluster.database() },
  );
  return { cluster, app };
}

const reserve = (shop: Service, once: string): Promise<void> => shop.transact((tx) => tx.put('item', 1), { once });

test('a string and { key } are the same key of tx and send', async () => {
  const { app } = await open((shop) =>
    shop.flow(cart, async (run) => [await run.waitFor('item'), await run.waitFor('item')]),
  );
  const results = await app.run(async (shop) => {
    await shop.send(cart, 'a', 'item', 1, { once: { key: 'k' } });
    await shop.send(cart, 'a', 'item', 2, { once: 'k' });
    await shop.send(cart, 'a', 'item', 3, { once: { key: 'other' } });
    const numbers = [await shop.tx(() => 1, { once: { key: 'k' } }), await shop.tx(() => 2, { once: 'k' })];
    return [numbers, await shop.execute(cart, 'a', null)];
  });
  expect(results).toEqual([
    [1, 1],
    [{ data: 1 }, { data: 3 }],
  ]);
});

test.for([
  [{ key: 'k', ttl: '1h' }, 'has no option once.ttl: known options are once.key'],
  [{}, 'once must be an idempotency key'],
  [{ key: '' }, 'once must be an idempotency key'],
] as const)('tx and send refuse the once %j', async ([given, message]) => {
  const { app } = await open(() => null);
  const once = given as never;
  await expect(app.run((shop) => shop.tx(() => 1, { once }))).rejects.toThrow(message);
  await expect(app.run((shop) => shop.send(cart, 'a', 'item', 1, { once }))).rejects.toThrow(message);
});

test('send refuses once.request, which it does not compare', async () => {
  const { app } = await open(() => null);
  const once = { key: 'k', request: 1 } as never;
  await expect(app.run((shop) => shop.send(cart, 'a', 'item', 1, { once }))).rejects.toThrow('no option once.request');
});

const STEPS: Record<
  string,
  readonly [isHeld: boolean, work: (shop: Service, key: string, attempt: number) => unknown]
> = {
  'twice in a row': [true, (shop, key) => reserve(shop, key).then(() => reserve(shop, key))],
  'twice at once': [true, (shop, key) => Promise.all([reserve(shop, key), reserve(shop, key)])],
  'twice in the database': [true, (shop, once) => Promise.all([1, 2].map(() => shop.tx(() => 1, { once })))],
  'with the name of each item': [false, (shop, key) => Promise.all([1, 2].map((i) => reserve(shop, `${key}/${i}`)))],
  'in the cluster and in the database': [
    false,
    (shop, once) => shop.tx(() => 1, { once }).then(() => reserve(shop, once)),
  ],
  'again after a failed transaction': [
    false,
    (shop, once) => shop.transact(() => Promise.reject(new Error('no')), { once }).catch(() => reserve(shop, once)),
  ],
  'again in its next attempt': [
    false,
    (shop, key, attempt) => reserve(shop, key).then(() => attempt === 1 && Promise.reject(new Error('later'))),
  ],
};

test.for(Object.entries(STEPS))('a step uses its key %s', async ([, [isHeld, work]]) => {
  let attempts = 0;
  const { app, cluster } = await open((shop) =>
    shop.flow(cart, (run) => run.step('reserve', async ({ key }) => void (await work(shop, key, ++attempts)))),
  );
  await app.run((shop) => shop.startRun(cart, 'a', null));
  await cluster.advance('10s');
  const reason = expect.stringMatching(
    /in the step reserve: it has given its idempotency key .*`\$\{key\}\/\$\{item\}`/u,
  );
  expect(await app.run((shop) => shop.run(cart, 'a'))).toMatchObject(
    isHeld ? { state: 'held', reason } : { state: 'finished' },
  );
  if (isHeld) expect(attempts).toBe(1);
});

test('a handler that uses its key twice parks its event, and is not called again', async () => {
  const events = topic('carts', { filled: z.object({ id: z.string() }) }, { key: 'id' });
  let calls = 0;
  const { cluster, app } = await open((shop) =>
    shop.on(events.filled, async () => {
      calls++;
      for (let i = 0; i < 2; i++) await reserve(shop, currentTrace().key!);
    }),
  );
  await app.run((shop) => shop.publish(events.filled, { id: 'a' }));
  await cluster.advance('2m');
  const parked = await cluster.run(listParked(cluster.client(), 'shop'));
  expect([calls, JSON.stringify(parked)]).toEqual([1, expect.stringContaining('to a second transaction')]);
});

test.for(['open', 'finished'])('tx.start compares the input as it was at the call, if the run is %s', async (state) => {
  const { app } = await open((shop) => shop.flow(cart, (run) => state === 'open' && run.waitFor('end')));
  const start = (work: (tx: ServiceTransaction) => unknown): Promise<unknown> => app.run((shop) => shop.transact(work));
  await app.run((shop) => (state === 'open' ? shop.startRun(cart, 'a', [1]) : shop.execute(cart, 'a', [1])));
  await start((tx) => {
    const input = [1];
    tx.start(cart, 'a', input);
    input.push(2);
  });
  await expect(start((tx) => tx.start(cart, 'a', [2]))).rejects.toMatchObject({ code: 'ERR_IDEMPOTENCY_MISMATCH' });
});
