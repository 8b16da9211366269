/** A restore takes back the transaction of a step, while the database has the finished step. */
import { describe, expect, onTestFinished, test } from 'vitest';

import { json } from '../../../../../src/client/index.ts';
import { unsettledSteps } from '../../../../../src/kit/flow/repair/repair-rules.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Flow, Run, StepAttempt } from '../../../../../src/kit/index.ts';
import { add, WalletWorld, WITHDRAW } from './wallet-world.ts';
import type { Shop, WorldOptions } from './wallet-world.ts';

interface Steps {
  readonly shop: Shop;
  /** Takes 30 from the wallet, with an undo. */
  debit(): Promise<unknown>;
  pay(): Promise<unknown>;
}

type Code = (run: Run, steps: Steps, input: number) => Promise<unknown>;

const usual: Code = async (run, steps) => {
  await run.waitFor('approved');
  await steps.debit();
  await run.waitFor('payday');
  await steps.pay();
};

const held = (text: string): object => ({ state: 'held', reason: expect.stringContaining(text) });

/** Fills the wallet with 100, and starts the run `w1`. */
async function open(code: Code = usual, options: WorldOptions = {}) {
  const payouts = new Set<string>();
  const world = await WalletWorld.create(
    (shop) =>
      shop.flow(WITHDRAW, (run, input) => {
        const work = ({ key }: StepAttempt): Promise<void> =>
          shop.transact(
            async (tx) => {
              const left = (await tx.get<number>('wallet'))! - 30;
              if (left < 0) throw new NonRetryableError('no funds');
              tx.put('wallet', left);
            },
            { once: key },
          );
        const debit = () => run.step('debit', work, { undo: ({ key }) => add(shop, 30, key) });
        return code(run, { shop, debit, pay: () => run.step('pay', ({ key }) => void payouts.add(key)) }, input);
      }),
    options,
  );
  onTestFinished(() => world.cluster.close());
  await world.call((shop) => add(shop, 100));
  const empty = await world.snapshot();
  await world.act((shop) => shop.startRun(WITHDRAW, 'w1', 0));
  return {
    world,
    /** Snapshots from before and after the start of the run. */
    empty,
    started: await world.snapshot(),
    send: (message: string) => world.act((shop) => shop.send(WITHDRAW, 'w1', message)),
    retry: () => world.act((shop) => shop.retry(WITHDRAW, 'w1')),
    settle: (step = 'debit') => world.act((shop) => shop.settle(WITHDRAW, 'w1', { step, note: 'checked' })),
    cancel: async () => {
      await world.call((shop) => shop.cancel(WITHDRAW, 'w1'));
      await world.cluster.advance('15s');
    },
    books: async () => [(await world.run())?.state, await world.read(), payouts.size * 30],
  };
}

