/** The tags and the progress of a run, and its keys in the index. */
import { describe, expect, test } from 'vitest';

import { NonRetryableError } from '../../../src/kit/index.ts';
import type { Flow, FlowOptions, Run } from '../../../src/kit/index.ts';
import { ServiceKeys, shardOf } from '../../../src/kit/keys.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { deploy, heldBy, keysOf, newCluster, startShop, type Declare } from './billing-app.ts';

const PAY: Flow<unknown, unknown> = { name: 'pay' };
const bySeller = { tags: ({ seller }: { seller: unknown }) => ({ seller }) };

function pay(work: (run: Run, input: never, delay: (ms: number) => Promise<void>) => unknown, options = {}): Declare {
  return (shop, delay) => shop.flow('pay', (run, input) => work(run, input as never, delay), options as FlowOptions);
}

/** Returns `TERM ID` for each key of the index. */
async function indexOf(cluster: SimCluster): Promise<string[]> {
  await cluster.advance('1s');
  const keys = (await keysOf(cluster, 'x/')).map((key) => key.split('/').map(decodeURIComponent));
  return keys.map(([, term, , , id]) => `${term} ${id}`).toSorted();
}

async function progressOf(cluster: SimCluster): Promise<unknown> {
  await cluster.advance('100ms');
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/s/shop/' }));
  const entry = entries.find(({ key }) => key.endsWith('/labels') || key.startsWith('kit/s/shop/d/'));
  return entry && (JSON.parse(entry.value) as { progress?: unknown }).progress;
}

/** Returns the number of commits of a run, after a first run has made the lease of the results. */
async function commitsOf(declare: Declare): Promise<number> {
  const cluster = await newCluster();
  const app = await startShop(cluster, declare);
  const revision = async () => (await cluster.run(cluster.client().list({ prefix: 'none' }))).revision;
  await app.run((shop) => shop.execute(PAY, 'first', { seller: 'ann' }));
  await cluster.advance('1s');
  const before = await revision();
  await app.run((shop) => shop.execute(PAY, '1', { seller: 'ann' }));
  return (await revision()) - before;
}

test('tags and reports before steps cost no commit', async () => {
  const steps = (reports: boolean) => async (run: Run) => {
    for (const name of ['a', 'b', 'c']) {
      if (reports) await run.report({ name });
      await run.step(name, () => 1);
    }
    if (reports) await run.report('done');
  };
  expect(await commitsOf(pay(steps(true), bySeller))).toBe(await commitsOf(pay(steps(false))));
});

describe.each([false, true])('with a database: %s', (hasDatabase) => {
  test('the index follows a run through rounds, a hold and its failure', async () => {
    const cluster = await newCluster();
    const options = hasDatabase ? { db: cluster.database() } : {};
    const code = (hasBug: boolean) =>
      pay(async (run, { seller }: { seller: string }) => {
        await run.step('check', () => seller);
        await run.waitFor('go');
        if (seller === 'ann') return run.continueAsNew({ seller: 'bob' });
        throw hasBug ? new TypeError('bug') : new NonRetryableError('declined');
      }, bySeller);
    const app = await startShop(cluster, code(true), options);
    await app.run((shop) => shop.startRun(PAY, '1', { seller: 'ann' }));
    expect(await indexOf(cluster)).toEqual(['seller=ann 1']);
    await app.run((shop) => shop.send(PAY, '1', 'go'));
    expect(await indexOf(cluster)).toEqual(['seller=bob 1']);
    await app.run((shop) => shop.send(PAY, '1', 'go'));
    expect(await indexOf(cluster)).toEqual(['held 1', 'seller=bob 1']);
    await app.run((shop) => shop.close());
    await startShop(cluster, code(false), options);
    expect(await indexOf(cluster)).toEqual(['failed 1', 'seller=bob 1']);
    const result = await cluster.run(cluster.client().get(new ServiceKeys('shop').finished('pay', '1')));
    const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/s/shop/x/' }));
    expect(entries.map(({ lease }) => lease)).toEqual([result!.lease, result!.lease]);
  });
});

test('a queued run has its tags before its turn, and keeps them when it is cancelled', async () => {
  const cluster = await newCluster();
  const work = pay((run, _, delay) => run.step('slow', () => delay(60_000)), { ...bySeller, concurrency: 1 });
  const app = await startShop(cluster, work);
  for (const id of ['1', '2', '3']) await app.run((shop) => shop.startRun(PAY, id, { seller: Number(id) }));
  await app.run((shop) => shop.cancel(PAY, '3'));
  expect(await indexOf(cluster)).toEqual(['seller=1 1', 'seller=2 2', 'seller=3 3']);
});

