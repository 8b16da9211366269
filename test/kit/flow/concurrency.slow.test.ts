/** Tests which runs an instance executes at once, and which it keeps in memory. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError, service } from '../../../src/kit/index.ts';
import type { Flow, FlowOptions, Run, Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';

let cluster: SimCluster;
/** Calls of the bank that are under way, their largest number, and the ids of their runs. */
let bank: { open: number; most: number; readonly calls: string[] };

beforeEach(async () => {
  cluster = await simCluster({ seed: 42, nodes: 1 });
  bank = { open: 0, most: 0, calls: [] };
});

afterEach(() => cluster.close());

interface Tools {
  readonly orders: Service;
  readonly delay: (ms: number) => Promise<void>;
  /** Calls the bank, which answers after `ms`. */
  readonly call: (id: string, ms?: number) => Promise<void>;
}
type App = SimProcess<Service>;
type Work = (run: Run, tools: Tools) => unknown;

const PAY: Flow<undefined, unknown> = { name: 'pay' };
const OTHER: Flow<undefined, unknown> = { name: 'other' };
/** Room for about three runs that wait. */
const SMALL_MEMORY = 50_000;

/** Resolves when the instance has its shards. */
async function start(work: Work, options: FlowOptions = {}, maxIdleBytes?: number): Promise<App> {
  const app = await cluster.startProcess(async (given) => {
    const environment = { ...given.environment!, maxIdleBytes };
    const orders = service('orders', { ...given, environment, onError: () => undefined });
    const delay = (ms: number): Promise<void> => new Promise((resolve) => void environment.after(ms, resolve));
    const call = async (id: string, ms = 100): Promise<void> => {
      bank.calls.push(id);
      bank.most = Math.max(bank.most, ++bank.open);
      await delay(ms);
      bank.open--;
    };
    orders.flow('pay', (run) => work(run, { orders, delay, call }), options);
    orders.flow('other', (run) => run.step('greet', () => 'hello'));
    await orders.start();
    return orders;
  });
  await cluster.advance('2s');
  return app;
}

const idsOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `order-${i}`);

function startAll(app: App, ids: readonly string[]): Promise<unknown> {
  return app.run((orders) => Promise.all(ids.map((id) => orders.startRun(PAY, id))));
}

/** Resolves with the results of the runs, or the messages of their errors. */
function outcomesOf(app: App, ids: readonly string[], withinMs = 600_000): Promise<unknown[]> {
  const outcomes = app.call((orders) =>
    Promise.all(ids.map((id) => orders.execute(PAY, id).catch((error: Error) => error.message))),
  );
  return cluster.run(outcomes, withinMs);
}

async function gauge(app: App, name: string): Promise<number | undefined> {
  const metric = await app.run((orders) => orders.registry.getSingleMetric(`kvorum_kit_${name}`)!.get());
  return metric.values.find(({ labels }) => labels['flow'] === 'pay')?.value;
}

test('by default, 1,000 of the runs that are due at a takeover are loaded, and more after a minute', async () => {
  const ids = idsOf(1200);
  const producer = await cluster.startProcess(async (given) => {
    const orders = service('orders', given);
    await orders.start({ producer: true });
    return orders;
  });
  await startAll(producer, ids);
  let loaded = 0;
  const app = await start((run, { call }) => {
    loaded++;
    return run.step('charge', () => call(run.id, 3_600_000));
  });
  await cluster.until(() => bank.open === 1000, 'all slots are taken');
  await cluster.advance('50s');
  expect([loaded, await gauge(app, 'queued_runs')]).toEqual([1000, 200]);
  await cluster.advance('30s');
  expect([bank.open, await gauge(app, 'queued_runs')]).toEqual([1200, 0]);
});

const WAITS: Record<string, Work> = {
  sleeps: (run) => run.sleep('10s'),
  'waits for a message': (run) => run.waitFor('packed', { timeout: '10s' }),
  'sleeps in a step': (run) => run.step('outer', () => run.sleep('10s')),
  'awaits a promise of its own': (_run, { delay }) => delay(10_000),
  'backs off': (run) => {
    const fail = (): Promise<never> => Promise.reject(new Error('down'));
    return run.step('flaky', fail, { retryFor: '10s' }).catch(() => undefined);
  },
};

