/** Tests `cluster.skip`, and the error of a wait that does not end. */
import { expect, onTestFinished, test } from 'vitest';

import { service, type Service } from '../../src/kit/index.ts';
import { simCluster, type SimCluster, type SimProcess } from '../../src/testing/index.ts';
import { Random } from '../../src/testing/random.ts';

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];

interface Setup {
  readonly seed?: number;
  readonly cells?: number;
  readonly hasDatabase?: boolean;
}

/** `declare` gets the service, and a function that notes the time of the service in `times`. */
async function start<Flows extends object>(
  { seed = 1, cells = 1, hasDatabase = false }: Setup,
  declare: (shop: Service, note: () => void) => Flows,
): Promise<{ cluster: SimCluster; app: SimProcess<Flows & { shop: Service }>; times: number[] }> {
  const cluster = await simCluster({ seed, cells, nodes: 1 });
  onTestFinished(() => cluster.close());
  const times: number[] = [];
  const app = await cluster.startProcess(
    async (options) => {
      const shop = service('shop', options);
      const flows = declare(shop, () => void times.push(options.environment!.wallNow()));
      await shop.start();
      return { ...flows, shop };
    },
    hasDatabase ? { db: cluster.database() } : {},
  );
  return { cluster, app, times };
}

/** Returns the intervals between the times, in whole units. */
const gaps = (times: readonly number[], unitMs = 1000): number[] =>
  times.slice(1).map((time, i) => Math.round((time - times[i]!) / unitMs));

/** A flow that waits for each duration in turn: by a sleep, a timeout, or the sleep of a child. */
function declareWaits(shop: Service, note: () => void) {
  const nap = shop.flow('nap', (run, ms: number) => run.sleep(ms));
  const waits = shop.flow('waits', async (run, durations: number[]) => {
    await run.step('begin', note);
    for (const [i, ms] of durations.entries()) {
      if (i % 3 === 0) await run.sleep(ms);
      else if (i % 3 === 1) await run.waitFor('paid', { timeout: ms });
      else await run.child(nap, `nap-${i}`, ms);
      await run.step(`remind ${i}`, note);
    }
  });
  return { waits };
}

test.for([{}, { hasDatabase: true }, { cells: 2 }, { cells: 2, hasDatabase: true }])(
  'one skip of ten days ends three waits of three days in turn: %o',
  async (setup) => {
    const { cluster, app, times } = await start(setup, declareWaits);
    await app.run(({ shop, waits }) => shop.startRun(waits, '42', [3 * DAY, 3 * DAY, 3 * DAY, 3 * DAY]));
    await cluster.skip('10d');
    expect(gaps(times)).toEqual([259_200, 259_200, 259_200]);
    expect(app.errors).toEqual([]);
  },
);

test.for([1, 2, 3, 4])('skips of any length end just the waits that are due, each on time: seed %i', async (seed) => {
  const random = new Random(seed);
  const duration = (): number => 1000 * Math.ceil(10 ** (5 * random.float()));
  const durations = Array.from({ length: 6 }, duration);
  const { cluster, app, times } = await start({ seed, hasDatabase: seed % 2 === 0 }, declareWaits);
  await app.run(({ shop, waits }) => shop.startRun(waits, '42', durations));
  await cluster.until(() => times.length === 1, 'the run begins');
  await cluster.advance(500);
  const ends = durations.map((_, i) => durations.slice(0, i + 1).reduce((sum, ms) => sum + ms));
  for (let passed = 0; passed < ends.at(-1)!;) {
    const ms = duration() + 1000 * Math.floor(ends.at(-1)! / 8000);
    await cluster.skip(ms);
    passed += ms;
    expect(gaps(times)).toEqual(durations.filter((_, i) => ends[i]! <= passed).map((each) => each / 1000));
  }
});

test('a skip ends the sleeps of hundreds of runs', async () => {
  const { cluster, app, times } = await start({}, declareWaits);
  const ids = Array.from({ length: 300 }, (_, i) => `${i}`);
  await app.run(({ shop, waits }) => Promise.all(ids.map((id) => shop.startRun(waits, id, [DAY, DAY]))));
  await cluster.skip('3d');
  expect(times).toHaveLength(900);
});

test('a year of a monthly subscription simulates less than two minutes', async () => {
  const { cluster, app, times } = await start({}, (shop, note) => ({
    monthly: shop.flow('monthly', async (run) => {
      await run.step('charge', note);
      await run.sleep('30d');
      return run.continueAsNew(undefined);
    }),
  }));
  await app.run(({ shop, monthly }) => shop.startRun(monthly, 'ada', undefined));
  await cluster.skip('365d');
  expect(gaps(times, DAY)).toEqual(Array.from({ length: 12 }, () => 30));
  expect(cluster.now).toBeLessThan(2 * MINUTE);
});

test('skip starts a run at each time of a schedule, and jumpClocks only for the latest', async () => {
  const { cluster, times } = await start({}, (shop, note) =>
    shop.flow('nightly', (run) => run.step('pay', note), { cron: '0 3 * * *' }),
  );
  await cluster.skip('3d');
  expect(times.map((time) => new Date(time).toISOString().slice(8, 19))).toEqual(
    ['15', '16', '17'].map((day) => `${day}T03:00:00`),
  );
  await cluster.jumpClocks('3d');
  await cluster.advance('5s');
  expect(times).toHaveLength(4);
});

