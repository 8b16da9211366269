/** Tests steps whose receiver answers with the header Retry-After. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, startFlow } from '../../flow-app.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

/** Lets the bank refuse all calls for two minutes. Returns the times of its calls. */
function limitBank(status: number, headers: Record<string, string>): readonly number[] {
  const calls: number[] = [];
  cluster.serve('bank.example', () => {
    calls.push(cluster.now);
    return cluster.now < calls[0]! + 120_000 ? new Response(null, { status, headers }) : Response.json('charged');
  });
  return calls;
}

test.each([
  [429, { 'retry-after': '120' }],
  [503, { 'retry-after': '120' }],
  // The clock of the bank is years behind.
  [429, { 'retry-after': 'Sat, 01 Jan 2000 00:02:00 GMT', date: 'Sat, 01 Jan 2000 00:00:00 GMT' }],
])('a step that gets status %d with %j waits two minutes', async (status, headers) => {
  const calls = limitBank(status, headers);
  const app = await startFlow(cluster, (run, _input, { bank }) =>
    run.step('charge', async () => (await bank.post('/charges')).body),
  );
  expect(await cluster.run(outcomeOf(app, '1'), 130_000)).toBe('charged');
  expect(calls).toHaveLength(2);
});

test('an undo that wraps the error waits as well, and operators see why', async () => {
  const calls = limitBank(429, { 'retry-after': '120' });
  const app = await startFlow(cluster, async (run, _input, { bank }) => {
    const undo = (): unknown =>
      bank.post('/refunds').catch((cause: unknown) => Promise.reject(new Error('no refund', { cause })));
    await run.step('charge', () => 1, { undo });
    throw new Error('no courier');
  });
  const outcome = outcomeOf(app, '1');
  await cluster.advance('10s');
  const { runs } = await cluster.run(listRuns(cluster.client(), 'orders', { limit: 1, now: 0 }));
  expect(runs).toMatchObject([
    { reason: expect.stringMatching(/^the undo of charge has not .*: no refund: .* has status 429$/u) },
  ]);
  expect(await cluster.run(outcome, 130_000)).toMatchObject({ message: 'no courier' });
  expect(calls).toHaveLength(2);
});

test.each(['soon', '-5', '1.5e9'])('Retry-After: %s is ignored', async (value) => {
  limitBank(429, { 'retry-after': value });
  const app = await startFlow(cluster, (run, _input, { bank }) =>
    run.step('charge', () => bank.post('/charges'), { attempts: 2, optional: true }),
  );
  expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ details: { status: 429 } });
});
