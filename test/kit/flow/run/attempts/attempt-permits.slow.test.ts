/** The option `rateLimit` of a step. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test, vi } from 'vitest';

import { sleep } from '../../../../../src/base/environment.ts';
import { ShardRuns } from '../../../../../src/kit/flow/shard/shard-runs.ts';
import { RateLimit } from '../../../../../src/kit/rate-limit/rate-limit.ts';
import { exportRuns } from '../../../../../src/kit/flow/record/inspection.ts';
import { service, type Run, type StepOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { checkReplay } from '../../../../../src/testing/index.ts';
import { testDirectory } from '../../../../support/temporary-directory.ts';
import { fullestWindow } from '../../../rate-limit/permit-times.ts';
import { newCluster, startShop } from '../../billing-app.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

interface Tools {
  readonly rateLimit: RateLimit;
  /** Returns a function without a key that notes its call. */
  readonly call: (what: string) => () => void;
  readonly world: LedgerWorld;
}

/** Starts runs behind a limit of one permit, which has just been used. */
async function limited(interval: string, flow: (run: Run, tools: Tools) => unknown, ids = [ID], options = {}) {
  const world = await LedgerWorld.create();
  const calls: string[] = [];
  const times: number[] = [];
  const call = (what: string) => (): void => void (calls.push(what), times.push(world.cluster.now));
  let rateLimit!: RateLimit;
  const code: Code = (orders) => {
    const own = (rateLimit = orders.rateLimit('bank', { limit: 1, interval }));
    return orders.flow('checkout', (run) => flow(run, { rateLimit: own, call, world }), options);
  };
  await world.up(code);
  await world.call(() => rateLimit.acquire());
  await world.start(ids);
  const after = async (time: '1s' | '20s' | '100s'): Promise<[string, string[]]> => {
    await world.cluster.advance(time);
    return [(await world.order()).state, calls];
  };
  const replace = async (how: 'a crash' | 'a deploy'): Promise<void> => {
    await (how === 'a crash' ? world.crash() : world.down());
    await world.up(code);
  };
  return { world, code, calls, times, after, replace, rateLimit: () => rateLimit };
}

const pay =
  (options: StepOptions = {}) =>
  async (run: Run, { rateLimit, call }: Tools): Promise<void> => {
    await run.step('prepare', call('prepare'));
    await run.step('pay', call('pay'), { ...options, rateLimit });
  };
const ONCE = { irreversible: true, attempts: 1 };

test.each(['a crash', 'a deploy'] as const)(
  'a step that waits during %s is paid once, without an operator',
  async (how) => {
    const { world, after, replace } = await limited('30s', pay(ONCE));
    const began = world.cluster.now;
    await replace(how);
    if (how === 'a deploy') expect(world.cluster.now - began).toBeLessThan(10_000);
    expect([await after('100s'), [...world.doubts]]).toEqual([['finished', ['prepare', 'pay']], []]);
  },
);

test.each([null, 'a crash', 'a deploy'] as const)(
  'a cancel of a waiting step neither pays nor undoes (after %s)',
  async (how) => {
    const { world, after, replace } = await limited('1h', (run, tools) =>
      pay({ undo: tools.call('refund') })(run, tools),
    );
    if (how !== null) await replace(how).then(() => world.cluster.advance('20s'));
    await world.cancel();
    expect(await after('1s')).toEqual(['cancelled', ['prepare']]);
  },
);

test('the lost owner of a parallel step does not make a waiting step count as begun', async () => {
  let hangs = true;
  const { after, replace } = await limited('90s', (run, { rateLimit, call }) =>
    Promise.all([
      run.step('mail', () => hangs && new Promise(() => undefined), { optional: true }),
      run.step('pay', call('pay'), { ...ONCE, rateLimit }),
    ]),
  );
  hangs = false;
  for (let i = 0; i < 2; i++) await replace('a crash').then(() => after('20s'));
  expect(await after('100s')).toEqual(['finished', ['pay']]);
});

test('no result names a step that only waits, since a crash may lose the entry of that step', async () => {
  const { world } = await limited('1h', pay(ONCE));
  const key = `${new ServiceKeys('orders').run('checkout', ID)}s/prepare`;
  expect(JSON.parse((await world.cluster.run(world.cluster.client().get(key)))!.value)).not.toHaveProperty('next');
});

