/** Runs whose steps or undos an open circuit breaker keeps refusing. */
import { expect, test } from 'vitest';

import { service } from '../../../../../src/kit/index.ts';
import type { Run, RunProblem, Service } from '../../../../../src/kit/index.ts';
import { newCluster } from '../../billing-app.ts';

const PAY = { name: 'pay' };

type Bank = ReturnType<Service['httpClient']>;
type Work = (run: Run, bank: Bank, shop: Service) => unknown;

const transfer = (run: Run, bank: Bank, name = 'transfer', options = {}): Promise<void> =>
  run.step(name, async () => void (await bank.post('/', {})), options);

/** The bank books each key at once, but responds with 500 while it is down. */
async function outage(work: Work, { runs = 1, isEvicted = false, concurrency = {} } = {}) {
  const cluster = await newCluster();
  const bank = { isDown: true, keys: new Set<string>() };
  cluster.serve('bank.example', ({ method, headers }) => {
    if (method === 'POST') bank.keys.add(headers.get('idempotency-key')!);
    return Response.json({}, { status: bank.isDown ? 500 : 200 });
  });
  const problems: RunProblem[] = [];
  const start = () =>
    cluster.startProcess(async (options) => {
      const environment = { ...options.environment!, ...(isEvicted && { maxIdleBytes: 1 }) };
      const shop = service('shop', { ...options, environment, onError: () => undefined });
      const client = shop.httpClient('bank', { url: 'https://bank.example' });
      shop.flow(PAY.name, (run) => work(run, client, shop), { concurrency });
      shop.onProblem((problem) => problems.push(problem));
      await shop.start();
      return shop;
    });
  let app = await start();
  await app.run((shop) => Promise.all(Array.from({ length: runs }, (_, i) => shop.startRun(PAY, `${i}`))));
  const call = <T>(action: (shop: Service) => Promise<T>) => app.run(action);
  return {
    cluster,
    bank,
    problems,
    call,
    /** Simulates only the first 5 s, in which the breaker opens, and the last 15 s. */
    pass: async (seconds: number) => {
      await cluster.advance('5s');
      await cluster.jumpClocks((seconds - 20) * 1000);
      await cluster.advance('15s');
    },
    count: async (state: 'stuck' | 'finished' | 'failed') =>
      (await call((shop) => shop.runs({ flow: PAY, state, limit: 100 }))).runs.length,
    restart: async () => {
      await call((shop) => shop.close());
      app = await start();
    },
  };
}

const STEPS: Record<string, { readonly work: Work; readonly writes: number }> = {
  'a write': { work: (run, bank) => transfer(run, bank), writes: 1 },
  'a read': { work: (run, bank) => run.step('rate', async () => void (await bank.get('/'))), writes: 0 },
  'parallel writes': { work: (run, bank) => Promise.all(['a', 'b'].map((n) => transfer(run, bank, n))), writes: 2 },
};

test.for(Object.keys(STEPS).flatMap((name) => [[name, false] as const, [name, true] as const]))(
  'a run is stuck after a minute, is one problem, and continues after the outage: %s, evicted: %s',
  async ([name, isEvicted]) => {
    const { work, writes } = STEPS[name]!;
    const runs = isEvicted ? 2 : 10;
    const { bank, problems, call, count, pass, restart } = await outage(work, { runs, isEvicted });
    await pass(55);
    expect([await count('stuck'), problems.length]).toEqual([0, 0]);
    await pass(25);
    expect([await count('stuck'), problems.length]).toEqual([runs, runs]);
    expect(problems[0]).toMatchObject({
      state: 'stuck',
      stop: { kind: 'openBreaker', client: 'bank', of: 'step' },
      reason: expect.stringMatching(/^the circuit breaker of "bank" keeps refusing the step /u),
    });
    expect(await call((shop) => shop.registry.metrics())).toMatch(
      new RegExp(`stuck_runs\\{.*"pay".*\\} ${runs}\n`, 'u'),
    );
    await restart();
    await pass(600);
    expect(await count('stuck')).toBe(runs);
    bank.isDown = false;
    await pass(30);
    expect([await count('finished'), problems.length, bank.keys.size]).toEqual([runs, runs, runs * writes]);
  },
);

