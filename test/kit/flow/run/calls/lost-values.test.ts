/** Tests inputs and results that JSON cannot hold. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, restart, startFlow } from '../../flow-app.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

class Money {
  readonly #cents = 1290;

  get cents(): number {
    return this.#cents;
  }
}

const LOST: Record<string, () => unknown> = {
  'a Set': () => new Set(['cup']),
  'a Map': () => new Map([['cup', 2]]),
  'a Response': () => new Response('charged'),
  'a Money': () => new Money(),
  'a Uint8Array': () => new Uint8Array(2),
  'an invalid Date': () => new Date('noon'),
  NaN: () => Number('12,90'),
};

test('a flow that uses a lost part of a result gets an error with its place, also after a crash', async () => {
  const runs: string[][] = [];
  const app = await startFlow(cluster, async (run) => {
    const messages: string[] = [];
    for (const [kind, make] of Object.entries(LOST)) {
      for (const isWhole of [true, false]) {
        try {
          const result = await run.step(`${kind} ${isWhole}`, () => (isWhole ? make() : { order: [make()] }));
          messages.push(JSON.stringify(result));
        } catch (error) {
          expect(error).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
          messages.push((error as Error).message);
        }
      }
    }
    runs.push(messages);
    await run.sleep('20s');
  });
  const outcome = outcomeOf(app, '1');
  await cluster.until(() => runs.length === 1, 'the steps have ended');
  await cluster.advance('1s');
  await restart(cluster, app);
  expect(await cluster.run(outcome)).toBeUndefined();
  const expected = Object.keys(LOST).flatMap((kind) => [
    `the result of ${kind} true cannot be stored as JSON: ${kind}`,
    `the result of ${kind} false cannot be stored as JSON: "order.0" is ${kind}`,
  ]);
  expect(runs).toEqual([expected, expected]);
});

test('a flow that ignores the lost parts of its results completes', async () => {
  const app = await startFlow(cluster, async (run) => {
    await run.step('mail', () => new Response('sent'));
    const { id } = await run.step('charge', () => ({ id: 7, headers: new Headers(), limit: Infinity }));
    return id;
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toBe(7);
});

test('dates, methods, fields of classes and errors are stored as data', async () => {
  class Rows {
    readonly rows = [{ id: 1, note: undefined }];
    readonly parsers = [String];
    readonly parse = Number;
  }
  const failure = Object.assign(new RangeError('sold out'), { code: 'E_STOCK' });
  const app = await startFlow(cluster, (run) => run.step('read', () => [new Date(0), new Rows(), { failure }]));
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual([
    '1970-01-01T00:00:00.000Z',
    { rows: [{ id: 1 }], parsers: [null] },
    { failure: { name: 'RangeError', message: 'sold out', code: 'E_STOCK' } },
  ]);
});

test('a bigint fails its step with its place', async () => {
  const app = await startFlow(cluster, (run) => run.step('read', () => ({ order: { total: 1n } })));
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    message: 'the result of read cannot be stored as JSON: "order.total" is a bigint',
  });
});

test('a run that returns a lost value is not undone, and its caller gets an error', async () => {
  let undos = 0;
  const app = await startFlow(cluster, (run) => run.step('ship', () => new Response('ok'), { undo: () => undos++ }));
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    message: 'the run has completed, but its result cannot be stored as JSON: a Response',
  });
  expect(undos).toBe(0);
});

test.each([
  ['Infinity', Infinity],
  ['an invalid Date', new Date('noon')],
])('a run that passes on a result with %s is not undone', async (kind, limit) => {
  let undos = 0;
  const app = await startFlow(cluster, async (run) => {
    const charge = await run.step('charge', () => ({ id: 7, limit }), { undo: () => undos++ });
    return await run.step('receipt', () => ({ charge }));
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({
    message: `the run has completed, but its result cannot be stored as JSON: "charge.limit" is ${kind}`,
  });
  expect(undos).toBe(0);
});

test('an input and a message with a lost part are refused, and such a state holds its run', async () => {
  const lost = { items: new Set(['cup']) };
  const app = await startFlow(cluster, (run) => run.continueAsNew(lost));
  const sent = app.call(({ orders, flow }) => orders.send(flow, '1', 'add', lost)).catch((error: unknown) => error);
  const errors = await cluster.run(Promise.all([outcomeOf(app, '2', lost), sent]));
  expect(errors).toMatchObject(
    ['input', 'data'].map((what) => ({
      code: 'ERR_INVALID_ARGUMENT',
      message: `${what} cannot be stored as JSON: "items" is a Set`,
    })),
  );
  await app.run(({ orders, flow }) => orders.startRun(flow, '3', null));
  await cluster.advance('5s');
  expect(await app.run(({ orders, flow }) => orders.run(flow, '3'))).toMatchObject({
    stop: { kind: 'mistake', problem: 'state cannot be stored as JSON: "items" is a Set' },
  });
});
