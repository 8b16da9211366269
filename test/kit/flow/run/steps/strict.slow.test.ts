/** Tests the doubts of flows: each service reports them, and a strict service stops there. */
import { describe, expect, test } from 'vitest';

import { KvorumError, service } from '../../../../../src/kit/index.ts';
import type { StepAttempt, StepOptions } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld } from '../../ledger-world.ts';
import type { Code } from '../../ledger-world.ts';

const STRICT = { strict: true };

test('strict refuses a string that looks like a flag', () => {
  expect(() => service('orders', { strict: 'false' as never })).toThrow(/strict.*true or false/u);
});

test.for([
  { strict: true, state: 'held', effects: ['charge'], corrected: ['charge', 'mark'] },
  { strict: false, state: 'failed', effects: ['charge', 'refund'], corrected: ['charge', 'refund'] },
])('a step that uses an entity of another instance leaves its run $state (strict: $strict)', async (expected) => {
  const world = await LedgerWorld.create();
  const instance = await world.cluster.run(world.cluster.client().shards('bills').join({ shards: 16 }));
  await world.cluster.run(instance.close());
  const bills = instance.entities({ prefix: 'bills/' });
  const codeWith =
    (mark: (attempt: StepAttempt) => unknown): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('charge', world.effect('charge'), { undo: world.effect('refund') });
        await run.step('mark', mark, { attempts: 1 });
      });
  await world.up(
    codeWith(() => bills.update(ID, () => 'paid')),
    { strict: expected.strict },
  );
  await world.start();
  expect([(await world.order()).state, world.effects]).toEqual([expected.state, expected.effects]);
  await world.down();
  await world.up(codeWith(world.effect('mark')), { strict: expected.strict });
  expect(world.effects).toEqual(expected.corrected);
});