test('a run without tags and problems has no labels', async () => {
  const cluster = await newCluster();
  const app = await startShop(
    cluster,
    pay((run) => run.waitFor('go')),
  );
  await app.run((shop) => shop.startRun(PAY, '1'));
  expect(await indexOf(cluster)).toEqual([]);
  expect((await keysOf(cluster, 'f/')).filter((key) => key.endsWith('labels'))).toEqual([]);
});

test.each([
  [{ tags: () => ({ seller: {} }) }, 'the tag seller must be a string'],
  [{ tags: () => ({ seller: 'x'.repeat(250) }) }, 'longer than 256 bytes'],
  [{ tags: () => Promise.resolve({}) }, 'tags must be an object'],
  [{ tags: () => Object.fromEntries('abcdefghi'.split('').map((name) => [name, 1])) }, 'at most 8'],
  [{ priority: () => 0.5 }, 'priority must be a whole number'],
])('a wrong function holds the run before its first step, and checkReplay finds it: %#', async (options, text) => {
  const cluster = await newCluster();
  const work = (run: Run) => run.waitFor('go');
  let app = await startShop(cluster, pay(work));
  await app.run((shop) => shop.startRun(PAY, '1'));
  await cluster.advance('1s');
  const held = { reason: expect.stringContaining(text) };
  expect(await heldBy(cluster, pay(work, options))).toMatchObject([held]);
  app = await deploy(cluster, app, pay(work, options));
  await app.run((shop) => shop.startRun(PAY, '2'));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '2'))).toMatchObject({ ...held, state: 'held', steps: [] });
});

test('a run of an earlier version gets its tags from the converted input', async () => {
  const cluster = await newCluster();
  const work = (run: Run) => run.waitFor('go');
  const migrate = { 1: (name: string) => ({ seller: name }) };
  const app = await startShop(cluster, pay(work, { ...bySeller, version: 2, earlier: { 1: work }, migrate }));
  await app.run((shop) => shop.startRun({ ...PAY, version: 1 }, '1', 'ann'));
  expect(await indexOf(cluster)).toEqual(['seller=ann 1']);
});

test('the keys of the index go when their result is dropped for newer ones', async () => {
  const cluster = await newCluster();
  const app = await startShop(
    cluster,
    pay(() => 1, bySeller),
  );
  const ids = Array.from({ length: 120_000 }, (_, i) => `${i}`).filter((id) => shardOf(id) === 0);
  await app.run((shop) => Promise.all(ids.map((id) => shop.execute(PAY, id, { seller: 'ann' }))));
  expect(ids.length).toBeGreaterThan(400);
  expect(await indexOf(cluster)).toHaveLength((await keysOf(cluster, 'd/')).length);
  expect(await keysOf(cluster, 'd/')).toHaveLength(390);
});

test('progress is stored during a step, survives a replay and a round, and stays after the end', async () => {
  const cluster = await newCluster();
  const code = pay(async (run, isLast: boolean, delay) => {
    if (isLast) return void (await run.waitFor('go'));
    await run.report('begun');
    await run.step('import', async () => {
      await delay(1000);
      await run.report({ rows: 5 });
      await delay(1000);
    });
    for (let i = 0; i < 2; i++) await run.waitFor('go');
    return run.continueAsNew(true);
  });
  let app = await startShop(cluster, code);
  await app.run((shop) => shop.startRun(PAY, '1', false));
  expect(await progressOf(cluster)).toBe('begun');
  await cluster.advance('1s');
  expect(await progressOf(cluster)).toEqual({ rows: 5 });
  app = await deploy(cluster, app, code);
  for (let i = 0; i < 3; i++) {
    await app.run((shop) => shop.send(PAY, '1', 'go'));
    expect(await progressOf(cluster)).toEqual({ rows: 5 });
  }
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({ state: 'finished' });
});

test('a progress that is too large holds the run instead of undoing it', async () => {
  const cluster = await newCluster();
  const app = await startShop(
    cluster,
    pay((run) => run.report('x'.repeat(2000))),
  );
  await app.run((shop) => shop.startRun(PAY, '1'));
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('1 KiB'),
  });
});
