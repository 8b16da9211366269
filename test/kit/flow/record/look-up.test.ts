/** Tests `service.run` for the runs that the cluster has. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { readWholeInput } from '../../../../src/kit/flow/record/read-run.ts';
import type { FinishedRun } from '../../../../src/kit/flow/stored/records.ts';
import { NonRetryableError, runInContext } from '../../../../src/kit/index.ts';
import type { RunDescription } from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { outcomeOf, restart, startFlow } from '../flow-app.ts';
import type { FlowApp } from '../flow-app.ts';

const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 51, nodes: 1 });
});

afterEach(() => cluster.close());

function lookUp(app: FlowApp, id: string): Promise<RunDescription | null> {
  return app.run(({ orders, flow }) => orders.run(flow, id));
}

/** Returns a function that fails a number of times, and then succeeds. */
function failing(times: number): () => string {
  let left = times;
  return () => {
    if (left-- > 0) throw new Error('no connection');
    return 'done';
  };
}

test('an unknown id is null, also if a message waits for it, and an empty one is refused', async () => {
  const app = await startFlow(cluster, () => 1);
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed'));
  expect(await lookUp(app, '1')).toBeNull();
  await expect(lookUp(app, '')).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

test('a run is described while it runs, while it waits, and after its end at another owner', async () => {
  const reserve = failing(2);
  const app = await startFlow(cluster, async (run, _input, { delay }) => {
    await run.step('reserve', reserve);
    await run.step('charge', () => delay(8000));
    return (await run.waitFor('packed', { timeout: '2d' }))?.data;
  });
  await app.run(({ orders, flow }) => runInContext({ trace: TRACE }, () => orders.startRun(flow, '1', { total: 9 })));
  await cluster.advance('4s');
  const reserved = { name: 'reserve', state: 'finished', attempts: 3, result: 'done' };
  const common = { flow: 'checkout', id: '1', input: { total: 9 }, trace: TRACE, error: null };
  expect(await lookUp(app, '1')).toMatchObject({
    ...common,
    state: 'running',
    endedAt: null,
    steps: [reserved, { name: 'charge', state: 'open' }],
  });
  await cluster.advance('10s');
  const waiting = (await lookUp(app, '1'))!;
  expect(waiting).toMatchObject({ state: 'waiting', steps: [reserved, {}, { due: expect.any(Number) }] });
  await restart(cluster, app);
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed', 'P-7'));
  await cluster.run(outcomeOf(app, '1'));
  const finished = (await lookUp(app, '1'))!;
  expect(finished).toMatchObject({ ...common, state: 'finished', result: 'P-7', startedAt: waiting.startedAt });
  expect(finished.steps).toMatchObject([...waiting.steps.slice(0, 2), { state: 'finished', result: { data: 'P-7' } }]);
  expect(finished.steps[1]!.endedAt! - finished.steps[1]!.startedAt!).toBe(8000);
});

test('a failed run has its whole error, and its undos in their order', async () => {
  const release = failing(1);
  const app = await startFlow(cluster, async (run) => {
    await run.step('reserve', () => 1, { undo: release, undoRetryFor: '1h' });
    await run.step('charge', () => 2, { undo: () => undefined });
    await run.step('ship', () => {
      throw new NonRetryableError('x'.repeat(1500), { cause: Object.assign(new Error('closed'), { code: 'E7' }) });
    });
  });
  await cluster.run(outcomeOf(app, '1'));
  expect(await lookUp(app, '1')).toMatchObject({
    state: 'failed',
    result: null,
    undoneSteps: ['charge', 'reserve'],
    error: { message: 'x'.repeat(1500), cause: { message: 'closed', fields: { code: 'E7' } } },
    steps: [{ undo: { attempts: 2 } }, { undo: { attempts: 1 } }, { state: 'failed', attempts: 1, undo: null }],
  });
});

test('only a failed run keeps a large input, and outside of its record', async () => {
  const app = await startFlow(cluster, (run) => {
    if (run.id !== 'good') throw new Error('declined');
  });
  const large = 'x'.repeat(900_000);
  const inputs = { good: large, bad: large, small: 'x', none: undefined };
  const client = cluster.client();
  const keys = new ServiceKeys('orders');
  const found: Record<string, unknown> = {};
  for (const [id, input] of Object.entries(inputs)) {
    await cluster.run(outcomeOf(app, id, input));
    const { value } = (await cluster.run(client.get(keys.finished('checkout', id))))!;
    expect(value.length).toBeLessThan(8192);
    const name = { service: 'orders', flow: 'checkout', id };
    found[id] = await cluster.run(readWholeInput(client, name, JSON.parse(value) as FinishedRun));
  }
  expect(found).toEqual({ good: null, bad: { input: large }, small: { input: 'x' }, none: { input: undefined } });
  const record = await cluster.run(client.get(keys.finished('checkout', 'bad')));
  const { entries } = await cluster.run(client.keys({ prefix: 'kit/s/orders/input/' }));
  expect(entries).toMatchObject([{ key: keys.wholeInput('checkout', 'bad'), lease: record!.lease }]);
});