describe('an open run', () => {
  test.for(['started', 'empty'] as const)('is held until a retry repeats its debit: snapshot %s', async (name) => {
    const { world, send, retry, books, ...snapshots } = await open();
    await send('approved');
    await world.restore(snapshots[name]);
    await send('payday');
    const run = (await world.run())!;
    expect([run, unsettledSteps(run)]).toMatchObject([held('the step "debit". Execute them again with'), ['debit']]);
    expect(await books()).toEqual(['held', 100, 0]);
    await retry();
    expect(await books()).toEqual(['finished', 70, 30]);
    expect(world.reports).toEqual([expect.stringContaining('the run is held: a restore may have taken back')]);
  });

  test('stays held over a crash, a replay, and a restore of the held run', async () => {
    const { world, send, started, books } = await open();
    await send('approved');
    await world.restore(started);
    const marked = await world.snapshot();
    await send('payday');
    world.crash();
    await world.start();
    await world.cluster.jumpClocks('10m');
    await world.cluster.advance('5s');
    expect(await books()).toEqual(['held', 100, 0]);
    await world.restore(marked);
    expect(await books()).toEqual(['held', 100, 0]);
  });

  test('continues after a settle, and is held again if a restore takes that back', async () => {
    const { world, send, settle, started, books } = await open();
    await send('approved');
    await world.restore(started);
    const marked = await world.snapshot();
    await expect(settle('pay')).rejects.toThrow('its step pay has lost no transaction');
    await settle();
    expect(await books()).toEqual(['waiting', 100, 0]);
    await world.restore(marked);
    expect(await books()).toEqual(['held', 100, 0]);
    await settle();
    await send('payday');
    expect(await books()).toEqual(['finished', 100, 30]);
  });

  test.for(['step', 'child'])('begins no %s that was about to follow', async (next) => {
    const child: Flow<number, unknown> = { name: 'withdraw' };
    let isReady = false;
    const { world, send, started, retry, books } = await open(async (run, steps, input) => {
      if (input === 1) return await steps.pay();
      await run.waitFor('approved');
      await steps.debit();
      await run.step('check', () => null);
      // An open step or wait here would stop the held run before it comes to the next call.
      if (!isReady) await new Promise(() => undefined);
      return await (next === 'step' ? steps.pay() : run.child(child, 'payout', 1));
    });
    await send('approved');
    const names = async (): Promise<string[]> => (await world.run())!.steps.map(({ name }) => name);
    const begun = await names();
    isReady = true;
    await world.restore(started);
    expect(await names()).toEqual(begun);
    expect(await books()).toEqual(['held', 100, 0]);
    await retry();
    expect(await books()).toEqual(['finished', 70, 30]);
  });

  test('repeats several steps in their order, also after a payout', async () => {
    const { world, send, started, retry, books } = await open(async (run, steps) => {
      await run.waitFor('approved');
      await steps.debit();
      await steps.pay();
      await run.step('fee', ({ key }) => add(steps.shop, -5, key));
      await run.waitFor('end');
    });
    await send('approved');
    await world.restore(started);
    expect(await world.run()).toMatchObject(held('the step "debit", the step "fee"'));
    await retry();
    expect(await books()).toEqual(['waiting', 65, 30]);
  });

  test('stays held if the repetition fails, until another retry succeeds', async () => {
    const { world, send, started, retry, books } = await open();
    await send('approved');
    await world.restore(started);
    await world.call((shop) => add(shop, -90));
    await send('payday');
    await retry();
    expect(await world.run()).toMatchObject(held('its repetition has written nothing, and has failed: no funds'));
    await world.call((shop) => add(shop, 90));
    await retry();
    expect(await books()).toEqual(['finished', 70, 30]);
  });

  test('stays held if the repetition has another result than later steps have got', async () => {
    const { world, send, started, retry, settle, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', ({ key }) => add(shop, -30, key));
      await run.waitFor('end');
    });
    await send('approved');
    await world.restore(started);
    await world.call((shop) => add(shop, 1));
    await retry();
    expect(await world.run()).toMatchObject(held('its repetition has written, and has returned another result: 71'));
    await settle();
    expect(await books()).toEqual(['waiting', 71, 0]);
  });

  /** Restores the cluster to before the steps of `code`, which follow a message. */
  async function restoredAfter(code: (run: Run, shop: Shop) => Promise<unknown>) {
    const opened = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await code(run, shop);
      await run.waitFor('end');
    });
    await opened.send('approved');
    await opened.world.restore(opened.started);
    return opened;
  }

  test.for<[string, (run: Run, shop: Shop) => Promise<unknown>]>([
    [
      'has sent a message',
      (run, shop) =>
        run.step('debit', ({ key }) =>
          shop.transact((tx) => (tx.send(WITHDRAW, 'w2', 'pay'), tx.add('wallet', -30)), { once: key }),
        ),
    ],
    [
      'has sent a message in a transaction of its own',
      (run, shop) =>
        run.step('debit', async ({ key }) => {
          await add(shop, -30, key);
          await shop.transact((tx) => tx.send(WITHDRAW, 'w2', 'pay'), { once: `${key}/send` });
        }),
    ],
    ['has no once', (run, shop) => run.step('debit', () => add(shop, -30))],
    [
      'has no once in its first transaction',
      (run, shop) => run.step('debit', async ({ key }) => (await add(shop, -30), await add(shop, -5, key))),
    ],
    ['is inside a step', (run, shop) => run.step('outer', () => run.step('debit', ({ key }) => add(shop, -30, key)))],
  ])('needs a settle for a step that %s', async ([, code]) => {
    const { world, retry } = await restoredAfter(code);
    expect(await world.run()).toMatchObject(held('"debit". Correct the keys by hand'));
    await expect(retry()).rejects.toThrow('it is held');
  });

  test('needs a settle for a step that has found a record of 0.8.0', async () => {
    const { world, send, started } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', () => add(shop, -30, 'old'));
      await run.waitFor('end');
    });
    await world.cluster.run(world.cluster.client().with(json()).put('kit/s/shop/once/old', { result: 70 }));
    await send('approved');
    await world.restore(started);
    expect(await world.run()).toMatchObject(held('"debit". Correct the keys by hand'));
  });

  test('is not held for a transaction that has only started a run', async () => {
    const { world } = await restoredAfter((run, shop) =>
      run.step('start', ({ key }) => shop.transact((tx) => tx.start(WITHDRAW, 'w2', 0), { once: key })),
    );
    expect(await world.run()).toMatchObject({ state: 'waiting' });
  });

  test('stays held if the repetition of a failed step succeeds', async () => {
    let isLocked = true;
    const { world, retry } = await restoredAfter((run, shop) => {
      const transfer = async ({ key }: StepAttempt): Promise<void> => {
        await add(shop, -30, key);
        if (isLocked) throw new NonRetryableError('the receiver is locked');
      };
      return run.step('debit', transfer).catch(() => null);
    });
    isLocked = false;
    await retry();
    expect(await world.run()).toMatchObject(held('has succeeded, although it had failed'));
  });

  test('stays held until a repetition has made both of two transactions', async () => {
    const { world, retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', async ({ key }) => {
        await shop.transact((tx) => tx.put('reserved', true), { once: `${key}/reserve` });
        await shop.transact((tx) => tx.add('wallet', -30, { min: 0 }), { once: `${key}/debit` });
      }),
    );
    await world.call((shop) => add(shop, -90));
    await retry();
    expect(await world.run()).toMatchObject(held('has made only some of its transactions'));
    await world.call((shop) => add(shop, 90));
    await retry();
    expect(await books()).toEqual(['waiting', 70, 0]);
  });

  test('stays held if the repetition leaves out the first of two transactions', async () => {
    const items = ['cup', 'tea'];
    const { retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', async ({ key }) => {
        for (const item of items) await add(shop, -15, `${key}/${item}`);
      }),
    );
    items.shift();
    await retry();
    expect(await books()).toEqual(['held', 85, 0]);
  });

  test('stores no refusal of a repetition, and makes no later transaction after it', async () => {
    const { world, retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', async ({ key }) => {
        await shop.transact((tx) => tx.add('wallet', -30, { min: 0 }), { once: `${key}/debit` });
        await add(shop, 30, `${key}/credit`, 'savings');
      }),
    );
    await world.call((shop) => add(shop, -90));
    await retry();
    await retry();
    expect(await world.run()).toMatchObject(held('a lost transaction would change no key this time'));
    expect(await world.read('savings')).toBe(0);
    await world.call((shop) => add(shop, 90));
    await retry();
    expect([...(await books()), await world.read('savings')]).toEqual(['waiting', 70, 0, 30]);
  });

  test('does not take the record of a refusal for a write', async () => {
    const { retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', async ({ key }) => {
        const refuse = () => shop.transact((tx) => tx.add('wallet', -500, { min: 0 }), { once: 'large' });
        await refuse();
        await refuse();
        await add(shop, -30, key);
      }),
    );
    await retry();
    expect(await books()).toEqual(['waiting', 70, 0]);
  });

  test('stays held if a snapshot has only the transaction of a retry with another result', async () => {
    const { world, send, started, retry, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', ({ key }) => add(shop, -30, key).then((sum) => world.delay(5000).then(() => sum)));
      await run.waitFor('end');
    });
    await send('approved');
    await world.cluster.advance('5s');
    await world.restore(started);
    await world.call((shop) => add(shop, 1));
    await retry();
    const between = await world.snapshot();
    await world.cluster.advance('5s');
    expect(await world.run()).toMatchObject(held('another result: 71). Correct the keys by hand'));
    await world.restore(between);
    expect(await books()).toEqual(['held', 71, 0]);
    expect(await world.run()).toMatchObject(held('the step "debit". Correct the keys by hand'));
  });

  test('takes no retry if a restore has taken back a settle, but not its correction', async () => {
    const { world, send, started, retry, settle } = await open();
    await send('approved');
    await world.restore(started);
    await world.call((shop) => add(shop, -30));
    const corrected = await world.snapshot();
    await settle();
    await world.restore(corrected);
    await expect(retry()).rejects.toThrow('Correct the keys by hand');
  });

  /** Restores the cluster while a step keeps failing after `debit`. The step then works again. */
  async function restoredDuring(debit: (shop: Shop, key: string) => Promise<unknown>, crashes = false) {
    let isDown = true;
    const opened = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      const work = async ({ key }: StepAttempt): Promise<void> => {
        await debit(shop, key);
        if (isDown) throw new Error('the mail server is down');
      };
      await run.step('debit', work, { attempts: Infinity });
      await run.waitFor('end');
    });
    const { world, send, started } = opened;
    await send('approved');
    if (crashes) {
      world.crash();
      await world.start();
    }
    await world.cluster.advance('90s');
    await world.restore(started);
    isDown = false;
    return opened;
  }

  test.for([
    ['retry', false],
    ['retry', true],
    ['settle', false],
  ] as const)('debits once in a step that is still open: %s, crash %s', async ([repair, crashes]) => {
    const { world, books, ...repairs } = await restoredDuring((shop, key) => add(shop, -30, key), crashes);
    expect(await world.run()).toMatchObject(held('(still open). Execute them again with kvorum kit retry, or settle'));
    expect(await world.run()).toMatchObject(held('do not make its transactions by hand'));
    await repairs[repair]();
    await world.cluster.advance('90s');
    expect(await books()).toEqual(['waiting', 70, 0]);
  });

  test('takes no retry for an open step that has sent a message before a crash', async () => {
    const { world } = await restoredDuring(
      (shop, key) => shop.transact((tx) => (tx.send(WITHDRAW, 'w2', 'pay'), tx.add('wallet', -30)), { once: key }),
      true,
    );
    expect(await world.run()).toMatchObject(held('(still open). Settle each step'));
    expect(await world.run()).toMatchObject(held('check first whether that would happen twice'));
  });

  test('continues if the repetition makes its transactions in another order', async () => {
    const items = ['cup', 'tea'];
    const { retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', async ({ key }) => {
        for (const item of items) await add(shop, -15, `${key}/${item}`);
      }),
    );
    items.reverse();
    await retry();
    expect(await books()).toEqual(['waiting', 70, 0]);
  });

  test('lets no repetition write under another key', async () => {
    let attempts = 0;
    const { world, retry, books } = await restoredAfter((run, shop) =>
      run.step('debit', () => add(shop, -30, `attempt ${++attempts}`)),
    );
    await retry();
    await retry();
    expect(await world.run()).toMatchObject(held('a change that it did not make before the restore'));
    expect(await books()).toEqual(['held', 100, 0]);
  });

  test('is held although the snapshot has an older record of its key', async () => {
    const { world, send, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', () => add(shop, -30, 'fee'));
      await run.waitFor('end');
    });
    await world.call((shop) => shop.transact(() => 100, { once: { key: 'fee', ttl: '1m' } }));
    const snapshot = await world.snapshot();
    await world.cluster.advance('70s');
    await send('approved');
    await world.restore(snapshot);
    expect(await books()).toEqual(['held', 100, 0]);
  });

  test('is held for a step that has failed after its transaction', async () => {
    const { world, send, started, retry, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      const work = async ({ key }: StepAttempt): Promise<void> => {
        await add(shop, -30, key);
        throw new NonRetryableError('afterwards');
      };
      await run.step('debit', work).catch(() => null);
      await run.waitFor('end');
    });
    await send('approved');
    await world.restore(started);
    expect(await books()).toEqual(['held', 100, 0]);
    await retry();
    expect(await books()).toEqual(['waiting', 70, 0]);
  });

  test('is held if the snapshot has only the first transaction of a step', async () => {
    const { world, send, retry, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      const work = async ({ key }: StepAttempt): Promise<void> => {
        await add(shop, -30, `${key}/debit`);
        await world.delay(3000);
        await add(shop, -5, `${key}/fee`);
      };
      await run.step('debit', work, { timeout: '1m' });
      await run.waitFor('end');
    });
    await send('approved');
    const between = await world.snapshot();
    await world.cluster.advance('3s');
    await world.restore(between);
    expect(await books()).toEqual(['held', 70, 0]);
    await retry();
    await world.cluster.advance('3s');
    expect(await books()).toEqual(['waiting', 65, 0]);
  });

  test('is held for a step during which the process was paused', async () => {
    let attempts = 0;
    const { world, send, started, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', () => add(shop, -30).then(() => world.delay(20_000 * ++attempts)));
      await run.waitFor('end');
    });
    await send('approved');
    await world.pause('40s');
    await world.cluster.advance('30s');
    await world.restore(started);
    expect([attempts, ...(await books())]).toEqual([1, 'held', 100, 0]);
  });

  test('is held for a write of an earlier round, which only a settle repairs', async () => {
    const { world, send, started, retry, settle, books } = await open(async (run, steps, round) => {
      if (round === 2) return await run.waitFor('end');
      if (round === 0) await run.waitFor('approved').then(() => steps.debit());
      return run.continueAsNew(round + 1);
    });
    await send('approved');
    await world.restore(started);
    expect(await world.run()).toMatchObject(held('"debit" and the steps before it in an earlier round'));
    await expect(retry()).rejects.toThrow('Correct the keys by hand');
    await settle();
    expect(await books()).toEqual(['waiting', 100, 0]);
  });

  test('refuses a settle that the snapshot has from before the loss', async () => {
    const { world, send, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', ({ key }) => world.delay(10_000).then(() => add(shop, -30, key)));
      await run.waitFor('end');
    });
    await send('approved');
    const settling = world.call((shop) => shop.settle(WITHDRAW, 'w1', { step: 'debit', note: 'too early' }));
    expect(await settling).toMatchObject({ isApplied: false });
    const requested = await world.snapshot();
    await world.cluster.advance('10s');
    await world.restore(requested);
    expect(await books()).toEqual(['held', 100, 0]);
  });
});

