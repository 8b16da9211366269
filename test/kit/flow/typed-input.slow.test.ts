/** The options `input` and `migrate` of a flow. */
import { expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import { oneAtATime, service } from '../../../src/kit/index.ts';
import type { Flow, FlowOptions, Run } from '../../../src/kit/index.ts';
import { deploy, heldBy, keysOf, newCluster, startShop, type Declare } from './billing-app.ts';

const V1 = z.object({ cents: z.number() });
const V2 = z.object({ cents: z.number(), currency: z.string() });
const PAY: Flow<unknown, unknown> = { name: 'pay' };
const OLD_PAY: Flow<unknown, unknown> = { name: 'pay', version: 1 };
const migrate = { 1: (old: object) => ({ ...old, currency: 'EUR' }) };
const refused = { code: 'ERR_INVALID_ARGUMENT', message: expect.stringContaining('cents') };

function pay(work: (run: Run, input: never) => unknown, options: object = {}): Declare {
  return (shop) => shop.flow('pay', work as (run: Run, input: unknown) => unknown, options as FlowOptions);
}

const echo = (_: Run, input: unknown) => input;
const echoLater = async (run: Run, input: unknown) => (await run.waitFor('go'), input);

test('the schema gives the types of a start and of the function', () => {
  const shop = service('shop');
  const input = z.object({
    cents: z.string().transform(Number),
    at: z.coerce.date<string>(),
    note: z.string().default(''),
  });
  type Given = { cents: string; at: string; note?: string | undefined };
  const byOption = shop.flow(
    'a',
    (run, checked) => {
      expectTypeOf(checked).toEqualTypeOf<{ cents: number; at: string; note: string }>();
      expectTypeOf<Parameters<typeof run.continueAsNew>[0]>().toEqualTypeOf<Given>();
      return checked.cents;
    },
    { input },
  );
  const byContract = shop.flow({ name: 'b', input }, (_, { cents }) => cents);
  expectTypeOf(byOption).toEqualTypeOf<Flow<Given, number>>();
  expectTypeOf(byContract).toEqualTypeOf<Flow<Given, number>>();
  expect([byOption.input, byContract.input]).toEqual([input, input]);
});

test('tags and priority may name the type of the input', () => {
  const shop = service('shop');
  const tags = (time: string) => ({ time });
  const priority = (order: { rank: number }) => order.rank;
  expectTypeOf(shop.flow('a', (_, time: string) => time, { tags })).toEqualTypeOf<Flow<string, string>>();
  const wider = shop.flow('b', (_, order: { rank: number; id: string }) => order.id, { priority });
  expectTypeOf(wider).toEqualTypeOf<Flow<{ rank: number; id: string }, string>>();
  shop.flow('c', (_, order: { id: string }) => order.id, { tags: ({ id }) => ({ id: id satisfies string }) });
  shop.flow('d', (_, { cents }) => cents, { input: V1, priority: (order: { cents: number }) => order.cents });
  // @ts-expect-error The input is no string.
  shop.flow('e', (_, cents: number) => cents, { tags });
  // @ts-expect-error The input has no rank.
  shop.flow(PAY, () => 1, { priority });
});

test.each([
  [{ input: { type: 'object' } }, 'must be a Standard Schema'],
  [{ migrate }, 'by versions below 1'],
  [{ version: 2, migrate: { 1: 'x' } }, 'by versions below 2'],
  [{ version: 2, earlier: { 1: { input: V1 } } }, 'must have functions'],
])('the options %j are refused', (options, message) => {
  expect(() => service('shop').flow('pay', echo, options as never)).toThrow(message);
});

test('a flow cannot have another version than its contract', () => {
  expect(() => service('shop').flow(OLD_PAY, echo, { version: 2 })).toThrow('its contract has 1');
});

test('each kind of start refuses an input that does not fit, and stores nothing', async () => {
  const cluster = await newCluster();
  const flow = { name: 'pay', input: V1 } as Flow<unknown, unknown>;
  const app = await startShop(cluster, (shop) => shop.flow(flow, echo), { db: cluster.database() });
  const bad = { cents: '1' };
  const starts = await app.run((shop) =>
    Promise.allSettled([
      shop.startRun(flow, '1', bad),
      shop.execute(flow, '1', bad),
      shop.restart(flow, '1', { input: bad }),
      shop.tx((tx) => tx.start(flow, '1', bad)),
      shop.transact((tx) => tx.start(flow, '1', bad)),
      shop.tx((tx) => oneAtATime('loop', flow).add(tx, 'key', '1', bad)),
    ]),
  );
  for (const start of starts) expect(start).toMatchObject({ reason: refused });
  await expect(app.run((shop) => shop.execute(flow, '1'))).rejects.toThrow('does not match');
  expect(await keysOf(cluster, 'f/')).toEqual([]);
  await app.run((shop) => shop.startRun(flow, '1', { cents: 1 }));
  expect(await app.run((shop) => shop.execute(flow, '1'))).toEqual({ cents: 1 });
});

test('a start checks the input as JSON, as the owner does', async () => {
  const app = await startShop(await newCluster(), pay(echo));
  const flow = { name: 'pay', input: z.date() };
  await expect(app.run((shop) => shop.startRun(flow, '1', new Date()))).rejects.toThrow('received string');
});

test('one wrong input holds a parent before any child starts, but a later schema does not', async () => {
  const cluster = await newCluster();
  const code =
    (input: z.ZodType, cents: unknown): Declare =>
    (shop) => {
      const child = shop.flow('child', echoLater, { input });
      const list = [1, cents].map((each, i) => ({ id: `${i}`, input: { cents: each } }));
      shop.flow('pay', async (run) => (await run.children('all', child, list)).length);
    };
  let app = await startShop(cluster, code(V1, 'two'));
  await app.run((shop) => shop.startRun(PAY, '1'));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('the input of the run 1 of child'),
  });
  expect(await app.run((shop) => shop.run({ name: 'child' }, '0'))).toBeNull();
  app = await deploy(cluster, app, code(V1, 2));
  expect((await heldBy(cluster, code(V2, 2))).map(({ flow }) => flow)).toEqual(['child', 'child']);
  for (const id of ['0', '1']) await app.run((shop) => shop.send({ name: 'child' }, id, 'go'));
  expect(await app.run((shop) => shop.execute(PAY, '1'))).toBe(2);
});

