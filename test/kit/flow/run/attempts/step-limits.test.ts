/** Tests the options `timeout`, `maxPause` and `retryFor` of a step, and steps that hang. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { KvorumError, Run, StepContext, StepOptions } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, startFlow } from '../../flow-app.ts';
import type { FlowApp } from '../../flow-app.ts';

let cluster: SimCluster;
/** Times of the attempts. */
let times: number[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 43, nodes: 1 });
  times = [];
});

afterEach(() => cluster.close());

const never = (): Promise<never> => new Promise(() => undefined);

function fail(): never {
  times.push(cluster.now);
  throw new Error('down');
}

async function reasonOfRun(): Promise<string | null | undefined> {
  return (await cluster.run(listRuns(cluster.client(), 'orders', { limit: 1, now: 0 }))).runs[0]?.reason;
}

test('a timeout aborts the signal of its attempt, and the next attempt has a new signal', async () => {
  const signals: AbortSignal[] = [];
  const charge = ({ signal }: StepContext): unknown => (signals.push(signal) === 1 ? never() : 'charged');
  const app = await startFlow(cluster, (run) => run.step('charge', charge, { timeout: '2s' }));
  expect(await cluster.run(outcomeOf(app, '1'))).toBe('charged');
  await cluster.advance('3s');
  expect(signals.map(({ reason }) => reason as unknown)).toMatchObject([{ code: 'ERR_TIMEOUT' }, undefined]);
});

test('a timeout ends the calls of httpClient', async () => {
  cluster.serve('bank.example', never);
  let error: unknown;
  const app = await startFlow(cluster, (run, _input, { bank }) =>
    run.step('charge', () => bank.post('/charges').catch((each: unknown) => (error = each)), {
      timeout: '1s',
      attempts: 1,
      optional: true,
    }),
  );
  expect(await cluster.run(outcomeOf(app, '1'), 5000)).toMatchObject({ code: 'ERR_TIMEOUT' });
  expect(String(error)).toContain('the step charge has not ended within its timeout of 1000 ms');
});

test('a step that has timed out is repeated before its undo, also if it refuses at the abort', async () => {
  const events: unknown[] = [];
  const charge = ({ signal }: StepContext): unknown =>
    events.push('charge') > 2
      ? 'receipt'
      : new Promise((_, reject) => signal.addEventListener('abort', () => reject(new NonRetryableError('aborted'))));
  const app = await startFlow(cluster, async (run) => {
    await run.step('charge', charge, { timeout: '1s', retryFor: '1m', undo: ({ result }) => events.push(result) });
    throw new Error('sold out');
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ message: 'sold out' });
  expect(events).toEqual(['charge', 'charge', 'charge', 'receipt']);
});

test('an undo waits for a function that goes on after its timeout, also if a later attempt is refused', async () => {
  const events: unknown[] = [];
  const app = await startFlow(cluster, (run, _input, { delay }) => {
    const charge = async (): Promise<void> => {
      if (times.push(cluster.now) > 1) throw new NonRetryableError('declined');
      await delay(8000);
      events.push('charged');
    };
    return run.step('charge', charge, { timeout: '1s', retryFor: '1m', undo: () => events.push('refunded') });
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ message: 'declined' });
  expect(events).toEqual(['charged', 'refunded']);
});

test('the calls of an attempt that has timed out throw, begin no step, and take no message', async () => {
  const events: unknown[] = [];
  const app: FlowApp = await startFlow(cluster, async (run, input, { delay }): Promise<unknown> => {
    if (input === 'child') return await run.sleep('3s');
    const calls = {
      step: () => delay(2000).then(() => run.step('book', () => events.push('booked'))),
      wait: () => run.waitFor('packed'),
      execute: () => own.orders.execute(own.flow, 'child', 'child'),
    };
    const outcomes = Object.entries(calls).map(([name, call]) => {
      const work = (): Promise<unknown> =>
        call().then(
          () => events.push(`${name} has continued`),
          (error: KvorumError) => events.push(`${name}: ${error.code}`),
        );
      return run.step(name, work, { timeout: '1s', attempts: 1 });
    });
    await Promise.allSettled(outcomes);
    await run.sleep('5s');
    return await run.waitFor('packed');
  });
  const own = await app.run((each) => each);
  const outcome = outcomeOf(app, '1');
  await cluster.advance('4s');
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed', 'parcel'));
  expect(await cluster.run(outcome)).toEqual({ data: 'parcel' });
  expect(events.map(String).toSorted()).toEqual(['execute: ERR_TIMEOUT', 'step: ERR_TIMEOUT', 'wait: ERR_TIMEOUT']);
});

