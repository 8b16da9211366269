/** The handler of `service.onProblem`. */
import { expect, test } from 'vitest';

import { NonRetryableError, service } from '../../../src/kit/index.ts';
import type { Flow, Run, RunProblem } from '../../../src/kit/index.ts';
import { crashEverywhere } from '../../../src/testing/index.ts';
import { deploy, keysOf, newCluster, startShop, type Declare } from './billing-app.ts';

const PAY: Flow<unknown, unknown> = { name: 'pay' };
let failures = 0;
const WORK: Record<string, (run: Run) => unknown> = {
  fine: (run) => run.step('pay', () => 1),
  waits: (run) => run.waitFor('never'),
  fails: (run) => run.step('pay', () => Promise.reject(new NonRetryableError('declined'))),
  bug: () => Promise.reject(new TypeError('typo')),
  keyless: (run) => run.step('pay', () => Promise.reject(new Error('reset')), { irreversible: true }),
  parallel: async (run) => {
    void WORK['keyless']!(run);
    for (let i = 0; i < 20; i++) await run.sleep('1s');
  },
  undo: async (run) => {
    const undo = ({ key }: { key: string }) => Promise.reject(new Error(`${key} request ${++failures}`));
    await run.step('pay', () => 1, { undo });
    throw new Error('not packed');
  },
};

function code(handler: ((problem: RunProblem) => unknown) | null): Declare {
  return (shop) => {
    shop.flow('pay', (run) => WORK[run.id]!(run), { tags: () => ({ seller: 'ann' }) });
    if (handler !== null) shop.onProblem(handler);
  };
}

test.each([false, true])('each problem has one call, also after deploys; with a database: %s', async (hasDatabase) => {
  const cluster = await newCluster();
  const options = hasDatabase ? { db: cluster.database() } : {};
  const calls: RunProblem[] = [];
  const declare = code((problem) => calls.push(problem));
  const app = await startShop(cluster, declare, options);
  for (const id of Object.keys(WORK)) await app.run((shop) => shop.startRun(PAY, id));
  await app.run((shop) => shop.cancel(PAY, 'waits'));
  await cluster.advance('11m');
  await app.run((shop) => shop.close());
  await startShop(cluster, declare, options);
  await cluster.advance('6m');
  const common = { flow: 'pay', tags: { seller: 'ann' }, key: expect.stringMatching(/^[\da-f-]{36}$/) };
  expect(calls.toSorted((a, b) => a.id.localeCompare(b.id))).toMatchObject([
    { ...common, id: 'bug', state: 'held', reason: expect.stringContaining('typo'), stop: { kind: 'mistake' } },
    { ...common, id: 'fails', state: 'failed', reason: 'declined', error: { name: 'NonRetryableError' } },
    { ...common, id: 'keyless', state: 'stuck', error: null, stop: { obstacle: 'noKey' } },
    { ...common, id: 'parallel', state: 'stuck' },
    { ...common, id: 'undo', state: 'stuck', error: { message: 'not packed' } },
  ]);
  expect((await keysOf(cluster, '')).filter((key) => key.includes('onProblem'))).toEqual([]);
});

test('a restart that fails is a new problem, but a retry that does not help is not', async () => {
  const cluster = await newCluster();
  const keys: string[] = [];
  const app = await startShop(
    cluster,
    code(({ key }) => keys.push(key)),
  );
  for (const id of ['fails', 'keyless']) await app.run((shop) => shop.startRun(PAY, id));
  await cluster.advance('1s');
  await app.run((shop) => Promise.all([shop.restart(PAY, 'fails'), shop.retry(PAY, 'keyless')]));
  await cluster.advance('10s');
  expect([keys.length, new Set(keys).size]).toEqual([3, 3]);
});

test('a handler that fails is repeated with its key, and changes no run', async () => {
  const cluster = await newCluster();
  const keys: string[] = [];
  const handler = ({ key }: RunProblem) => {
    if (keys.push(key) < 15) throw new TypeError('the pager is down');
    throw new NonRetryableError('no such team');
  };
  const app = await startShop(cluster, code(handler));
  await expect(app.run((shop) => shop.execute(PAY, 'fails'))).rejects.toThrow('declined');
  await cluster.advance('15m');
  expect([keys.length, new Set(keys).size]).toEqual([15, 1]);
  expect(await app.run((shop) => shop.run(PAY, 'fails'))).toMatchObject({ error: { message: 'declined' } });
  expect(app.errors.at(-1)).toMatchObject({ message: 'no such team' });
});

test('a handler that a deploy adds learns of the runs that are held or stuck', async () => {
  const cluster = await newCluster();
  const ids: string[] = [];
  const app = await startShop(cluster, code(null));
  for (const id of ['bug', 'keyless']) await app.run((shop) => shop.startRun(PAY, id));
  await cluster.advance('1s');
  await deploy(
    cluster,
    app,
    code(({ id }) => ids.push(id)),
  );
  expect(ids.toSorted()).toEqual(['bug', 'keyless']);
});

test('an open call is held if a deploy removes the handler, until an empty handler drops it', async () => {
  const cluster = await newCluster();
  let app = await startShop(
    cluster,
    code(() => Promise.reject(new Error('the pager is down'))),
  );
  const calls = async () => (await app.run((shop) => shop.runs({ flow: { name: 'kvorum.onProblem' } }))).runs;
  await app.run((shop) => shop.startRun(PAY, 'fails'));
  await cluster.advance('1s');
  app = await deploy(cluster, app, code(null));
  await cluster.advance('15s');
  expect(await calls()).toMatchObject([{ state: 'held', reason: expect.stringContaining('An empty handler drops') }]);
  app = await deploy(
    cluster,
    app,
    code(() => undefined),
  );
  expect(await calls()).toEqual([]);
});

test('a run that lacks its flow or version is a problem only if that lasts longer than a rolling deploy', async () => {
  const cluster = await newCluster();
  const flows: string[] = [];
  const app = await startShop(
    cluster,
    code(({ flow }) => flows.push(flow)),
  );
  for (const flow of [{ name: 'new' }, { ...PAY, version: 2 }]) await app.run((shop) => shop.startRun(flow, 'fine', 1));
  await cluster.advance('15s');
  await app.run((shop) => shop.send({ name: 'new' }, 'fine', 'hello'));
  await cluster.advance('4m');
  expect(flows).toEqual([]);
  expect(await keysOf(cluster, 'x/held/')).toHaveLength(2);
  await cluster.advance('12m');
  expect(flows.toSorted()).toEqual(['new', 'pay']);
});

test.each(['fails', 'bug'])('wherever the process crashes, the problem %s has a call, with one key', async (id) => {
  await crashEverywhere(async (cluster) => {
    const keys = new Set<string>();
    const app = await cluster.startProcess(async (options) => {
      const shop = service('shop', { ...options, onError: () => undefined });
      code(({ key }) => keys.add(key))(shop, () => Promise.resolve());
      await shop.start();
      await shop.startRun(PAY, id);
      return shop;
    });
    await cluster.until(() => keys.size > 0, 'the call');
    await cluster.advance('20s');
    expect(keys.size).toBe(1);
    expect(await app.run((shop) => shop.run(PAY, id))).toMatchObject({ state: id === 'bug' ? 'held' : 'failed' });
  });
});