const limited: Work = (run, bank, shop) =>
  transfer(run, bank, 'transfer', { rateLimit: shop.rateLimit('bank', { limit: 50, interval: '1s' }) });

test.for([{}, { total: 5 }])('refused steps take no permits, and continue afterwards: %o', async (concurrency) => {
  const { bank, cluster, count, pass } = await outage(limited, { runs: 20, concurrency });
  const revision = async () => (await cluster.run(cluster.client().list({ prefix: 'none' }))).revision;
  await pass(100);
  expect(await count('stuck')).toBe(20);
  const before = await revision();
  await cluster.advance('30s');
  // Each run is refused about 30 times, and the breaker permits 3 trials.
  expect((await revision()) - before).toBeLessThanOrEqual(30);
  bank.isDown = false;
  await cluster.advance('15s');
  expect([await count('finished'), bank.keys.size]).toEqual([20, 20]);
});

test('a limited step that no longer needs its client continues, although that breaker is open', async () => {
  let needsBank = true;
  const { cluster, count } = await outage((run, bank, shop) => {
    const rateLimit = shop.rateLimit('bank', { limit: 50, interval: '1s' });
    return run.step('rate', async () => needsBank && (await bank.get('/')).body, {
      rateLimit,
      maxPause: 20,
      attempts: 1000,
    });
  });
  await cluster.advance('1s');
  needsBank = false;
  // The breaker is open for 10 s, and 300 tries take 3 s.
  await cluster.advance('5s');
  expect(await count('finished')).toBe(1);
});

test('further refusals of stuck runs cost few commits', async () => {
  const { cluster, pass } = await outage((run, bank) => transfer(run, bank), { runs: 20 });
  const revision = async () => (await cluster.run(cluster.client().list({ prefix: 'none' }))).revision;
  await pass(100);
  const before = await revision();
  await cluster.advance('60s');
  // Each run is refused about 60 times.
  expect((await revision()) - before).toBeLessThanOrEqual(20);
});

test('an evicted run keeps the pace of one call a second', async () => {
  let loads = 0;
  const { cluster } = await outage((run, bank) => (loads++, transfer(run, bank)), { isEvicted: true });
  await cluster.advance('30s');
  expect(loads).toBeLessThan(45);
});

test('an old step is stuck only after a minute of refusals', async () => {
  const { cluster, count, pass } = await outage((run, bank, shop) => {
    const rateLimit = shop.rateLimit('bank', { limit: 10, interval: '70s' });
    // The eleventh attempt waits a minute for its permit, and the next attempts open the breaker.
    const rate = async ({ attempt }: { attempt: number }) => {
      if (attempt <= 10) throw new Error('again');
      await bank.get('/');
    };
    return run.step('rate', rate, { rateLimit, attempts: 20, maxPause: '2s' });
  });
  await cluster.advance('100s');
  expect([await count('stuck'), await count('failed')]).toEqual([0, 0]);
  await pass(60);
  expect(await count('stuck')).toBe(1);
});

test('a run is no longer stuck when its step has succeeded', async () => {
  const { bank, call, pass } = await outage((run, client) => transfer(run, client).then(() => run.waitFor('go')));
  await pass(80);
  bank.isDown = false;
  await pass(30);
  expect(await call((shop) => shop.run(PAY, '0'))).toMatchObject({ state: 'waiting', reason: null });
});

test.for([{ attempts: 15 }, { retryFor: '200s' }])('a step with %o is stuck only after that time', async (options) => {
  const { count, pass } = await outage((run, bank) => transfer(run, bank, 'transfer', options));
  await pass(190);
  expect(await count('stuck')).toBe(0);
  await pass(30);
  expect(await count('stuck')).toBe(1);
});

test('a run is stuck when its undo has been refused for the time of 20 attempts', async () => {
  const { bank, problems, count, pass } = await outage(async (run, client) => {
    await run.step('charge', () => 1, { undo: async () => void (await client.post('/', {})) });
    throw new Error('not packed');
  });
  await pass(340);
  expect(await count('stuck')).toBe(0);
  await pass(30);
  expect(problems).toMatchObject([{ state: 'stuck', stop: { kind: 'openBreaker', step: 'charge', of: 'undo' } }]);
  bank.isDown = false;
  await pass(30);
  expect([await count('failed'), bank.keys.size]).toEqual([1, 1]);
});
