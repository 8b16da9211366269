/** Tests replays that must keep their idempotency keys, must not be held, or must not fail. */
import { expect, onTestFinished, test } from 'vitest';

import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import { runInContext } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { Bank, openRuns, startOrders } from './flow-versions.ts';
import type { FlowCode } from './flow-versions.ts';
import { chain, inRow } from './same-code-cases.ts';

/** Starts run 1, sends it `go` after 1 s, kills the process after 2 s, and deploys `next`. */
async function replayed(first: FlowCode, next = first): Promise<{ cluster: SimCluster; bank: Bank }> {
  const cluster = await simCluster({ seed: 31, nodes: 1 });
  onTestFinished(() => cluster.close());
  const bank = new Bank(cluster);
  const app = await cluster.startProcess((options) => startOrders(options, { checkout: first }, true));
  await cluster.advance('2s');
  await app.run(({ orders, flows }) => orders.startRun(flows['checkout']!, '1'));
  await cluster.advance('1s');
  await app.run(({ orders, flows }) => orders.send(flows['checkout']!, '1', 'go'));
  await cluster.advance('1s');
  app.crash();
  await cluster.startProcess((options) => startOrders(options, { checkout: next }));
  await cluster.advance('25s');
  return { cluster, bank };
}

const SLOW = { ms: 3000 };

test.each<[string, FlowCode, FlowCode?]>([
  [
    'before a message, and the replay asks for it later',
    {
      work: ({ run, step, own, isFirstVersion }) =>
        Promise.all([own(isFirstVersion ? 0 : 500).then(() => step('charge', SLOW)), run.waitFor('go')]),
    },
  ],
  [
    'after a message, and the replay asks for it earlier',
    {
      work: async ({ run, step, own, isFirstVersion }) => {
        const go = run.waitFor('go');
        if (isFirstVersion) await own(1500);
        await Promise.all([step('charge', SLOW), go]);
      },
    },
  ],
  [
    'after a message that a step has taken',
    { work: ({ run, step }) => run.step('outer', () => run.waitFor('go')).then(() => step('charge', SLOW)) },
  ],
  [
    'before a message whose wait is removed',
    { work: ({ run, step }) => Promise.all([step('charge', SLOW), run.waitFor('go')]) },
    { work: ({ step }) => step('charge', SLOW), removed: ['wait/go/1'] },
  ],
])('a step keeps its idempotency key if it began %s', async (_, first, next) => {
  const { cluster, bank } = await replayed(first, next);
  expect([bank.bookingsOf('1'), await openRuns(cluster)]).toEqual([['charge'], []]);
});

test('a step that another step calls in a new context holds no run', async () => {
  const { cluster, bank } = await replayed({
    work: ({ run, step }) =>
      chain(
        () => run.step('outer', () => runInContext({}, () => step('inner'))),
        () => run.sleep('5s'),
        () => step('ship'),
      ),
  });
  expect([bank.bookingsOf('1'), await openRuns(cluster)]).toEqual([['inner', 'ship'], []]);
});

test('a decision that names a step of the code holds the run, and the next decision continues it', async () => {
  const withStep = (name: string): FlowCode => ({
    work: (tools) =>
      chain(
        () => inRow('greet', name)(tools),
        () => tools.run.sleep('5s'),
        () => tools.step('ship'),
      ),
  });
  const { cluster, bank } = await replayed(withStep('charge'), withStep('pay'));
  const decide = async (was: string): Promise<void> => {
    const run = { service: 'orders', flow: 'checkout', id: '1' };
    await cluster.run(continueRun(cluster.client(), run, { steps: [{ name: 'pay', was }] }));
    await cluster.advance('11s');
  };
  await decide('greet');
  expect(await openRuns(cluster)).toMatchObject([{ state: 'held', reason: expect.stringContaining('greet and pay') }]);
  await decide('charge');
  expect([bank.bookingsOf('1'), await openRuns(cluster)]).toEqual([['greet', 'charge', 'ship'], []]);
});
