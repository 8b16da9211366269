/** Tests steps that run at the same time, while the function of the flow ends. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import type { FlowProcess } from '../../flow-process.ts';
import { FlowWorld } from '../../flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(21);
});

afterEach(() => world.cluster.close());

test('no step begins after the function has thrown', async () => {
  const { cluster, bank, caller, id } = world;
  await world.owner((flows, process) => {
    const book = (amount: number) => (attempt: { readonly key: string }) =>
      process.call(() => bank.book(attempt.key, amount));
    flows.declare('pay', async (run) => {
      const pay = async (): Promise<void> => {
        await run.step('check', async () => {
          for (let i = 0; i < 20; i++) await process.call(() => 0);
        });
        await run.step('charge', book(100), { undo: book(-100) });
      };
      const fraud = run.step('fraud', () => process.call(() => Promise.reject(new Error('fraud'))), { attempts: 1 });
      await Promise.all([pay(), fraud]);
    });
  });
  const failure = await cluster.run(caller.flows.execute('pay', id, undefined).catch((error: unknown) => error));
  expect(failure).toMatchObject({ message: 'fraud' });
  await cluster.advance(1000);
  expect([...bank.bookings.values()]).toEqual([]);
});

test('a step is undone only when the failure of its run is stored', async () => {
  const { cluster, bank, caller, id } = world;
  let isFraud = true;
  const declare = (flows: Flows, process: FlowProcess): void => {
    const book = (amount: number) => (attempt: { readonly key: string }) =>
      process.call(() => bank.book(attempt.key, amount));
    flows.declare('pay', async (run) => {
      const pay = async (): Promise<void> => {
        const slow = async (attempt: { readonly key: string }): Promise<number> => {
          for (let i = 0; i < 20; i++) await process.call(() => 0);
          return await book(100)(attempt);
        };
        await run.step('charge', slow, { undo: book(-100) });
        await run.step('receipt', book(0));
      };
      const check = async (): Promise<void> => {
        await process.call(() => 0);
        if (isFraud) throw new Error('fraud');
      };
      await Promise.all([pay(), check()]);
    });
  };
  const first = await world.owner(declare);
  first.delayRequests('failure', 100);
  first.onArrival = () => {
    if (bank.balance('/undo') < 0) first.die();
  };
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.until(() => bank.bookings.size > 0, 'the charge is made');
  await cluster.advance(50);
  first.die();
  isFraud = false;
  await world.owner(declare);
  await cluster.run(caller.flows.execute('pay', id, undefined));
  expect(bank.balance(id)).toBe(100);
});

test('a late result does not get into the journal of the next run', async () => {
  const { cluster, caller, id } = world;
  const rounds = 8;
  const done: number[] = [];
  const process = await world.owner((flows, own) => {
    flows.declare('rounds', async (run, round: number) => {
      const slow = async (): Promise<void> => {
        for (let i = 0; i < round; i++) await own.call(() => 0);
        done.push(round);
      };
      await Promise.all([run.step('a', () => own.call(() => 0)), run.step('b', slow)]);
      if (round < rounds) run.continueAsNew(round + 1);
    });
  });
  process.delayRequests('/s/a', 10);
  process.delayRequests('/s/b', 50);
  await cluster.run(caller.flows.execute('rounds', id, 1));
  expect(done).toEqual([1, 2, 3, 4, 5, 6, 7, 8]);
  await cluster.advance(1000);
  const left = await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/f/' }));
  expect(left.entries).toEqual([]);
});
