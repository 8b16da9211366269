/** An exact service stops a run wherever a strict service only warns that it may pay twice. */
import { describe, expect, test } from 'vitest';

import { json } from '../../../../../src/client/index.ts';
import type { JournalEntry } from '../../../../../src/kit/flow/records.ts';
import { service } from '../../../../../src/kit/index.ts';
import type { Run, Service, StepContext, StepOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

const EXACT = { strict: 'exact' } as const;
const DAY_MS = 86_400_000;
const unanswered = ({ key }: StepContext): Promise<never> => Promise.reject(new Error(`no answer for ${key}`));
const stateOf = async (world: LedgerWorld): Promise<string> => (await world.order()).state;

describe('a step whose owner has crashed', () => {
  /** Returns the world after the outage, and the keys of all attempts. */
  async function crashFor(
    outage: string,
    options: StepOptions = {},
    rest = (world: LedgerWorld, _run: Run<number>): Promise<unknown> => world.delay(5000),
  ): Promise<[LedgerWorld, string[]]> {
    const [world, keys] = [await LedgerWorld.create(), [] as string[]];
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => run.step('charge', ({ key }) => keys.push(key) && rest(world, run), options));
    await world.up(code, EXACT);
    await world.start();
    world.crash();
    await world.cluster.skip(outage);
    await world.up(code, EXACT);
    await world.cluster.advance('15s');
    return [world, keys];
  }

  test.each<[string, StepOptions]>([
    ['22h', {}],
    ['2d', { retryFor: '3d' }],
  ])('is repeated after %s with %j', async (outage, options) => {
    const [world, keys] = await crashFor(outage, options);
    expect([await stateOf(world), keys.length, [...world.doubts]]).toEqual(['finished', 2, []]);
  });

  test.each([
    ['retry', 'finished', 2],
    ['settle', 'finished', 1],
    ['cancel', 'cancelled', 1],
  ] as const)('waits after a day for an operator, who can %s it', async (action, state, attempts) => {
    const [world, keys] = await crashFor('1d');
    expect(await world.order()).toMatchObject({ state: 'stuck', reason: expect.stringContaining('forgotten its key') });
    await world.repair(action === 'settle' ? { action, step: 'charge', note: 'the bank has it' } : { action });
    await world.cluster.advance('15s');
    expect([await stateOf(world), keys.length]).toEqual([state, attempts]);
  });

  test('needs one retry for itself, and one for its inner step', async () => {
    const [world] = await crashFor('1d', {}, ({ delay }, run) => run.step('inner', () => delay(5000)));
    for (const step of ['charge', 'inner']) {
      expect((await world.order()).reason).toContain(`the step ${step} has`);
      await world.repair({ action: 'retry' });
      await world.cluster.advance('7s');
    }
    expect(await stateOf(world)).toBe('finished');
  });

  test('waits for an operator also if it awaits a message', async () => {
    const [world, keys] = await crashFor('1d', {}, (_, run) => run.waitFor('paid'));
    await world.wake();
    await world.cluster.advance('5s');
    expect([await stateOf(world), keys.length]).toEqual(['stuck', 1]);
  });
});

test('a flow still gets the error of a step without an undo, and its first attempt may be late', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await run.sleep('1h');
      await run.step('mail', unanswered, { attempts: 2 }).catch(() => run.step('note', world.effect('noted')));
    });
  await world.up(code, EXACT);
  await world.start();
  world.crash();
  await world.cluster.skip('2d');
  await world.up(code, EXACT);
  await world.cluster.advance('15s');
  expect([await stateOf(world), world.effects]).toEqual(['finished', ['noted']]);
});

test('a step without a key gets only its attempts, also with maxPause', async () => {
  const world = await LedgerWorld.create();
  let charges = 0;
  const charge = (): never => {
    throw new Error(`no answer to charge ${++charges}`);
  };
  const options = { attempts: 1, maxPause: '1s', undo: world.effect('refunded') };
  await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', charge, options)), EXACT);
  await world.start();
  await world.cluster.advance('20s');
  expect([await stateOf(world), charges]).toEqual(['stuck', 1]);
});

