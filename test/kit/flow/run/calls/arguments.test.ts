/** Tests the values that a flow gives to `run`, and those that its steps get. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { durationMs } from '../../../../../src/base/duration-option.ts';
import { uuidOfKey } from '../../../../../src/kit/calls/short-keys.ts';
import { limitOf } from '../../../../../src/kit/flow/run/waits/wait-limit.ts';
import { NonRetryableError, type Run, type RunDescription } from '../../../../../src/kit/index.ts';
import { simCluster, type SimCluster } from '../../../../../src/testing/index.ts';
import * as fc from '../../../../support/property.ts';
import { outcomeOf, restart, startFlow, type FlowApp } from '../../flow-app.ts';

let cluster: SimCluster;
beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
});
afterEach(() => cluster.close());

async function begin(work: (run: Run) => unknown): Promise<FlowApp> {
  const app = await startFlow(cluster, work);
  await app.run(({ orders, flow }) => orders.startRun(flow, '1'));
  await cluster.advance('5s');
  return app;
}

const recordOf = async (app: FlowApp): Promise<RunDescription> =>
  (await app.run(({ orders, flow }) => orders.run(flow, '1')))!;

test('a flow that uses the Buffer of a step is held, and one that sends a Buffer is refused', async () => {
  const app = await begin(async (run) => String(await run.step('render', () => Buffer.from('%PDF'))));
  expect(await recordOf(app)).toMatchObject({ state: 'held', reason: expect.stringContaining('Uint8Array') });
  const start = app.run(({ orders, flow }) => orders.startRun(flow, '2', { pdf: Buffer.from('%PDF') }));
  await expect(start).rejects.toThrow('"pdf" is a Uint8Array');
});

test('steps and undos get their attempt, and a short form of their key', async () => {
  const calls: string[] = [];
  const call = (what: string, { key, shortKey, attempt }: { key: string; shortKey: string; attempt: number }): void => {
    calls.push(`${what} ${attempt} ${shortKey === uuidOfKey(key)}`);
    if (attempt < 2) throw new Error('unavailable');
  };
  await begin(async (run) => {
    await run.step('charge', (step) => call('step', step), { undo: (undo) => call('undo', undo) });
    throw new NonRetryableError('sold out');
  });
  expect(calls).toEqual(['step 1 true', 'step 2 true', 'undo 1 true', 'undo 2 true']);
});

test('a step that reads only its short key is guarded', async () => {
  const app = await begin((run) =>
    run.step('pay', ({ shortKey }) => Promise.reject(new Error(shortKey)), { attempts: 1 }),
  );
  expect((await recordOf(app)).stop).toMatchObject({ kind: 'unknownOutcome' });
});

test('the short form of a key never changes, and differs for each key', async () => {
  expect(uuidOfKey('abc')).toBe('ba7816bf-8f01-8fea-8141-40de5dae2223');
  await fc.assert(
    fc.property(fc.uniqueArray(fc.string()), (keys) => {
      const short = keys.map(uuidOfKey);
      expect([new Set(short).size, short.map(uuidOfKey)]).toEqual([keys.length, short]);
    }),
  );
});

test('sleeps and timeouts take the objects of Temporal, and keep their deadlines in a replay', async () => {
  const app = await begin(async (run) => {
    const began = Temporal.Instant.fromEpochMilliseconds(run.now());
    const minutes: number[] = [];
    const note = (): number => minutes.push(Math.round((run.now() - began.epochMilliseconds) / 60_000));
    await run.sleep(Temporal.Duration.from({ minutes: 2 })).then(note);
    await run.sleep(began.add({ minutes: 4 })).then(note);
    await run.waitFor('paid', { timeout: began.toZonedDateTimeISO('Asia/Tokyo').add({ minutes: 6 }) }).then(note);
    await run.sleep(Temporal.Duration.from({ minutes: -1 })).then(note);
    return await run.step('end', () => minutes, { timeout: Temporal.Duration.from({ seconds: 1 }) });
  });
  await cluster.advance('1m');
  await restart(cluster, app);
  await cluster.advance('5m');
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual([2, 4, 6, 6]);
});

test('a sleep for a timestamp holds the run', async () => {
  const app = await begin((run) => run.sleep(run.now() + 1000));
  expect(await recordOf(app)).toMatchObject({ state: 'held', reason: expect.stringContaining('is a timestamp') });
});

test('a time that needs a calendar or a zone is refused, and a distant date is not', () => {
  const vague = [Temporal.Duration.from({ months: 1 }), Temporal.PlainDate.from('2030-01-01'), {}, null];
  for (const given of vague) expect(() => limitOf('duration', given as never, 0)).toThrow(/^duration must/u);
  expect(limitOf('duration', new Date(5e12), 0).ms).toBe(5e12);
  expect(durationMs('ttl', Temporal.Duration.from({ days: 1, milliseconds: 1 }))).toBe(86_400_001);
  expect(durationMs('ttl', Infinity, { endless: true })).toBe(Infinity);
  expect(() => durationMs('ttl', 1e12)).toThrow('ttl must be a duration');
});
