/** A missing row proves nothing: the database may go back, and `keepRuns` may be short. */
import { expect, test } from 'vitest';

import type { Shard } from '../../../../src/client/index.ts';
import { copyAgain } from '../../../../src/kit/flow/copies/copy-again.ts';
import type { Tables } from '../../../../src/kit/flow/copies/copy-again.ts';
import { repairRun } from '../../../../src/kit/flow/repair/repair-calls.ts';
import { oneAtATime } from '../../../../src/kit/index.ts';
import type { Flow } from '../../../../src/kit/index.ts';
import { ServiceKeys, shardOf, SHARDS } from '../../../../src/kit/keys.ts';
import { CLEANING_MS } from '../../../../src/kit/tx/cleaner.ts';
import type { KitContext } from '../../../../src/kit/types.ts';
import { kitEnvironment } from '../../sim.ts';
import { ID, LedgerWorld } from '../ledger-world.ts';
import type { Code } from '../ledger-world.ts';

/** Pays at a bank that differs each time it is chosen, and refunds an order that is not packed. */
function checkout(world: LedgerWorld): Code {
  let banks = 0;
  return (orders) =>
    orders.flow('checkout', async (run) => {
      await run.waitFor('ordered');
      const bank = await run.step('choose', () => `secret ${++banks}`);
      await run.step(`pay at ${bank}`, world.effect('paid'), { undo: world.effect('refunded') });
      await run.waitFor('picked');
      await run.step('pack', () => null);
      if ((await run.waitFor('packed', { timeout: '2d' })) === null) throw new Error('not packed');
      await run.step('ship', world.effect('shipped'));
      return bank;
    });
}

async function send(world: LedgerWorld, ...messages: string[]): Promise<void> {
  for (const message of messages) {
    await world.call(({ orders }) => orders.tx((tx) => tx.send({ name: 'checkout' }, ID, message)));
    await world.cluster.advance('100ms');
  }
}

/** Needs no database. */
async function sendDirectly(world: LedgerWorld, message: string, flow = 'checkout', id = ID): Promise<void> {
  await world.call(({ orders }) => orders.send({ name: flow }, id, message));
  await world.cluster.advance('100ms');
}

async function uncopied(world: LedgerWorld): Promise<string | undefined> {
  return /^kvorum_kit_uncopied_runs\S* (\d+)/mu.exec(await world.call(({ orders }) => orders.registry.metrics()))?.[1];
}

async function started(keepRuns?: string) {
  const world = await LedgerWorld.create();
  const code = checkout(world);
  await world.up(code, { keepRuns });
  await world.start();
  return { world, code, snapshot: await world.snapshot() };
}

test.each(['goes back', 'is switched off', 'is removed'])(
  'an ended run stays ended if the database %s',
  async (fault) => {
    const { world, code } = await started();
    await send(world, 'ordered', 'picked');
    const goBack = world.backUp();
    if (fault === 'is switched off') await world.down().then(() => world.up(code, { keepRuns: 0 }));
    if (fault === 'is removed') await world.down().then(() => world.up(code, { db: undefined }));
    await sendDirectly(world, 'packed');
    // Days without an instance end all leases, and with them the result.
    await world.restore(await world.snapshot());
    if (fault === 'goes back') goBack();
    await world.cluster.jumpClocks('3d');
    await world.up(code);
    await world.cluster.advance('2s');
    expect([world.effects, world.rows('kit_journals')]).toEqual([['paid', 'shipped'], []]);
  },
);

test.each([
  ['a waiting run', ['ordered'], false],
  ['a waiting run whose owner has ended', ['ordered'], true],
  ['an ended run', ['ordered', 'picked', 'packed'], false],
])('a database that has gone back gets %s again', async (_, messages, hasEnded) => {
  const { world, code, snapshot } = await started();
  const goBack = world.backUp();
  await send(world, ...messages);
  await world.cluster.advance('1100ms');
  const effects = world.effects;
  if (hasEnded) await world.down();
  goBack();
  if (hasEnded) await world.up(code);
  await world.cluster.advance('8s');
  await world.restore(snapshot);
  await world.up(code);
  expect([world.effects, world.reports]).toEqual([effects, []]);
  expect(effects).toContain('paid');
});

