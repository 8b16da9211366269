/** Tests steps and undos that end their process. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import type { RunInfo } from '../../../../../src/kit/flow/record/run-list.ts';
import type { FlowFunction, Service } from '../../../../../src/kit/index.ts';
import { shardOf } from '../../../../../src/kit/keys.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { kitEnvironment } from '../../../sim.ts';
import { SimProcess } from '../../../sim-process.ts';

const pay = { name: 'pay' };
/** Both runs are in the same shard. */
const [deadly, harmless] = Array.from({ length: 5000 }, (_, i) => `order-${i}`).filter((id) => shardOf(id) === 9) as [
  string,
  string,
];

let cluster: SimCluster;
/** Times at which a process has ended. */
let deaths: number[];
let isDeadly: boolean;
/** Number of calls of the healthy step. */
let begun: number;
let errors: string[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 74, nodes: 1 });
  deaths = [];
  errors = [];
  isDeadly = true;
  begun = 0;
});

afterEach(() => cluster.close());

/** Starts an instance. `isUndo`: the undo of the step ends the process. */
async function start(isUndo: boolean): Promise<Service> {
  const process = new SimProcess(cluster);
  const orders = process.service('orders', { onError: (error) => void errors.push(String(error)) });
  const charge = async (id: string): Promise<void> => {
    await new Promise<void>((resolve) => process.environment.after(id === deadly ? 100 : 500, resolve));
    if (id !== deadly || !isDeadly) return;
    deaths.push(cluster.time.now);
    await process.kill();
  };
  orders.flow(pay.name, async (run) => {
    const undo = (): Promise<void> => charge(run.id);
    if (!isUndo) await run.step('charge', () => charge(run.id));
    else await run.step('charge', () => 1, { undo });
    if (isUndo) throw new Error('refused');
    return 'paid';
  });
  await cluster.run(orders.start());
  return orders;
}

async function list(): Promise<readonly RunInfo[]> {
  const now = kitEnvironment(cluster).wallNow();
  return (await cluster.run(listRuns(cluster.client(), 'orders', { limit: 10, now }))).runs;
}

async function restartUntil(count: number, isUndo: boolean): Promise<Service> {
  let orders = await start(isUndo);
  await cluster.run(Promise.all([deadly, harmless].map((id) => orders.startRun(pay, id))));
  while (deaths.length < count) {
    const before = deaths.length;
    await cluster.until(() => deaths.length > before, 'the process ends', 1_000_000);
    orders = await start(isUndo);
  }
  return orders;
}

test.each([false, true])('a run that ends its processes pauses, and others continue (undo: %s)', async (isUndo) => {
  const orders = await restartUntil(6, isUndo);
  const seconds = deaths.slice(1).map((at, i) => (at - deaths[i]!) / 1000);
  // A lease ends after 4 to 5 s.
  expect(Math.max(...seconds.slice(0, 2))).toBeLessThan(6);
  expect(seconds[3]).toBeGreaterThan(8);
  expect(seconds[4]).toBeGreaterThan(24);
  await cluster.advance(1000);
  expect(await list()).toMatchObject([
    { id: deadly, reason: expect.stringMatching(/^at least \d processes in a row/u) },
  ]);
  expect(errors.at(-1)).toMatch(/^Error: at least \d processes in a row .*: the run continues in \d+ s$/u);

  // The fault was corrected.
  isDeadly = false;
  await cluster.advance(600_000);
  expect(await list()).toEqual([]);
  await cluster.run(orders.close());
  const { entries } = await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/f/' }));
  expect(entries).toEqual([]);
});

test.each([false, true])('a handoff does not end the pause (undo: %s)', async (isUndo) => {
  let orders = await restartUntil(5, isUndo);
  for (let i = 0; i < 3; i++) {
    await cluster.advance(2000);
    await cluster.run(orders.close());
    orders = await start(isUndo);
  }
  expect(deaths).toHaveLength(5);
  await cluster.run(orders.close());
});

test('a step that only fails does not pause after handoffs', async () => {
  let attempts = 0;
  for (let i = 0; i < 6; i++) {
    const process = new SimProcess(cluster);
    const orders = process.service('orders', { onError: (error) => void errors.push(String(error)) });
    orders.flow(pay.name, (run) =>
      run.step('charge', () => {
        attempts++;
        throw new Error('no connection');
      }),
    );
    await cluster.run(orders.start());
    if (i === 0) await cluster.run(orders.startRun(pay, harmless));
    const before = attempts;
    await cluster.advance(2000);
    expect(attempts).toBeGreaterThan(before);
    await cluster.run(orders.close());
  }
  // Each instance reports its first failure.
  expect(errors).toEqual(Array.from({ length: 6 }, () => 'Error: no connection'));
});