test('the failure of another branch ends the wait at once', async () => {
  const { after } = await limited('1h', (run, { rateLimit, call, world }) =>
    Promise.all([
      run.step('pay', call('pay'), { rateLimit, undo: call('refund') }),
      run.step('check', () => world.delay(1500)).then(() => Promise.reject(new Error('void'))),
    ]),
  );
  expect(await after('1s')).toEqual(['failed', []]);
});

test('the wait is no attempt, does not hang, and counts neither for timeout nor for retryFor', async () => {
  const numbers: number[] = [];
  const { world, after } = await limited('70s', (run, { rateLimit }) => {
    const work = ({ attempt }: { attempt: number }): unknown =>
      numbers.push(attempt) < 2 && Promise.reject(new Error('no'));
    return run.step('pay', work, { rateLimit, timeout: '1s', retryFor: '10s', optional: true });
  });
  await world.cluster.advance('66s');
  expect([numbers, JSON.stringify(await world.order())]).toEqual([[], expect.not.stringMatching(/hang/iu)]);
  expect([(await after('20s'))[0], numbers]).toEqual(['running', [1]]);
  expect([(await after('100s'))[0], numbers]).toEqual(['finished', [1, 2]]);
});

test('the 23 hours of a key count from the first attempt', async () => {
  let attempts = 0;
  const { world, after, rateLimit } = await limited('1h', (run, tools) => {
    const work = ({ key }: { key: string }): unknown => key && ++attempts < 2 && Promise.reject(new Error('no'));
    return run.step('pay', work, { rateLimit: tools.rateLimit, irreversible: true });
  });
  rateLimit().configure({ limit: 1, interval: '2d' });
  await world.cluster.skip('30h');
  rateLimit().configure({ limit: 1, interval: '1s' });
  expect([(await after('20s'))[0], attempts]).toEqual(['finished', 2]);
});

test.each(['a crash', 'a deploy'] as const)(
  'an undo takes a permit, and has not begun if %s ends its wait',
  async (how) => {
    const { world, calls, times, after, replace } = await limited('20s', async (run, tools) => {
      await pay({ undo: tools.call('refund'), attempts: 1 })(run, tools);
      throw new Error('void');
    });
    await world.cluster.until(() => calls.includes('pay'), 'the payment');
    await world.cluster.advance('1s');
    await replace(how);
    expect(await after('100s')).toEqual(['failed', ['prepare', 'pay', 'refund']]);
    expect(fullestWindow(times.slice(1), 20_000)).toBe(1);
  },
);

/** Resolves when the step has its first permit, and its commits take 2 s until `end` is called. */
async function slowStart({ cluster }: LedgerWorld): Promise<() => void> {
  const real: ShardRuns['write'] = Reflect.get(ShardRuns.prototype, 'write');
  let isReached = false;
  const spy = vi.spyOn(ShardRuns.prototype, 'write').mockImplementation(async function (this: ShardRuns, ...args) {
    isReached = true;
    const isWritten = await real.apply(this, args);
    await sleep(this.context.environment, 2000);
    return isWritten;
  });
  onTestFinished(() => spy.mockRestore());
  await cluster.until(() => isReached, 'the commit of the start');
  return () => spy.mockRestore();
}

test('a permit is stale after a slow commit, and the step has not begun while it waits again', async () => {
  const { world, after, replace } = await limited('10s', pay(ONCE));
  const end = await slowStart(world);
  end();
  // Otherwise the step would get the stale permit again at once.
  const next = vi.spyOn(RateLimit.prototype, 'forAttempt').mockReturnValueOnce(new Promise(() => undefined));
  onTestFinished(() => next.mockRestore());
  expect(await after('20s')).toEqual(['running', ['prepare']]);
  await replace('a crash');
  expect(await after('100s')).toEqual(['finished', ['prepare', 'pay']]);
});

test('if all commits are slow, the permits last longer', async () => {
  const { world, after } = await limited('10s', pay(ONCE));
  await slowStart(world);
  expect(await after('20s')).toEqual(['finished', ['prepare', 'pay']]);
});