test('the owner holds a run whose input does not fit, until it is restarted with another', async () => {
  const cluster = await newCluster();
  const app = await startShop(cluster, pay(echo, { input: V1 }));
  await app.run((shop) => shop.startRun(PAY, '1', {}));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({ state: 'held', reason: refused.message });
  expect(app.errors).toMatchObject([{ code: 'ERR_RUN_STUCK' }]);
  await app.run((shop) => shop.cancel(PAY, '1'));
  await expect(app.run((shop) => shop.execute(PAY, '1'))).rejects.toThrow('cancelled');
  await app.run((shop) => shop.restart(PAY, '1', { input: { cents: 5 } }));
  expect(await app.run((shop) => shop.execute(PAY, '1'))).toEqual({ cents: 5 });
});

test('a run keeps what its schema has made through replays and versions, and gets a new default', async () => {
  const cluster = await newCluster();
  let count = 0;
  const first = z.object({
    items: z.array(
      z.object({
        ref: z
          .number()
          .nullish()
          .transform((ref) => ref ?? ++count),
      }),
    ),
  });
  const seen: unknown[] = [];
  const work = async (run: Run, input: unknown) => {
    seen.push(input);
    for (let i = 0; i < 2; i++) await run.waitFor('go');
  };
  let app = await startShop(cluster, pay(work, { input: first }));
  await app.run((shop) => shop.startRun(PAY, '1', { items: [{ ref: null }, { ref: 0 }] }));
  await cluster.advance('1s');
  const second = first.extend({ note: z.number().default(() => ++count) });
  for (const code of [pay(work, { input: second }), pay(echo, { version: 2, earlier: { 1: work } })]) {
    app = await deploy(cluster, app, code);
    await app.run((shop) => shop.send(PAY, '1', 'go'));
    await cluster.advance('1s');
  }
  const [begun, extended, kept] = seen.slice(-3);
  expect(begun).toEqual({ items: [{ ref: expect.any(Number) }, { ref: 0 }] });
  expect(extended).toEqual({ ...(begun as object), note: expect.any(Number) });
  expect(kept).toEqual(extended);
  await app.run((shop) => shop.startRun(PAY, '1', { items: [{ ref: null }, { ref: 0 }] }));
});

