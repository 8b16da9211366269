/** The undos of a cancelled or failed run know what its open steps have done. */
import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { Run } from '../../../../src/kit/index.ts';
import { LedgerWorld } from '../ledger-world.ts';
import type { Code } from '../ledger-world.ts';

async function cancelled(world: LedgerWorld, code: Code): Promise<readonly string[]> {
  await world.up(code);
  await world.start();
  await world.cancel();
  await world.cluster.advance('8s');
  expect((await world.order()).state).toBe('cancelled');
  return world.effects;
}

test('an undo sees the result of the step that the cancel has met', async () => {
  const world = await LedgerWorld.create();
  const effects = await cancelled(world, (orders) =>
    orders.flow('checkout', async (run) => {
      let paid = 100;
      await run.step('charge', () => null, { undo: (attempt) => world.effect(`refunded ${paid}`)(attempt) });
      const refunded = await run.step('refund item', () => world.delay(2000).then(() => 30));
      paid -= refunded;
      await run.step('ship', world.effect('shipped'));
    }),
  );
  expect(effects).toEqual(['refunded 70']);
});

test.each(['before', 'during'])('a cancel %s the wait for a permit loses no charge of that step', async (when) => {
  const world = await LedgerWorld.create();
  const effects = await cancelled(world, (orders) => {
    const limit = orders.rateLimit('bank', { limit: 1, interval: '4s' });
    return orders.flow('checkout', async (run) => {
      await run.step('use the permits', async () => {
        while (await limit.tryAcquire());
      });
      await run.step(
        'charge',
        async (attempt) => {
          world.effect('charged')(attempt);
          if (when === 'before') await world.delay(2000);
          await limit.acquire();
          return 'payment';
        },
        { undo: (attempt) => attempt.result && world.effect('refunded')(attempt) },
      );
    });
  });
  expect(effects).toEqual(['charged', 'refunded']);
});

test('a cancel reaches the child of a step without an undo, also after a crash', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => {
    const child = orders.flow('pay', (run) => run.sleep('25s').then(() => run.step('charge', world.effect('charged'))));
    return orders.flow('checkout', (run) => run.step('pay', () => orders.execute(child, 'payment')));
  };
  await world.up(code);
  await world.start();
  world.crash();
  await world.cancel();
  await world.up(code);
  await world.cluster.advance('30s');
  // Nothing shows what the step has done before the crash.
  expect((await world.order()).stop).toMatchObject({ kind: 'unknownOutcome', step: 'pay', obstacle: 'ended' });
  await world.repair({ action: 'settle', step: 'pay', withoutEffect: true, note: 'it has only waited' }, 1000);
  await world.cluster.advance('1s');
  expect([(await world.order()).state, world.effects]).toEqual(['cancelled', []]);
});

test.each([
  [Error, 'failed', ['polled', 'refunded']],
  [TypeError, 'held', ['polled']],
] as const)('a step ends its own calls after the function has thrown (%#)', async (Thrown, state, effects) => {
  const world = await LedgerWorld.create();
  const checkout = async (run: Run<number>): Promise<void> => {
    await run.step('charge', () => null, { undo: world.effect('refunded') });
    const poll = async (): Promise<void> => {
      for (let i = 0; i < 2; i++) await run.sleep('1s');
      await run.step('last poll', world.effect('polled'));
    };
    const stock = run
      .step('stock', () => world.delay(100).then(() => Promise.reject(new NonRetryableError('none'))))
      .catch(() => Promise.reject(new Thrown('no handler')));
    await Promise.all([
      run.step('poll', poll),
      run.sleep('1s').then(() => run.step('late', world.effect('late'))),
      stock,
    ]);
  };
  await world.up((orders) => orders.flow('checkout', checkout));
  await world.start();
  await world.cluster.advance('3s');
  expect([(await world.order()).state, world.effects]).toEqual([state, effects]);
});