test('a run whose copy lacks a commit is copied whole before its next step', async () => {
  const { world, code, snapshot } = await started();
  const goBack = world.backUp();
  await send(world, 'ordered');
  goBack();
  await send(world, 'picked');
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'packed');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid', 'shipped']]);
});

test('after keepRuns, the database has the end of a run without its data, for 30 days', async () => {
  const { world, code, snapshot } = await started('1m');
  await send(world, 'ordered', 'picked');
  const putCopyBack = world.backUp(['kit_journals']);
  await send(world, 'packed');
  // As after a crash between the end and the deletion of the copy.
  putCopyBack();
  await world.cluster.jumpClocks('10h');
  await world.cluster.advance('2s');
  expect([world.rows('kit_runs'), world.rows('kit_journals')]).toEqual([[], []]);
  const tombstones = (): string[] =>
    world.rows('kit_done').flatMap(({ key, result }) => (String(key).startsWith('ended:') ? String(result) : []));
  expect(tombstones()).toEqual([expect.not.stringContaining('secret')]);
  await world.restore(snapshot);
  await world.up(code, { keepRuns: '1m' });
  expect([await world.order(), world.effects]).toMatchObject([{ state: 'finished' }, ['paid', 'shipped']]);
  const repeated = world.call(({ orders }) => orders.execute({ name: 'checkout' }, ID, null));
  await expect(repeated).rejects.toMatchObject({ code: 'ERR_NOT_FOUND', message: expect.stringContaining('keepRuns') });
  await world.cluster.jumpClocks('30d');
  await world.cluster.advance('2s');
  expect(tombstones()).toEqual([]);
});

test('the row of a child outlasts keepRuns while its parent is open', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => {
    const payout = orders.flow('payout', async (run, isSlow: boolean) => {
      await run.waitFor(isSlow ? 'approved' : 'ordered');
      await run.step('pay', world.effect(run.id));
      return `receipt ${run.id}`;
    });
    const list = [false, true].map((input, i) => ({ id: `wage ${i}`, input }));
    return orders.flow('checkout', (run) => run.children('pay', payout, list));
  };
  const sendTo = (id: string, message: string): Promise<void> =>
    world.call(({ orders }) => orders.send({ name: 'payout' }, id, message)).then(() => world.cluster.advance('1s'));
  await world.up(code, { keepRuns: '1m' });
  await world.start();
  const snapshot = await world.snapshot();
  await sendTo('wage 0', 'ordered');
  await world.cluster.jumpClocks('10h');
  await world.cluster.advance('2s');
  await world.restore(snapshot);
  await world.up(code, { keepRuns: '1m' });
  await sendTo('wage 1', 'approved');
  expect((await world.order()).result).toMatchObject([{ value: 'receipt wage 0' }, { value: 'receipt wage 1' }]);
  await world.cluster.jumpClocks('1h');
  await world.cluster.advance('2s');
  expect(world.rows('kit_runs')).toEqual([]);
});

test('a step that waits for another run gets its result after days without an instance', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => {
    const payout = orders.flow('payout', (run) => run.step('pay', (attempt) => (world.effect('paid')(attempt), 'R-1')));
    return orders.flow('checkout', (run) =>
      run.step(
        'pay',
        async () => {
          const receipt = await orders.execute(payout, 'wage', null);
          if (world.now < crashesAt) await world.delay(10_000);
          return receipt;
        },
        { retryFor: '7d' },
      ),
    );
  };
  const crashesAt = world.now + 10_000;
  await world.up(code, { keepRuns: '1m' });
  await world.start();
  world.crash();
  await world.replaceKeys(await world.snapshot());
  await world.cluster.jumpClocks('2d');
  const without: Code = (orders) => orders.flow('other', () => null);
  await world.up(without, { keepRuns: '1m' });
  await world.cluster.advance('15s');
  await world.cluster.jumpClocks('2m');
  await world.cluster.advance('1s');
  await world.down();
  await world.up(code, { keepRuns: '1m' });
  expect([(await world.order()).result, world.effects]).toEqual(['R-1', ['paid']]);
});

