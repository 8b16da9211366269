/** While the outcome of a guarded step is unknown, its flow gets no error, and no undo runs. */
import { describe, expect, test } from 'vitest';

import { json } from '../../../../../src/client/index.ts';
import type { StepEntry } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import type { StepAttempt, StepOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

describe('a step with an unknown outcome', () => {
  /** The bank books and then fails. The flow catches the error, and charges elsewhere. */
  async function charge(limits: StepOptions = { attempts: 2 }, options: Parameters<LedgerWorld['up']>[1] = {}) {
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

  test('the run is stuck and backs off, also after a deploy, until the bank responds', async () => {
    const { world, bank, code } = await charge();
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

  test('after a lost response, only the status 402 reaches the catch', async () => {
    const { world, bank } = await charge();
    for (const statusCode of [400, 401, 404, 409, 422, 429, 402]) {
      expect(world.effects).not.toContain('elsewhere');
      bank.failure = { statusCode };
      await world.cluster.advance(1500);
    }
    expect(world.effects).toContain('elsewhere');
  });

  test.each([undefined, 1])('after 23 hours, only an operator repeats it (memory: %s)', async (maxIdleBytes) => {
    const { world, bank } = await charge({ attempts: 2 }, { maxIdleBytes });
    await world.cluster.jumpClocks('23h');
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
    const { world, bank, code } = await charge({ attempts: 100 });
    await world.down();
    const { calls } = bank;
    bank.failure = null;
    await world.cluster.jumpClocks('1d');
    await world.up(code);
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
    await world.up((orders) =>
      orders.flow('checkout', async (run) => {
        const pay = (name: string) =>
          run.step(name, ({ key }) => (isDown ? Promise.reject(new Error(`504 for ${key}`)) : calls.push(name)), {
            maxPause: '1s',
            undo: world.effect(`refund ${name}`),
          });
        await Promise.all([pay('a'), pay('b')]);
        throw new Error('sold out');
      }),
    );
    const named = async (): Promise<string> => {
      await world.cluster.advance('2s');
      return /step (\w) has/u.exec((await world.order()).reason!)![1]!;
    };
    await world.start();
    await world.cluster.jumpClocks('1d');
    const first = await named();
    isDown = false;
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    const step = await named();
    await world.call(({ orders, flow }) => orders.settle(flow, ID, { step, note: 'booked' }));
    await world.cluster.advance('1s');
    expect([calls, world.effects]).toEqual([[first], ['refund b', 'refund a']]);
  });

  test('after a 504 to httpClient, no number of responses 401 or 409 decides the outcome', async () => {
    const world = await LedgerWorld.create();
    let status = 504;
    world.cluster.serve('bank.example', () => Promise.resolve(new Response(null, { status })));
    await world.up((orders) => {
      const bank = orders.httpClient('bank', { url: 'https://bank.example' });
      const options = { attempts: 2, maxPause: 100, undo: world.effect('refund') };
      const charge = () => bank.post('/charges').finally(() => status === 504 && (status = 401));
      return orders.flow('checkout', (run) => run.step('charge', charge, options).catch(() => status));
    });
    await world.start();
    for (const next of [409, 402, 402]) {
      await world.cluster.advance('2s');
      status = next;
    }
    expect((await world.order()).result).toBe(402);
  });

  test.for([
    { statuses: [504, 401, 200], attempts: 3, effects: [] },
    { statuses: [504, 429, 403, 422, 200], attempts: 3, effects: [] },
    { statuses: [504, 402], attempts: 3, effects: ['elsewhere'] },
    { statuses: [429, 401], attempts: 3, effects: ['elsewhere'] },
    { statuses: [504, 401, 403, 200], attempts: 1, effects: [] },
  ])(
    'a 401 is a refusal only if no response is lost: $statuses, $attempts attempts of httpClient',
    async (expected) => {
      const world = await LedgerWorld.create();
      const statuses = [...expected.statuses];
      world.cluster.serve('bank.example', () => Promise.resolve(new Response(null, { status: statuses.shift()! })));
      await world.up((orders) => {
        const bank = orders.httpClient('bank', { url: 'https://bank.example', retry: { attempts: expected.attempts } });
        return orders.flow('checkout', (run) =>
          run
            .step('charge', () => bank.post('/charges'), { irreversible: true })
            .catch(() => run.step('elsewhere', world.effect('elsewhere'))),
        );
      });
      await world.start();
      await world.cluster.advance('1m');
      expect([(await world.order()).state, statuses]).toEqual(['finished', []]);
      expect([world.effects, [...world.doubts]]).toEqual([expected.effects, []]);
    },
  );

  test('a longer retryFor prolongs the repetitions', async () => {
    const { world, bank } = await charge({ attempts: 2, retryFor: '3d' });
    await world.cluster.jumpClocks('2d');
    bank.failure = null;
    await world.cluster.advance('2s');
    expect((await world.order()).state).toBe('finished');
  });
});

type Around = (charge: Promise<string>, mail: () => Promise<void>) => unknown;

const AROUND: [string, Around][] = [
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
];

/** Starts a run whose charge has no undo. The bank books the charge, and loses its responses. */
async function pay(around: Around = (charge) => charge, limits: StepOptions = {}) {
  const world = await LedgerWorld.create();
  const bank = { isDown: true, calls: 0 };
  const call = (attempt: StepAttempt): string => {
    bank.calls++;
    world.effect('charge')(attempt);
    if (bank.isDown) throw new Error('socket hang up');
    return 'receipt';
  };
  const codeWith =
    (rest: Around, options: StepOptions): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('reserve', () => null, { undo: world.effect('release') });
        const charge = run.step('charge', call, { attempts: 2, maxPause: '1s', ...options });
        return await rest(charge, () => run.step('mail', world.effect('mail')));
      });
  await world.up(codeWith(around, limits));
  await world.start();
  return { world, bank, codeWith };
}

const settle = (world: LedgerWorld, outcome: { result: string } | { withoutEffect: true }): Promise<unknown> =>
  world.call(({ orders, flow }) => orders.settle(flow, ID, { step: 'charge', note: 'asked the bank', ...outcome }));

describe('a payment without an undo whose responses are lost', () => {
  test.for(AROUND)('is repeated before any undo or later step, if its error %s', async ([, around]) => {
    const { world, bank, codeWith } = await pay(around);
    await world.down();
    await world.up(codeWith(around, {}));
    expect(await world.order()).toMatchObject({ state: 'stuck', stop: { kind: 'unknownOutcome', step: 'charge' } });
    expect(world.effects).toEqual(['charge']);
    bank.isDown = false;
    await world.cluster.advance('2s');
    expect(await world.order()).toMatchObject({ state: 'finished' });
    expect(world.effects.filter((effect) => effect !== 'mail')).toEqual(['charge']);
  });

  test.for([
    { outcome: { result: 'by hand' }, run: { state: 'finished', result: 'by hand' }, effects: ['charge'] },
    { outcome: { withoutEffect: true }, run: { state: 'failed' }, effects: ['charge', 'release'] },
  ] as const)('can be settled with $outcome, without a further attempt', async ({ outcome, run, effects }) => {
    const { world, bank } = await pay(undefined, { attempts: 1 });
    await settle(world, outcome);
    await world.cluster.advance('2s');
    expect([await world.order(), bank.calls, world.effects]).toMatchObject([run, 1, effects]);
  });

  test('is not repeated after a cancel, and the undos wait for an operator', async () => {
    const { world, bank } = await pay();
    await world.cancel();
    await world.cluster.advance(200);
    const { calls } = bank;
    await world.cluster.advance('12s');
    expect([await world.order(), bank.calls, world.effects]).toMatchObject([
      { state: 'stuck', stop: { obstacle: 'ended' } },
      calls,
      ['charge'],
    ]);
    await settle(world, { withoutEffect: true });
    await world.cluster.advance('2s');
    expect([(await world.order()).state, world.effects]).toEqual(['cancelled', ['charge', 'release']]);
  });

  test.for([
    { limits: { optional: true }, result: 'skipped', doubts: [] },
    { limits: {}, result: 'receipt', doubts: ['unknown_outcome'] },
    { limits: { irreversible: true }, result: 'receipt', doubts: ['unknown_outcome'] },
  ])('reaches a catch only if it is optional: $limits', async ({ limits, result, doubts }) => {
    const { world, bank } = await pay((charge) => charge.catch(() => 'skipped'), limits);
    bank.isDown = false;
    await world.cluster.advance('2s');
    expect([await world.order(), [...world.doubts]]).toMatchObject([{ state: 'finished', result }, doubts]);
  });

  test.for<[string, (attempt: StepAttempt) => Error]>([
    ['has not used its key', () => new Error('no such price')],
    ['is refused', ({ key }) => Object.assign(new Error(key), { status: 402 })],
  ])('is not assumed for a step that %s: its run fails', async ([, errorOf]) => {
    const world = await LedgerWorld.create();
    const work = (attempt: StepAttempt): Promise<never> => Promise.reject(errorOf(attempt));
    await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', work, { attempts: 1 })));
    await world.start();
    expect([(await world.order()).state, [...world.doubts]]).toEqual(['failed', []]);
  });
});

describe('a payment whose error 0.10.0 has given to the flow, although its outcome is unknown', () => {
  /** Stores the entry as that release does, and then deploys code that does not catch the error. */
  async function upgrade(around: Around = (charge) => charge, hasMailed = false) {
    const stand: Around = (charge, mail) =>
      charge.catch(() => (hasMailed ? mail() : undefined)).then(() => new Promise(() => undefined));
    const { world, bank, codeWith } = await pay(stand, { optional: true });
    await world.down();
    const client = world.cluster.client().with(json<StepEntry>());
    const key = `${new ServiceKeys('orders').run('checkout', ID)}s/charge`;
    const { isExhausted: _, ...entry } = (await world.cluster.run(client.get(key)))!.value;
    await world.cluster.run(client.put(key, { ...entry, hasUsedKey: true, isInDoubt: true }));
    bank.isDown = false;
    await world.up(codeWith(around, {}));
    await world.wake();
    await world.cluster.advance('2s');
    return { world, bank };
  }

  test.for(AROUND)('holds the run if the error %s, and a later step forbids a retry', async ([name, around]) => {
    const hasMailed = !name.startsWith('is not');
    const { world } = await upgrade(around, hasMailed);
    expect(await world.order()).toMatchObject({ state: 'held', stop: { kind: 'uncaughtDoubt', step: 'charge' } });
    const retry = world.call(({ orders, flow }) => orders.retry(flow, ID).then(() => null, String));
    expect(await retry).toEqual(hasMailed ? expect.stringContaining('Later steps may have reversed it') : null);
    if (hasMailed) await settle(world, { result: 'receipt' });
    await world.cluster.advance('15s');
    expect(await world.order()).toMatchObject({ state: 'finished' });
    expect(world.effects.filter((effect) => effect !== 'mail')).toEqual(['charge']);
  });

  test('can be settled, without a further attempt', async () => {
    const { world, bank } = await upgrade();
    await settle(world, { result: 'by hand' });
    await world.cluster.advance('2s');
    expect([await world.order(), bank.calls]).toMatchObject([{ state: 'finished', result: 'by hand' }, 2]);
  });

  test('is not repeated by the first retry after a day, since the bank may have forgotten the key', async () => {
    const { world, bank } = await upgrade();
    await world.cluster.jumpClocks('24h');
    await world.call(({ orders, flow }) => orders.retry(flow, ID));
    await world.cluster.advance('2s');
    expect([(await world.order()).reason, bank.calls]).toEqual([expect.stringContaining('forgotten its key'), 2]);
  });
});
