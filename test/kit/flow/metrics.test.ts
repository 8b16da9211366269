/** Tests the metrics of runs that make no progress. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 71, nodes: 1 });
});

afterEach(() => cluster.close());

/** Reads the values of a metric by flow, in whole units. */
async function read({ registry }: Service, name: string): Promise<Record<string, number>> {
  const { values } = await registry.getSingleMetric(`kvorum_kit_${name}`)!.get();
  return Object.fromEntries(values.map(({ labels, value }) => [labels['flow'], Math.floor(value)]));
}

/** Starts an instance with the flow `wait`, and `pay` with one step of this name. */
async function start(step: string | null): Promise<Service> {
  const orders = simService(cluster, 'orders', { onError: () => undefined });
  orders.flow('wait', (run) => run.waitFor('end'));
  if (step !== null) {
    orders.flow('pay', async (run) => {
      await run.step('first', () => 1, { undo: () => 1 });
      if (step === 'second') await run.step('second', () => new Promise(() => undefined));
      throw new Error('refused');
    });
  }
  await cluster.run(orders.start());
  await cluster.advance(5000);
  return orders;
}

test('a step that does not end makes the lag of its flow grow, also across owners', async () => {
  const first = await start('second');
  await cluster.run(Promise.all(['1', '2'].map((id) => first.startRun({ name: 'wait' }, id))));
  await cluster.run(first.startRun({ name: 'pay' }, '1'));
  await cluster.advance(20_500);
  expect(await read(first, 'run_lag_seconds')).toEqual({ wait: 0, pay: 20 });
  expect(await read(first, 'stuck_runs')).toEqual({ wait: 0, pay: 0 });
  await cluster.run(first.close());
  expect(await read(first, 'run_lag_seconds')).toEqual({ wait: 0, pay: 0 });

  // The handoff has taken up to 10 s, since the step does not end.
  const second = await start('second');
  expect((await read(second, 'run_lag_seconds'))['pay']).toBeGreaterThanOrEqual(25);
  await cluster.run(second.close());

  // This version does not know the flow.
  const third = await start(null);
  await cluster.advance(10_000);
  expect((await read(third, 'run_lag_seconds'))['pay']).toBeGreaterThanOrEqual(10);
  await cluster.run(third.close());
});

test('a run that does not fit its code is stuck until another version is deployed', async () => {
  const deploy = async (hasCharge: boolean): Promise<Service> => {
    const orders = simService(cluster, 'orders', { onError: () => undefined });
    orders.flow('pay', async (run) => {
      if (hasCharge) await run.step('charge', () => 1, { undo: () => 1 });
      await run.waitFor('cancel');
      throw new Error('cancelled');
    });
    await cluster.run(orders.start());
    await cluster.advance(5000);
    return orders;
  };
  const pay = { name: 'pay' };
  const first = await deploy(true);
  await cluster.run(first.startRun(pay, '1'));
  await cluster.advance(1000);
  await cluster.run(first.close());

  const second = await deploy(false);
  expect(await read(second, 'stuck_runs')).toEqual({ pay: 0 });
  await cluster.run(second.send(pay, '1', 'cancel'));
  // The wait and the end of the function each give the replay 10 s.
  await cluster.advance(30_000);
  expect(await read(second, 'stuck_runs')).toEqual({ pay: 1 });
  expect((await read(second, 'run_lag_seconds'))['pay']).toBeGreaterThanOrEqual(19);
  await cluster.run(second.close());

  const third = await deploy(true);
  await cluster.advance(5000);
  expect(await read(third, 'stuck_runs')).toEqual({ pay: 0 });
  expect(await read(third, 'run_lag_seconds')).toEqual({ pay: 0 });
  await cluster.run(third.close());
});
