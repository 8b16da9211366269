/** Tests callers and early messages when the cluster loses runs or leases. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Run } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { keysOf, outcomeOf, startFlow } from '../flow-app.ts';
import type { FlowApp } from '../flow-app.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

/** Starts a flow that waits for a message, and sends the message before the run. */
async function sendEarly(): Promise<FlowApp> {
  const app = await startFlow(cluster, (run) => run.waitFor('packed', { timeout: '10s' }));
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed', 'P-7'));
  return app;
}

/** Ends the leases of all keys of the kit, as a recovery does. */
async function endLeases(): Promise<void> {
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/' }));
  for (const lease of new Set(entries.flatMap((entry) => entry.lease ?? []))) {
    await cluster.run(cluster.node('n1').call((node) => node.leases.revoke(lease)));
  }
}

/** Lets the timer of the message become due. `skip` alone would make it late. */
async function reachExpiry(): Promise<void> {
  await cluster.jumpClocks(24 * 3_600_000 - 60_000);
  await cluster.advance('2m');
}

test('the cluster loses many runs, and their callers get the outcome unknown', async () => {
  const app = await startFlow(cluster, (run) => run.sleep('1h'));
  const outcomes = Promise.all(Array.from({ length: 100 }, (_, i) => outcomeOf(app, `order-${i}`)));
  await cluster.advance('10s');
  await cluster.run(cluster.node('n1').call((node) => node.deleteRange({ prefix: 'kit/' })));
  for (const outcome of await cluster.run(outcomes, 10_000)) {
    expect(outcome).toMatchObject({ code: 'ERR_NOT_FOUND', outcome: 'unknown', retryable: false });
  }
});

test('a run that continues as new or ends is never taken for lost', async () => {
  const app = await startFlow<number>(cluster, async (run, left) => {
    await run.sleep(700);
    return left === 0 ? 'done' : run.continueAsNew(left - 1);
  });
  const outcomes = Array.from({ length: 8 }, (_, i) => outcomeOf(app, `order-${i}`, 3 + i));
  expect(new Set(await cluster.run(Promise.all(outcomes)))).toEqual(new Set(['done']));
});

test('an early message outlasts the end of all leases, and its run leaves no timer', async () => {
  const app = await sendEarly();
  await endLeases();
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual({ data: 'P-7' });
  expect([await keysOf(cluster, 'f/'), await keysOf(cluster, 'w/')]).toEqual([[], []]);
});

test('a message whose run never starts is dropped and reported', async () => {
  const app = await sendEarly();
  await endLeases();
  await reachExpiry();
  expect([await keysOf(cluster, 'f/'), await keysOf(cluster, 'w/')]).toEqual([[], []]);
  expect(app.errors).toMatchObject([{ message: expect.stringMatching(/^the message packed was dropped/u) }]);
});

test('an early message stays if the service was down at its expiry', async () => {
  const app = await sendEarly();
  await endLeases();
  app.crash();
  await cluster.jumpClocks('3d');
  await cluster.run(app.start());
  await cluster.advance('20s');
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual({ data: 'P-7' });
});

test('an early message of a sender whose clock is behind waits for its run', async () => {
  const wait = (run: Run): unknown => run.waitFor('packed', { timeout: '10s' });
  const app = await startFlow(cluster, wait, { clockOffsetMs: -24 * 3_600_000 });
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed', 'P-7'));
  await cluster.advance('10s');
  expect(await cluster.run(outcomeOf(app, '1'))).toEqual({ data: 'P-7' });
});