describe('a step with an unknown outcome', () => {
  /** The bank books and then fails. The flow catches the error, and charges elsewhere. */
  async function charge(options: Parameters<LedgerWorld['up']>[1], limits: StepOptions = { attempts: 2 }) {
    const world = await LedgerWorld.create();
    const bank = { failure: { status: 504 } as object | null, calls: 0 };
    const call = (attempt: StepAttempt): string => {
      bank.calls++;
      world.effect('charge')(attempt);
      if (bank.failure !== null) throw Object.assign(new Error('no receipt'), bank.failure);
      return 'receipt';
    };
    const code: Code = (orders) =>
      orders.flow('checkout', (run) =>
        run
          .step('charge', call, { ...limits, maxPause: '1s', undo: world.effect('refund') })
          .catch(() => run.step('elsewhere', world.effect('elsewhere'))),
      );
    await world.up(code, options);
    await world.start();
    return { world, bank, code };
  }

  test('without strict, the flow gets the error, and onError gets only the failed attempt', async () => {
    const { world } = await charge({});
    expect(world.effects).toEqual(['charge', 'elsewhere']);
    expect([...world.doubts, ...world.reports]).toEqual(['unknown_outcome', 'Error: no receipt']);
  });

  test('the run is stuck and backs off, also after a deploy without strict, until the bank answers', async () => {
    const { world, bank, code } = await charge(STRICT, { retryFor: 100 });
    await world.down();
    await world.up(code);
    expect(await world.order()).toMatchObject({
      state: 'stuck',
      reason: expect.stringContaining('step charge') as string,
    });
    expect(bank.calls).toBeLessThan(30);
    expect(world.reports.filter((text) => text.includes('stuck'))).toHaveLength(1);
    bank.failure = null;
    await world.cluster.advance('2s');
    expect(await world.order()).toMatchObject({ state: 'finished', result: 'receipt' });
    expect(world.effects).toEqual(['charge']);
  });

  test('only the status of a refusal reaches the catch', async () => {
    const { world, bank } = await charge(STRICT);
    for (const statusCode of [401, 409, 429, 402]) {
      expect(world.effects).not.toContain('elsewhere');
      bank.failure = { statusCode };
      await world.cluster.advance(1500);
    }
    expect(world.effects).toContain('elsewhere');
  });

  test.each([undefined, 1])('after 23 hours, only an operator repeats it (memory: %s)', async (maxIdleBytes) => {
    const { world, bank } = await charge({ ...STRICT, maxIdleBytes });
    await world.cluster.skip('23h');
    await world.cluster.advance('2s');
    const { calls } = bank;
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    await world.cluster.advance('3s');
    expect(bank.calls).toBe(calls + 1);
    expect([...world.doubts]).toEqual(['unknown_outcome']);
    expect((await world.order()).reason).toContain('forgotten its key');
    await world.call(({ orders, flow }) => orders.settle(flow, ID, { step: 'charge', result: 'r-1', note: 'booked' }));
    await world.cluster.advance('1s');
    expect(await world.order()).toMatchObject({ state: 'finished', result: 'r-1' });
  });

  test('neither a new owner nor a cancel repeats it after a day without an instance', async () => {
    const { world, bank, code } = await charge(STRICT, { attempts: 100 });
    await world.down();
    const { calls } = bank;
    bank.failure = null;
    await world.cluster.skip('1d');
    await world.up(code, STRICT);
    await world.cancel();
    await world.cluster.advance('12s');
    expect([bank.calls, (await world.order()).state]).toEqual([calls, 'stuck']);
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    await world.cluster.advance('1s');
    expect(world.effects).toEqual(['charge', 'refund']);
  });

  test('a retry repeats only the step about which the operator was asked', async () => {
    const world = await LedgerWorld.create();
    let isDown = true;
    const calls: string[] = [];
    await world.up(
      (orders) =>
        orders.flow('checkout', async (run) => {
          const pay = (name: string) =>
            run.step(name, () => (isDown ? Promise.reject(new Error('504')) : calls.push(name)), {
              maxPause: '1s',
              undo: world.effect(`refund ${name}`),
            });
          await Promise.all([pay('a'), pay('b')]);
          throw new Error('sold out');
        }),
      STRICT,
    );
    const named = async (): Promise<string> => {
      await world.cluster.advance('2s');
      return /step (\w) has/u.exec((await world.order()).reason!)![1]!;
    };
    await world.start();
    await world.cluster.skip('1d');
    const first = await named();
    isDown = false;
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    const step = await named();
    await world.call(({ orders, flow }) => orders.settle(flow, ID, { step, note: 'booked' }));
    await world.cluster.advance('1s');
    expect([calls, world.effects]).toEqual([[first], ['refund b', 'refund a']]);
  });

  test('a charge whose result cannot be stored holds the run, and a cancel undoes it', async () => {
    const world = await LedgerWorld.create();
    await world.up(
      (orders) =>
        orders.flow('checkout', (run) =>
          run
            .step('charge', () => 1n, { undo: world.effect('refund') })
            .catch(() => run.step('elsewhere', world.effect('elsewhere'))),
        ),
      STRICT,
    );
    await world.start();
    expect([(await world.order()).state, ...world.doubts]).toEqual(['held', 'unknown_outcome']);
    await world.cancel();
    await world.cluster.advance('1s');
    expect(world.effects).toEqual(['refund']);
  });

  test('after a 504 to httpClient, no number of answers 401 or 409 ends the doubt', async () => {
    const world = await LedgerWorld.create();
    let status = 504;
    world.cluster.serve('bank.example', () => Promise.resolve(new Response(null, { status })));
    await world.up((orders) => {
      const bank = orders.httpClient('bank', { url: 'https://bank.example' });
      const options = { attempts: 1, maxPause: 100, undo: world.effect('refund') };
      const charge = () => bank.post('/charges').finally(() => status === 504 && (status = 401));
      return orders.flow('checkout', (run) => run.step('charge', charge, options).catch(() => status));
    }, STRICT);
    await world.start();
    for (const next of [409, 402, 402]) {
      await world.cluster.advance('2s');
      status = next;
    }
    expect((await world.order()).result).toBe(402);
  });

  test.for([
    { statuses: [504, 401], attempts: 3, effects: ['elsewhere'], doubts: ['unknown_outcome'] },
    { statuses: [504, 429, 403], attempts: 3, effects: ['elsewhere'], doubts: ['unknown_outcome'] },
    { statuses: [504, 402], attempts: 3, effects: ['elsewhere'], doubts: [] },
    { statuses: [429, 401], attempts: 3, effects: ['elsewhere'], doubts: [] },
    { statuses: [504, 401, 403, 200], attempts: 1, effects: [], doubts: ['unknown_outcome'] },
  ])('a 401 after a possible effect is reported: $statuses, $attempts attempts of httpClient', async (expected) => {
    const world = await LedgerWorld.create();
    const statuses = [...expected.statuses];
    world.cluster.serve('bank.example', () => Promise.resolve(new Response(null, { status: statuses.shift()! })));
    await world.up((orders) => {
      const bank = orders.httpClient('bank', { url: 'https://bank.example', retry: { attempts: expected.attempts } });
      return orders.flow('checkout', (run) =>
        run
          .step('charge', () => bank.post('/charges'), { attempts: 1, irreversible: true })
          .catch(() => run.step('elsewhere', world.effect('elsewhere'))),
      );
    }, STRICT);
    await world.start();
    await world.cluster.advance('1m');
    expect([(await world.order()).state, statuses]).toEqual(['finished', []]);
    expect([world.effects, [...world.doubts]]).toEqual([expected.effects, expected.doubts]);
  });

  test('a longer retryFor prolongs the repetitions', async () => {
    const { world, bank } = await charge(STRICT, { attempts: 2, retryFor: '3d' });
    await world.cluster.skip('2d');
    bank.failure = null;
    await world.cluster.advance('2s');
    expect((await world.order()).state).toBe('finished');
  });
});