test('a start of an older version gets its earlier function, with the defaults of its schema', async () => {
  const earlier = { 1: { work: echo, input: V1.extend({ fee: z.number().default(3) }) } };
  const app = await startShop(
    await newCluster(),
    pay(() => 'new', { input: V2, version: 2, earlier, migrate }),
  );
  expect(await app.run((shop) => shop.execute(OLD_PAY, '1', { cents: 1 }))).toEqual({ cents: 1, fee: 3 });
});

test('a held start is converted once migrate is deployed, and then needs it no more', async () => {
  const cluster = await newCluster();
  const flow = { name: 'pay', version: 2 } as Flow<unknown, unknown>;
  let app = await startShop(cluster, pay(echoLater, { input: V2, version: 3 }));
  await app.run((shop) => shop.startRun(flow, '1', { cents: 1 }));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({ state: 'held' });
  app = await deploy(cluster, app, pay(echoLater, { input: V2, version: 3, migrate: { 2: migrate[1] } }));
  app = await deploy(cluster, app, pay(echoLater, { input: V2, version: 3 }));
  await app.run((shop) => shop.send(PAY, '1', 'go'));
  expect(await app.run((shop) => shop.execute(flow, '1', { cents: 1 }))).toEqual({ cents: 1, currency: 'EUR' });
});

test('a restart converts the input of a start without a version', async () => {
  const cluster = await newCluster();
  let app = await startShop(
    cluster,
    pay((run) => run.step('pay', () => 1).then(() => Promise.reject(new Error('no')))),
  );
  await expect(app.run((shop) => shop.execute(PAY, '1', { cents: 1 }))).rejects.toThrow('no');
  app = await deploy(cluster, app, pay(echo, { version: 2, migrate }));
  await app.run((shop) => shop.restart(PAY, '1'));
  expect(await app.run((shop) => shop.execute(PAY, '1'))).toEqual({ cents: 1, currency: 'EUR' });
});

test('a run that has begun is never converted', async () => {
  const cluster = await newCluster();
  const app = await startShop(cluster, pay(echoLater));
  await app.run((shop) => shop.startRun(OLD_PAY, '1', { cents: 1 }));
  await cluster.advance('1s');
  expect(await heldBy(cluster, pay(echoLater, { input: V2, version: 2, migrate }))).toMatchObject([
    { reason: expect.stringContaining('needs version 1') },
  ]);
});

test('the next round gets the converted state; a wrong conversion is found early, and holds', async () => {
  const cluster = await newCluster();
  let charges = 0;
  const round = async (run: Run, { cents }: { cents: number }) => {
    await run.step('charge', () => ++charges);
    await run.waitFor('go');
    return run.continueAsNew({ cents: cents + 1 });
  };
  let app = await startShop(cluster, pay(round));
  await app.run((shop) => shop.startRun(PAY, '1', { cents: 1 }));
  await cluster.advance('1s');
  const next = (convert: (old: object) => unknown) =>
    pay(echo, { input: V2, version: 2, earlier: { 1: round }, migrate: { 1: convert } });
  expect(await heldBy(cluster, next(migrate[1]))).toEqual([]);
  expect(
    await heldBy(
      cluster,
      next((old) => old),
    ),
  ).toMatchObject([{ reason: expect.stringContaining('currency') }]);
  app = await deploy(
    cluster,
    app,
    next(() => undefined),
  );
  await app.run((shop) => shop.send(PAY, '1', 'go'));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('migrate[1] has failed'),
  });
  app = await deploy(cluster, app, next(migrate[1]));
  expect(await app.run((shop) => shop.execute(PAY, '1'))).toEqual({ cents: 2, currency: 'EUR' });
  expect(charges).toBe(1);
});