describe('a cancelled run', () => {
  test.for(['retry', 'settle'] as const)('refunds no lost debit: %s', async (repair) => {
    const { world, send, started, cancel, books, ...repairs } = await open();
    await send('approved');
    await world.restore(started);
    await cancel();
    expect(await books()).toEqual(['held', 100, 0]);
    expect(await world.run()).toMatchObject(held('A settle also skips its undo'));
    await repairs[repair]();
    expect(await books()).toEqual(['cancelled', 100, 0]);
  });

  test('refunds a debit that a retry has made with another result, after a settle', async () => {
    const { world, send, started, cancel, retry, settle, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('debit', ({ key }) => add(shop, -30, key), { undo: ({ key }) => add(shop, 30, key) });
      await run.waitFor('end');
    });
    await send('approved');
    await world.restore(started);
    await world.call((shop) => add(shop, 1));
    await cancel();
    await retry();
    await settle();
    expect(await books()).toEqual(['cancelled', 101, 0]);
  });

  test('says that the keys must be as after an undo that has been made', async () => {
    const { world, send, started, cancel } = await open(async (run, { shop }) => {
      await run.step('reserve', () => null, { undo: () => Promise.reject(new Error('down')) });
      await run.waitFor('approved');
      await run.step('debit', () => add(shop, -30), { undo: () => add(shop, 30) });
      await run.waitFor('end');
    });
    await send('approved');
    await cancel();
    await world.restore(started);
    expect(await world.run()).toMatchObject(held('settle each step. If a step has been undone, the keys must be'));
  });

  test.for(['before', 'after'])('repeats a lost undo: snapshot %s the debit', async (moment) => {
    let isDown = true;
    const { world, send, started, cancel, retry, books } = await open(async (run, steps) => {
      await run.step('reserve', () => null, {
        undo: () => (isDown ? Promise.reject(new Error('down')) : null),
        undoRetryFor: '1h',
      });
      await usual(run, steps, 0);
    });
    await send('approved');
    const debited = await world.snapshot();
    await cancel();
    await world.restore(moment === 'before' ? started : debited);
    isDown = false;
    await world.cluster.advance('1m');
    expect(await world.run()).toMatchObject(held('the undo of the step "debit"'));
    await retry();
    expect(await books()).toEqual(['cancelled', 100, 0]);
  });
});

