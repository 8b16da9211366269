/** Tests steps that fail before the flow looks at their outcome, or without it. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { FlowFunction, Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { SimProcess } from '../../../sim-process.ts';

type Run = Parameters<FlowFunction<unknown, unknown>>[0];

let cluster: SimCluster;
let process: SimProcess;
let orders: Service;
let undone: string[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 51, nodes: 1 });
  process = new SimProcess(cluster);
  undone = [];
});

afterEach(async () => {
  await cluster.run(orders.close());
  cluster.close();
});

async function execute(work: (run: Run) => Promise<unknown>): Promise<unknown> {
  orders = process.service('orders', { onError: () => undefined });
  const pay = orders.flow('pay', work);
  await cluster.run(orders.start());
  return await cluster.run(orders.execute(pay, 'order-1', undefined));
}

function reserve(run: Run, ms: number): Promise<string> {
  const work = (): Promise<string> => new Promise((resolve) => process.environment.after(ms, () => resolve('shelf 7')));
  return run.step('reserve', work, { undo: () => void undone.push('reserve') });
}

function charge(run: Run): Promise<never> {
  return run.step('charge', () => {
    throw new NonRetryableError('the card was declined');
  });
}

test('a step may fail while the flow still waits for another one', async () => {
  const result = execute(async (run) => {
    const reserved = reserve(run, 1000);
    const charged = charge(run);
    await reserved;
    await charged;
  });
  await expect(result).rejects.toThrow('the card was declined');
  expect(undone).toEqual(['reserve']);
});

test.each([0, 1000])('a run fails with a step that it does not await (the other takes %d ms)', async (ms) => {
  const result = execute(async (run) => {
    void charge(run);
    return await reserve(run, ms);
  });
  await expect(result).rejects.toThrow('the card was declined');
  expect(undone).toEqual(['reserve']);
});

test('a run succeeds if it handles the failure of a step', async () => {
  const result = await execute(async (run) => {
    const [charged] = await Promise.allSettled([charge(run)]);
    return charged.status;
  });
  expect(result).toBe('rejected');
});
