/** Tags, progress, `total` and `onProblem` when the store is full, or has lost its keys. */
import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../src/kit/index.ts';
import type { Flow, Run } from '../../../src/kit/index.ts';
import { keysOf, newCluster, startShop, type Declare } from './billing-app.ts';

const PAY: Flow<unknown, unknown> = { name: 'pay' };

function code(alerts: string[], paid: string[]): Declare {
  return (shop) => {
    const work = async (run: Run) => {
      await run.step('check', () => 1);
      await run.report('waiting');
      await run.sleep('30s');
      await run.step('pay', () => paid.push(run.id));
      if (run.id === 'fails') throw new NonRetryableError('declined');
      if (run.id.startsWith('bug')) throw new TypeError('typo');
    };
    shop.flow(PAY, work, { concurrency: { total: 1 }, tags: () => ({ seller: 'ann' }) });
    shop.onProblem(({ id }) => alerts.push(id));
  };
}

test('in a full store, a new instance gets places, and its runs end and have their alerts', async () => {
  const cluster = await newCluster({ store: { quotaBytes: 2_000_000 } });
  const [alerts, paid]: [string[], string[]] = [[], []];
  const app = await startShop(cluster, code(alerts, paid));
  for (const id of ['bug', 'fails', 'fine']) await app.run((shop) => shop.startRun(PAY, id));
  await cluster.advance('1s');
  await app.run((shop) => shop.close());
  const client = cluster.client();
  for (let size = 100_000, i = 0; size >= 1; i++) {
    await cluster.run(client.put(`other/${i}`, 'x'.repeat(size)).catch(() => (size = Math.floor(size / 2))));
  }
  await startShop(cluster, code(alerts, paid));
  await cluster.advance('1m');
  expect([paid.toSorted(), alerts.toSorted()]).toEqual([
    ['bug', 'fails', 'fine'],
    ['bug', 'fails'],
  ]);
});

test('a run that comes back from its copy gets its tags and its progress again', async () => {
  const [lost, empty] = [await newCluster(), await newCluster({ seed: 8 })];
  const db = lost.database();
  const before = await startShop(lost, code([], []), { db });
  await before.run((shop) => shop.startRun(PAY, 'fine', 'its input'));
  await lost.advance('1s');
  before.crash();
  const app = await startShop(empty, code([], []), { db });
  await empty.advance('15s');
  const { runs } = await app.run((shop) => shop.runs({ flow: 'pay', tags: { seller: 'ann' } }));
  expect(runs).toMatchObject([{ id: 'fine', state: 'waiting', progress: 'waiting' }]);
  expect(await keysOf(empty, 'x/')).toHaveLength(1);
});

test('the copy of a journal has no key that lies outside of its run', async () => {
  const cluster = await newCluster();
  const db = cluster.database();
  const app = await startShop(cluster, code([], []), { db });
  // The key of this run is longer than those of the call of `onProblem`.
  await app.run((shop) => shop.startRun(PAY, 'bug'.repeat(70), 'its input'));
  await cluster.advance('31s');
  const rows = db.prepare("select value from kit_journals where flow = 'pay' and part = ''").all();
  expect(rows).toEqual([{ value: expect.stringContaining('its input') }]);
});