describe('a run that has ended', () => {
  test.for(['started', 'empty'] as const)('is held until a settle, and pays once: snapshot %s', async (name) => {
    const { world, send, retry, settle, books, ...snapshots } = await open();
    await send('approved');
    await send('payday');
    await world.restore(snapshots[name]);
    expect(await world.run()).toMatchObject(held('"debit" and the steps before it. The run has ended since'));
    await expect(retry()).rejects.toThrow('it is held');
    await expect(world.call((shop) => shop.cancel(WITHDRAW, 'w1'))).rejects.toThrow('it is held');
    world.db!.exec('delete from kit_runs');
    world.crash();
    await world.start();
    await settle();
    expect(await books()).toEqual(['finished', 100, 30]);
    await world.restore(await world.snapshot());
    expect(await books()).toEqual(['finished', 100, 30]);
  });

  test('is held for the write of its last step, also if its row is a tombstone', async () => {
    const code: Code = (run, steps) => run.waitFor('approved').then(() => steps.debit());
    const { world, send, started, books } = await open(code, { keepRuns: '1m' });
    await send('approved');
    await world.cluster.jumpClocks('2h');
    await world.cluster.advance('10s');
    expect(world.db!.prepare('select id from kit_runs').all()).toEqual([]);
    await world.restore(started);
    expect(await books()).toEqual(['held', 100, 0]);
  });
});

