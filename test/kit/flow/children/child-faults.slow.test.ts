/** Child runs under crashes, at scale, on cells, and after restores. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { Cells } from '../../../../src/client/cells/cells.ts';
import { put } from '../../../../src/client/index.ts';
import { cellOfKey } from '../../../../src/kit/cells/cell-place.ts';
import { exportRuns } from '../../../../src/kit/flow/record/inspection.ts';
import { continueRun } from '../../../../src/kit/flow/run/replay/decisions.ts';
import { KvorumError, NonRetryableError } from '../../../../src/kit/index.ts';
import type { Run } from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import { checkReplay, crashEverywhere, simCluster } from '../../../../src/testing/index.ts';
import { testDirectory } from '../../../support/temporary-directory.ts';
import { MovingShop } from '../../cells/sets.ts';
import { clientOf } from '../../cells/shop.ts';
import { PAYOUT, PAYROLL, PayrollWorld, statusesOf, wages } from './payroll-world.ts';

const LONG_MS = 120_000;
const payAll = (count: number) => async (run: Run<null>) =>
  statusesOf(await run.children('pay', PAYOUT, wages(count, 'waits')));
const receipts = (count: number): string[] => wages(count).map(({ id }) => `pay ${id}`);
const idsOf = (count: number): string[] => wages(count).map(({ id }) => id);

/** Returns a function that brings the keys of a cell back to this moment, as a restore does. */
async function snapshot(world: PayrollWorld, cell: number): Promise<() => Promise<void>> {
  const { cluster } = world;
  const client = cluster.cell(cell).client();
  const { entries } = await cluster.run(client.list({ prefix: 'kit/', limit: 1000 }));
  return async () => {
    world.app.crash();
    await cluster.run(client.deleteRange({ prefix: 'kit/' }));
    for (const { key, value, lease } of entries) {
      if (lease === null) await cluster.run(client.txn({ then: [put(key, value)] }));
    }
    await world.start();
    await cluster.advance('20s');
  };
}

test(
  'each child pays once and is reversed once, wherever the process crashes',
  async () => {
    await crashEverywhere(async (cluster) => {
      const world = new PayrollWorld(cluster, async (run, { reclaim }) => {
        await run.children('pay', PAYOUT, wages(1), { undo: reclaim });
        await Promise.race([run.child(PAYOUT, 'ada', 'waits'), run.sleep('1s')]);
        throw new NonRetryableError('wrong month');
      });
      await world.start();
      expect(String(await world.outcome())).toContain('wrong month');
      // The cancel may come before the first step of its child.
      const ada = world.bookings.includes('pay ada') ? ['pay ada', 'undo pay ada'] : [];
      expect(world.bookings).toEqual(['pay e0', ...ada, 'reclaim pay e0']);
    });
  },
  LONG_MS,
);

test(
  'the work of a fan-out grows linearly, and its cancel reaches all children across crashes',
  async () => {
    const count = 300;
    const world = await PayrollWorld.create((run, { reclaim }) =>
      run.children('pay', PAYOUT, wages(count, 'waits'), { undo: reclaim }),
    );
    const { cluster } = world;
    const crash = async (): Promise<void> => {
      world.app.crash();
      await cluster.run(world.app.start());
    };
    const revision = async (): Promise<number> => (await cluster.run(cluster.client().keys({ limit: 1 }))).revision;
    await world.start();
    const first = await revision();
    await world.app.run((hr) => hr.startRun(PAYROLL, 'june', null));
    await cluster.until(() => world.counts.requests > count / 3, 'a third has paid');
    await crash();
    await cluster.until(() => world.bookings.length === count, 'all have paid');
    await cluster.advance('1s');
    await crash();
    await cluster.advance('20s');
    const { replays } = world.counts;
    await world.go(...idsOf(count / 2));
    await cluster.advance('5s');
    // The parent is in no memory, and children that end do not wake it.
    expect(world.counts.replays).toBe(replays);
    await world.cancel();
    await cluster.until(() => world.bookings.length > 1.2 * count, 'the cancel is under way');
    await crash();
    expect(await world.outcome()).toMatchObject({ name: 'CancelledError' });
    const reversals = receipts(count).map((name, i) => `${i < count / 2 ? 'reclaim' : 'undo'} ${name}`);
    expect(world.bookings.toSorted()).toEqual([...receipts(count), ...reversals].toSorted());
    expect(world.counts.replays).toBeLessThanOrEqual(6);
    expect((await revision()) - first).toBeLessThan(8 * count);
    await cluster.advance('1s');
    expect(await world.openKeys()).toBe(0);
  },
  LONG_MS,
);

