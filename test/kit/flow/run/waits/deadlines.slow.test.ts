/** A deadline is fixed once, and a sleep without a name does not end early. */
import { expect, test } from 'vitest';

import type { Run } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld } from '../../ledger-world.ts';
import type { Code } from '../../ledger-world.ts';

const HOUR_MS = 3_600_000;

function flowOf(work: (run: Run<number>) => Promise<unknown>): Code {
  return (orders) => orders.flow('checkout', work);
}

/** Returns the hours from the start of the order to each of its open deadlines. */
async function deadlinesOf(world: LedgerWorld): Promise<number[]> {
  const { startedAt, steps } = await world.order();
  return steps.flatMap(({ due }) => (due === null ? [] : Math.round((due - startedAt!) / HOUR_MS)));
}

/** Starts the order, crashes its process, and replays it after some hours. */
async function replayAfter(world: LedgerWorld, hours: number, code: Code, next = code): Promise<void> {
  await world.up(code);
  await world.start();
  world.crash();
  await world.cluster.jumpClocks(hours * HOUR_MS);
  await world.up(next);
  await world.wake();
  await world.cluster.advance('25s');
}

const WAITS: Record<string, (run: Run<number>, ms: number) => Promise<unknown>> = {
  sleep: (run, ms) => run.sleep(ms),
  'named sleep': (run, ms) => run.sleep(ms, { name: 'deadline' }),
  timeout: (run, ms) => run.waitFor('packed', { timeout: ms }),
  'sleep in a step': (run, ms) => run.step('poll', () => run.sleep(ms)),
};

test.each(Object.keys(WAITS))('a %s beside an open step keeps its deadline in a crash', async (kind) => {
  const world = await LedgerWorld.create();
  const ship = (): Promise<void> => world.delay(9 * HOUR_MS);
  await replayAfter(
    world,
    2,
    flowOf((run) => Promise.race([run.step('ship', ship), WAITS[kind]!(run, 5 * HOUR_MS)])),
  );
  expect([(await world.order()).state, await deadlinesOf(world)]).toEqual(['running', [5]]);
});

test('a deadline that begins with a step is part of the commit of that step', async () => {
  const world = await LedgerWorld.create();
  await world.up(flowOf((run) => Promise.race([run.step('ship', () => world.delay(5000)), run.sleep('1h')])));
  await world.start();
  const entries = (await world.snapshot()).filter(({ key }) => key.includes(`/${ID}/s/`));
  expect(entries.map(({ modRevision }) => modRevision - entries[0]!.createRevision)).toEqual([0, 0]);
});

/** Form → the limit, and its end in hours after a hold of two. */
const LIMITS: Record<string, [(date: number, now: number) => number | string | Date, number]> = {
  'a Date': [(date) => new Date(date), 5],
  'the text of a date': [(date) => new Date(date).toISOString(), 5],
  'date - run.now()': [(date, now) => date + 1 - now, 5],
  'whole seconds': [() => HOUR_MS, 3],
};

test.each(Object.keys(LIMITS))('sleeps and timeouts with %s end as meant after a hold and a replay', async (form) => {
  const [limitOf, hours] = LIMITS[form]!;
  const world = await LedgerWorld.create();
  const code = (hasBug: boolean): Code =>
    flowOf(async (run) => {
      await run.step('plan', () => null);
      if (hasBug) throw new TypeError('order.address is undefined');
      const timeout = limitOf(run.now() + 5 * HOUR_MS, run.now());
      await Promise.all([run.sleep(timeout), run.sleep(timeout, { name: 'end' }), run.waitFor('packed', { timeout })]);
      await run.step('end', world.effect('ended'));
    });
  await replayAfter(world, 2, code(true), code(false));
  expect(await deadlinesOf(world)).toEqual([hours, hours, hours]);
  await world.down();
  await world.cluster.jumpClocks((hours - 2) * HOUR_MS);
  await world.up(code(false));
  await world.cluster.advance('15s');
  expect(world.effects).toEqual(['ended']);
});

test.each([
  ...[new Date(0), '2001-02-28', '2001-02-28T23:30-05:00', '2001-02-28T24:00Z'].map(
    (date) => [date, 'finished'] as const,
  ),
  ...[new Date(Number.NaN), '2001-02-30', '2001-02-28T09:00', '2001-02-28T25:00Z', '2001-'].map(
    (date) => [date, 'held'] as const,
  ),
])('a sleep until %s leaves its run %s at once, despite a catch', async (date, state) => {
  const world = await LedgerWorld.create();
  await world.up(flowOf((run) => run.sleep(date).catch(() => null)));
  await world.start();
  expect((await world.order()).state).toBe(state);
});

test('after a hold, a text and a number from another clock count from the present', async () => {
  const world = await LedgerWorld.create();
  const code = (hasBug: boolean): Code =>
    flowOf(async (run) => {
      const date = await run.step('plan', () => world.now + 5 * HOUR_MS);
      if (hasBug) throw new TypeError('order.address is undefined');
      run.now();
      // `world.now` lacks the skipped hours.
      await Promise.all([run.sleep('1h'), world.delay(1).then(() => run.sleep(date - world.now - 2 * HOUR_MS))]);
    });
  await replayAfter(world, 2, code(true), code(false));
  expect(await deadlinesOf(world)).toEqual([3, 5]);
});

test('a message that has come during a hold wins against a date that has passed', async () => {
  const world = await LedgerWorld.create();
  const code = (hasBug: boolean): Code =>
    flowOf(async (run) => {
      const date = await run.step('plan', () => world.now + HOUR_MS);
      if (hasBug) throw new TypeError('order.address is undefined');
      const woken = await Promise.race([run.sleep(new Date(date)), run.waitFor('wake')]);
      await run.step('end', world.effect(woken ? 'shipped' : 'refunded'));
    });
  await world.up(code(true));
  await world.start();
  await world.wake();
  await world.down();
  await world.cluster.jumpClocks('2h');
  await world.up(code(false));
  await world.cluster.advance('15s');
  expect(world.effects).toEqual(['shipped']);
});

test.each([
  [true, ['thank'], [336]],
  [false, [], [1, 336]],
])(
  'sleeps with jitter whose branches ask in another order go on only with names (%s)',
  async (hasNames, effects, hours) => {
    const world = await LedgerWorld.create();
    let calls = 0;
    const code = flowOf((run) => {
      const replays = calls++;
      const branch = async (name: string, readMs: number, least: number): Promise<void> => {
        await world.delay(readMs);
        await run.sleep(least * HOUR_MS + 5000 * replays, hasNames ? { name } : {});
        await run.step(name, world.effect(name));
      };
      return Promise.all([branch('thank', 10 + 20 * replays, 1), branch('pay out', 20, 336)]);
    });
    await replayAfter(world, 2, code);
    expect([world.effects, await deadlinesOf(world)]).toEqual([effects, hours]);
    expect((await world.order()).state).toBe(hasNames ? 'waiting' : 'held');
  },
);

test.each(['9h', '3h'])(
  'a sleep of 5h without a name that is now %s holds its run, and keeps its deadline',
  async (duration) => {
    const world = await LedgerWorld.create();
    await replayAfter(
      world,
      2,
      flowOf((run) => run.sleep('5h')),
      flowOf((run) => run.sleep(duration)),
    );
    expect(await deadlinesOf(world)).toEqual([5]);
    expect(world.reports).toEqual([expect.stringMatching(/is held.*\{ name: 'NAME', was: 'sleep\/1' \}/u)]);
  },
);
