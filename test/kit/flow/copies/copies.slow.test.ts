/** With the copies of its journals, a service takes a restore for a crash. */
import { describe, expect, test } from 'vitest';

import type { Entry } from '../../../../src/client/index.ts';
import { shardOf } from '../../../../src/kit/keys.ts';
import { ID, LedgerWorld } from '../ledger-world.ts';
import type { Code } from '../ledger-world.ts';

/** Each round takes a message, and pays at a bank that differs each time it is chosen. */
function subscription(world: LedgerWorld): Code {
  let banks = 0;
  return (orders) =>
    orders.flow('checkout', async (run, month: number) => {
      if ((await run.waitFor('bill'))?.data === 'end') return;
      await run.step(`pay at ${await run.step('choose', () => ++banks)}`, world.effect(`month ${month}`));
      run.continueAsNew(month + 1);
    });
}

async function bill(world: LedgerWorld, data = ''): Promise<void> {
  await world.call(({ orders }) => orders.tx((tx) => tx.send({ name: 'checkout' }, ID, 'bill', data)));
  await world.cluster.advance('500ms');
}

function sql(world: LedgerWorld, text: string): Promise<readonly unknown[]> {
  return world.call(({ orders }) => orders.tx(async (tx) => (await tx.query(text)).rows));
}

test('a restored run keeps its decisions, takes no message again, and deletes its copy', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await bill(world);
  await bill(world);
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  await bill(world, 'end');
  expect([world.effects, world.reports]).toEqual([['month 1', 'month 2', 'month 3'], []]);
  expect(await sql(world, 'select * from kit_journals')).toEqual([]);
});

test('runs wait for the database, and their copies catch up', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  const gap = async (): Promise<string | undefined> =>
    /^kvorum_kit_uncopied_runs\S* (\d+)/mu.exec(await world.call(({ orders }) => orders.registry.metrics()))?.[1];
  world.intercept = () => Promise.reject(world.outage);
  await world.call(({ orders }) => orders.send({ name: 'checkout' }, ID, 'bill', ''));
  await world.cluster.advance('500ms');
  expect([world.effects, await gap()]).toEqual([[], '1']);
  world.intercept = () => null;
  await world.cluster.advance('2s');
  expect([world.effects, await gap()]).toEqual([['month 1'], '0']);
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  expect(world.effects).toEqual(['month 1', 'month 2']);
});

test('the stale copy of an ended run stays out, and a later run of its id comes back', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  const snapshot = await world.snapshot();
  await world.call(({ orders, flow }) => orders.startRun(flow, ID, 1));
  await world.cluster.advance('500ms');
  await sql(world, 'create table stale as select * from kit_journals');
  await bill(world, 'end');
  // An older version deletes no copy.
  await sql(world, 'insert into kit_journals select * from stale');
  await world.restore(snapshot);
  await world.up(code);
  expect([(await world.order()).state, await sql(world, 'select * from kit_journals')]).toEqual(['finished', []]);
  // The database forgets the id, as after keepRuns.
  await sql(world, 'delete from kit_runs');
  await world.replaceKeys(snapshot);
  await world.cluster.advance('3s');
  await world.call(({ orders, flow }) => orders.startRun(flow, ID, 7));
  await bill(world);
  await sql(world, 'insert into kit_journals select * from stale');
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  expect(world.effects).toEqual(['month 7', 'month 8']);
});

test('a missing table is reported once, and runs wait for it', async () => {
  const world = await LedgerWorld.create();
  await world.up(subscription(world));
  await sql(world, 'drop table kit_journals');
  await world.start();
  await bill(world);
  expect(world.effects).toEqual([]);
  expect(world.reports).toEqual([expect.stringContaining('cannot use the table kit_journals')]);
});

