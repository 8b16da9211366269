/** A mistake inside a step holds its run, because the step may have taken effect in part. */
import { describe, expect, test } from 'vitest';

import { json } from '../../../../../src/client/index.ts';
import type { Service, StepAttempt, StepContext } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

const stateOf = async (world: LedgerWorld): Promise<string> => (await world.order()).state;

test('a step that uses an entity of another instance holds its run until a deploy corrects it', async () => {
  const world = await LedgerWorld.create();
  const instance = await world.cluster.run(world.cluster.client().shards('bills').join({ shards: 16 }));
  await world.cluster.run(instance.close());
  const bills = instance.entities({ prefix: 'bills/' });
  const codeWith =
    (mark: (attempt: StepAttempt) => unknown): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('charge', world.effect('charge'), { undo: world.effect('refund') });
        await run.step('mark', mark);
      });
  await world.up(codeWith(() => bills.update(ID, () => 'paid')));
  await world.start();
  expect([(await world.order()).state, world.effects]).toEqual(['held', ['charge']]);
  await world.down();
  await world.up(codeWith(world.effect('mark')));
  expect(world.effects).toEqual(['charge', 'mark']);
});

test.for([
  { usesKey: true, charges: 2, state: 'cancelled', effects: ['charge', 'refund'] },
  { usesKey: false, charges: 1, state: 'stuck', effects: [] },
])('a result that cannot be stored holds the run, which is $state after a cancel (key: $usesKey)', async (expected) => {
  const world = await LedgerWorld.create();
  let charges = 0;
  const charge = (attempt: StepAttempt): bigint => {
    if (expected.usesKey) world.effect('charge')(attempt);
    return BigInt(++charges);
  };
  await world.up((orders) =>
    orders.flow('checkout', (run) =>
      run
        .step('charge', charge, { undo: world.effect('refund') })
        .catch(() => run.step('elsewhere', world.effect('elsewhere'))),
    ),
  );
  await world.start();
  expect([await world.order(), charges]).toMatchObject([
    { state: 'held', stop: { kind: 'mistake', step: 'charge' } },
    1,
  ]);
  await world.cancel();
  await world.cluster.advance('2s');
  expect([await stateOf(world), world.effects, charges]).toEqual([expected.state, expected.effects, expected.charges]);
});

describe('a step that gives its key to a second transaction', () => {
  const ITEMS = ['cup', 'plate', 'bowl'];
  const take = (orders: Service, item: string, once: string): Promise<unknown> =>
    orders.transact((tx) => tx.add(`stock/${item}`, -1), { once });
  const stockOf = async ({ cluster }: LedgerWorld): Promise<unknown[]> => {
    const client = cluster.client().with(json());
    return await cluster.run(Promise.all(ITEMS.map(async (item) => (await client.get(`stock/${item}`))?.value ?? 0)));
  };

  test.each(['throws', 'catches', 'nests'])(
    'holds its run until a deploy corrects it, if the step %s the error',
    async (manner) => {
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
      await world.up(code(false));
      await world.start();
      await world.cluster.jumpClocks('2h');
      await world.cluster.advance('15s');
      expect(await world.order()).toMatchObject({ state: 'held', stop: { kind: 'mistake', step: 'reserve' } });
      expect([attempts, await stockOf(world), world.effects]).toEqual([1, [-1, 0, 0], []]);

      world.crash();
      await world.up(code(true));
      await world.cluster.advance('15s');
      expect([await stateOf(world), await stockOf(world), world.effects]).toEqual([
        'finished',
        [-1, -1, -1],
        ['charged'],
      ]);
    },
  );

  test('is not undone after a cancel, because its repetition has made only the first transaction', async () => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => {
        const reserve = async ({ key }: StepContext): Promise<void> => {
          for (const item of ITEMS) await take(orders, item, key);
        };
        return run.step('reserve', reserve, { undo: world.effect('released all') });
      });
    await world.up(code);
    await world.start();
    for (const action of ['cancel', 'retry'] as const) {
      await world.repair({ action });
      await world.cluster.advance('5s');
    }
    expect([await stateOf(world), world.effects]).toEqual(['held', []]);
  });
});