describe('a step that has not used its key', () => {
  /** The bank pays for each call, and loses its answers. */
  async function payOut(limits: StepOptions, hasUndo: boolean, options: object = STRICT, result: unknown = 'receipt') {
    const world = await LedgerWorld.create();
    const bank = { isDown: result === 'receipt', payments: 0 };
    const pay = (): unknown => {
      bank.payments++;
      return bank.isDown ? Promise.reject(new Error('socket hang up')) : result;
    };
    const effect = hasUndo ? { undo: world.effect('refund') } : { irreversible: true };
    const code: Code = (orders) => orders.flow('checkout', (run) => run.step('pay', pay, { ...limits, ...effect }));
    await world.up(code, options);
    await world.start();
    return { world, bank, code };
  }
  const WAITING = { state: 'stuck', reason: expect.stringContaining('no idempotency key') as string };

  test.for([
    { attempts: 1, hasUndo: false, event: 'nothing' },
    { attempts: 1, hasUndo: true, event: 'cancel' },
    { attempts: 6, hasUndo: false, event: 'deploy' },
    { attempts: 6, hasUndo: true, event: 'crash' },
    { attempts: 6, hasUndo: true, event: 'cancel' },
    { attempts: 7, hasUndo: true, event: 'cancel and crash' },
    { attempts: 6, hasUndo: false, event: 'eviction' },
  ])('gets $attempts attempts in all, and one for a retry ($event)', async ({ attempts, hasUndo, event }) => {
    const options = { ...STRICT, ...(event === 'eviction' && { maxIdleBytes: 1 }) };
    const { world, bank, code } = await payOut({ attempts }, hasUndo, options);
    if (attempts > 1) expect(bank.payments).toBeLessThan(attempts);
    if (event.includes('cancel')) await world.cancel().then(() => world.cluster.advance(200));
    if (event.includes('crash')) world.crash();
    if (event === 'deploy') await world.down();
    if (/crash|deploy/u.test(event)) await world.up(code, options);
    await world.cluster.advance('40s');
    expect([bank.payments, await world.order()]).toMatchObject([attempts, WAITING]);
    await world.down();
    await world.up(code, options);
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    await world.cluster.advance('10s');
    expect([bank.payments, await world.order()]).toMatchObject([attempts + 1, WAITING]);
  });

  test.for([
    { limits: { attempts: 1 }, outage: 'database', state: 'stuck' },
    { limits: { attempts: 1 }, outage: 'breaker', state: 'stuck' },
    { limits: { attempts: 2 }, outage: 'database', state: 'finished' },
  ])('with $limits, an outage of the $outage leaves it $state', async ({ limits, outage, state }) => {
    const world = await LedgerWorld.create();
    const bank = { isDown: true, payments: 0 };
    const pay = (): void => {
      bank.payments++;
      if (bank.isDown) throw outage === 'database' ? world.outage : new KvorumError('ERR_BREAKER_OPEN', 'open');
    };
    await world.up(
      (orders) => orders.flow('checkout', (run) => run.step('pay', pay, { ...limits, irreversible: true })),
      STRICT,
    );
    await world.start();
    await world.cluster.advance('30s');
    bank.isDown = false;
    await world.cluster.advance('5s');
    expect((await world.order()).state).toBe(state);
    expect(bank.payments === 1).toBe(state === 'stuck');
  });

  test.for([true, false])(
    'with one attempt and a maxPause, is repeated only if it has an undo: %s',
    async (hasUndo) => {
      const { world, bank } = await payOut({ attempts: 1, maxPause: '1s' }, hasUndo);
      await world.cluster.advance('10s');
      expect(bank.payments > 1).toBe(hasUndo);
      expect((await world.order()).reason).toContain(hasUndo ? 'remove its maxPause' : 'ask the provider');
      bank.isDown = false;
      await world.cluster.advance('5s');
      expect((await world.order()).state).toBe(hasUndo ? 'finished' : 'stuck');
    },
  );

  test('is repeated only for its retryFor, and an operator can settle it', async () => {
    const { world, bank } = await payOut({ retryFor: '2s' }, false);
    await world.cluster.advance('2s');
    const { payments } = bank;
    bank.isDown = false;
    await world.cluster.advance('20s');
    expect(await world.order()).toMatchObject(WAITING);
    await world.call(({ orders, flow }) => orders.settle(flow, ID, { step: 'pay', result: 'r-1', note: 'booked' }));
    await world.cluster.advance('1s');
    expect([bank.payments, await world.order()]).toMatchObject([payments, { state: 'finished', result: 'r-1' }]);
  });

  test('continues without an operator after a deploy that gives it a retryFor', async () => {
    const { world, bank } = await payOut({ attempts: 2 }, true);
    await world.cluster.advance('10s');
    expect(await world.order()).toMatchObject({ ...WAITING, reason: expect.stringContaining('retryFor') as string });
    await world.down();
    const pay = (): number => ++bank.payments;
    const options = { retryFor: '6h', undo: world.effect('refund') };
    await world.up((orders) => orders.flow('checkout', (run) => run.step('pay', pay, options)), STRICT);
    await world.cluster.advance('10s');
    expect(await world.order()).toMatchObject({ state: 'finished', result: 3 });
  });

  test('is not repeated for a result that cannot be stored', async () => {
    const { world, bank } = await payOut({ attempts: 1 }, true, STRICT, 1n);
    await world.cancel();
    await world.cluster.advance('2s');
    expect([bank.payments, await world.order()]).toMatchObject([1, WAITING]);
  });

  test('without strict, it is repeated before its undo, and the doubt is reported', async () => {
    const { world, bank } = await payOut({ attempts: 1 }, true, {});
    bank.isDown = false;
    await world.cluster.advance('5s');
    expect([(await world.order()).state, ...world.effects, ...world.doubts]).toEqual([
      'failed',
      'refund',
      'unknown_outcome',
    ]);
  });
});