describe('no run is held', () => {
  const withoutOnce: Code = async (run, steps) => {
    await run.waitFor('approved');
    await run.step('debit', () => add(steps.shop, -30));
    await run.waitFor('payday');
    await steps.pay();
  };

  test.for(['waiting', 'finished', 'gone'])('if the snapshot has the finished step, and the run is %s', async (end) => {
    const { world, send, books } = await open(withoutOnce);
    await send('approved');
    if (end === 'gone') await send('payday');
    const debited = await world.snapshot();
    if (end === 'finished') await send('payday');
    await world.restore(debited);
    expect(await books()).toEqual(end === 'waiting' ? ['waiting', 70, 0] : ['finished', 70, 30]);
  });

  test.for([true, false])(
    'or debited twice if the snapshot has only the transaction: database %s',
    async (hasDatabase) => {
      const code: Code = async (run, { shop }) => {
        await run.waitFor('approved');
        await run.step('debit', ({ key }) => add(shop, -30, key).then(() => world.delay(3000)));
        await run.waitFor('end');
      };
      const { world, send, books } = await open(code, { hasDatabase });
      await send('approved');
      const between = await world.snapshot();
      await world.cluster.advance('3s');
      await world.restore(between, 10_000);
      expect(await books()).toEqual(['waiting', 70, 0]);
    },
  );

  test('if its step has only read', async () => {
    const { world, send, started, books } = await open(async (run, { shop }) => {
      await run.waitFor('approved');
      await run.step('look', ({ key }) => shop.transact((tx) => tx.get('wallet'), { once: key }));
      await run.waitFor('end');
    });
    await send('approved');
    await world.restore(started);
    expect(await books()).toEqual(['waiting', 100, 0]);
  });

  test('if the process loses the cluster right after a transaction, and the history is short', async () => {
    for (const step of ['second', 'third', 'last']) {
      let cut = (): void => undefined;
      const code: Code = async (run, { shop }) => {
        await run.waitFor('approved');
        for (const name of ['first', 'second', 'third', 'last'])
          await run.step(name, () => add(shop, 1).then(() => name === step && cut()));
      };
      const { world, send, books } = await open(code, { keepRevisions: 10 });
      cut = () => world.disconnect();
      await send('approved');
      cut = () => undefined;
      world.crash();
      await world.start();
      expect([step, ...(await books())]).toEqual([step, 'finished', 105, 0]);
    }
  });
});