test.each(Object.keys(WAITS))('a run that %s takes no slot meanwhile, and needs one afterwards', async (name) => {
  const app = await start(
    async (run, tools) => {
      await WAITS[name]!(run, tools);
      await run.step('charge', () => tools.call(run.id));
    },
    { concurrency: 2 },
  );
  await outcomesOf(app, idsOf(20), 15_000);
  expect([bank.calls.length, bank.most]).toEqual([20, 2]);
});

test('a step that executes a run of its own flow gives its slot to that run, and goes on without one', async () => {
  const app = await start(
    (run, { orders, call }) =>
      run.step('split', async () => {
        if (run.id.length < 10) await orders.execute(PAY, `${run.id}+`);
        await call(run.id);
      }),
    { concurrency: 1 },
  );
  await outcomesOf(app, idsOf(5), 10_000);
  // Each order has one chain of attempts.
  expect(bank.calls).toHaveLength(20);
  expect(bank.most).toBeLessThanOrEqual(5);
});

test('a flow whose slots are taken delays neither another flow nor a cancel', async () => {
  const app = await start((run, { call }) => run.step('charge', () => call(run.id, 3_600_000)), { concurrency: 1 });
  await startAll(app, ['first']);
  await startAll(app, idsOf(20));
  await cluster.advance('80s');
  expect(await app.run((orders) => orders.execute(OTHER, '1'))).toBe('hello');
  await app.run((orders) => orders.cancel(PAY, 'order-19'));
  expect(await outcomesOf(app, ['order-19'], 1000)).toEqual(['the run was cancelled']);
  expect(bank.calls).toEqual(['first']);
});

test('the undos of many cancelled runs need slots too', async () => {
  const app = await start(
    async (run, { call }) => {
      await run.step('charge', () => null, { undo: () => call(run.id) });
      await run.sleep('1d');
    },
    { concurrency: 3 },
    SMALL_MEMORY,
  );
  const ids = idsOf(80);
  await startAll(app, ids);
  await cluster.advance('2s');
  await app.run((orders) => Promise.all(ids.map((id) => orders.cancel(PAY, id))));
  expect(new Set(await outcomesOf(app, ids))).toEqual(new Set(['the run was cancelled']));
  expect([bank.calls.length, bank.most]).toEqual([80, 3]);
});

test('retries wait behind the queued runs', async () => {
  const app = await start(
    (run, { call }) =>
      run.step(
        'charge',
        async () => {
          await call(run.id);
          if (run.id !== 'healthy') throw new Error('down');
        },
        { attempts: Infinity, maxPause: 1 },
      ),
    { concurrency: 1 },
  );
  await startAll(app, idsOf(5));
  await cluster.advance('2s');
  await outcomesOf(app, ['healthy'], 1000);
  expect(bank.most).toBe(1);
});

test('runs whose replay stands still take no slot', async () => {
  let isSkipped = false;
  const app = await start(
    async (run, { call }) => {
      if (!isSkipped) await run.sleep(1000);
      await run.step('charge', () => call(run.id));
    },
    { concurrency: 1 },
    0,
  );
  await startAll(app, idsOf(10));
  await cluster.advance(800);
  isSkipped = true;
  // Each replay stands still for 10 s, so one after the other they would take 100 s.
  await cluster.advance(15_000);
  const runs = await app.run((orders) => Promise.all(idsOf(10).map((id) => orders.run(PAY, id))));
  expect(runs.map((run) => run?.state)).toEqual(Array(10).fill('held'));
  expect(bank.calls).toEqual([]);
});

test('the runs that wait beyond the memory for them are replayed when they continue', async () => {
  let calls = 0;
  const work: Work = (run) => {
    calls++;
    return run.waitFor('packed', { timeout: '5s' });
  };
  const app = await start(work, {}, SMALL_MEMORY);
  expect(new Set(await outcomesOf(app, idsOf(20), 20_000))).toEqual(new Set([null]));
  expect(calls).toBeGreaterThanOrEqual(20 + 17);
});