test.each([
  ['before', 0],
  ['after', 20_000],
])('the copy of a failed commit that arrives %s the next owner pays nothing twice', async (_, delayMs) => {
  const world = await LedgerWorld.create();
  let banks = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      for (let i = 0; i < 4; i++) {
        const choose = (): number => {
          if (++banks === 3) world.cutOff(delayMs);
          return banks;
        };
        await run.step(`pay at ${await run.step(`choose ${i}`, choose)}`, world.effect(`wage ${i}`));
      }
      await run.waitFor('end');
    });
  await world.up(code);
  const snapshot = await world.snapshot();
  await world.start();
  expect(world.effects).toHaveLength(2);
  await world.up(code);
  await world.cluster.advance('25s');
  // The next owner has chosen again only if it has not found the choice.
  expect(banks).toBe(delayMs === 0 ? 4 : 5);
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'end');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', [0, 1, 2, 3].map((i) => `wage ${i}`)]);
});

test('a database that goes back between two restores gets the end of a restored run again', async () => {
  const { world, code, snapshot } = await started();
  const goBack = world.backUp();
  await send(world, 'ordered', 'picked', 'packed');
  await world.restore(snapshot);
  await world.up(code);
  await world.cluster.advance('1100ms');
  const revisions = world.rows('kit_runs').map(({ revision }) => revision);
  goBack();
  await world.cluster.advance('8s');
  expect(world.rows('kit_runs').map(({ revision }) => revision)).toEqual(revisions);
  await world.restore(snapshot);
  await world.up(code);
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid', 'shipped']]);
});

test('a database that goes back after a restore is noticed, also if no run has moved since', async () => {
  const { world, code } = await started();
  await world.cluster.advance('2s');
  const snapshot = await world.snapshot();
  const goBack = world.backUp();
  await send(world, 'ordered');
  await world.cluster.advance('1100ms');
  await world.restore(snapshot);
  await world.up(code);
  await world.cluster.advance('6s');
  goBack();
  await world.cluster.advance('8s');
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'ordered');
  expect(world.effects).toEqual(['paid']);
});

/** To the service, the database looks like another server that has all commits. */
function restartDatabase(world: LedgerWorld): Promise<unknown> {
  const text = `update kit_done set result = 'other' where key like 'pulse:%'`;
  return world.call(({ orders }) => orders.tx((tx) => tx.query(text)));
}

test('a restart of the database brings back no data that keepRuns has deleted', async () => {
  const { world } = await started('1m');
  await send(world, 'ordered', 'picked', 'packed');
  await world.cluster.jumpClocks('10m');
  await world.cluster.advance('2s');
  expect(world.rows('kit_runs')).toEqual([]);
  await restartDatabase(world);
  await world.cluster.advance('8s');
  expect(world.rows('kit_runs')).toEqual([]);
});

test('no run counts as uncopied after a comparison whose last answer was lost', async () => {
  const { world } = await started();
  await restartDatabase(world);
  world.intercept = (statement) =>
    String(statement).startsWith('update kit_done set result') ? Promise.reject(world.outage) : null;
  await world.cluster.advance('6s');
  expect(await uncopied(world)).toBe('1');
  await world.call(({ orders }) =>
    orders.tx((tx) => tx.query(`update kit_done set result = 'sqlite' where key like 'pulse:%'`)),
  );
  await world.cluster.advance('6s');
  expect(await uncopied(world)).toBe('0');
});

test('a copy that an ended run has left without a row does not outlast keepRuns', async () => {
  const { world } = await started('1h');
  const shard = shardOf(ID);
  const open = Array.from({ length: 4096 }, (_, i) => `open ${i}`).find((id) => shardOf(id) === shard)!;
  await world.start([open]);
  await send(world, 'ordered', 'picked');
  const putBack = world.backUp(['kit_journals', 'kit_runs']);
  await send(world, 'packed');
  // As after a crash between the end and the deletion of the copy, if the end has no row.
  putBack();
  // To the minute of the shard.
  const roundMs = SHARDS * CLEANING_MS;
  await world.cluster.jumpClocks(2 * roundMs - (world.now % roundMs) + (shard + 0.5) * CLEANING_MS);
  await world.cluster.advance('2s');
  expect([...new Set(world.rows('kit_journals').map(({ id }) => id))]).toEqual([open]);
});