describe('a step that gives its key to a second transaction', () => {
  const ITEMS = ['cup', 'plate', 'bowl'];
  const take = (orders: Service, item: string, once: string): Promise<unknown> =>
    orders.transact((tx) => tx.add(`stock/${item}`, -1), { once });
  const stockOf = async ({ cluster }: LedgerWorld): Promise<unknown[]> => {
    const client = cluster.client().with(json());
    return await cluster.run(Promise.all(ITEMS.map(async (item) => (await client.get(`stock/${item}`))?.value ?? 0)));
  };

  test.each(['throws', 'catches', 'nests'])('waits for a retry, if the step %s the error', async (manner) => {
    const world = await LedgerWorld.create();
    let attempts = 0;
    const code =
      (isCorrected: boolean): Code =>
      (orders) =>
        orders.flow('checkout', async (run) => {
          const reserve = async ({ key }: StepContext): Promise<void> => {
            attempts++;
            for (const [i, item] of ITEMS.entries()) {
              const taking = take(orders, item, isCorrected && i > 0 ? `${key}/${item}` : key);
              await (manner === 'catches' ? taking.catch(() => null) : taking);
            }
          };
          const step = (): Promise<void> => run.step('reserve', reserve);
          await (manner === 'nests' ? run.step('outer', step) : step()).catch(() => null);
          await run.step('charge', world.effect('charged'));
        });
    await world.up(code(false), EXACT);
    await world.start();
    await world.cluster.skip('2h');
    world.crash();
    await world.up(code(true), EXACT);
    await world.cluster.advance('15s');
    expect(await world.order()).toMatchObject({ state: 'stuck', reason: expect.stringContaining('keep the key') });
    expect([attempts, await stockOf(world), world.effects]).toEqual([1, [-1, 0, 0], []]);

    await world.repair({ action: 'retry' });
    await world.cluster.advance('5s');
    expect([await stateOf(world), await stockOf(world), world.effects]).toEqual([
      'finished',
      [-1, -1, -1],
      ['charged'],
    ]);
  });

  test('is not undone after a cancel, because its repetition has made only the first transaction', async () => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => {
        const reserve = async ({ key }: StepContext): Promise<void> => {
          for (const item of ITEMS) await take(orders, item, key);
        };
        return run.step('reserve', reserve, { undo: world.effect('released all') });
      });
    await world.up(code, EXACT);
    await world.start();
    for (const action of ['cancel', 'retry'] as const) {
      await world.repair({ action });
      await world.cluster.advance('5s');
    }
    expect([await stateOf(world), world.effects]).toEqual(['stuck', []]);
  });
});

test('an operator can settle a step although its catch has made further steps', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await run.step('charge', unanswered, { attempts: 1 }).catch(async (error: unknown) => {
        for (const name of ['mark', 'notify']) await run.step(name, () => null);
        throw error;
      });
      await run.step('ship', world.effect('shipped'));
    });
  await world.up(code, EXACT);
  await world.start();
  await world.repair({ action: 'settle', step: 'charge', note: 'the bank has it' });
  await world.cluster.advance('15s');
  expect([await stateOf(world), world.effects]).toEqual(['finished', ['shipped']]);
});

test('a flow gets the error of a step whose retryFor of a day is over', async () => {
  const world = await LedgerWorld.create();
  const options = { retryFor: '1d', maxPause: '1s' };
  const code: Code = (orders) =>
    orders.flow('checkout', (run) => run.step('notify', unanswered, options).catch(() => null));
  await world.up(code, EXACT);
  await world.start();
  await world.cluster.advance('30s');
  await world.down();
  const client = world.cluster.client().with(json<JournalEntry>());
  const key = `${new ServiceKeys('orders').run('checkout', ID)}s/notify`;
  // Simulating a day of attempts would take minutes.
  const { value } = (await world.cluster.run(client.get(key)))!;
  const leftMs = 20_000;
  await world.cluster.run(client.put(key, { ...value, at: world.now - DAY_MS + leftMs, triedMs: DAY_MS - leftMs }));
  await world.up(code, EXACT);
  await world.cluster.advance('30s');
  expect(await stateOf(world)).toBe('finished');
});

test('other values of strict are refused', () => {
  const cluster = 'http://127.0.0.1:1';
  expect(() => service('orders', { cluster, strict: 'Exact' as never })).toThrow("must be true or false, or 'exact'");
  expect(() => service('orders', { cluster }).flow('a', () => 1, { strict: false as never })).toThrow(
    "strict of the flow a must be true or 'exact'",
  );
});

test('the hold after a rollback says how to roll back, and the run continues with the added step', async () => {
  const world = await LedgerWorld.create();
  const code =
    (hasCheck: boolean): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        if (hasCheck) await run.step('check', world.effect('checked'), { added: 'skip' });
        await run.waitFor('wake');
      });
  await world.up(code(true), EXACT);
  await world.start();
  await world.down();
  await world.up(code(false), EXACT);
  await world.wake();
  await world.cluster.advance('15s');
  const advice = 'To roll back the deploy that has added check, keep that call in the code';
  expect(await world.order()).toMatchObject({ state: 'held', reason: expect.stringContaining(advice) });
  await world.down();
  await world.up(code(true), EXACT);
  await world.cluster.advance('5s');
  expect([await stateOf(world), world.effects]).toEqual(['finished', ['checked']]);
});