test('a run that is evicted during its back-off keeps its count of attempts and its pauses', async () => {
  let loads = 0;
  const times = new Map<string, number[]>();
  const work: Work = (run) => {
    loads++;
    return run.step('charge', () => {
      times.set(run.id, [...(times.get(run.id) ?? []), cluster.now]);
      throw new Error('down');
    });
  };
  const app = await start(work, {}, 0);
  expect(new Set(await outcomesOf(app, idsOf(5)))).toEqual(new Set(['down']));
  expect(loads).toBe(50);
  for (const each of times.values()) {
    expect(each).toHaveLength(10);
    expect(each.at(-1)! - each[0]!).toBeGreaterThan(10_000);
  }
});

test('a run whose call of a provider has timed out can be evicted during its back-off', async () => {
  let loads = 0;
  cluster.serve('bank.example', () => new Promise(() => undefined));
  const work: Work = (run, { orders }) => {
    const provider = orders.httpClient(`bank-${++loads}`, { url: 'https://bank.example' });
    return run.step('charge', () => provider.post('/charges'), { timeout: '1s', attempts: 3, optional: true });
  };
  expect(await outcomesOf(await start(work, {}, 0), ['1'])).toEqual([expect.stringContaining('timeout of 1000 ms')]);
  expect(loads).toBe(3);
});

test('a sleep beside an evicted back-off ends in time', async () => {
  const work: Work = async (run) => {
    const fail = (): Promise<never> => Promise.reject(new Error('down'));
    const charged = run.step('charge', fail, { attempts: Infinity, maxPause: '1h' });
    await Promise.race([charged, run.sleep('100s')]);
    await run.step('remind', () => void bank.calls.push(run.id));
  };
  await startAll(await start(work, {}, 0), idsOf(3));
  await cluster.advance('102s');
  expect(bank.calls).toHaveLength(3);
});

test('a run whose undo fails stays stuck while it is evicted, and an operator can retry it', async () => {
  let isDown = true;
  const work: Work = async (run) => {
    const undo = (): unknown => (isDown ? Promise.reject(new Error('down')) : null);
    await run.step('charge', () => null, { undo, maxPause: '2s' });
    throw new NonRetryableError('sold out');
  };
  const app = await start(work, {}, 0);
  await startAll(app, ['1']);
  await cluster.advance('40s');
  for (let i = 0; i < 5; i++) {
    await cluster.advance(700);
    expect(await app.run((orders) => orders.run(PAY, '1'))).toMatchObject({ state: 'stuck' });
  }
  isDown = false;
  await app.run((orders) => orders.retry(PAY, '1'));
  expect(await outcomesOf(app, ['1'], 100)).toEqual(['sold out']);
});

test('a handoff does not wait for the queued runs, and the next owner ends them', async () => {
  const work: Work = (run, { call }) => run.step('charge', () => call(run.id, 500));
  const first = await start(work, { concurrency: 1 });
  await startAll(first, idsOf(10));
  await first.run((orders) => orders.close());
  expect(bank.calls.length).toBeLessThan(3);
  await outcomesOf(await start(work, { concurrency: 1 }), idsOf(10));
  expect(bank.calls.toSorted()).toEqual(idsOf(10));
});

test.each([0, 1.5, Infinity, '2'])('concurrency %j is refused', (concurrency) => {
  const orders = service('orders', { cluster: cluster.client() });
  expect(() => orders.flow('pay', () => null, { concurrency: concurrency as number })).toThrow(
    'concurrency of the flow pay must be a whole number from 1 on',
  );
});

test('runs whose branches await promises of their own beside a wait do not evict each other for ever', async () => {
  let calls = 0;
  const work: Work = (run, { delay, call }) => {
    calls++;
    return Promise.all([run.waitFor('end'), delay(200).then(() => run.step('charge', () => call(run.id)))]);
  };
  // Each run is evicted as soon as it waits.
  await startAll(await start(work, {}, 1), idsOf(20));
  await cluster.advance('3s');
  expect([bank.calls.length, calls]).toEqual([20, 40]);
});