describe('a finished id', () => {
  const expire = ({ cluster }: LedgerWorld) => cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/orders/d/' }));
  const execute = (world: LedgerWorld, id: string, input: number) =>
    world.call(({ orders, flow }) => orders.execute(flow, id, input));

  test.each([true, false])('is reported, and runs again only without strict (strict: %s)', async (strict) => {
    const world = await LedgerWorld.create();
    await world.up((orders) => orders.flow('checkout', (run, total) => run.step('charge', () => total)), { strict });
    await execute(world, ID, 1);
    await expire(world);
    await world.cluster.advance('1s');
    expect([...world.doubts]).toEqual([]);
    expect(await execute(world, ID, 2)).toBe(strict ? 1 : 2);
    await world.cluster.advance('1s');
    expect([...world.doubts, ...world.reports]).toEqual(['repeated_id']);
  });

  test('runs again for a restart and for its own parent, but not for another parent', async () => {
    const world = await LedgerWorld.create();
    await world.up((orders) => {
      const child = orders.flow('pay', (run) => run.step('pay', world.effect('pay')));
      return orders.flow('checkout', async (run, input: number) => {
        await run.child(child, 'payment', null);
        if (input === 1) throw new Error('sold out');
        if (input === 2) run.continueAsNew(3);
      });
    }, STRICT);
    await expect(execute(world, ID, 1)).rejects.toThrow('sold out');
    await expire(world);
    await expect(execute(world, ID, 3)).rejects.toThrow('sold out');
    await world.call(({ orders, flow }) => orders.restart(flow, ID, { input: 2 }));
    await execute(world, ID, 2);
    await expire(world);
    await expect(execute(world, 'other', 3)).rejects.toSatisfy((error) => KvorumError.is(error, 'ERR_CAS_FAILED'));
    expect(world.effects).toEqual(['pay', 'pay', 'pay']);
  });
});