test('a service without a database stores no writes in its journals', async () => {
  const { world, send } = await open(usual, { hasDatabase: false });
  await send('approved');
  const { entries } = await world.cluster.run(world.cluster.client().list({ prefix: 'kit/s/shop/f/' }));
  expect(entries.filter(({ key }) => key.endsWith('/s/debit')).map(({ value }) => value)).toEqual([
    expect.not.stringContaining('write'),
  ]);
});

test('the retry of a lost undo goes on until the undo changes its key again', async () => {
  const bank = { isDown: true };
  const { world, started, cancel, retry, books } = await open(async (run, { shop }) => {
    await run.step('open', () => null, {
      undo: () => (bank.isDown ? Promise.reject(new Error('down')) : null),
      undoRetryFor: '1h',
    });
    await run.step('credit', ({ key }) => add(shop, 30, key), {
      undo: ({ key }) => shop.transact((tx) => tx.add('wallet', -30, { min: 0 }), { once: key }),
    });
    await run.waitFor('end');
  });
  await cancel();
  await world.restore(started);
  bank.isDown = false;
  await world.call((shop) => add(shop, -120));
  await retry();
  expect(await books()).toEqual(['undoing', 10, 0]);
  await world.call((shop) => add(shop, 50));
  await world.cluster.advance('20s');
  expect(await books()).toEqual(['cancelled', 30, 0]);
});

