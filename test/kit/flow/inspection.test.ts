import { afterEach, beforeEach, expect, test } from 'vitest';

import { showRuns } from '../../../cmd/output/run-list-output.ts';
import { listRuns } from '../../../src/kit/flow/record/run-list.ts';
import type { RunInfo } from '../../../src/kit/flow/record/run-list.ts';
import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

let cluster: SimCluster;
let orders: Service;
let errors: unknown[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 12, nodes: 1 });
  errors = [];
  orders = simService(cluster, 'orders', { onError: (error, { attempt }) => attempt ?? errors.push(error) });
});

afterEach(async () => {
  await cluster.run(orders.close());
  cluster.close();
});

const now = (): number => kitEnvironment(cluster).wallNow();

async function list(limit: number, flow?: string): Promise<{ runs: readonly RunInfo[]; hasMore: boolean }> {
  return await cluster.run(listRuns(cluster.client(), 'orders', { limit, flow, now: now() }));
}

test('unfinished runs are listed with their place, the stuck ones first', async () => {
  const checkout = orders.flow('checkout', async (run) => {
    await run.step('reserve', () => 1);
    await run.waitFor('packed', { timeout: '2d' });
  });
  const refund = orders.flow('refund', async (run) => {
    await run.step('charge', () => 1, {
      undo: () => {
        throw new Error('the bank is closed');
      },
      undoRetryFor: '1d',
    });
    throw new Error('not packed');
  });
  const audit = orders.flow('audit', async (run) => {
    await run.waitFor('start');
    await run.step('check', () => new Promise(() => undefined));
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const startedAt = now();
  for (const id of ['1', '10', '1-a']) await cluster.run(orders.startRun(checkout, id));
  // The run `2` has not started.
  await cluster.run(orders.send(checkout, '2', 'packed'));
  for (const id of ['1', 'ü/2']) await cluster.run(orders.startRun(audit, id));
  await cluster.run(orders.send(audit, '1', 'start'));
  await cluster.run(orders.startRun(refund, '7'));
  await cluster.advance(1000);
  expect((await list(10, 'refund')).runs).toMatchObject([
    { flow: 'refund', id: '7', state: 'undoing', lastStep: 'charge', reason: 'not packed' },
  ]);
  await cluster.until(() => errors.length > 0, 'the run is stuck', 3_600_000);
  await cluster.advance(100);

  const { runs, hasMore } = await list(10);
  const reason =
    'the undo of charge fails: the bank is closed. Fix the cause, or use kvorum kit settle and undo it by hand';
  expect(hasMore).toBe(false);
  expect(runs[0]).toMatchObject({ id: '7', state: 'stuck', reason });
  const placeOf = ({ flow, id, state, messages, lastStep }: RunInfo): string =>
    [flow, id, state, ...messages, lastStep].join(' ');
  expect(runs.slice(1).map(placeOf).toSorted()).toEqual([
    'audit 1 running ',
    'audit ü/2 waiting start ',
    'checkout 1 waiting packed reserve',
    'checkout 1-a waiting packed reserve',
    'checkout 10 waiting packed reserve',
  ]);
  const first = runs.find(({ flow, id }) => flow === 'checkout' && id === '1')!;
  expect(first.startedAt! - startedAt).toBeLessThan(1000);
  expect(first.due! - startedAt - 2 * 86_400_000).toBeLessThan(1000);

  expect(await list(2)).toMatchObject({ runs: [{ state: 'stuck' }, {}], hasMore: true });
  expect((await list(10, 'checkout')).runs.map(({ id }) => id).toSorted()).toEqual(['1', '1-a', '10']);
  expect(await list(3, 'checkout')).toMatchObject({ hasMore: false });
  expect(await list(10, 'unknown')).toEqual({ runs: [], hasMore: false, counts: {}, uncounted: 'none' });

  const lines = showRuns(
    [runs[0]!, { ...first, placeSince: first.placeSince! + 3_600_000, due: Date.UTC(2026, 0, 3) }],
    startedAt + 7_300_000,
  ).split('\n');
  expect(lines).toEqual([
    'FLOW      ID  STATE    AT               FOR  AGE  DUE                       REASON',
    `refund    7   stuck    after charge     2h   2h   -                         ${reason}`,
    'checkout  1   waiting  wait for packed  1h   2h   2026-01-03T00:00:00.000Z  -',
    '',
  ]);
});