test('a fan-out stays near maxRuns, and ends', async () => {
  const world = await PayrollWorld.create(payAll(100));
  world.options = { maxRuns: 1 };
  await world.start();
  await world.startRun();
  await world.cluster.advance('12s');
  expect(world.bookings).toHaveLength(48);
  await world.go(...idsOf(100));
  expect(await world.outcome()).toEqual(receipts(100));
});

test('a cancel ends a parent whose last owner has stored a slot without its entry', async () => {
  const world = await PayrollWorld.create(payAll(50));
  world.options = { maxRuns: 1 };
  await world.start();
  await world.startRun();
  const client = world.cluster.client();
  const { entries } = await world.cluster.run(client.keys({ prefix: new ServiceKeys('hr').run('payroll', 'june') }));
  await world.cluster.run(client.put(entries.at(-1)!.key.replace(/47$/u, '48'), '{"id":"e48"}'));
  await world.deploy();
  await world.cancel();
  expect(await world.outcome()).toMatchObject({ name: 'CancelledError' });
  expect((await world.parent()).steps[0]!.children).toMatchObject({ count: 50, succeeded: 0, failed: 48 });
});

test('a parent ends without the children that a removed call has not started, and says so', async () => {
  const world = await PayrollWorld.create(payAll(50));
  world.options = { maxRuns: 1 };
  await world.start();
  await world.startRun();
  await world.deploy(() => 'closed');
  await world.cluster.advance('20s');
  const run = { service: 'hr', flow: 'payroll', id: 'june' };
  await world.cluster.run(continueRun(world.cluster.client(), run, { removed: ['pay'] }));
  await world.cluster.advance('1s');
  expect((await world.parent()).state).toBe('waiting');
  await world.go(...idsOf(48));
  expect([await world.outcome(), world.bookings.length]).toEqual(['closed', 48]);
  expect(String(world.app.errors.at(-1))).toContain('without 2 of the 50 children of pay');
});

test('a parent and its children end in a full store', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1, store: { quotaBytes: 400_000 } });
  onTestFinished(() => cluster.close());
  const world = new PayrollWorld(cluster, (run) => run.children('pay', PAYOUT, wages(3, 'sleeps')).then(statusesOf));
  await world.start();
  // The first result brings the reserve.
  await world.app.run((hr) => hr.execute(PAYOUT, 'first', null));
  await world.startRun();
  const client = cluster.client();
  for (let size = 100_000, i = 0; size >= 1; i++) {
    const write = client.put(`other/${i}`, 'x'.repeat(size));
    if (
      await cluster.run(
        write.then(
          () => false,
          (error: unknown) => KvorumError.is(error, 'ERR_QUOTA'),
        ),
      )
    )
      size >>= 1;
  }
  await cluster.advance('60s');
  expect(await world.parent()).toMatchObject({ state: 'finished', result: receipts(3) });
});

test('a restored parent that has ended since the snapshot leaves no child open', async () => {
  const world = await PayrollWorld.create(payAll(2));
  world.db = world.cluster.database();
  await world.start();
  await world.startRun();
  const restore = await snapshot(world, 0);
  await world.cancel();
  await world.outcome();
  await restore();
  await world.cluster.jumpClocks('1h');
  await world.cluster.advance('2s');
  expect([await world.openKeys(), world.counts.requests]).toEqual([0, 4]);
  // The links are also in kit_runs.
  await world.cluster.run(world.cluster.client().deleteRange({ prefix: 'kit/s/hr/d/' }));
  expect((await world.child('e0'))?.parent).toEqual({ flow: 'payroll', id: 'june' });
  expect((await world.parent()).steps[0]!.children).toMatchObject({ ids: ['e0', 'e1'], failed: 2 });
});

test('a restored parent gets the outcomes that its children have recorded since the snapshot', async () => {
  const world = await PayrollWorld.create(async (run) => [await payAll(2)(run), await run.waitFor('close')]);
  world.db = world.cluster.database();
  await world.start();
  await world.startRun();
  const restore = await snapshot(world, 0);
  await world.app.run((hr) => hr.tx((tx) => tx.send(PAYOUT, 'e0', 'go')));
  await world.app.run((hr) => hr.cancel(PAYOUT, 'e1'));
  await world.cluster.advance('1s');
  await restore();
  await world.app.run((hr) => hr.send(PAYROLL, 'june', 'close', 1));
  // Nothing wakes the child whose cancel is lost, except the check of its parent.
  await world.cluster.jumpClocks('1h');
  expect(await world.outcome()).toEqual([['pay e0', expect.stringContaining('cancelled')], { data: 1 }]);
  expect(world.counts.requests).toBe(3);
});