test('the stale copy of a run that an earlier release has ended does not come back', async () => {
  const { world, code } = await started();
  await send(world, 'ordered', 'picked');
  const goBack = world.backUp();
  await send(world, 'packed');
  await world.down();
  goBack();
  const client = world.cluster.client();
  const keys = new ServiceKeys('orders');
  for (const prefix of [keys.ends, keys.pulse, keys.allResults])
    await world.cluster.run(client.deleteRange({ prefix }));
  await world.up(code);
  await world.cluster.advance('3s');
  await world.restore(await world.snapshot());
  await world.cluster.jumpClocks('3d');
  await world.up(code);
  await world.cluster.advance('2s');
  expect([world.effects, world.rows('kit_journals')]).toEqual([['paid', 'shipped'], []]);
});

/** Deletes what an earlier release does not store. */
async function withoutNumbers(world: LedgerWorld): Promise<void> {
  const keys = new ServiceKeys('orders');
  const client = world.cluster.client();
  for (const prefix of [keys.ends, keys.pulse]) await world.cluster.run(client.deleteRange({ prefix }));
  for (const { key, value } of (await world.cluster.run(client.list({ prefix: keys.allResults }))).entries)
    await world.cluster.run(client.put(key, JSON.stringify({ ...(JSON.parse(value) as object), row: undefined })));
}

test.each([0, 1])(
  'a database that is final only after the start keeps its lost runs: %i failures',
  async (failures) => {
    const world = await LedgerWorld.create();
    const code = checkout(world);
    const [neighbour, other] = [true, false].map((isSame) =>
      Array.from({ length: 4096 }, (_, i) => `o${i}`).find((id) => (shardOf(id) === shardOf(ID)) === isSame)!,
    ) as [string, string];
    const withQuick: Code = (orders) => (orders.flow('quick', (run) => run.step('work', () => null)), code(orders));
    await world.up(withQuick);
    const snapshot = await world.snapshot();
    const tables = ['kit_journals', 'kit_runs', 'kit_done', 'kit_outbox'];
    const goBack = world.backUp(tables);
    await world.start();
    // No outbox repeats this start.
    await world.call(({ orders, flow }) => orders.startRun(flow, other, 1));
    await send(world, 'ordered');
    await world.cluster.advance('2s');
    const rollForward = world.backUp(tables);
    await world.restore(snapshot);
    goBack();
    await world.up(withQuick);
    // From now on, the shard takes the lost run for an ended one.
    await world.call(({ orders }) => orders.execute({ name: 'quick' }, neighbour, null));
    await world.cluster.advance('2s');
    rollForward();
    // A repeated comparison is not the first one, which deletes the copies that no number explains.
    world.intercept = (statement) =>
      String(statement).includes('as newest') && failures-- > 0 ? Promise.reject(world.outage) : null;
    await world.cluster.advance('13s');
    expect(world.reports).toEqual([expect.stringContaining('restore the snapshot again')]);
    expect(new Set(world.rows('kit_journals').map(({ id }) => id))).toEqual(new Set([ID, other]));
    await world.restore(snapshot);
    await world.up(withQuick);
    await send(world, 'picked', 'packed');
    expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid', 'shipped']]);
  },
);

test('a backup is noticed also if the instance has crashed right after its last copy', async () => {
  const { world, code, snapshot } = await started();
  await world.cluster.advance('10s');
  const goBack = world.backUp();
  await send(world, 'ordered');
  world.crash();
  goBack();
  await world.cluster.advance('15s');
  await world.up(code);
  await world.cluster.advance('8s');
  await world.restore(snapshot);
  await world.up(code);
  expect(world.effects).toEqual(['paid']);
});

test('the end of a restart proves the end of the run before it', async () => {
  const world = await LedgerWorld.create();
  let attempts = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await run.sleep('5s');
      if (await run.step('is refused', () => ++attempts === 1)) throw new Error('refused');
      await run.step('pay', world.effect('paid'));
    });
  await world.up(code);
  await world.start();
  const [snapshot, goBack] = [await world.snapshot(), world.backUp()];
  await world.cluster.advance('6s');
  const settings = { author: 'ada', waitMs: 0, environment: kitEnvironment(world.cluster) };
  const run = { service: 'orders', flow: 'checkout', id: ID };
  await world.cluster.run(repairRun(world.cluster.client(), run, { action: 'restart' }, settings));
  await world.cluster.advance('8s');
  goBack();
  await world.cluster.advance('8s');
  await world.restore(snapshot);
  await world.up(code);
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid']]);
});

