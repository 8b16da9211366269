/** Tests `run.now()`: each replay reads the times that the first execution has read. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { service } from '../../../../../src/kit/index.ts';
import type { FlowFunction, Run } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';

const HOUR_MS = 3_600_000;
const FLOW = { name: 'flow' };

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 7, nodes: 1 });
});

afterEach(() => cluster.close());

function startWorker(work: FlowFunction<unknown, unknown>, clockOffsetMs = 0) {
  return cluster.startProcess(
    async (options) => {
      const orders = service('orders', options);
      orders.flow(FLOW, work);
      orders.flow('child', (run) => run.sleep(20));
      await orders.start();
      return orders;
    },
    { clockOffsetMs },
  );
}

test('generated flows with parallel branches read the same times in each replay', async () => {
  /** Run and place in its code → times of all executions. */
  const readings = new Map<string, number[]>();
  const branch = async (run: Run, name: string, seed: number): Promise<void> => {
    let state = seed;
    const choose = (count: number): number => ((state = (state * 48_271) % 2_147_483_647) >> 4) % count;
    const read = (place: string): void => {
      const key = `${run.id} ${place}`;
      readings.set(key, [...(readings.get(key) ?? []), run.now()]);
    };
    for (let i = 0; i < 5; i++) {
      const place = `${name}${i}`;
      const ms = 1 + choose(40);
      const call = [
        () => run.step(place, () => null),
        () => run.step(place, () => run.sleep(ms, { name: `in ${place}` })),
        () => run.step(place, () => null, { added: 'run' }),
        () => run.step(place, () => Promise.reject(new Error('refused')), { attempts: 1 }).catch(() => null),
        () => run.sleep(ms, { name: place }),
        () => run.waitFor(place, { timeout: ms }),
        () => run.child({ name: 'child' }, `${run.id}/${place}`),
      ][choose(7)]!();
      for (let turns = choose(12); turns > 0; turns--) await Promise.resolve();
      read(`${place} open`);
      await call;
      read(`${place} ended`);
    }
  };
  const app = await startWorker(async (run) => {
    const seed = Number(run.id);
    await Promise.all(['a', 'b', 'c'].slice(seed % 3).map((name, i) => branch(run, name, 7919 * (3 * seed + i + 1))));
    await run.waitFor('never');
  });
  await app.run((orders) => Promise.all(Array.from({ length: 30 }, (_, id) => orders.startRun(FLOW, String(id)))));
  await cluster.advance('5s');
  await app.run((orders) => orders.close());
  await cluster.jumpClocks('1h');
  app.crash();
  await cluster.run(app.start());
  await app.run((orders) => Promise.all(Array.from({ length: 30 }, (_, id) => orders.send(FLOW, String(id), 'wake'))));
  await cluster.advance('5s');

  expect(readings.size).toBe(600);
  expect([...readings].filter(([, times]) => times.length !== 2 || times[0] !== times[1])).toEqual([]);
  expect(new Set([...readings.values()].flat()).size).toBeGreaterThan(50);
  expect(app.errors).toEqual([]);
});

test('the time is that of the cluster, from the begin of the function, and a step reads the present', async () => {
  const producer = await cluster.startProcess(
    async (options) => {
      const orders = service('orders', options);
      await orders.start({ producer: true });
      return orders;
    },
    { clockOffsetMs: -72 * HOUR_MS },
  );
  await producer.run((orders) => orders.startRun(FLOW, '1'));
  await cluster.jumpClocks('1h');
  const app = await startWorker(async (run) => {
    const begin = run.now();
    await run.sleep(begin + 5 * HOUR_MS - run.now());
    const inStep = await run.step('look', () => run.sleep('2s').then(() => run.now()));
    return [begin, inStep, run.now()];
  }, 48 * HOUR_MS);
  await cluster.advance('5s');
  await cluster.jumpClocks('5h');
  const [begin, inStep, end] = await app.run((orders) =>
    orders.execute<unknown, [number, number, number]>(FLOW, '1', null),
  );
  const { startedAt } = (await app.run((orders) => orders.run(FLOW, '1')))!;
  expect([begin - startedAt!, end - begin].map((ms) => Math.round(ms / HOUR_MS))).toEqual([73, 5]);
  expect(end).toBe(inStep);
});

test.each(['run', 'skip'] as const)('an open run gets its old times behind a call with added: %s', async (added) => {
  const readings: number[][] = [];
  const flowOf = (isNew: boolean) => async (run: Run) => {
    const begin = isNew ? run.now() : 0;
    await run.sleep('1h');
    if (isNew) await run.step('new', () => null, { added });
    const between = isNew ? run.now() : 0;
    await run.step('charge', () => null);
    if (isNew) readings.push([between, run.now()].map((time) => Math.round((time - begin) / HOUR_MS)));
    await run.waitFor('never');
  };
  let app = await startWorker(flowOf(false));
  await app.run((orders) => orders.startRun(FLOW, '1'));
  for (const pause of ['1h', '9h', '9h'] as const) {
    await cluster.advance('12s');
    await app.run((orders) => orders.close());
    await cluster.jumpClocks(pause);
    app = await startWorker(flowOf(pause !== '1h'));
    await app.run((orders) => orders.send(FLOW, '1', 'wake'));
  }
  await cluster.advance('12s');
  const expected = [added === 'run' ? 10 : 1, 1];
  expect(readings).toEqual([expected, expected]);
  expect(app.errors).toEqual([]);
});

test('a run of the first release, whose journal has no times, gets one time for its past', async () => {
  const key = new ServiceKeys('orders').run('flow', '1');
  const client = cluster.client();
  await cluster.run(client.put(key, JSON.stringify({ run: 'old' })));
  await cluster.run(client.put(`${key}s/charge`, JSON.stringify({ type: 'step', order: 1, begun: 1, started: 1 })));
  const readings: number[] = [];
  for (let i = 0; i < 2; i++) {
    const app = await startWorker(async (run) => {
      readings.push(run.now());
      await run.step('charge', () => null);
      readings.push(run.now());
      await run.waitFor('never');
    });
    await app.run((orders) => orders.send(FLOW, '1', 'wake'));
    await cluster.advance('3s');
    await app.run((orders) => orders.close());
    await cluster.jumpClocks('1h');
  }
  expect(readings[0]).toBeGreaterThan(1e12);
  expect(readings).toEqual(Array.from({ length: 4 }, () => readings[0]));
});