test('a failing step is retried after each back-off', async () => {
  const { cluster, app, times } = await start({}, (shop, note) => ({
    pay: shop.flow('pay', async (run) => {
      const charge = (): never => {
        note();
        throw new Error('the bank is down');
      };
      await run.step('charge', charge, { retryFor: '2h', maxPause: '5m' });
    }),
  }));
  await app.run(({ shop, pay }) => shop.startRun(pay, '42', undefined));
  await cluster.skip('1d');
  expect(Math.max(...gaps(times))).toBeLessThanOrEqual(300);
  expect(Math.floor((times.at(-1)! - times[0]!) / HOUR)).toBe(2);
  expect(await app.run(({ shop, pay }) => shop.run(pay, '42'))).toMatchObject({ state: 'failed' });
});

test('an attempt that hangs ends at its timeout', async () => {
  const { cluster, app, times } = await start({}, (shop, note) => ({
    pay: shop.flow('pay', async (run) => {
      const hang = ({ signal }: { signal: AbortSignal }): Promise<void> => {
        note();
        signal.addEventListener('abort', note);
        return new Promise((resolve) => signal.addEventListener('abort', () => resolve()));
      };
      await run.step('charge', hang, { timeout: '1h', attempts: 1 });
    }),
  }));
  await app.run(({ shop, pay }) => shop.startRun(pay, '42', undefined));
  await cluster.skip('3h');
  expect(gaps(times)).toEqual([3600]);
});

test('steps that wait for a rate limit get their permits in each interval', async () => {
  const { cluster, app, times } = await start({}, (shop, note) => {
    const bank = shop.rateLimit('bank', { limit: 1, interval: '1h' });
    return { pay: shop.flow('pay', (run) => run.step('charge', () => bank.acquire({ timeout: '1d' }).then(note))) };
  });
  await app.run(({ shop, pay }) => Promise.all(['a', 'b', 'c'].map((id) => shop.startRun(pay, id, undefined))));
  await cluster.skip('1d');
  expect(gaps(times, HOUR)).toEqual([1, 1]);
});

test('a skip waits for a slow step', async () => {
  const { cluster, app, times } = await start({}, (shop, note) => {
    const bank = shop.httpClient('bank', { url: 'https://bank.example', timeout: '1m' });
    const pay = shop.flow('pay', async (run) => {
      await run.step('begin', note);
      await run.step('charge', () => bank.post('/charges', {}));
      await run.step('end', note);
    });
    return { pay };
  });
  cluster.serve('bank.example', async () => {
    await new Promise<void>((resolve) => cluster.time.schedule(8000, resolve));
    return Response.json('charged');
  });
  await app.run(({ shop, pay }) => shop.startRun(pay, '42', undefined));
  await cluster.skip('1d');
  expect(gaps(times)).toEqual([8]);
});

test('a skip just after a crash misses no time of a schedule', async () => {
  const { cluster, app, times } = await start({}, (shop, note) =>
    shop.flow('nightly', (run) => run.step('pay', note), { cron: '0 3 * * *' }),
  );
  await cluster.advance('3s');
  app.crash();
  app.startAfter(7000);
  await cluster.skip('3d');
  expect(gaps(times, MINUTE)).toEqual([1440, 1440]);
});

test('advance refuses days in a test with services, and names skip', async () => {
  const { cluster } = await start({}, declareWaits);
  await expect(cluster.advance('10d')).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    message: expect.stringContaining("use cluster.skip('10d')"),
  });
});

test('a wait that does not end names each open run, what it waits for, and how to pass time', async () => {
  const { cluster, app } = await start({ cells: 2 }, (shop) => {
    const nap = shop.flow('nap', (run) => run.sleep('3d'));
    const fail = (): never => {
      throw new Error('the bank is down');
    };
    return {
      flows: [
        shop.flow('parent', async (run) => void (await run.child(nap, 'child', undefined))),
        shop.flow('order', async (run) => void (await run.waitFor('packed'))),
        shop.flow('pay', (run) => run.step('charge', fail, { retryFor: '1h' })),
        shop.flow('ship', async (run) => {
          await run.step('reserve', () => 1, { undo: () => undefined });
          await run.step('send', () => 1, { irreversible: true });
          throw new Error('no address');
        }),
      ],
    };
  });
  await app.run(({ shop, flows }) => Promise.all(flows.map((flow) => shop.startRun(flow, '42', undefined))));
  const text = await cluster.until(() => false, 'paid', 20_000).catch((error: Error) => error.message);
  expect(text).toMatch(/^paid: not reached within 20000 virtual milliseconds\. Open runs:\n/u);
  expect(text).toMatch(/shop: nap ".*" waits for sleep\/1 until 2023-11-17T22:13:\S+ \(in 3d\)\n/u);
  expect(text).toContain('shop: parent "42" waits for its children of the flow nap\n');
  expect(text).toContain('shop: order "42" waits for the message packed\n');
  expect(text).toMatch(/shop: pay "42" is running: .*charge.*the bank is down/u);
  expect(text).toMatch(/shop: ship "42" is held: .*no address/u);
  expect(text).toContain('cluster.skip(');
});

test('the error of a call that does not end lists at most ten runs', async () => {
  const { app } = await start({}, declareWaits);
  const text = await app
    .run(({ shop, waits }) => Promise.all(Array.from({ length: 25 }, (_, i) => shop.execute(waits, `${i}`, [DAY]))))
    .catch((error: Error) => error.message);
  expect(String(text).match(/waits for sleep/gu)).toHaveLength(10);
  expect(text).toContain('and 15 more');
});
