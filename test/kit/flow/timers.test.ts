/** Tests the timers that make the next owner of a shard continue its runs. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../src/kit/flow/flows.ts';
import { ServiceKeys, shardOf, sortable } from '../../../src/kit/keys.ts';
import type { FlowProcess } from './flow-process.ts';
import { FlowWorld } from './flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(23);
});

afterEach(() => world.cluster.close());

/** Charges while it waits for a message. Before that, it does something that is no step. */
const charge =
  (calls: number) =>
  (flows: Flows, process: FlowProcess): void => {
    flows.declare('wait', (run) => run.waitFor('end'));
    flows.declare('pay', async (run) => {
      void run.waitFor('cancel');
      for (let i = 0; i < calls; i++) await process.call(() => 0);
      return await run.step('charge', ({ key }) => process.call(() => world.bank.book(key, 100)));
    });
  };

test('the next owner continues a step that began while the run had an open wait', async () => {
  const { cluster, bank, caller, id } = world;
  const first = await world.owner(charge(10));
  first.onArrival = () => {
    if (bank.requests > 0) first.die();
  };
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.until(() => first.isDead, 'the owner dies in the step');
  await world.owner(charge(10));
  expect(await cluster.run(caller.flows.execute('pay', id, undefined))).toBe(100);
});

test('each step has a due timer, however late the watch reports the timers before it', async () => {
  const { cluster, caller, id } = world;
  const client = cluster.client();
  const prefix = new ServiceKeys('orders').timers(shardOf(id));
  const counts: number[] = [];
  const owner = await world.owner((flows, process) => {
    flows.declare('pay', async (run) => {
      void run.waitFor('cancel');
      for (let step = 0; step < 6; step++) {
        // The run rests here, and deletes its timer.
        for (let i = 0; i <= step % 3; i++) await process.call(() => 0);
        await run.step(`step ${step}`, async () =>
          counts.push((await client.keys({ prefix: prefix + sortable(0) })).entries.length),
        );
      }
    });
  });
  owner.delayRequests(prefix, 5);
  for (let lagMs = 1; lagMs <= 8; lagMs++) {
    owner.delayWatches(lagMs);
    await cluster.run(caller.flows.execute('pay', id, undefined));
    await cluster.run(client.delete(new ServiceKeys('orders').finished('pay', id)));
  }
  expect(counts).toEqual(Array.from({ length: 48 }, () => 1));
});

test('a run goes on although it has left the memory as one that waits', async () => {
  const { cluster, caller, id } = world;
  // Room for 20 runs that wait.
  await world.owner(charge(500), 2 ** 20);
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.advance(100);
  const others: string[] = [];
  for (let i = 0; others.length < 101; i++) if (shardOf(`other-${i}`) === shardOf(id)) others.push(`other-${i}`);
  await cluster.run(Promise.all(others.map((other) => caller.flows.startRun('wait', other, undefined))));
  expect(await cluster.run(caller.flows.execute('pay', id, undefined))).toBe(100);
});

const waitWith =
  (timeout: string) =>
  (flows: Flows): void => {
    flows.declare('wait', (run) => run.waitFor('end', { timeout }));
  };

test('the timer of a wait goes with it, also after a handoff', async () => {
  const { cluster, caller, id } = world;
  const first = await world.owner(waitWith('2d'));
  await cluster.run(caller.flows.startRun('wait', id, undefined));
  await cluster.advance(100);
  first.die();
  await world.owner(waitWith('2d'));
  await cluster.run(caller.flows.send('wait', id, 'end', 1));
  expect(await cluster.run(caller.flows.execute('wait', id, undefined))).toEqual({ data: 1 });
  await cluster.advance(100);
  expect((await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/w/' }))).entries).toEqual([]);
});

test('a wait that has ended early does not wake its owner later', async () => {
  const { cluster, caller, id } = world;
  const process = await world.owner(waitWith('50s'));
  await cluster.run(caller.flows.startRun('wait', id, undefined));
  await cluster.advance(100);
  await cluster.run(caller.flows.send('wait', id, 'end', 1));
  await cluster.run(caller.flows.execute('wait', id, undefined));
  await cluster.advance(42_000);
  // Two checks of the watch arrive in 6 s.
  const arrivals = async (): Promise<number> => {
    const before = process.arrivals;
    await cluster.advance(6000);
    return process.arrivals - before;
  };
  const usual = await arrivals();
  expect(usual).toBeLessThanOrEqual(4);
  expect(await arrivals()).toBe(usual);
});

test('a run starts at once although its owner looks at an old timer of the same id', async () => {
  const { cluster, caller, id } = world;
  const client = cluster.client();
  const process = await world.owner((flows) => void flows.declare('quick', (_, input) => input));
  let arrival = 0;
  for (let result: Promise<unknown> | null; ;) {
    const at = process.arrivals + ++arrival;
    result = null;
    process.onArrival = () => {
      if (process.arrivals === at) result = caller.flows.execute('quick', id, at);
    };
    await cluster.run(client.put(new ServiceKeys('orders').timer(0, 'quick', id, ''), ''));
    await cluster.advance(100);
    if (result === null) break;
    expect(await cluster.run(result, 10_000), `start at arrival ${arrival}`).toBe(at);
    await cluster.run(client.delete(new ServiceKeys('orders').finished('quick', id)));
  }
  expect(arrival).toBeGreaterThan(3);
});