test.each(['ended', 'open'])('the retry of a lost undo that was %s fails without its transaction', async (state) => {
  const outside = { isDown: true, isRefunded: false };
  const { world, started, cancel, retry, books } = await open(async (run, { shop }) => {
    const refund = async ({ key }: { key: string }): Promise<void> => {
      if (!outside.isRefunded) await add(shop, 30, key);
      outside.isRefunded = true;
      if (state === 'open' && outside.isDown) throw new Error('down');
    };
    await run.step('open', () => null, {
      undo: () => (outside.isDown ? Promise.reject(new Error('down')) : null),
      undoRetryFor: '1h',
    });
    await run.step('debit', ({ key }) => add(shop, -30, key), { undo: refund });
    await run.waitFor('end');
  });
  await cancel();
  await world.restore(started);
  outside.isDown = false;
  await retry();
  expect(await books()).toEqual(['undoing', 70, 0]);
  outside.isRefunded = false;
  await world.cluster.advance('20s');
  expect(await books()).toEqual(['cancelled', 100, 0]);
});

test('the retry of an open undo may go on with a transaction without once', async () => {
  const outside = { isDown: true };
  const { world, started, cancel, retry, books } = await open(async (run, { shop }) => {
    const refund = async ({ key }: { key: string }): Promise<void> => {
      await add(shop, 30, key);
      if (outside.isDown) throw new Error('down');
      await shop.transact((tx) => tx.put('status', 'refunded'));
    };
    await run.step('debit', ({ key }) => add(shop, -30, key), { undo: refund });
    await run.waitFor('end');
  });
  await cancel();
  await world.restore(started);
  outside.isDown = false;
  await retry();
  await world.cluster.advance('20s');
  expect(await books()).toEqual(['cancelled', 100, 0]);
});

test('a run is held if the cluster is lost just after a failed attempt of its undo has written', async () => {
  const outside = { isRefunded: false };
  const { world, started, books } = await open(async (run, { shop }) => {
    const refund = async ({ key }: { key: string }): Promise<void> => {
      if (!outside.isRefunded) await add(shop, 30, key);
      outside.isRefunded = true;
      throw new Error('down');
    };
    await run.step('debit', ({ key }) => add(shop, -30, key), { undo: refund });
    await run.waitFor('end');
  });
  await world.call((shop) => shop.cancel(WITHDRAW, 'w1'));
  await world.cluster.advance('1s');
  await world.restore(started);
  expect(await books()).toEqual(['held', 70, 0]);
});