/** A run that may be healthy. */
type Work = (run: Parameters<FlowFunction<unknown, unknown>>[0], process: SimProcess) => Promise<unknown>;

/** Starts an instance, which has its shards after 2 s. The first one also starts the run. */
async function startWith(
  work: Work,
  isFirst = false,
  removed: readonly string[] = [],
): Promise<{ orders: Service; process: SimProcess }> {
  const process = new SimProcess(cluster);
  const orders = process.service('orders', { onError: () => undefined });
  orders.flow(pay.name, (run) => work(run, process), { removed });
  await cluster.run(orders.start());
  await cluster.advance(2000);
  if (isFirst) await cluster.run(orders.startRun(pay, harmless));
  return { orders, process };
}

/** A healthy step. */
function charge(ms: number): Work {
  return (run, { environment }) =>
    run.step('charge', async () => {
      begun++;
      await new Promise<void>((resolve) => environment.after(ms, resolve));
    });
}

/** Four processes end during the step. */
async function loseFour(): Promise<void> {
  for (let i = 0; i < 4; i++) {
    const { process } = await startWith(charge(60_000), i === 0);
    await cluster.until(() => begun > i, 'the step begins', 100_000);
    await cluster.advance(100);
    void process.kill();
  }
}

async function secondsToEnd(): Promise<number> {
  const since = cluster.time.now;
  const prefix = 'kit/s/orders/d/';
  while ((await cluster.run(cluster.client().count({ prefix }))) === 0) await cluster.advance(500);
  return (cluster.time.now - since) / 1000;
}

test.each(['killed', 'closed'])('a process that is %s during the pause does not prolong it', async (how) => {
  await loseFour();
  for (let i = 0; i < 4; i++) {
    const { orders, process } = await startWith(charge(500));
    await cluster.advance(how === 'killed' ? 6000 : 1000);
    if (how === 'killed') void process.kill();
    else await cluster.run(orders.close());
  }
  expect(begun).toBe(4);
  await startWith(charge(500));
  expect(await secondsToEnd()).toBeLessThan(25);
});

test('handoffs during a long step do not count', async () => {
  for (let i = 0; i < 6; i++) {
    const { orders } = await startWith(charge(15_000), i === 0);
    await cluster.advance(1000);
    await cluster.run(orders.close());
  }
  await startWith(charge(15_000));
  expect(await secondsToEnd()).toBeLessThan(20);
});

test('a step that fails does not end the count of a parallel one', async () => {
  const work: Work = (run, process) => {
    const fail = (): never => {
      throw new Error('no connection');
    };
    const die = async (): Promise<void> => {
      await new Promise<void>((resolve) => process.environment.after(8000, resolve));
      deaths.push(cluster.time.now);
      await process.kill();
    };
    return Promise.all([run.step('mail', fail, { attempts: 1000 }), run.step('charge', die)]);
  };
  for (let i = 0; i < 7; i++) {
    await startWith(work, i === 0);
    await cluster.until(() => deaths.length > i, 'the process ends', 1_000_000);
  }
  expect(deaths[6]! - deaths[5]!).toBeGreaterThan(30_000);
});

test('a run that only waits has no count', async () => {
  await loseFour();
  await startWith((run) => run.waitFor('go'), false, ['charge']);
  await cluster.advance(60_000);
  expect(await list()).toMatchObject([{ state: 'waiting', reason: null }]);
});

test('a run that continues as new needs no more commits after a handoff', async () => {
  const work: Work = async (run, process) => {
    await charge(50)(run, process);
    return run.continueAsNew(0);
  };
  const revision = async (): Promise<number> => (await cluster.run(cluster.client().keys({ prefix: 'kit/' }))).revision;
  const commitsOfRound = async (): Promise<number> => {
    const before = { revision: await revision(), begun };
    await cluster.advance(10_000);
    return ((await revision()) - before.revision) / (begun - before.begun);
  };
  const { orders } = await startWith(work, true);
  // One commit names the step, and one ends the round.
  expect(await commitsOfRound()).toBeCloseTo(2, 1);
  await cluster.run(orders.close());
  await startWith(work);
  expect(await commitsOfRound()).toBeCloseTo(2, 1);
});
