/** Tests flows and callers that change the objects that they get or pass. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Run } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, restart, startFlow } from '../../flow-app.ts';

interface Order {
  total: number;
  readonly items: string[];
}

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

const order = (): Order => ({ total: 100, items: ['cup', 'pen'] });

/** Ways in which a flow gets an order. The journal stores each of them again during the undo. */
const SOURCES: Record<string, (run: Run<Order>, input: Order, undo: () => unknown) => Order | Promise<Order>> = {
  input: (_run, input) => input,
  'result of a step': (run, _input, undo) => run.step('read', order, { undo, undoRetryFor: '1h' }),
  'field of an error': (run, _input, undo) => {
    const read = (): never => {
      throw Object.assign(new NonRetryableError('changed'), { order: order() });
    };
    return run
      .step('read', read, { undo, undoRetryFor: '1h' })
      .catch((error: { readonly order: Order }) => error.order);
  },
};

test.each(Object.keys(SOURCES))(
  'a flow changes its %s, and refunds what it has charged after a crash',
  async (source) => {
    const refunds: number[] = [];
    let total = 0;
    let isBankUp = false;
    const refund = (): void => {
      if (!isBankUp) throw new Error('no connection');
      refunds.push(total);
    };
    const app = await startFlow<Order>(cluster, async (run, input) => {
      const changed = await SOURCES[source]!(run, input, refund);
      total = changed.total -= 30;
      if (source === 'input') await run.step('charge', () => total, { undo: refund, undoRetryFor: '1h' });
      throw new Error('no courier');
    });
    const outcome = outcomeOf(app, '1', order());
    await cluster.advance('20s');
    app.crash();
    isBankUp = true;
    await cluster.run(app.start());
    expect(await cluster.run(outcome)).toMatchObject({ message: 'no courier' });
    expect(refunds).toEqual([70]);
  },
);

test('a flow empties a list of its input, and undoes all items after a crash', async () => {
  const released: string[] = [];
  const app = await startFlow<Order>(cluster, async (run, { items }, { delay }) => {
    while (items.length > 0) {
      const item = items.shift()!;
      await run.step(item, () => item, { undo: () => delay(5000).then(() => released.push(item)) });
    }
    throw new Error('no courier');
  });
  const outcome = outcomeOf(app, '1', order());
  await cluster.advance('2s');
  await restart(cluster, app);
  expect(await cluster.run(outcome)).toMatchObject({ message: 'no courier' });
  expect(released).toEqual(['pen', 'cup']);
});

test('a caller changes its object directly after the call, and the run gets the first value', async () => {
  const app = await startFlow<Order>(cluster, async (run, { total }) => [total, (await run.waitFor('paid'))?.data]);
  const results = await app.run(({ orders, flow }) => {
    const shared = { total: 1 };
    const calls: Promise<unknown>[] = [orders.startRun(flow, 'a', shared)];
    for (const call of [
      () => orders.execute(flow, 'b', shared),
      () => orders.send(flow, 'a', 'paid', shared),
      () => orders.send(flow, 'b', 'paid', shared),
    ]) {
      shared.total++;
      calls.push(call());
    }
    shared.total = 0;
    return Promise.all(calls).then(([, b]) => Promise.all([orders.execute(flow, 'a', { total: 1 }), b]));
  });
  expect(results).toEqual([
    [1, { total: 3 }],
    [2, { total: 4 }],
  ]);
});

test('two callers of a run get results of their own', async () => {
  const app = await startFlow(cluster, (run) => run.sleep('1s').then(order));
  const [first, second] = await cluster.run(Promise.all([outcomeOf(app, '1'), outcomeOf(app, '1')]));
  expect(first).toEqual(second);
  expect(first).not.toBe(second);
});

test('a flow changes its state after continueAsNew, and the next run gets the state of the call', async () => {
  const app = await startFlow<Order | undefined>(cluster, (run, state) => {
    if (state !== undefined) return state;
    const next = order();
    try {
      return run.continueAsNew(next);
    } finally {
      next.total = 0;
    }
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual(order());
});