describe('a late copy', () => {
  async function waiting(strict: boolean) {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        await run.waitFor('wake');
        await run.step('pay', world.effect('pay'));
      });
    await world.up(code, { strict });
    await world.start();
    return { world, code };
  }

  test.each([true, false])('is reported, and stops only a strict run (strict: %s)', async (strict) => {
    const { world } = await waiting(strict);
    world.intercept = () => Promise.reject(world.outage);
    await world.wake();
    await world.cluster.advance('2s');
    expect([...world.doubts, ...world.effects]).toEqual(strict ? ['late_copy'] : ['late_copy', 'pay']);
    world.intercept = () => null;
    await world.cluster.advance('6s');
    expect((await world.order()).state).toBe('finished');
  });

  test('holds up no handoff', async () => {
    const { world, code } = await waiting(true);
    world.intercept = (statement) => (String(statement).includes('changed') ? new Promise(() => undefined) : null);
    await world.wake();
    await world.cluster.advance('1s');
    const before = world.now;
    await world.down();
    expect(world.now - before).toBeLessThan(5000);
    expect(world.effects).toEqual([]);
    world.intercept = () => null;
    await world.up(code, STRICT);
    expect(world.effects).toEqual(['pay']);
  });

  test('a run does not act on a commit that the cluster has lost before its copy', async () => {
    const { world, code } = await waiting(true);
    const snapshot = await world.snapshot();
    world.intercept = () => Promise.reject(world.outage);
    await world.wake();
    await world.cluster.advance('2s');
    // The owner has not noticed the restore when the database returns.
    await world.replaceKeys(snapshot);
    world.intercept = () => null;
    await world.cluster.advance('12s');
    expect(world.effects).toEqual([]);
    // A real restore also ends its ownership, so it writes nothing more.
    world.crash();
    await world.up(code, STRICT);
    await world.wake();
    await world.cluster.advance('12s');
    expect(world.effects).toEqual(['pay']);
  });

  test.each(['kit_journals', 'kit_runs'])('a run waits while %s refuses its row', async (table) => {
    const { world } = await waiting(true);
    world.exec(`create trigger refuse before insert on ${table} begin select raise(abort, 'refused'); end`);
    await world.wake();
    await world.cluster.advance('2s');
    expect([(await world.order()).state, world.effects.length]).toEqual(['running', table === 'kit_runs' ? 1 : 0]);
    world.exec('drop trigger refuse');
    await world.cluster.advance('6s');
    expect(world.rows('kit_runs')).toHaveLength(1);
  });
});

test.each([
  {
    strict: true,
    keepRuns: '1m',
    doubts: ['unread_message'],
    reports: ['ended, perhaps without reading its message paid'],
  },
  { strict: false, keepRuns: '1m', doubts: ['unread_message'], reports: [] },
  { strict: false, keepRuns: '30d', doubts: [], reports: ['ended without reading its message paid'] },
])(
  'a message for an ended run that a restore has brought back is reported (strict: $strict, keepRuns: $keepRuns)',
  async ({ doubts, reports, ...options }) => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) => orders.flow('checkout', (run) => run.waitFor('paid', { timeout: '2s' }));
    await world.up(code, options);
    await world.start();
    const snapshot = await world.snapshot();
    await world.cluster.advance('3s');
    await world.cluster.skip('10h');
    await world.cluster.advance('2s');
    await world.restore(snapshot);
    await world.cluster.startProcess(async (given) => {
      const producer = service('orders', given);
      await producer.start({ producer: true });
      await producer.send({ name: 'checkout' }, ID, 'paid');
    });
    await world.up(code, options);
    expect(await world.order()).toMatchObject({ state: 'finished', result: null });
    expect([...world.doubts]).toEqual(doubts);
    expect(world.reports).toEqual(reports.map((text) => `KvorumError: the run has ${text}`));
  },
);

