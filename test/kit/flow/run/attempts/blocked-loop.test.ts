/** Tests steps and undos that block the event loop for longer than the lease of their instance. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Run } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, startFlow } from '../../flow-app.ts';
import type { FlowApp, FlowTools } from '../../flow-app.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

const LIMIT_MS = 900_000;

/** Like a computation of 7 s: the function goes on before any timer or answer of its process. */
type Compute = () => Promise<void>;

async function start(
  work: (run: Run, compute: Compute, tools: FlowTools) => unknown,
): Promise<{ readonly app: FlowApp; computed: number }> {
  const compute: Compute = () => {
    started.computed++;
    started.app.pause();
    return new Promise((resolve) => {
      cluster.time.schedule(7000, resolve);
      cluster.time.schedule(7001, () => started.app.resume());
    });
  };
  const started = { app: await startFlow(cluster, (run, _input, tools) => work(run, compute, tools)), computed: 0 };
  return started;
}

test.each([false, true])('a step blocks the loop, and runs once (it waits afterwards: %s)', async (waits) => {
  const started = await start((run, compute, { delay }) =>
    run.step('pdf', async () => {
      await compute();
      if (waits) await delay(100);
      return { pages: 3 };
    }),
  );
  expect(await cluster.run(outcomeOf(started.app, '1'))).toEqual({ pages: 3 });
  expect(started.computed).toBe(1);
  expect(started.app.errors).toMatchObject([
    { message: expect.stringMatching(/^the event loop was blocked for \d s during the step pdf/u) },
  ]);
});

test('a step and its undo block the loop, and each runs once', async () => {
  const started = await start(async (run, compute) => {
    await run.step('pdf', compute, { undo: compute });
    await run.step('print', () => compute().then(() => Promise.reject(new NonRetryableError('no paper'))));
  });
  expect(await cluster.run(outcomeOf(started.app, '1'))).toMatchObject({ message: 'no paper' });
  expect(started.computed).toBe(3);
  expect(String(started.app.errors.at(-1))).toContain('during the undo of pdf');
});

test('an optional step blocks the loop and fails, and gives up after its attempts', async () => {
  const started = await start((run, compute) =>
    run.step('pdf', () => compute().then(() => Promise.reject(new Error('no font'))), { attempts: 3, optional: true }),
  );
  expect(await cluster.run(outcomeOf(started.app, '1'), LIMIT_MS)).toMatchObject({ message: 'no font' });
  expect(started.computed).toBe(3);
});

test('a step that has lost its owner by blocking the loop waits for an operator after its attempts', async () => {
  const started = await start((run, compute) =>
    run.step('pdf', () => compute().then(() => Promise.reject(new Error('no font'))), { attempts: 3 }),
  );
  await started.app.run(({ orders, flow }) => orders.startRun(flow, '1', null));
  await cluster.advance('2m');
  const run = await started.app.run(({ orders, flow }) => orders.run(flow, '1'));
  expect([run, started.computed]).toMatchObject([{ stop: { kind: 'unknownOutcome', obstacle: 'noKey' } }, 3]);
});

test('a step blocks the loop of each instance, and runs at most once on each', async () => {
  const work = (run: Run, compute: Compute): unknown => run.step('pdf', () => compute().then(() => 'done'));
  const instances = [await start(work), await start(work)];
  await cluster.advance('5s');
  expect(await cluster.run(outcomeOf(instances[0]!.app, '1'), LIMIT_MS)).toBe('done');
  expect(instances.map(({ computed }) => computed)).toEqual([1, 1]);
});

test.each(['signal', 'run.signal', 'call'])('a step that the loss cuts short (%s) is repeated', async (how) => {
  cluster.serve('bank.example', () => Response.json('charged'));
  const started = await start((run, compute, { bank, delay }) =>
    run.step('charge', async (attempt) => {
      if (started.computed === 0) await compute();
      await delay(100);
      if (how === 'call') return (await bank.post('/charges').catch(() => ({ body: 'aborted' }))).body;
      return (how === 'signal' ? attempt : run).signal.aborted ? 'aborted' : 'charged';
    }),
  );
  expect(await cluster.run(outcomeOf(started.app, '1'))).toBe('charged');
});

test.each(['signal', 'run.signal'])('a step that reads its %s, blocks the loop and returns runs once', async (how) => {
  const started = await start((run, compute) =>
    run.step('pdf', async (attempt) => {
      const source = how === 'signal' ? attempt : run;
      source.signal.throwIfAborted();
      await compute();
      return source.signal.aborted ? 'aborted' : 'done';
    }),
  );
  expect(await cluster.run(outcomeOf(started.app, '1'))).toBe('done');
  expect(started.computed).toBe(1);
});