test('an undo that hangs is repeated after the timeout of its step', async () => {
  const undo = (): unknown => (times.push(cluster.now) < 3 ? never() : null);
  const app = await startFlow(cluster, async (run) => {
    await run.step('charge', () => null, { timeout: '1s', retryFor: 0, undo, undoRetryFor: '1m' });
    throw new Error('sold out');
  });
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ message: 'sold out' });
  expect(times).toHaveLength(3);
});

test('a step with retryFor makes its last attempt at that time, with pauses up to maxPause', async () => {
  const app = await startFlow(cluster, (run) => run.step('charge', fail, { retryFor: '30s', maxPause: '1s' }));
  expect(await cluster.run(outcomeOf(app, '1'), 40_000)).toMatchObject({ message: 'down' });
  expect(times.at(-1)! - times[0]!).toBeCloseTo(30_000, -1);
  expect(Math.max(...times.slice(1).map((time, i) => time - times[i]!))).toBeLessThanOrEqual(1001);
});

test('attempts ends the retries before retryFor does', async () => {
  const app = await startFlow(cluster, (run) => run.step('charge', fail, { retryFor: '1h', attempts: 3 }));
  await cluster.run(outcomeOf(app, '1'));
  expect(times).toHaveLength(3);
});

test.each([
  ['handoff', false, 20_000, 22_000],
  // The run stores its time whenever that has doubled. Without `optional`, a crash guards the step.
  ['crash', true, 20_000, 42_000],
])('retryFor continues after a %s, and the days without an owner do not count', async (kind, optional, least, most) => {
  const work = (run: Run): unknown => run.step('charge', fail, { retryFor: '60s', maxPause: '1s', optional });
  const first = await startFlow(cluster, work);
  await first.run(({ orders, flow }) => orders.startRun(flow, '1', null));
  await cluster.until(() => times.length > 0, 'the step has failed');
  await cluster.advance('39s');
  if (kind === 'handoff') await first.run(({ orders }) => orders.close());
  first.crash();
  await cluster.jumpClocks('3d');
  times = [];
  expect(await cluster.run(outcomeOf(await startFlow(cluster, work), '1'), 90_000)).toMatchObject({ message: 'down' });
  expect(times.at(-1)! - times[0]!).toBeGreaterThan(least);
  expect(times.at(-1)! - times[0]!).toBeLessThan(most);
});

test('the listing names a step that hangs until it fails, and then its undo that hangs', async () => {
  const app = await startFlow(cluster, async (run, _input, { delay }) => {
    const charge = (): Promise<never> => delay(90_000).then(() => Promise.reject(new NonRetryableError('declined')));
    await run.step('charge', charge, { undo: never });
  });
  await app.run(({ orders, flow }) => orders.startRun(flow, '1', null));
  await cluster.advance('50s');
  expect(await reasonOfRun()).toBeNull();
  await cluster.advance('30s');
  expect(await reasonOfRun()).toMatch(/^an attempt of charge has been under way since \d{4}-/u);
  await cluster.advance('20s');
  expect(await reasonOfRun()).toBe('declined');
  await cluster.advance('70s');
  expect(await reasonOfRun()).toMatch(/^an attempt of the undo of charge has been under way since/u);
});

test.each<StepOptions>([{ timeout: 0 }, { timeout: '30d' }, { maxPause: 'soon' }, { retryFor: Number.NaN }])(
  'the options %j hold the run',
  async (options) => {
    const app = await startFlow(cluster, (run) => run.step('charge', fail, options));
    await app.run(({ orders, flow }) => orders.startRun(flow, '1', null));
    await cluster.advance('15s');
    expect(await reasonOfRun()).toMatch(new RegExp(`^the code has a bug: .*${Object.keys(options)[0]}`, 'u'));
    expect(times).toEqual([]);
  },
);
