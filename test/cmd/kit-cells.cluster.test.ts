/** `kvorum kit` and `kvorum doctor` on two cells of one real node each. The tests run in order. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import type { Cells } from '../../src/client/index.ts';
import { initCells } from '../../src/client/cells/init-cells.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { cellOfKey } from '../../src/kit/cells/cell-place.ts';
import { oneAtATime, service, topic } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { listParked } from '../../src/kit/topic/inspection.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const POLL = { timeout: 30_000 };
/** A key of cell 0, and a key of cell 1. */
const IDS = [0, 1].map((cell) => ['a', 'b', 'c', 'd'].find((id) => cellOfKey(id, 2) === cell)!) as [string, string];
const news = topic('news', { sent: z.object({ id: z.string() }) }, { key: 'id' });

const directory = suiteDirectory();
let nodes: EmbeddedNode[];
let urls: string[];
let cells: Cells;
let orders: Service;

beforeAll(async () => {
  nodes = await Promise.all(
    ['a', 'b'].map((name) => startNode({ name, dataDir: join(directory, name), http: { port: 0 } })),
  );
  urls = nodes.map(({ url }) => url!);
  // This service is older than the set, so cell 1 has all its shards.
  const old = service('old', { cluster: nodes[1]!.client() });
  const job = old.flow('job', (run) => run.waitFor('never'));
  await old.start();
  await old.startRun(job, IDS[0]);
  await vi.waitUntil(async () => (await old.run(job, IDS[0]))?.state === 'waiting', POLL);
  await old.close();

  cells = await initCells(nodes.map((node) => node.client()));
  orders = service('orders', { cluster: cells, publishes: [news], onError: () => undefined });
  orders.setting('vat', z.number(), 19);
  const checkout = orders.flow('checkout', (run) => run.waitFor('packed'));
  orders.on(news.sent, () => Promise.reject(new Error('unreadable')), { attempts: 1 });
  await orders.start();
  for (const id of IDS) {
    await orders.startRun(checkout, id);
    await orders.publish(news.sent, { id });
    await vi.waitUntil(async () => (await orders.run(checkout, id))?.state === 'waiting', POLL);
  }
  for (const cell of cells.all) {
    await vi.waitUntil(async () => (await listParked(cell, 'orders'))[0]?.due === null, POLL);
  }
}, 120_000);
afterAll(async () => {
  await orders.close();
  await Promise.all(nodes.map((node) => node.close({ drainTimeoutMs: 0 })));
});

/** The order of the cells does not matter. */
function kvorum(line: string): Promise<Ended> {
  return inProcess(line.split(' '), { KVORUM_CELLS: urls.toReversed().join(';'), KVORUM_TIMEOUT: '20s' });
}

async function answer(line: string): Promise<Record<string, unknown>> {
  return JSON.parse((await kvorum(`${line} -o json`)).stdout) as Record<string, unknown>;
}

const runsWith = (ids: readonly string[]): object[] => ids.map((id) => ({ id }));

describe('with all cells', () => {
  test('lists have the runs and events of both cells, and each topic once', async () => {
    expect(await answer('kit runs orders')).toMatchObject({ runs: runsWith(IDS), hasMore: false });
    expect(await answer('kit runs orders --versions')).toMatchObject({ versions: [{ version: 1, runs: IDS.length }] });
    expect(await answer('kit runs orders --limit 1')).toMatchObject({ runs: [{}], hasMore: true });
    expect(await answer('kit export orders')).toMatchObject({ runs: runsWith(IDS) });
    expect(await answer('kit parked orders')).toMatchObject({ parked: IDS.map((key) => ({ key })) });
    expect(await answer('kit topics')).toMatchObject({ topics: [{ topic: 'news', service: 'orders' }] });
    expect(await answer('kit subscribers')).toMatchObject({ subscribers: [{ topic: 'news', service: 'orders' }] });
    expect(await kvorum('kit runs ordres')).toMatchObject({ code: 3 });
  });

  test('a run is found in its cell, and a setting in the home cell', async () => {
    for (const id of IDS) expect(await answer(`kit run orders checkout ${id}`)).toMatchObject({ state: 'waiting' });
    expect(await kvorum('kit set orders vat 21')).toMatchObject({ code: 0 });
    expect(await Promise.all(cells.all.map(async (cell) => (await cell.get('kit/s/orders/s/vat'))?.value))).toEqual([
      '21',
      undefined,
    ]);
  });

  test('a service that is older than the set is found in its only cell, also by --endpoints', async () => {
    expect(await answer(`kit run old job ${IDS[0]}`)).toMatchObject({ state: 'waiting' });
    expect(await kvorum(`kit run old job ${IDS[0]} --endpoints ${urls[1]}`)).toMatchObject({
      code: 0,
      stderr: 'kvorum: warning: no instance of the service is running, so the run waits\n',
    });
  });

  test('doctor has a line for each cell, and each node reports its place', async () => {
    const { stdout } = await kvorum('doctor');
    expect(stdout).toMatch(/^\w+ +cell 0 {2}a leads, 1 of 1 members alive.*\n\w+ +cell 1 {2}b leads/u);
    expect(await (await fetch(`${urls[1]}/cellz`)).json()).toEqual({
      set: cells.id,
      index: 1,
      count: 2,
      isReady: true,
    });
  });
});