test.each([
  [undefined, ['check']],
  ['payment', ['check', 'expire']],
])(
  'behind an undeclared step, an expired wait to a date counts anew unless it has a name (%s)',
  async (name, effects) => {
    const world = await LedgerWorld.create();
    const code =
      (hasCheck: boolean): Code =>
      (orders) =>
        orders.flow('checkout', async (run) => {
          if (hasCheck) await run.step('check', world.effect('check'));
          await run.waitFor('paid', { name, timeout: new Date(run.now() + 3_600_000) });
          await run.step('expire', world.effect('expire'));
        });
    await world.up(code(false), STRICT);
    await world.start();
    await world.down();
    await world.cluster.skip('1h');
    await world.up(code(true), STRICT);
    await world.cluster.advance('12s');
    expect(world.effects).toEqual(effects);
    await world.cluster.skip('1h');
    await world.cluster.advance('2s');
    expect(world.effects).toEqual(['check', 'expire']);
  },
);

test('an unnamed sleep to a date holds a new run despite its catch, and older runs go on', async () => {
  const world = await LedgerWorld.create();
  const code =
    (name?: string): Code =>
    (orders) =>
      orders.flow('checkout', async (run, round: number) => {
        if (round === 1) await run.waitFor('wake');
        if (round === 1) run.continueAsNew(2);
        await Promise.race([run.waitFor('cancel'), run.sleep(new Date(run.now() + 500), { name }).catch(() => null)]);
        await run.step('pay', world.effect(run.id));
      });
  await world.up(code());
  await world.start(['older']);
  await world.down();
  await world.up(code(), STRICT);
  await world.start();
  await world.wake();
  await world.call(({ orders, flow }) => orders.send(flow, 'older', 'wake'));
  await world.cluster.advance('2s');
  expect([...world.doubts, ...world.effects]).toEqual(['unnamed_sleep', 'older']);
  expect(await world.order()).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('option name') as string,
  });
  await world.down();
  await world.up(code('due'), STRICT);
  expect(world.effects).toEqual(['older', ID]);
});

test('a start for an ended run that a restore has brought back is reported', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.waitFor('paid', { timeout: '2s' }));
  await world.up(code, STRICT);
  await world.start();
  const snapshot = await world.snapshot();
  await world.cluster.advance('5s');
  await world.restore(snapshot);
  // The start reaches the cluster before the owner has learnt of the end.
  const lookUp = (): Promise<never> => Promise.reject(world.outage);
  world.intercept = (statement) => (String(statement).includes('union all select 0, 0') ? lookUp() : null);
  await world.up(code, STRICT);
  await world.start();
  world.intercept = () => null;
  await world.cluster.advance('15s');
  expect(world.reports.filter((text) => text.includes('this start has no effect'))).toHaveLength(1);
});

test.each([true, false])('a start that a restore repeats is reported if it came late (%s)', async (isLate) => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.step('charge', world.effect('charge')));
  await world.up(code, STRICT);
  const snapshot = await world.snapshot();
  if (isLate) await world.call(({ orders, flow }) => orders.execute(flow, ID, 1));
  await world.cluster.advance('1s');
  await world.start();
  await world.restore(snapshot);
  await world.up(code, STRICT);
  await world.cluster.advance('15s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['charge']]);
  expect(world.doubts.has('repeated_id')).toBe(isLate);
});

