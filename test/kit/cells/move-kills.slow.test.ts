/**
 * `kvorum cells move` is killed at each of its writes, and then repeated or given up.
 * With KVORUM_MOVE_KILLS=all, each kill gets a shop of its own, for more pairs of sets. A
 * command is then also paused before each write, while a second command completes the move.
 */
import { expect, onTestFinished, test } from 'vitest';

import { moveSet } from '../../../src/kit/move/set-move.ts';
import { isCheck, Killed, KillSwitch, MovingShop, WriteHook } from './sets.ts';
import type { CellSet } from './sets.ts';

const IS_LONG = process.env['KVORUM_MOVE_KILLS'] === 'all';
const SERVICES = ['billing', 'orders', 'search'];

/** Returns a stopped shop with open runs, messages, a parked event, a lag, and unpublished rows. */
async function stoppedShop(from: number, to: number): Promise<[MovingShop, CellSet, CellSet]> {
  const shop = await MovingShop.open(from, to);
  onTestFinished(() => shop.cluster.close());
  const [old, fresh] = shop.sets as [CellSet, CellSet];
  shop.unbillable.add('2');
  const app = await shop.start(old);
  await app.run(({ search }) => search.close());
  await shop.order(app, '1', '2', '2');
  await shop.cluster.advance('1s');
  await shop.sendNotes(app, '1');
  await shop.stop(app);
  await shop.order(app, '1', '3');
  app.crash();
  return [shop, old, fresh];
}

/** Resolves with false if the command has ended before the write. */
async function isKilled(command: Promise<unknown>): Promise<boolean> {
  try {
    await command;
    return false;
  } catch (error) {
    if (error instanceof Killed) return true;
    throw error;
  }
}

/** A service that the command has not closed in the new set finds none of its data there. */
async function expectOneOpen(shop: MovingShop, from: CellSet, to: CellSet): Promise<void> {
  const [old, fresh] = [await shop.openServices(from), await shop.openServices(to)];
  for (const name of fresh.filter((each) => old.includes(each))) {
    expect(old).toEqual(SERVICES);
    for (const index of to) {
      const { entries } = await shop.cluster.run(
        shop.cluster
          .cell(index)
          .client()
          .keys({ prefix: `kit/s/${name}/` }),
      );
      expect(entries.filter(({ key }) => !key.endsWith('/moved'))).toEqual([]);
    }
  }
}

/** Resolves with false if the move is decided. */
async function givesUp(shop: MovingShop, from: CellSet, to: CellSet): Promise<boolean> {
  try {
    await shop.abort(from, to);
  } catch (error) {
    expect(String(error)).toContain('is decided');
    return false;
  }
  expect(await shop.openServices(from)).toEqual(SERVICES);
  for (const index of to) {
    const client = shop.cluster.cell(index).client();
    expect(await shop.cluster.run(client.count({ prefix: 'kit/' }))).toBe(0);
    expect(await shop.cluster.run(client.shardSpaces())).toEqual([]);
  }
  return true;
}

test('a move is killed at each write and given up, until it is decided, and is then repeated', async () => {
  const [shop, from, to] = await stoppedShop(1, 2);
  let at = 0;
  do {
    expect(await isKilled(shop.move(from, to, {}, new KillSwitch(++at)))).toBe(true);
    await expectOneOpen(shop, from, to);
  } while (await givesUp(shop, from, to));
  expect(at).toBeGreaterThan(30);
  for (at = 1; await isKilled(shop.move(from, to, {}, new KillSwitch(at))); at++) {
    expect(await shop.openServices(from)).toEqual([]);
  }
  await shop.expectAllOnce(await shop.start(to));
});

test('a move is killed one write later each time, and repeated', async () => {
  const [shop, from, to] = await stoppedShop(2, 1);
  for (let at = 1; await isKilled(shop.move(from, to, {}, new KillSwitch(at))); at++) {
    await expectOneOpen(shop, from, to);
  }
  await shop.expectAllOnce(await shop.start(to));
});

test('giving up is killed one write later each time, and repeated', async () => {
  const [shop, from, to] = await stoppedShop(2, 2);
  const onEvent = ({ type }: { readonly type: string }): void => {
    if (type === 'copied') throw new Killed();
  };
  expect(await isKilled(shop.move(from, to, { onEvent }))).toBe(true);
  for (let at = 1; await isKilled(shop.abort(from, to, new KillSwitch(at))); at++) {
    const [old, fresh] = [await shop.openServices(from), await shop.openServices(to)];
    if (fresh.length > 0) expect(old).toEqual(SERVICES);
  }
  expect(await givesUp(shop, from, to)).toBe(true);
  await shop.expectAllOnce(await shop.start(from));
});

/** Resolves with false if the command has ended before the write. */
function isTakenOver(shop: MovingShop, from: CellSet, to: CellSet, at: number): Promise<boolean> {
  return shop.operate(async (given) => {
    const hook: WriteHook = new WriteHook(async (name, perform, args) => {
      if (hook.writes === at && !isCheck(name, args)) await moveSet(shop.moveOptions(given, from, to));
      return await perform();
    });
    await moveSet(shop.moveOptions(given, from, to, hook)).catch((error: unknown) => {
      expect(error).toMatchObject({ code: 'ERR_CAS_FAILED' });
    });
    return hook.writes >= at;
  });
}

const LONG_CASES = [
  [1, 2],
  [2, 4],
  [2, 1],
].flatMap((sets) => ['repeated', 'given up', 'taken over'].map((next) => [...sets, next]));

if (IS_LONG) {
  test.each(LONG_CASES as [number, number, string][])(
    'a move from %i to %i cells is stopped at each write, and %s',
    { timeout: 3_600_000 },
    async (fromCount, toCount, next) => {
      for (let at = 1, isRunning = true; isRunning; at++) {
        const [shop, from, to] = await stoppedShop(fromCount, toCount);
        isRunning = await (next === 'taken over'
          ? isTakenOver(shop, from, to, at)
          : isKilled(shop.move(from, to, {}, new KillSwitch(at))));
        await expectOneOpen(shop, from, to);
        const isBack = next === 'given up' && (await givesUp(shop, from, to));
        if (!isBack) await shop.move(from, to);
        expect(await shop.openServices(isBack ? to : from)).toEqual(isBack ? SERVICES : []);
        await shop.expectAllOnce(await shop.start(isBack ? from : to));
        shop.cluster.close();
        if (!isRunning) console.log(`${fromCount} to ${toCount} cells, ${next}: stopped at ${at - 1} writes`);
      }
    },
  );
}