test.each(['', 'end'])(
  'an instance that outlives a restore keeps the copy whose successor (%j) is lost',
  async (data) => {
    const world = await LedgerWorld.create();
    const code = subscription(world);
    await world.up(code);
    await world.start();
    const snapshot = await world.snapshot();
    await bill(world);
    world.intercept = () => Promise.reject(world.outage);
    await world.call(({ orders }) => orders.send({ name: 'checkout' }, ID, 'bill', data));
    await world.cluster.advance('500ms');
    await world.replaceKeys(snapshot);
    world.intercept = () => null;
    await world.cluster.advance('3s');
    await world.restore(snapshot);
    await world.up(code);
    // The row of an end reaches the database as soon as that is back.
    expect(await world.order()).toMatchObject({ state: data === 'end' ? 'finished' : 'waiting', input: 2 });
    expect(world.effects.filter((effect) => effect === 'month 1')).toHaveLength(1);
  },
);

test('the next owner marks the messages of a round whose end was not copied', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  await world.start();
  world.intercept = () => Promise.reject(world.outage);
  await world.call(({ orders }) => orders.send({ name: 'checkout' }, ID, 'bill', ''));
  await world.cluster.advance('500ms');
  await world.down();
  world.intercept = () => null;
  await world.up(code);
  await bill(world);
  expect(await sql(world, `select key from kit_done where key like 'taken:%'`)).toHaveLength(2);
});

test('an early message of the snapshot is not taken again after many others', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) =>
    orders.flow('checkout', async (run, month: number) => {
      await run.waitFor('bill');
      await run.step('pay', world.effect(`month ${month}`));
      run.continueAsNew(month + 1);
    });
  await world.up(code);
  await bill(world);
  const snapshot = await world.snapshot();
  await world.call(({ orders, flow }) => orders.startRun(flow, ID, 1));
  await world.cluster.advance('500ms');
  // A record has only the last 1,000 messages.
  await sql(world, `update kit_journals set value = json_remove(value, '$.taken') where part = ''`);
  await world.restore(snapshot);
  await world.up(code);
  expect(world.effects).toEqual(['month 1']);
});

test('a copy that is half put back is completed, also after a repeated start', async () => {
  const world = await LedgerWorld.create();
  let banks = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await run.step('prepare', () => null);
      await run.step(`pay at ${await run.step('choose', () => ++banks)}`, world.effect('paid'));
      await run.waitFor('end');
    });
  await world.up(code);
  await world.start();
  const half = (await world.snapshot()).flatMap((entry) => {
    if (!entry.key.includes(`/checkout/${ID}/`) || entry.key.endsWith('/s/prepare')) return entry;
    if (!entry.key.endsWith(`/${ID}/`)) return [];
    return { ...entry, value: JSON.stringify({ ...(JSON.parse(entry.value) as object), at: world.now }) };
  });
  await world.restore(half);
  await world.up(code);
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'end'));
  await world.cluster.advance('500ms');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid']]);
});

test('an overdue deadline waits until the copy of its child is put back', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => {
    const parcel = orders.flow('parcel', async (run) => {
      await run.waitFor('sent');
      await run.sleep('1h');
      return 'delivered';
    });
    return orders.flow('checkout', (run) => Promise.race([run.child(parcel, 'parcel', null), run.sleep('2h')]));
  };
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await world.call(({ orders }) => orders.send({ name: 'parcel' }, 'parcel', 'sent'));
  await world.cluster.advance('500ms');
  await world.restore(snapshot);
  await world.cluster.jumpClocks('3h');
  world.intercept = (statement, values) =>
    String(statement).includes('as newest') && (values as unknown[])[1] === shardOf('parcel')
      ? Promise.reject(world.outage)
      : null;
  await world.up(code);
  await world.cluster.advance('12s');
  world.intercept = () => null;
  await world.cluster.advance('6s');
  expect(await world.order()).toMatchObject({ state: 'finished', result: 'delivered' });
});

test('a round whose first step was under way is held if a deploy drops its version', async () => {
  const world = await LedgerWorld.create();
  await world.up((orders) =>
    orders.flow('checkout', async (run, month: number) => {
      if (month === 1) run.continueAsNew(2);
      await run.step('pay', (attempt) => (world.effect('paid')(attempt), world.delay(60_000)));
    }),
  );
  await world.start();
  world.crash();
  await world.up((orders) =>
    orders.flow('checkout', (run) => run.step('pay v2', world.effect('paid')), { version: 2 }),
  );
  await world.cluster.advance('25s');
  expect([(await world.order()).state, world.effects]).toEqual(['held', ['paid']]);
});