test('a cancel during the commit of the start neither pays nor undoes, even after a crash', async () => {
  const { world, after, replace } = await limited('10s', (run, tools) =>
    pay({ undo: tools.call('refund') })(run, tools),
  );
  const end = await slowStart(world);
  await world.cancel();
  const [client, key] = [world.cluster.client(), new ServiceKeys('orders').run('checkout', ID)];
  await world.cluster.until(async () => (await client.get(key))?.value.includes('isCancelled') !== false, 'the cancel');
  end();
  await replace('a crash');
  expect(await after('100s')).toEqual(['cancelled', ['prepare']]);
});

test.each(['get', 'post'] as const)('httpClient sends one %s for each permit, even if it fails', async (method) => {
  const cluster = await newCluster();
  const times: number[] = [];
  cluster.serve('bank.example', () => Response.json({}, { status: times.push(cluster.now) < 4 ? 503 : 200 }));
  const app = await startShop(cluster, (shop) => {
    const bank = shop.httpClient('bank', { url: 'https://bank.example' });
    const rateLimit = shop.rateLimit('bank', { limit: 1, interval: '5s' });
    shop.flow('pay', (run) => run.step('pay', async () => (await bank[method]('/pay')).status, { rateLimit }));
  });
  expect(await app.run((shop) => shop.execute({ name: 'pay' }, '1'))).toBe(200);
  expect([times.length, fullestWindow(times, 5000)]).toEqual([4, 1]);
});

test('a waiting run keeps its slot', async () => {
  const { after } = await limited('1h', pay(), [ID, '2', '3', '4'], { concurrency: 2 });
  expect(await after('100s')).toEqual(['running', ['prepare', 'prepare']]);
});

test('the waiting steps of an instance are served by priority, then in order', async () => {
  const { world, rateLimit } = await limited('5s', () => null);
  const served: string[] = [];
  const requests = { a: [0, 2], urgent: [1, 3], b: [0, 4], stale: [0, 1], low: [-1, 0] } as const;
  const waits = Object.entries(requests).map(([name, [priority, since]]) => async () => {
    const use = await rateLimit().forAttempt({ priority, since, run: undefined }, new AbortController().signal);
    if (use!()) served.push(name);
  });
  await world.call(() => Promise.all(waits.map((wait) => wait())));
  expect(served).toEqual(['urgent', 'stale', 'a', 'b', 'low']);
});

test('an urgent run gets the next permit, before the runs that wait already', async () => {
  const flow = (run: Run, { rateLimit, call }: Tools): unknown => run.step('pay', call(run.id), { rateLimit });
  const { world, after } = await limited('5s', flow, [ID, '2'], { priority: (input: number) => input });
  await world.call(({ orders, flow: checkout }) => orders.startRun(checkout, 'urgent', 2));
  expect((await after('20s'))[1]).toEqual(['urgent', expect.any(String), expect.any(String)]);
});

test('checkReplay takes no permit', async () => {
  const { world, code, calls } = await limited('1h', pay(ONCE));
  const file = join(testDirectory(), 'runs.json');
  await writeFile(file, await world.cluster.run(text(exportRuns(world.cluster.client(), 'orders'))));
  const waits: unknown[] = [];
  const held = await checkReplay((options) => {
    const orders = service('orders', options);
    const limit = orders.rateLimit('bank', { limit: 1, interval: '1h' });
    vi.spyOn(limit, 'forAttempt').mockImplementation(
      async (request) => (waits.push(request), await new Promise(() => undefined)),
    );
    code(orders);
    return orders.start();
  }, file);
  expect([held, waits, calls]).toEqual([[], [], ['prepare']]);
});

test.each<[string, (run: Run, tools: Tools) => unknown]>([
  ['must be what service.rateLimit', (run) => run.step('pay', () => 1, { rateLimit: { limit: 1 } as never })],
  ['run.tx has no option rateLimit', (run, { rateLimit }) => run.tx('pay', () => 1, { rateLimit } as object)],
])('a wrong option holds the run: %s', async (reason, flow) => {
  const { world } = await limited('1s', flow);
  expect(await world.order()).toMatchObject({ state: 'held', reason: expect.stringContaining(reason) });
});
