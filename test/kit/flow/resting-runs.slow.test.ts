/** Tests runs that seem only to wait: behind a promise, after a late watch, or for an operator. */
import { expect, test } from 'vitest';
import { z } from 'zod';

import { ServiceKeys } from '../../../src/kit/keys.ts';
import { ID, LedgerWorld } from './ledger-world.ts';
import type { Code } from './ledger-world.ts';

const KEYS = new ServiceKeys('orders');

test('a branch behind a promise continues after two deploys, and its guard then costs no replay', async () => {
  const world = await LedgerWorld.create();
  const { cluster } = world;
  let calls = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      calls++;
      const work = async (): Promise<void> => {
        await run.step('charge', world.effect('charge'));
        await world.delay(5000);
        await run.step('ship', world.effect('ship'));
      };
      await Promise.all([run.waitFor('delivered'), work()]);
    });
  await world.up(code);
  await world.start();
  for (const call of [2, 3]) {
    await world.down();
    await world.up(code);
    await cluster.until(() => calls === call, 'the replay');
    await cluster.advance('1s');
  }
  await cluster.advance('26s');
  expect([calls, world.effects]).toEqual([3, ['charge', 'ship']]);
  expect(await cluster.run(cluster.client().count({ prefix: KEYS.allTimers }))).toBe(0);
});

test('a run does not rely on a timer that it knows only from the watch', async () => {
  const world = await LedgerWorld.create();
  const { cluster } = world;
  const client = cluster.client();
  let attempts = 0;
  await world.up((orders) =>
    orders.flow('checkout', async (run) => {
      await run.waitFor('wake');
      await world.delay(1000);
      await run.step('refund', () => (attempts++, world.delay(60_000)));
    }),
  );
  await world.start();
  await world.wake();
  await cluster.advance(500);
  // For the owner, this looks like the late report of a timer that it has deleted.
  await cluster.run(client.deleteRange({ prefix: KEYS.allTimers }));
  await cluster.until(() => attempts === 1, 'the step begins');
  expect(await cluster.run(client.get(KEYS.timer(0, 'checkout', ID, '')))).not.toBeNull();
});

test.each([undefined, 1])(
  'an invalid message holds the run until a retry drops it (memory: %s)',
  async (maxIdleBytes) => {
    const world = await LedgerWorld.create();
    let calls = 0;
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        calls++;
        await run.step('charge', world.effect('charge'), { undo: world.effect('refund') });
        return (await run.waitFor('packed', { timeout: '2d', schema: z.string() }))?.data;
      });
    const send = async (data: unknown): Promise<void> => {
      await world.call(({ orders, flow }) => orders.send(flow, ID, 'packed', data));
      await world.cluster.advance('1s');
    };
    await world.up(code, { maxIdleBytes });
    await world.start();
    const wait = (await world.order()).steps.at(-1);
    for (const data of [4711, 4712]) {
      await send(data);
      expect(await world.order()).toMatchObject({
        state: 'held',
        reason: expect.stringContaining('wait/packed/1') as string,
      });
      expect(await world.call(({ orders, flow }) => orders.retry(flow, ID))).toEqual({ isApplied: true });
      expect(await world.order()).toMatchObject({ state: 'waiting', steps: expect.arrayContaining([wait]) as unknown });
    }
    await send('P-7');
    expect([(await world.order()).result, world.effects]).toEqual(['P-7', ['charge']]);
    // The timer that a held run writes must not load it again and again.
    expect(calls).toBeLessThan(15);
  },
);

test.each(['child', 'sleep'])('an evicted run at an added %s is loaded seldom, and in time', async (kind) => {
  const world = await LedgerWorld.create();
  let calls = 0;
  const codeOf =
    (hasReview: boolean): Code =>
    (orders) => {
      const review = orders.flow('review', (run) => run.sleep('1m'));
      return orders.flow('checkout', async (run) => {
        calls++;
        if (hasReview && kind === 'child') await run.child(review, run.id, null, { added: 'run' });
        else if (hasReview) await run.sleep('1m', { name: 'review', added: 'run' });
        await run.step('charge', world.effect('charge'));
        await run.waitFor('wake');
      });
    };
  await world.up(codeOf(false));
  await world.start();
  await world.down();
  await world.up(codeOf(true), { maxIdleBytes: 1 });
  await world.wake();
  await world.cluster.advance('1s');
  expect(calls).toBeLessThan(10);
  await world.cluster.advance('70s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['charge']]);
});

test('a repair that waits behind an added child does not load its run again and again', async () => {
  const world = await LedgerWorld.create();
  let calls = 0;
  const codeOf =
    (hasReview: boolean): Code =>
    (orders) => {
      const review = orders.flow('review', (run) => run.sleep('1m'));
      return orders.flow('checkout', async (run) => {
        // Virtual time stands still during such loads.
        if (++calls > 50) world.crash();
        if (hasReview) await run.child(review, run.id, null, { added: 'run' });
        await run.step('charge', world.effect('charge'));
        await run.step('ship', () => Promise.reject(new Error('the carrier is down')));
      });
    };
  await world.up(codeOf(false));
  await world.start();
  await world.down();
  await world.up(codeOf(true), { maxIdleBytes: 1 });
  const settled = world.repair({ action: 'settle', step: 'ship', note: 'by hand' }, 20_000);
  await expect(settled).rejects.toThrow('it is not at the step ship');
  expect(calls).toBeLessThan(15);
});

test('an evicted run with an open child ends its sleep on time', async () => {
  const world = await LedgerWorld.create();
  let calls = 0;
  const code: Code = (orders) => {
    const review = orders.flow('review', (run) => run.waitFor('never'));
    return orders.flow('checkout', async (run) => {
      if (++calls > 50) world.crash();
      await Promise.race([run.child(review, run.id, null), run.sleep('20s')]);
      await run.step('remind', world.effect('remind'));
    });
  };
  await world.up(code, { maxIdleBytes: 1 });
  await world.start();
  world.slowDown(50);
  await world.cluster.advance('25s');
  expect(calls).toBeLessThan(15);
  expect(world.effects).toEqual(['remind']);
});

test('a message in the outbox wins against a deadline after the clock was set back', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await Promise.race([run.waitFor('early'), run.sleep('5s')]);
      await run.step('set back', () => world.jumpClock(-8000));
      // By the clock, this deadline is before the deliveries for the first one.
      const outcome = await Promise.race([run.waitFor('paid').then(() => 'ship'), run.sleep('4s')]);
      await run.step('end', world.effect(outcome ?? 'cancel'));
    });
  await world.up(code, { maxIdleBytes: 1 });
  await world.start();
  await world.cluster.advance('6s');
  await world.call(({ orders, flow }) =>
    orders.tx((tx) => {
      tx.send(flow, ID, 'paid');
      world.intercept = () => Promise.reject(world.outage);
    }),
  );
  await world.cluster.advance('10s');
  await world.wake();
  await world.cluster.advance('5s');
  world.intercept = () => null;
  await world.cluster.advance('30s');
  expect(world.effects).toEqual(['ship']);
});