describe('with the endpoints of one cell', () => {
  test('a list and doctor say that they lack the other cell', async () => {
    const { code, stdout, stderr } = await kvorum(`kit runs orders --endpoints ${urls[1]} -o json`);
    expect([code, stderr]).toEqual([5, expect.stringContaining('belong to cell 1 of 2, and the list lacks')]);
    expect(JSON.parse(stdout)).toMatchObject({ runs: runsWith([IDS[1]]), missingCells: [0] });
    expect((await kvorum(`doctor --endpoints ${urls[1]}`)).stdout).toMatch(/^warn +cells +this is cell 1 of 2/mu);
  });

  test.each([
    `cancel orders checkout ${IDS[0]}`,
    'cancel orders --flow checkout --yes',
    'drop orders news --event sent',
    'export orders',
    'reset orders --yes',
    'set orders vat 7 --force',
    'transfer news old',
    'unsubscribe news orders',
  ])('kit %s is refused', async (line) => {
    const ended = await kvorum(`kit ${line} --endpoints ${urls[1]}`);
    expect(ended).toMatchObject({
      code: 2,
      stdout: '',
      stderr: expect.stringContaining('needs the whole set') as string,
    });
  });
});

describe('with both cells and endpoints', () => {
  test('two variables are refused, because either may be meant', async () => {
    const environment = { KVORUM_CELLS: urls.join(';'), KVORUM_ENDPOINTS: urls[1]! };
    expect(await inProcess(['kit', 'runs', 'old'], environment)).toEqual({
      code: 2,
      stdout: '',
      stderr: expect.stringContaining('choose with --cells or --endpoints') as string,
    });
  });

  test('the variable of the cells goes before the endpoints of a config file', async () => {
    const config = join(directory, 'config.json');
    writeFileSync(config, JSON.stringify({ endpoints: urls[1] }));
    expect(await kvorum(`kit runs orders --config ${config}`)).toMatchObject({ code: 0, stderr: '' });
  });
});

describe('repairs', () => {
  test('runs and parked events of both cells are repaired', async () => {
    expect(await answer('kit replay orders news --dead')).toEqual({ requested: 2, replayed: 2 });
    expect(await answer(`kit drop orders news ${IDS[1]}`)).toEqual({ done: true });
    expect(await answer('kit cancel orders --flow checkout --yes')).toMatchObject({
      runs: IDS.map((id) => ({ id, isApplied: true })),
    });
  });

  test('a run that waits in a queue of the other cell is found and cancelled', async () => {
    const shop = service('shop', { cluster: cells });
    onTestFinished(() => shop.close());
    const payout = shop.flow('payout', (run) => run.waitFor('never'));
    const payouts = oneAtATime('payouts', payout);
    shop.flow(payouts, payouts.loop);
    await shop.start();
    for (const id of IDS) await payouts.add(shop, IDS[0], id, null);
    expect(await answer(`kit run shop payout ${IDS[1]}`)).toMatchObject({ state: 'waiting', startedAt: null });
    expect(await kvorum(`kit cancel shop payout ${IDS[1]}`)).toMatchObject({ code: 0 });
    await vi.waitUntil(async () => (await shop.run(payout, IDS[1]))?.state === 'cancelled', POLL);
  });

  test('a reset waits for the stop of the service, and then empties both cells', async () => {
    expect(await kvorum('kit reset orders --yes')).toMatchObject({ code: 4 });
    expect(await kvorum('kit unsubscribe news orders')).toMatchObject({ code: 4 });
    await orders.close();
    const { sql } = await answer('kit reset orders --yes');
    expect(sql).toContain(`delete from kit_outbox where service in ('orders', 'orders#0/2', 'orders#1/2')`);
    for (const cell of cells.all) {
      expect((await cell.keys({ prefix: 'kit/s/orders/' })).entries).toEqual([]);
      expect((await cell.shardSpaces()).map(({ space }) => space)).not.toContain('orders');
    }
  });
});

describe('while cell 0 is down', () => {
  beforeAll(() => nodes[0]!.close({ drainTimeoutMs: 0 }));

  test('a list has the other cell, and names the missing cell', async () => {
    const { code, stdout, stderr } = await kvorum('kit runs old --timeout 2s -o json');
    expect([code, stderr]).toEqual([5, expect.stringContaining(`the list lacks cell 0 (${urls[0]}`)]);
    expect(JSON.parse(stdout)).toMatchObject({ runs: runsWith([IDS[0]]), missingCells: [0] });
  });

  test('a run is not reported as absent if that cell may have its service', async () => {
    expect(await kvorum(`kit run older job ${IDS[1]} --timeout 1s`)).toMatchObject({ code: 5 });
  });

  test('a reset changes nothing', async () => {
    expect(await kvorum('kit reset old --yes --timeout 2s')).toMatchObject({ code: 5, stdout: '' });
    expect((await cells.all[1]!.keys({ prefix: 'kit/s/old/' })).entries).not.toEqual([]);
  });

  test('doctor fails, and shows this cell first', async () => {
    const { code, stdout } = await kvorum('doctor');
    expect([code, stdout]).toEqual([
      1,
      expect.stringMatching(/^fail {2}cell 0 {2}down: .*\n.*\n\w+ +cell 1 {2}b leads/u),
    ]);
  });
});