test('a result keeps out the stale copy of an earlier release, also when its marks have ended', async () => {
  const { world, code } = await started();
  await send(world, 'ordered', 'picked');
  const goBack = world.backUp();
  await send(world, 'packed');
  await world.down();
  goBack();
  await withoutNumbers(world);
  await world.cluster.run(world.cluster.client().deleteRange({ prefix: new ServiceKeys('orders').marks }));
  await world.up(code);
  await world.cluster.jumpClocks('3d');
  await world.cluster.advance('2s');
  expect([world.effects, world.rows('kit_journals')]).toEqual([['paid', 'shipped'], []]);
});

test('the first comparison fills a hole that an earlier release has left in a copy', async () => {
  const { world, code, snapshot } = await started();
  await send(world, 'ordered');
  // Another value under the same stamp, as if the database had lost a change of the entry.
  const hole = `update kit_journals set value = replace(value, 'secret 1', 'secret 0') where part = 's/choose'`;
  await world.call(({ orders }) => orders.tx((tx) => tx.query(hole)));
  const values = (): string => JSON.stringify(world.rows('kit_journals'));
  expect(values()).toContain('secret 0');
  await world.down();
  await withoutNumbers(world);
  await world.up(code);
  await world.cluster.advance('3s');
  expect(values()).not.toContain('secret 0');
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'picked', 'packed');
  expect([(await world.order()).result, world.effects]).toEqual(['secret 1', ['paid', 'shipped']]);
});

test('an end in the future proves nothing about a run of another snapshot', async () => {
  const world = await LedgerWorld.create();
  const code = checkout(world);
  await world.up(code);
  const older = await world.snapshot();
  // As after an end while the clock of the cluster was days ahead.
  const key = `${new ServiceKeys('orders').ends}${shardOf(ID)}/0`;
  await world.cluster.run(world.cluster.client().put(key, String(Math.floor(world.now) + 3 * 86_400_000)));
  const newer = await world.snapshot();
  await world.restore(older);
  await world.up(code);
  await world.start();
  await send(world, 'ordered');
  await world.restore(newer);
  await world.up(code);
  await send(world, 'ordered', 'picked', 'packed');
  expect([(await world.order()).result, world.effects]).toEqual(['secret 1', ['paid', 'shipped']]);
});

test('a copy that may be stale or lost stays out and is reported, if the last end is in the future', async () => {
  const { world, code } = await started();
  await send(world, 'ordered', 'picked');
  const goBack = world.backUp();
  await send(world, 'packed');
  const key = `${new ServiceKeys('orders').ends}${shardOf(ID)}/0`;
  await world.cluster.run(world.cluster.client().put(key, String(Math.floor(world.now) + 9 * 86_400_000)));
  await world.restore(await world.snapshot());
  goBack();
  await world.cluster.jumpClocks('3d');
  await world.up(code);
  await world.cluster.advance('2s');
  expect([world.effects, world.reports]).toEqual([['paid', 'shipped'], [expect.stringContaining('stays out')]]);
  expect(world.rows('kit_journals')).not.toEqual([]);
});

test('a backup from the last second of an instance that has closed is noticed', async () => {
  const { world, code, snapshot } = await started();
  await world.cluster.advance('10s');
  await world.call(({ orders, flow }) => orders.startRun(flow, 'other', 1));
  await world.cluster.advance('100ms');
  const goBack = world.backUp();
  await sendDirectly(world, 'ordered');
  await world.down();
  goBack();
  await world.up(code);
  await world.cluster.advance('3s');
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'ordered');
  expect(world.effects).toEqual(['paid']);
});

test.each(['closes', 'crashes'])('if an instance %s while the database is away, its runs are copied', async (end) => {
  const { world, code, snapshot } = await started();
  await world.cluster.advance('2s');
  world.intercept = () => Promise.reject(world.outage);
  await sendDirectly(world, 'ordered');
  if (end === 'closes') await world.down();
  else world.crash();
  world.intercept = () => null;
  await world.up(code);
  await world.cluster.advance('9s');
  expect(await uncopied(world)).toBe('1');
  await world.cluster.advance('25s');
  expect(await uncopied(world)).toBe('0');
  await world.restore(snapshot);
  await world.up(code);
  await send(world, 'ordered');
  expect(world.effects).toEqual(['paid']);
});

