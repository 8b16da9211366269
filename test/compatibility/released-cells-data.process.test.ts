/** Cells, records of runs, and etcd's leases and users of released versions work with this one. */
import { execFileSync } from 'node:child_process';
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { connectCells, type Cells } from '../../src/client/index.ts';
import * as index from '../../src/index.ts';
import * as kit from '../../src/kit/index.ts';
import { ALICE, BEFORE_MOVES, CUSTOMERS, LEASE, LEASED_KEY, OPEN_RUNS, ROOT_USER } from './cells-contents.ts';
import { etcdCaller, openOrders, openReturns, startClusters } from './cells-contents.ts';
import { fakeWallClock } from '../support/fake-timers.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/cells');
const COMMITS = globSync('*.tar.gz', { cwd: FIXTURES }).map((file) => file.replace('.tar.gz', ''));

describe.each(COMMITS)('the data of version %s', (commit) => {
  const { recordedMs, runs } = JSON.parse(readFileSync(path.join(FIXTURES, `${commit}.json`), 'utf8')) as {
    recordedMs: number;
    runs: object[];
  };
  const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-released-'));
  let clusters: Awaited<ReturnType<typeof startClusters>>;
  let cells: Cells;

  let restoreClock: () => void;
  beforeAll(async () => {
    execFileSync('tar', ['-xzf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home]);
    // Waits and records of runs expire by the wall clock.
    restoreClock = fakeWallClock({ now: recordedMs, shouldAdvanceTime: true });
    clusters = await startClusters(index, home);
    // Each cell knows its index, so the order does not matter.
    cells = await connectCells(clusters.cellUrls.toReversed().map((url) => [url]));
  });
  afterAll(async () => {
    restoreClock();
    await cells?.close();
    await clusters?.close();
    rmSync(home, { recursive: true, force: true });
  });

  test('each name leads to the cell that has its key', async () => {
    for (const name of CUSTOMERS) expect((await cells.of(name).get(`carts/${name}`))?.value).toBe(name);
    expect(new Set(CUSTOMERS.map((name) => cells.indexOf(name))).size).toBe(2);
  });

  test('runs are described as before, open runs continue, and a failed run can be restarted', async () => {
    const { orders, checkout, executed, describeRuns } = openOrders(kit, cells);
    onTestFinished(async () => await orders.close());
    await orders.start({ version: 'next' });
    expect(await describeRuns()).toMatchObject(runs);

    await orders.restart(checkout, 'failed', { input: { id: 'failed' } });
    for (const id of [...OPEN_RUNS, 'failed']) {
      await orders.send(checkout, id, 'packed', {});
      expect(await orders.execute(checkout, id, { id })).toBe(`receipt of ${id}`);
    }
    await expect(orders.execute(checkout, 'cancelled', { id: 'cancelled' })).rejects.toThrow(kit.CancelledError);
    expect(executed).toEqual(['charge failed']);
  }, 60_000);

  if (!BEFORE_MOVES.has(commit)) {
    test('a moved service continues in the cells, and its former cluster refuses it', async () => {
      const former = openReturns(kit, clusters.formerUrl).returns;
      onTestFinished(async () => await former.close());
      await expect(former.start()).rejects.toThrow(/cells move/u);

      const { returns, refund } = openReturns(kit, cells);
      onTestFinished(async () => await returns.close());
      await returns.start();
      await returns.send(refund, 'moved', 'received', {});
      expect(await returns.execute(refund, 'moved', 42)).toBe(42);
    }, 60_000);
  }

  test("etcd's users keep their passwords, permissions and leases", async () => {
    const url = clusters.etcdUrl;
    await expect((await etcdCaller(url))('kv/range', { key: LEASED_KEY })).rejects.toThrow('user name is empty');
    await expect(etcdCaller(url, { ...ALICE, password: 'wrong' })).rejects.toThrow('authentication failed');
    const root = await etcdCaller(url, ROOT_USER);
    expect(await root('auth/user/get', { name: ALICE.name })).toMatchObject({ roles: ['shop'] });

    const alice = await etcdCaller(url, ALICE);
    await expect(alice('kv/put', { key: btoa('other') })).rejects.toThrow('permission denied');
    expect(await alice('kv/range', { key: LEASED_KEY })).toMatchObject({
      kvs: [{ value: btoa('leased'), lease: LEASE.ID }],
    });
    expect(await alice('lease/timetolive', { ID: LEASE.ID, keys: true })).toMatchObject({
      grantedTTL: LEASE.TTL,
      keys: [LEASED_KEY],
    });
    await alice('lease/revoke', { ID: LEASE.ID });
    expect(await alice('kv/range', { key: LEASED_KEY })).not.toHaveProperty('kvs');
  });
});