describe('a payment without an undo whose answers are lost', () => {
  type Around = (charge: Promise<string>, mail: () => Promise<void>) => unknown;

  async function pay(around: Around = (charge) => charge, limits: StepOptions = {}, options: object = STRICT) {
    const world = await LedgerWorld.create();
    const bank = { isDown: true, calls: 0 };
    const call = (attempt: StepAttempt): string => {
      bank.calls++;
      world.effect('charge')(attempt);
      if (bank.isDown) throw new Error('socket hang up');
      return 'receipt';
    };
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('reserve', () => null, { undo: world.effect('release') });
        const charge = run.step('charge', call, { attempts: 2, maxPause: '1s', ...limits });
        return await around(charge, () => run.step('mail', world.effect('mail')));
      });
    await world.up(code, options);
    await world.start();
    bank.isDown = false;
    return { world, bank, code };
  }

  test.for<[string, Around]>([
    ['is not caught', (charge) => charge],
    ['is not awaited', () => null],
    [
      'passes a finally',
      async (charge, mail) => {
        try {
          await charge;
        } finally {
          await mail();
        }
      },
    ],
    [
      'is wrapped',
      (charge, mail) =>
        charge.catch((cause: unknown) => mail().then(() => Promise.reject(new Error('unpaid', { cause })))),
    ],
  ])('an error that %s holds the run before any undo, and a later step forbids a retry', async ([, around]) => {
    const { world, code } = await pay(around);
    await world.down();
    await world.up(code);
    expect(await world.order()).toMatchObject({
      state: 'held',
      reason: expect.stringContaining('step charge') as string,
    });
    const retry = world.call(({ orders, flow }) => orders.retry(flow, ID).then(() => null, String));
    const hasMailed = world.effects.includes('mail');
    expect(await retry).toEqual(hasMailed ? expect.stringContaining('Later steps may have reversed it') : null);
    if (hasMailed)
      await world.call(({ orders, flow }) =>
        orders.settle(flow, ID, { step: 'charge', result: 'receipt', note: 'booked' }),
      );
    await world.cluster.advance('2s');
    expect(await world.order()).toMatchObject({ state: 'finished' });
    expect(world.effects.filter((effect) => effect !== 'mail')).toEqual(['charge']);
  });

  test('an operator can settle the step, without a further attempt', async () => {
    const { world, bank } = await pay();
    expect(world.reports).toContainEqual(expect.stringMatching(/is held.*NonRetryableError/u));
    await world.call(({ orders, flow }) =>
      orders.settle(flow, ID, { step: 'charge', result: 'by hand', note: 'booked' }),
    );
    await world.cluster.advance('2s');
    expect([await world.order(), bank.calls]).toMatchObject([{ state: 'finished', result: 'by hand' }, 2]);
  });

  test('after a day a retry asks again, since the bank may have forgotten the key, and a cancel undoes', async () => {
    const { world, bank } = await pay();
    await world.cluster.skip('24h');
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    await world.cluster.advance('2s');
    expect([(await world.order()).reason, bank.calls]).toEqual([expect.stringContaining('forgotten its key'), 2]);
    await world.call(({ orders, flow }) => orders.cancel(flow, ID));
    await world.cluster.advance('2s');
    expect(world.effects).toEqual(['charge', 'release']);
  });

  test('a flow that catches the error goes on, unless the step is irreversible', async () => {
    for (const irreversible of [false, true]) {
      const { world } = await pay((charge) => charge.catch(() => 'skipped'), { irreversible });
      await world.cluster.advance('2s');
      expect(await world.order()).toMatchObject({ state: 'finished', result: irreversible ? 'receipt' : 'skipped' });
      expect([...world.doubts]).toEqual(['unknown_outcome']);
    }
  });

  test('without strict, the run fails, and the doubt is reported', async () => {
    const { world } = await pay(undefined, {}, {});
    expect([world.effects, [...world.doubts]]).toEqual([['charge', 'release'], ['unknown_outcome']]);
  });

  test.for<[string, (attempt: StepAttempt) => Error]>([
    ['has not used its key', () => new Error('no such price')],
    ['is refused', ({ key }) => Object.assign(new Error(key), { status: 402 })],
  ])('a step that %s fails its run', async ([, errorOf]) => {
    const world = await LedgerWorld.create();
    const work = (attempt: StepAttempt): Promise<never> => Promise.reject(errorOf(attempt));
    await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', work, { attempts: 1 })), STRICT);
    await world.start();
    expect([(await world.order()).state, [...world.doubts]]).toEqual(['failed', []]);
  });
});