test('an instance that catches up with its copies by itself causes no comparison', async () => {
  const { world } = await started();
  world.intercept = () => Promise.reject(world.outage);
  await sendDirectly(world, 'ordered');
  await world.cluster.advance('25s');
  const statements: string[] = [];
  world.intercept = (statement) => (statements.push(String(statement)), null);
  await world.cluster.advance('25s');
  const notes = (await world.snapshot()).filter(({ key }) => key.startsWith(new ServiceKeys('orders').backlogs));
  expect([statements.filter((text) => text.includes('as newest')), notes]).toEqual([[], []]);
});

test.each([true, false])('a run keeps its copy while it waits for its row (restore: %s)', async (isRestored) => {
  const { world, code, snapshot } = await started();
  await send(world, 'ordered', 'picked');
  // As if only kit_runs were locked.
  world.intercept = (work) => (String(work).includes('INSERT_ONE') ? Promise.reject(world.outage) : null);
  await send(world, 'packed');
  await world.cluster.advance('3s');
  expect([world.rows('kit_runs'), world.rows('kit_journals').length > 0]).toEqual([[], true]);
  if (isRestored) await world.restore(snapshot);
  world.intercept = () => null;
  if (isRestored) await world.up(code);
  await world.cluster.advance('6s');
  expect([world.effects, world.rows('kit_journals'), await uncopied(world)]).toEqual([['paid', 'shipped'], [], '0']);
});

test('a restore during a comparison deletes no copy of a run that it has lost', async () => {
  const world = await LedgerWorld.create();
  await world.up(checkout(world));
  const snapshot = await world.snapshot();
  await world.start();
  const [client, database] = [world.cluster.client(), world.openDatabase()];
  const { token } = await world.cluster.run(client.shards('orders').owner(ID));
  const [isPaused, isRestored] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const query = async (text: string, values: readonly unknown[] = []): Promise<unknown> => {
    if (values[1] === shardOf(ID)) await (isPaused.resolve(), isRestored.promise);
    return await database.query(text, values);
  };
  const tables = { read: (call: (sql: unknown) => unknown) => call({ query }) } as unknown as Tables;
  const environment = kitEnvironment(world.cluster);
  const context = { service: 'orders', keys: new ServiceKeys('orders'), client, database, environment } as KitContext;
  // The instance has not heard yet that its grant has ended.
  const term = { grant: { space: 'orders', number: shardOf(ID), token } as Shard, stop: new AbortController().signal };
  const comparing = copyAgain(context, tables, true, term).catch((error: unknown) => error);
  await world.cluster.run(isPaused.promise);
  await world.restore(snapshot);
  isRestored.resolve();
  expect(await world.cluster.run(comparing)).toMatchObject({ code: 'ERR_SHARD_LOST' });
  expect(world.rows('kit_journals')).not.toEqual([]);
});

test('a stale copy that an earlier release has left a month ago stays out, also without marks', async () => {
  const { world, code } = await started();
  await send(world, 'ordered', 'picked');
  const goBack = world.backUp();
  await send(world, 'packed');
  await world.down();
  goBack();
  world.exec(`update kit_journals set copy = ltrim(copy, '_')`);
  await world.replaceKeys(await world.snapshot());
  await withoutNumbers(world);
  await world.cluster.jumpClocks('31d');
  await world.up(code);
  await world.cluster.advance('2s');
  expect([world.effects, world.reports]).toEqual([['paid', 'shipped'], [expect.stringContaining('stays out')]]);
});

test.each([1, 2])(
  'a child whose copy of round %i has stayed out goes on from it at a repeated start',
  async (rounds) => {
    const world = await LedgerWorld.create();
    let banks = 0;
    const code: Code = (orders) => {
      const payout = orders.flow('payout', async (run, round: number): Promise<unknown> => {
        if (round === 1) await run.step(`pay at ${await run.step('choose', () => ++banks)}`, world.effect('paid'));
        if (round < rounds) return run.continueAsNew(round + 1);
        await run.step('notify', () => null);
        return await run.waitFor('receipt');
      });
      return orders.flow('checkout', (run) => run.waitFor('ordered').then(() => run.child(payout, 'wage', 1)));
    };
    await world.up(code);
    await world.start();
    const older = await world.snapshot();
    const key = `${new ServiceKeys('orders').ends}${shardOf('wage')}/0`;
    await world.cluster.run(world.cluster.client().put(key, String(Math.floor(world.now) + 3 * 86_400_000)));
    const newer = await world.snapshot();
    await world.restore(older);
    await world.up(code);
    await send(world, 'ordered');
    await world.restore(newer);
    await world.up(code);
    await sendDirectly(world, 'receipt', 'payout', 'wage');
    expect([(await world.order()).state, world.effects]).toEqual(['finished', ['paid']]);
  },
);

