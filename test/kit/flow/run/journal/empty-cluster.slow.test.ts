/** An empty cluster replaces another, and the database keeps the runs that have written keys. */
import { expect, onTestFinished, test, vi } from 'vitest';

import type { ClusterInfo } from '../../../../../src/client/index.ts';
import { startRun } from '../../../../../src/kit/flow/requests/requests.ts';
import { ServiceKeys, shardOf } from '../../../../../src/kit/keys.ts';
import { kitEnvironment } from '../../../sim.ts';
import { add, WalletWorld, WITHDRAW } from './wallet-world.ts';

const KEYS = new ServiceKeys('shop');
/** They lie in three shards. */
const IDS = ['w1', 'w2', 'w3'];

/** Lets the runs `IDS` debit and end. The input 1 adds a wait after the debit, and 2 one before. */
async function afterWithdrawals() {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  const debits: string[] = [];
  const world = await WalletWorld.create((shop) =>
    shop.flow(WITHDRAW, async (run, input) => {
      if (input === 2) await run.sleep('1m', { name: 'delay' });
      await run.step('debit', ({ key }) => debits.push(run.id) && add(shop, -30, key));
      if (input === 1) await run.waitFor('payday');
    }),
  );
  onTestFinished(() => {
    world.cluster.close();
    warn.mockRestore();
  });
  const before = await world.snapshot();
  const withdraw = (id: string, input = 0) => world.act((shop) => shop.startRun(WITHDRAW, id, input));
  for (const id of IDS) await withdraw(id);
  const states = async (ids = IDS) => {
    const found = [];
    for (const id of ids) found.push((await world.run(id))?.state);
    return found.join(' ');
  };
  const warnings = () => warn.mock.calls.filter(([message]) => String(message).includes('began empty')).length;
  return { world, before, debits, withdraw, states, warnings };
}

/** Crashes the service, and lets the next owner compare its shards with the database. */
async function compareAgain(world: WalletWorld): Promise<void> {
  world.crash();
  await world.cluster.run(world.cluster.client().deleteRange({ prefix: KEYS.marks }));
  await world.start();
}

/** Changes what the node says about its cluster. */
function changeInfo(world: WalletWorld, change: (info: ClusterInfo) => object): void {
  const prototype = Object.getPrototypeOf(world.cluster.node('n1').node) as { cluster(): object };
  const real = Reflect.get(prototype, 'cluster') as () => ClusterInfo;
  const spy = vi.spyOn(prototype, 'cluster').mockImplementation(function (this: unknown) {
    return change(real.call(this));
  });
  onTestFinished(() => spy.mockRestore());
}

test('ended runs stay ended, with one warning, also after a later comparison', async () => {
  const { world, debits, states, warnings } = await afterWithdrawals();
  await world.reset();
  expect([await states(), warnings()]).toEqual(['finished finished finished', 1]);
  await world.call((shop) => shop.execute(WITHDRAW, 'w1', 0));
  await compareAgain(world);
  expect([await states(), warnings(), debits, world.reports]).toEqual(['finished finished finished', 1, IDS, []]);
});

test('an open run that has written is still held', async () => {
  const { world, withdraw, states } = await afterWithdrawals();
  await withdraw('open', 1);
  await world.reset();
  expect(await states(['w1', 'open'])).toBe('finished held');
});

test.each(['restore', 'recover', 'resumption'] as const)(
  'after %s, the new cluster holds only the runs that have written since its snapshot',
  async (madeBy) => {
    const { world, withdraw, states } = await afterWithdrawals();
    await world.reset();
    const snapshot = await world.snapshot();
    await withdraw('later');
    await world.restore(snapshot, 20_000, madeBy);
    // A resumption keeps the leases of the marks.
    if (madeBy === 'resumption') await compareAgain(world);
    expect(await states([...IDS, 'later'])).toBe('finished finished finished held');
  },
);

test('a restore of the former cluster holds the runs, although an empty cluster came between', async () => {
  const { world, before, states } = await afterWithdrawals();
  await world.reset();
  await world.restore(before);
  expect(await states()).toBe('held held held');
});

test('a start that the outbox repeats is not held for having the revision of its first start', async () => {
  const { world, debits, states } = await afterWithdrawals();
  await world.reset();
  world.crash();
  const client = world.cluster.client();
  const context = { client, keys: KEYS, instance: null, environment: kitEnvironment(world.cluster) };
  const start = { flow: WITHDRAW.name, id: 'w1', input: 0, firstSentAt: 1, mayRepeat: true };
  const { revision } = await world.cluster.run(startRun(context, start));
  world.db!.exec(`update kit_runs set revision = ${revision} where id = 'w1'`);
  await world.start();
  expect([await states(['w1']), debits]).toEqual(['finished', IDS]);
});

test('the runs are held if the node does not tell its lineage', async () => {
  const { world, states } = await afterWithdrawals();
  changeInfo(world, (info) => ({ ...info, isRestored: undefined }));
  await world.reset();
  expect(await states()).toBe('held held held');
});

test('a remaining member of the lost cluster cannot pass a restored cluster off as empty', async () => {
  const { world, before, states } = await afterWithdrawals();
  const old = world.cluster.node('n1').node.cluster();
  let isOldResponding = true;
  changeInfo(world, (info) => (isOldResponding ? { ...info, revision: old.revision, isRestored: false } : info));
  await world.restore(before);
  isOldResponding = false;
  await world.cluster.advance('20s');
  expect([old.isRestored, await states()]).toEqual([false, 'held held held']);
});

test('a shard that has lost only its last ends holds their runs, whatever the lineage', async () => {
  const { world, withdraw, states } = await afterWithdrawals();
  const snapshot = await world.snapshot();
  const id = Array.from({ length: 5000 }, (_, i) => `x${i}`).find((each) => shardOf(each) === shardOf('w1'))!;
  await withdraw(id);
  changeInfo(world, (info) => ({ ...info, isRestored: false }));
  await world.restore(snapshot);
  expect(await states(['w1', id])).toBe('finished held');
});

test('a run that had begun in an old copy of the disks is held for its later write', async () => {
  const { world, withdraw, states } = await afterWithdrawals();
  await withdraw('slow', 2);
  const node = world.cluster.node('n1');
  const disk = node.disk.copy({
    schedule: (task) => void world.cluster.time.schedule(0, task),
    now: () => world.cluster.now,
  });
  await world.cluster.advance('70s');
  expect(await states(['slow'])).toBe('finished');
  world.crash();
  node.crash();
  node.copyFrom({ disk });
  await world.cluster.start();
  await world.start();
  await world.cluster.advance('2m');
  expect(await states(['slow'])).toBe('held');
});