describe('a step that is repeated after its provider may have forgotten the key', () => {
  interface Outage {
    readonly duration?: string;
    readonly strict?: boolean;
    readonly limits?: StepOptions;
    readonly usesKey?: boolean;
  }

  test.for<[string, Outage, number, string[]]>([
    ['is reported', {}, 2, ['old_key']],
    ['is reported without strict', { strict: false, limits: { irreversible: true } }, 2, ['old_key']],
    ['is prevented by irreversible', { limits: { irreversible: true } }, 1, ['unknown_outcome']],
    ['is not reported within 23 hours', { duration: '22h' }, 2, []],
    ['is not reported within retryFor', { limits: { retryFor: '3d' } }, 2, []],
    ['is not reported without a key', { usesKey: false }, 2, []],
  ])('the repetition after a crash %s', async ([, outage, expectedCalls, doubts]) => {
    const { duration = '2d', strict = true, limits = {}, usesKey = true } = outage;
    const world = await LedgerWorld.create();
    let calls = 0;
    const charge = async (attempt: StepAttempt): Promise<void> => {
      if (usesKey) world.effect('charge')(attempt);
      if (++calls === 1) await new Promise(() => undefined);
    };
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('reserve', world.effect('reserve'));
        await run.step('charge', charge, limits);
        await run.step('ship', world.effect('ship'));
      });
    await world.up(code, { strict });
    await world.start();
    world.crash();
    await world.cluster.skip(duration);
    await world.up(code, { strict });
    await world.cluster.advance('20s');
    expect([calls, [...world.doubts]]).toEqual([expectedCalls, doubts]);
  });

  test('an irreversible step also stops if an added step has got its result first', async () => {
    const world = await LedgerWorld.create();
    let calls = 0;
    const never = new Promise(() => undefined);
    const charge = (attempt: StepAttempt): unknown => {
      world.effect('charge')(attempt);
      return ++calls === 1 ? never : null;
    };
    const code: Code = (orders) =>
      orders.flow('checkout', (run) =>
        Promise.all([
          run.step('check', () => (calls === 0 ? never : null), { added: 'run' }),
          world.delay(500).then(() => run.step('charge', charge, { irreversible: true })),
        ]),
      );
    await world.up(code, STRICT);
    await world.start();
    world.crash();
    await world.cluster.skip('2d');
    await world.up(code, STRICT);
    await world.cluster.advance('20s');
    expect([calls, (await world.order()).state]).toEqual([1, 'stuck']);
  });

  test('an owner also reports its own late attempts, while they still fail', async () => {
    const world = await LedgerWorld.create();
    const charge = ({ key }: StepAttempt): Promise<never> => Promise.reject(new Error(`no answer to ${key}`));
    const limits = { attempts: 1000, maxPause: '1s' };
    await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', charge, limits)), STRICT);
    await world.start();
    expect([...world.doubts]).toEqual([]);
    await world.cluster.skip('1d');
    await world.cluster.advance('2s');
    expect([...world.doubts]).toEqual(['old_key']);
  });

  test('the first attempt after a long sleep and an outage is no repetition', async () => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => run.sleep('2d').then(() => run.step('charge', world.effect('charge'))));
    await world.up(code, STRICT);
    await world.start();
    world.crash();
    await world.cluster.skip('4d');
    await world.up(code, STRICT);
    await world.cluster.advance('20s');
    expect([world.effects, [...world.doubts]]).toEqual([['charge'], []]);
  });
});

test.for([false, true])(
  'a start with another input is reported while the first is known (rounds: %s)',
  async (hasRounds) => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', (run, total) => (hasRounds && total === 1 ? run.continueAsNew(5) : run.waitFor('wake')));
    await world.up(code, STRICT);
    await world.start();
    for (const isOpen of [true, false]) {
      for (const total of [1, 2]) {
        await world.call(({ orders, flow }) => orders.startRun(flow, ID, total));
        expect(world.doubts.delete('other_input')).toBe(total === 2 && !hasRounds);
      }
      if (isOpen) await world.wake();
      await world.cluster.advance('1s');
    }
  },
);
