/** Tests that no run ends the process: large ones, and those with unexpected errors. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import type { Flows } from '../../../src/kit/flow/flows.ts';
import type { JournalEntry } from '../../../src/kit/flow/stored/journal-entry.ts';
import { Journal } from '../../../src/kit/flow/stored/journal.ts';
import { FlowWorld } from './flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(31);
});

afterEach(() => world.cluster.close());

const failureOf = (): Promise<unknown> =>
  world.cluster.run(world.caller.flows.execute('pay', world.id, undefined).catch((error: unknown) => error));

test('a failed run with large results undoes its steps', async () => {
  const owner = await world.owner((flows) => {
    flows.declare('pay', async (run) => {
      for (const name of ['a', 'b']) {
        await run.step(name, () => 'x'.repeat(400_000), { undo: ({ key }) => world.bank.book(key, -1) });
      }
      throw new Error('failed');
    });
  });
  expect(await failureOf()).toMatchObject({ message: 'failed' });
  expect([...world.bank.bookings.keys()].map((key) => key.split('/').slice(-2).join('/'))).toEqual([
    'b/undo',
    'a/undo',
  ]);
  expect(owner.errors).toEqual([]);
});

test.each([['step'], ['flow']])('a value without a text, thrown by a %s, fails the run', async (thrower) => {
  const fail = (): never => {
    // oxlint-disable-next-line no-throw-literal, typescript/only-throw-error
    throw Object.create(null);
  };
  const owner = await world.owner((flows) => {
    flows.declare('pay', (run) => (thrower === 'flow' ? fail() : run.step('a', fail, { attempts: 1 })));
  });
  expect(await failureOf()).toMatchObject({ message: 'a value that has no text was thrown' });
  expect(owner.errors).toEqual([]);
});

test('an unexpected error halts only its run, and the next owner continues it', async () => {
  const declare = (flows: Flows): void => {
    flows.declare('pay', async (run) => {
      await run.step('charge', () => 1, { undo: ({ key }) => world.bank.book(key, -1) });
      throw new Error('failed');
    });
    flows.declare('quick', () => 'done');
  };
  const first = await world.owner(declare);
  const { set } = Journal.prototype;
  const spy = vi.spyOn(Journal.prototype, 'set').mockImplementation(function (this: Journal, name, entry) {
    if (entry.undo === 'done') throw new Error('defect');
    set.call(this, name, entry);
  });
  await world.cluster.run(world.caller.flows.startRun('pay', world.id, undefined));
  await world.cluster.advance(100);
  spy.mockRestore();
  expect(first.errors).toMatchObject([{ code: 'ERR_RUN_STUCK', cause: { message: 'defect' } }]);
  expect(await world.cluster.run(world.caller.flows.execute('quick', world.id, undefined))).toBe('done');
  await world.owner(declare);
  expect(await failureOf()).toMatchObject({ message: 'failed' });
});

test('the fields that 0.8.0 did not store leave the same room for results', () => {
  const entry = { type: 'step', order: 1, result: 'booked' } as const;
  const added = { follows: 0, write: { revision: 7, once: 'orders/pay/1/row' } };
  const sizesOf = (stored: JournalEntry): number[] => {
    const run = { flow: 'pay', id: '1', record: { run: 'a' }, entries: { a: stored }, decisions: {} };
    const journal = Journal.of('run/', run);
    const loaded = journal.bytes;
    journal.set('b', stored);
    return [loaded, journal.bytes];
  };
  expect(sizesOf({ ...entry, ...added })).toEqual(sizesOf(entry));
});
