/** An instance loses its shards during a step, in an outage of the cluster, and gets them back. */
import { expect, test } from 'vitest';

import { shardOf } from '../../../src/kit/keys.ts';
import type { FlowApp } from './flow-app.ts';
import { idOfShard } from './flow-process.ts';
import { ORDER, RepairWorld } from './repair/repair-world.ts';
import type { OrderTools } from './repair/repair-world.ts';

const CHILD = idOfShard(shardOf(ORDER.id));

async function outage({ cluster }: RepairWorld): Promise<void> {
  cluster.cell(0).crash();
  await cluster.advance('15s');
  await cluster.cell(0).start();
}

test.each<[string, (tools: OrderTools, child: () => Promise<unknown>) => Promise<unknown>]>([
  ['a run of the same shard', (_, child) => child()],
  ['a sleep', ({ run }) => run.sleep('30s')],
  ['a message', ({ run }) => run.waitFor('paid', { timeout: '30s' })],
  ['a further step', ({ run, delay }) => delay(10_000).then(() => run.step('inner', () => null))],
])('a step that waits for %s does not block its shard, and sees no error', async (_what, wait) => {
  const world = await RepairWorld.create(async (tools) => {
    const { run, book } = tools;
    if (run.id === CHILD) return await run.sleep('30s');
    const child = (): Promise<unknown> => parts.orders.execute(parts.flow, CHILD, null);
    await run.step('pay', () => wait(tools, child).catch(() => tools.bank.post('/bookings', 'fallback')));
    return await book('ship');
  });
  const app: FlowApp = await world.startProcess();
  const parts = await app.run((own) => Promise.resolve(own));
  await app.run(({ orders, flow }) => orders.startRun(flow, ORDER.id, null));
  await world.cluster.advance(1000);
  await outage(world);
  await world.cluster.advance('40s');
  expect([(await world.order()).state, world.bookings]).toEqual(['finished', ['ship']]);
});

test('a step that still works is not begun again in the same process', async () => {
  let [working, most] = [0, 0];
  const world = await RepairWorld.create(({ run, delay }) =>
    run.step('export', async () => {
      await run.sleep(100);
      most = Math.max(most, ++working);
      await delay(25_000);
      working--;
    }),
  );
  await world.startOrder();
  await outage(world);
  await world.reaches('finished');
  expect(most).toBe(1);
});