const PAYOUT: Flow<number, unknown> = { name: 'payout' };

/** Declares a payout that is refused a number of times, and the flow `checkout` as its parent. */
function withPayout(world: LedgerWorld, parent: 'child' | 'loop', refusals: number): Code {
  let attempts = 0;
  return (orders) => {
    orders.flow(PAYOUT, async (run) => {
      await run.sleep('5s');
      if (await run.step('is refused', () => ++attempts <= refusals)) throw new Error('refused');
      await run.step('pay', world.effect('paid'));
    });
    if (parent === 'child') return orders.flow('checkout', (run) => run.child(PAYOUT, 'p', 1));
    const payouts = oneAtATime('payouts', PAYOUT);
    orders.flow(payouts, payouts.loop);
    return orders.flow('checkout', (run) => run.tx('add', (tx) => payouts.add(tx, 'seller', 'p', 1)));
  };
}

async function restart(world: LedgerWorld, flow: string, id: string, input: number): Promise<void> {
  const settings = { author: 'ada', waitMs: 0, environment: kitEnvironment(world.cluster) };
  const run = { service: 'orders', flow, id };
  await world.cluster.run(repairRun(world.cluster.client(), run, { action: 'restart', input }, settings));
}

async function expectPaidOnce(world: LedgerWorld): Promise<void> {
  await world.cluster.advance('8s');
  const answer = await restart(world, 'payout', 'p', 9).catch(String);
  await world.cluster.advance('8s');
  expect([world.effects, answer]).toEqual([['paid'], expect.stringContaining('it has succeeded')]);
}

test.each([
  { parent: 'child', flow: 'payout', id: 'p' },
  { parent: 'child', flow: 'checkout', id: ID },
  { parent: 'loop', flow: 'payout', id: 'p' },
] as const)(
  'a restored payout ($parent) cannot be restarted if it has succeeded after a restart of $flow',
  async ({ parent, flow, id }) => {
    const world = await LedgerWorld.create();
    const code = withPayout(world, parent, 1);
    await world.up(code);
    await world.start();
    const snapshot = await world.snapshot();
    await world.cluster.advance('6s');
    await restart(world, flow, id, 1);
    await world.cluster.advance('8s');
    await world.restore(snapshot);
    await world.up(code);
    await expectPaidOnce(world);
  },
);

test('a restored parent gets the failure of its child, although a restart of the child has succeeded', async () => {
  const world = await LedgerWorld.create();
  let attempts = 0;
  const code: Code = (orders) => {
    orders.flow(PAYOUT, async (run, seconds) => {
      await run.sleep(seconds * 1000);
      if (await run.step('is refused', () => ++attempts === 1)) throw new Error('refused');
    });
    // The second child keeps the call open, so the copy of the parent has no outcome.
    const children = [5, 30].map((input) => ({ id: `p${input}`, input }));
    return orders.flow('checkout', async (run) =>
      (await run.children('pay', PAYOUT, children)).map(({ status }) => status),
    );
  };
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await world.cluster.advance('6s');
  await restart(world, 'payout', 'p5', 1);
  await world.cluster.advance('3s');
  await world.restore(snapshot);
  await world.up(code);
  await world.cluster.advance('30s');
  const child = await world.call(({ orders }) => orders.run(PAYOUT, 'p5'));
  expect([(await world.order()).result, child?.state]).toEqual([['rejected', 'fulfilled'], 'finished']);
});

test('the end of a restart proves the end of a run before it that has continued as new', async () => {
  const world = await LedgerWorld.create();
  const code = withPayout(world, 'loop', 2);
  await world.up(code);
  await world.start();
  const [snapshot, goBack] = [await world.snapshot(), world.backUp()];
  for (const input of [2, 3]) {
    await world.cluster.advance('8s');
    await restart(world, 'payout', 'p', input);
  }
  await world.cluster.advance('8s');
  goBack();
  await world.cluster.advance('8s');
  await world.restore(snapshot);
  await world.up(code);
  await expectPaidOnce(world);
});