test.each(['parent', 'children'])('a parent gets all outcomes after a restore of the cell of the %s', async (which) => {
  const world = await PayrollWorld.create(payAll(6), 2);
  const home = cellOfKey('june', 2);
  await world.start();
  const early = await snapshot(world, 1 - home);
  await world.startRun();
  const late = await snapshot(world, home);
  const away = idsOf(6).filter((id) => cellOfKey(id, 2) !== home);
  if (which === 'parent') await world.go(...away);
  await (which === 'parent' ? late() : early());
  await world.go(...idsOf(6).filter((id) => which !== 'parent' || !away.includes(id)));
  await world.cluster.jumpClocks('1h');
  expect(await world.outcome()).toEqual(receipts(6));
  expect([away.length > 0, world.bookings.length]).toEqual([true, 6]);
});

test('a cancel reaches the children of one cell while another cell is away, and the others later', async () => {
  const world = await PayrollWorld.create(payAll(6), 2);
  const home = cellOfKey('june', 2);
  const near = idsOf(6).filter((id) => cellOfKey(id, 2) === home);
  await world.start();
  await world.startRun();
  world.cluster.cell(1 - home).crash();
  await world.cancel();
  await world.cluster.advance('30s');
  expect(world.bookings.slice(6).toSorted()).toEqual(near.map((id) => `undo pay ${id}`));
  expect(await world.parent()).toMatchObject({
    state: 'undoing',
    reason: expect.stringMatching(/children/u) as unknown,
  });
  await world.cluster.cell(1 - home).start();
  expect(await world.outcome()).toMatchObject({ name: 'CancelledError' });
  expect(world.bookings).toHaveLength(12);
});

test('children that end while the cell of their parent is away tell it later', async () => {
  const world = await PayrollWorld.create(payAll(6), 2);
  const home = cellOfKey('june', 2);
  // A child that waits for the cell of its parent must leave the only slot to the next child.
  world.concurrency = 1;
  await world.start();
  await world.startRun();
  await world.go(...idsOf(6).filter((id) => cellOfKey(id, 2) === home));
  world.cluster.cell(home).crash();
  await world.go(...idsOf(6).filter((id) => cellOfKey(id, 2) !== home));
  await world.cluster.advance('60s');
  const keys = world.cluster
    .cell(1 - home)
    .client()
    .keys({ prefix: 'kit/s/hr/f/' });
  const ended = (await world.cluster.run(keys)).entries.filter(({ key }) => key.endsWith('/end'));
  expect(ended).toHaveLength(idsOf(6).filter((id) => cellOfKey(id, 2) !== home).length);
  await world.cluster.cell(home).start();
  expect(await world.outcome()).toEqual(receipts(6));
});

test('a child that has ended in time wins against a sleep after an outage of the cell of its parent', async () => {
  const home = cellOfKey('june', 2);
  const id = idsOf(6).find((each) => cellOfKey(each, 2) !== home)!;
  const world = await PayrollWorld.create((run) => Promise.race([run.child(PAYOUT, id, 'waits'), run.sleep('20s')]), 2);
  await world.start();
  await world.startRun();
  world.cluster.cell(home).crash();
  await world.go(id);
  await world.cluster.advance('40s');
  await world.cluster.cell(home).start();
  expect(await world.outcome()).toBe(`pay ${id}`);
});

test('a parent and its children move to two cells', async () => {
  const shop = await MovingShop.open(1, 2);
  onTestFinished(() => shop.cluster.close());
  const [from, to] = shop.sets as [number[], number[]];
  const world = new PayrollWorld(shop.cluster, payAll(6));
  world.app = await shop.cluster.startProcess((given) => world.main({ ...given, cluster: clientOf(given, from[0]!) }));
  await world.startRun();
  await world.go('e0', 'e1');
  await world.app.run((hr) => hr.close());
  await shop.move(from, to, { databases: new Map([['hr', null]]) });
  world.app = await shop.cluster.startProcess((given) => {
    const clients = to.map((index) => clientOf(given, index));
    return world.main({ ...given, cluster: new Cells('set', clients) });
  });
  await world.go(...idsOf(6).slice(2));
  expect([await world.outcome(), world.counts.requests]).toEqual([receipts(6), 6]);
});

test('checkReplay has the outcomes of children, and names a changed list', async () => {
  const code = (count: number) => async (run: Run<null>) => {
    const outcomes = await run.children('pay', PAYOUT, wages(count));
    void run.child(PAYOUT, `after ${String(statusesOf(outcomes)[1])}`, 'waits');
  };
  const world = await PayrollWorld.begin(code(2));
  const directory = testDirectory();
  const read = async (): Promise<string> => {
    let text = '';
    for await (const part of exportRuns(world.cluster.client(), 'hr')) text += part;
    return text;
  };
  const file = join(directory, 'runs.json');
  await writeFile(file, await world.cluster.run(read()));
  expect(await checkReplay((options) => world.main(options), file)).toEqual([]);
  world.code = code(3);
  expect(await checkReplay((options) => world.main(options), file)).toMatchObject([{ id: 'june' }]);
});