describe('a row of quick steps, which keep one stamp', () => {
  /**
   * Takes a snapshot after each step. The last step hangs, so the copy ends without a new stamp.
   */
  async function payQuickly() {
    const world = await LedgerWorld.create();
    let banks = 0;
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        for (let i = 0; i < 3; i++) {
          const bank = await run.step(`choose ${i}`, () => world.delay(50).then(() => ++banks));
          await run.step(`pay at ${bank}`, (attempt) => (world.effect(`wage ${i}`)(attempt), world.delay(50)));
        }
        await run.step('report', () => world.delay(world.now < hangsUntil ? 10_000 : 0));
      });
    await world.up(code);
    const hangsUntil = world.now + 2000;
    await world.call(({ orders, flow }) => orders.startRun(flow, ID, 1));
    const snapshots: (readonly Entry[])[] = [];
    for (; snapshots.length < 6; await world.cluster.advance(5)) {
      const snapshot = await world.snapshot();
      if (entriesOf(snapshot).length > snapshots.length) snapshots.push(snapshot);
    }
    await world.cluster.advance('100ms');
    world.crash();
    const goOn = async (snapshot: readonly Entry[]): Promise<void> => {
      await world.replaceKeys(snapshot);
      await world.up(code);
      await world.cluster.advance('15s');
    };
    return { world, snapshots, goOn };
  }
  const entriesOf = (keys: readonly Entry[]): Entry[] => keys.filter(({ key }) => key.includes(`/${ID}/s/`));
  const stampOf = (keys: readonly Entry[]): string => keys.find(({ key }) => key.endsWith(`/${ID}/n`))!.value;

  test.each([0, 1, 2, 3, 4, 5])('pays each wage once after a restore of snapshot %i', async (position) => {
    const { world, snapshots, goOn } = await payQuickly();
    expect(new Set(snapshots.slice(1).map(stampOf)).size).toBe(1);
    await goOn(snapshots[position]!);
    expect([(await world.order()).state, world.effects]).toEqual(['finished', ['wage 0', 'wage 1', 'wage 2']]);
  });

  test('is completed if only its last entries are put back', async () => {
    const { world, snapshots, goOn } = await payQuickly();
    await goOn(snapshots.at(-1)!.filter(({ key }) => !/\/(?:n|s\/choose%201)$/u.test(key)));
    expect([(await world.order()).state, world.effects]).toEqual(['finished', ['wage 0', 'wage 1', 'wage 2']]);
  });

  test('is put back although an older version has stored a failed attempt since the restore', async () => {
    const { world, snapshots, goOn } = await payQuickly();
    const last = entriesOf(snapshots[1]!).at(-1)!;
    const key = last.key.replace(/[^/]+$/u, 'choose%201');
    await goOn([...snapshots[1]!, { ...last, key, value: '{"type":"step","attempts":1}', modRevision: Infinity }]);
    expect([(await world.order()).state, world.effects]).toEqual(['finished', ['wage 0', 'wage 1', 'wage 2']]);
  });

  // A move to other cells writes the keys in the order of their names.
  test.each([Infinity, 0])('does not undo the next round of an older version: revision %f', async (modRevision) => {
    const { world, snapshots, goOn } = await payQuickly();
    const last = snapshots.at(-1)!;
    const record = last.find(({ key }) => key.endsWith(`/checkout/${ID}/`))!;
    const value = JSON.stringify({ ...(JSON.parse(record.value) as object), run: 'next-round', input: 2, at: 1 });
    const others = last.filter((entry) => entry !== record && !entriesOf(last).includes(entry));
    await goOn([...others, { ...record, value, modRevision }]);
    expect(world.effects).toHaveLength(6);
  });
});
