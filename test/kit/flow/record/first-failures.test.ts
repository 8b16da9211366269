/** Tests the failed attempts that `onError` gets. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { KitErrorContext, Run } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../../sim.ts';

let cluster: SimCluster;
let reports: (KitErrorContext & { readonly error: unknown; readonly at: number })[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 53, nodes: 1 });
  reports = [];
});

afterEach(() => cluster.close());

const now = (): number => kitEnvironment(cluster).wallNow();
const fail = (): Promise<never> => Promise.reject(new TypeError('total is not a function'));

async function startRuns(count: number, work: (run: Run) => unknown): Promise<void> {
  const orders = simService(cluster, 'orders', {
    onError: (error, context) => reports.push({ ...context, error, at: now() }),
  });
  const flow = orders.flow('checkout', work);
  await cluster.run(orders.start());
  await cluster.advance('5s');
  for (let id = 1; id <= count; id++) await cluster.run(orders.startRun(flow, `${id}`));
}

test('the first failure comes at once, with the time of the next attempt and the keys', async () => {
  const attempts: { key: string; at: number }[] = [];
  await startRuns(1, (run) => run.step('charge', ({ key }) => (attempts.push({ key, at: now() }) > 3 ? 1 : fail())));
  await cluster.advance('10s');
  const [first, second] = attempts;
  expect(reports).toEqual([
    {
      part: 'flow checkout, step charge',
      key: '1',
      attempt: 1,
      idempotencyKey: first!.key,
      error: expect.any(TypeError),
      at: first!.at,
      nextAttemptAt: expect.closeTo(second!.at, -1),
    },
  ]);
});

test('many runs report each step and undo once a minute', async () => {
  await startRuns(10, async (run) => {
    if (run.id === '1')
      await run
        .step('reserve', () => 1, { undo: fail, undoRetryFor: '1h' })
        .then(() => Promise.reject(new Error('sold out')));
    await run.step('charge', fail, { attempts: 100 });
  });
  await cluster.advance('110s');
  const timesOf = (part: string): number[] => reports.filter((each) => each.part === part).map(({ at }) => at);
  const [first, second, ...more] = timesOf('flow checkout, step charge');
  expect([second! - first! >= 60_000, more]).toEqual([true, []]);
  expect(timesOf('flow checkout, undo of reserve').length).toBeOneOf([1, 2]);
});

test('names with ids do not flood onError', async () => {
  await startRuns(30, (run) => run.step(`charge ${run.id}`, fail, { attempts: 100 }));
  await cluster.advance('10s');
  expect(reports).toHaveLength(20);
});

test('an error that the flow gets and catches is not reported', async () => {
  const refuse = (): Promise<never> => Promise.reject(new NonRetryableError('declined'));
  await startRuns(1, (run) => Promise.allSettled([run.step('a', refuse), run.step('b', fail, { attempts: 1 })]));
  await cluster.advance('10s');
  expect(reports).toEqual([]);
});
