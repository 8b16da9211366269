/** All that was accepted is read, refused or reported. */
import { afterEach, expect, test } from 'vitest';

import { showRun } from '../../../../../cmd/output/run-output.ts';
import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { RunDescription } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { restart, startFlow } from '../../flow-app.ts';
import type { FlowApp } from '../../flow-app.ts';
import { FlowWorld } from '../../flow-world.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

async function createWorld(): Promise<FlowWorld> {
  const world = await FlowWorld.create(31);
  cluster = world.cluster;
  return world;
}

const messagesOf = (errors: readonly unknown[]): string[] => errors.map((error) => (error as Error).message);

async function openKeys(): Promise<string[]> {
  const client = cluster.client();
  const lists = ['f', 'w'].map((part) => client.keys({ prefix: `kit/s/orders/${part}/` }));
  return (await cluster.run(Promise.all(lists))).flatMap(({ entries }) => entries.map(({ key }) => key));
}

async function describeRun(app: FlowApp): Promise<RunDescription> {
  return (await app.run(({ orders, flow }) => orders.run(flow, '1')))!;
}

test('a payment that arrives during the undos is reported, and stays in kit_runs', async () => {
  cluster = await simCluster({ seed: 31, nodes: 1 });
  const app = await startFlow(
    cluster,
    async (run, _, { delay }) => {
      await run.step('reserve', () => null, { undo: () => delay(2000) });
      throw new NonRetryableError('expired');
    },
    { db: cluster.database() },
  );
  await cluster.advance('12s');
  await app.run(({ orders, flow }) => orders.startRun(flow, '1', null));
  await cluster.advance('1s');
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'paid', { cents: 900 }));
  await cluster.advance('2s');
  expect(messagesOf(app.errors)).toEqual(['the run has ended without reading its message paid', 'expired']);
  const unreadMessages = { count: 1, oldest: [{ message: 'paid', data: { cents: 900 } }] };
  expect(showRun(await describeRun(app))).toMatch(/UNREAD MESSAGE +DATA\npaid +\{"cents":900\}\n/u);
  await cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/orders/d/' }));
  expect(await describeRun(app)).toMatchObject({ state: 'failed', unreadMessages });
});

test('a run that succeeds with 170 large unread messages records and reports them, and leaves no key', async () => {
  const world = await createWorld();
  const { caller, id } = world;
  await cluster.run(caller.flows.startRun('wait', id, null));
  for (let i = 0; i < 170; i++) await cluster.run(caller.flows.send('wait', id, 'note', `${i}`.padEnd(1000, '-')));
  const owner = await world.owner((flows) => void flows.declare('wait', () => 'done'));
  await cluster.advance('1s');
  const run = (await cluster.run(caller.flows.describe('wait', id)))!;
  expect(run.unreadMessages!.count).toBe(170);
  expect(run.unreadMessages!.oldest[0]).toEqual({
    message: 'note',
    data: expect.stringMatching(/^"0-+…$/u),
    isDataShortened: true,
  });
  expect(JSON.stringify(run).length).toBeLessThan(4096);
  expect([owner.errors, await openKeys()]).toMatchObject([[{ details: { unread: 170 } }], []]);
});

test('a message that arrives just before the last commit is reported', async () => {
  const world = await createWorld();
  const { caller, id } = world;
  const declare = (flows: Flows): void => void flows.declare('quick', () => 'done');
  const first = await world.owner(declare);
  first.delayRequests('orders/d/', 1000);
  await cluster.run(caller.flows.startRun('quick', id, null));
  await cluster.advance(500);
  await cluster.run(caller.flows.send('quick', id, 'paid', 900));
  await cluster.advance('2s');
  expect(messagesOf(first.errors)).toEqual(['the run has ended without reading its message paid']);
  expect(await openKeys()).toEqual([]);
});

test('tx.start is reported if its id has ended, and not if that run is open', async () => {
  cluster = await simCluster({ seed: 31, nodes: 1 });
  const app = await startFlow(cluster, (run) => run.waitFor('end'), { db: cluster.database() });
  const start = async (): Promise<void> => {
    await app.run(({ orders, flow }) => orders.tx((tx) => tx.start(flow, '1', null)));
    await cluster.advance('3s');
  };
  await cluster.advance('12s');
  await start();
  await start();
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'end'));
  await restart(cluster, app);
  await cluster.advance('15s');
  expect(app.errors).toEqual([]);
  await start();
  expect(app.errors).toMatchObject([{ code: 'ERR_RUN_FINISHED', message: expect.stringContaining('has no effect') }]);
  // The clock was days ahead at the end of the run.
  const client = cluster.client();
  const key = new ServiceKeys('orders').finished('checkout', '1');
  const result = JSON.parse((await cluster.run(client.get(key)))!.value) as { readonly at: number };
  await cluster.run(client.put(key, JSON.stringify({ ...result, at: result.at + 3 * 86_400_000 })));
  await start();
  expect(app.errors).toHaveLength(2);
});
