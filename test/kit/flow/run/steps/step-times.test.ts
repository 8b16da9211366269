/** Tests the times of steps and waits in the journal. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import type { JournalEntry } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { kitEnvironment } from '../../../sim.ts';
import type { FlowProcess } from '../../flow-process.ts';
import { FlowWorld } from '../../flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(51);
});

afterEach(() => world.cluster.close());

const now = (): number => kitEnvironment(world.cluster).wallNow();

const journal = async (): Promise<ReadonlyMap<string, JournalEntry>> => {
  const prefix = `${new ServiceKeys('orders').run('pay', world.id)}s/`;
  const { entries } = await world.cluster.run(world.cluster.client().list({ prefix }));
  return new Map(entries.map(({ key, value }) => [key.slice(prefix.length), JSON.parse(value) as JournalEntry]));
};

/** Each attempt of a step takes 100 ms, and the first one fails. */
const pay = (flows: Flows, process: FlowProcess): void => {
  const work = async (): Promise<void> => {
    for (let i = 0; i < 50; i++) await process.call(() => 0);
  };
  flows.declare('pay', async (run) => {
    let attempts = 0;
    const charge = async (): Promise<void> => {
      await work();
      if (++attempts === 1) throw new Error('busy');
    };
    await run.step('charge', charge, { undo: work, retryFor: '1m' });
    await run.sleep('60s');
    await run.step('ship', work, { undo: () => new Promise(() => undefined) });
    await run.waitFor('cancel');
    await run.step('check', work, { undo: work });
    throw new Error('cancelled');
  });
};

test('the journal has the times of steps, waits and undos, and a new owner keeps them', async () => {
  const { cluster, caller, id } = world;
  const first = await world.owner(pay);
  const startedAt = now();
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.advance(5000);
  const charge = (await journal()).get('charge')!;
  expect(charge.at! - startedAt).toBeLessThan(100);
  // Two attempts, with a pause between them.
  expect(charge.end! - charge.at!).toBeGreaterThan(200);
  expect(charge.end! - charge.at!).toBeLessThan(1000);
  const sleep = (await journal()).get('sleep/1')!;
  expect(Math.abs(sleep.due! - sleep.at! - 60_000)).toBeLessThanOrEqual(1);
  expect(sleep.at! - charge.end!).toBeLessThan(10);

  first.die();
  await cluster.advance(60_000);
  await world.owner(pay);
  await cluster.advance(1000);
  const before = await journal();
  expect(before.get('charge')).toEqual(charge);
  expect(before.get('sleep/1')).toMatchObject({ at: sleep.at });
  expect(before.get('sleep/1')!.end).toBeGreaterThanOrEqual(sleep.due!);
  expect(before.get('wait/cancel/1')!.end).toBeUndefined();

  const sentAt = Math.floor(now());
  await cluster.run(caller.flows.send('pay', id, 'cancel', null));
  await cluster.advance(1000);
  const after = await journal();
  expect(after.get('wait/cancel/1')!.at).toBe(before.get('wait/cancel/1')!.at);
  expect(after.get('wait/cancel/1')!.end).toBeGreaterThanOrEqual(sentAt);
  // `check` is undone, `ship` is being undone.
  const check = after.get('check')!;
  expect(check.undoAt).toBeGreaterThanOrEqual(check.end!);
  expect(Math.abs(check.undoEnd! - check.undoAt! - 100)).toBeLessThan(10);
  expect(after.get('ship')).not.toHaveProperty('undoEnd');
});

test('a wait and a step of an older version, without times, are continued', async () => {
  const { cluster, caller, id } = world;
  const first = await world.owner(pay);
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await cluster.advance(5000);
  first.die();
  const prefix = `${new ServiceKeys('orders').run('pay', id)}s/`;
  for (const [name, entry] of await journal()) {
    const old = { ...entry, at: undefined, end: undefined };
    await cluster.run(cluster.client().put(`${prefix}${name}`, JSON.stringify(old)));
  }
  await cluster.advance(60_000);
  await world.owner(pay);
  await cluster.advance(1000);
  const entries = await journal();
  expect(entries.get('charge')).not.toHaveProperty('at');
  expect(entries.get('sleep/1')).not.toHaveProperty('at');
  expect(entries.get('sleep/1')!.end).toBeDefined();
  expect(entries.get('ship')!.at).toBeDefined();
});
