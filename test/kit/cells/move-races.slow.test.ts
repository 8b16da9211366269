/** Other commands and programs act while `kvorum cells move` is paused at one of its writes. */
import { expect, onTestFinished, test } from 'vitest';

import { sleep } from '../../../src/base/environment.ts';
import type { Client } from '../../../src/client/index.ts';
import { service } from '../../../src/kit/index.ts';
import type { ServiceOptions } from '../../../src/kit/index.ts';
import { abortMove, moveSet } from '../../../src/kit/move/set-move.ts';
import type { MoveOptions } from '../../../src/kit/move/set-move.ts';
import { isCheck, Killed, KillSwitch, MovingShop, WriteHook } from './sets.ts';
import type { CellSet } from './sets.ts';
import { clientOf } from './shop.ts';

const SERVICES = ['billing', 'orders', 'search'];
const TAKEN_OVER = 'has taken this move over';

async function countersOf(client: Client): Promise<Map<string, number>> {
  const value = await client.counter('visits').get();
  return new Map(value === 0 ? [] : [['visits', value]]);
}

const ONLY_NAMES = { databases: new Map(), names: { nameOf: () => 'all', countersOf } };

async function open(...sizes: number[]): Promise<[MovingShop, CellSet, CellSet]> {
  const shop = await MovingShop.open(...sizes);
  onTestFinished(() => shop.cluster.close());
  return [shop, ...(shop.sets as [CellSet, CellSet])];
}

async function stoppedShop(...sizes: number[]): Promise<[MovingShop, CellSet, CellSet]> {
  const [shop, from, to] = await open(...sizes);
  const app = await shop.start(from);
  await shop.order(app, '1', '2');
  await shop.cluster.advance('1s');
  await shop.stop(app);
  return [shop, from, to];
}

/** Runs `meanwhile` before the write number `at` among those with the name. */
function before(name: string, at: number, meanwhile: () => Promise<unknown>): WriteHook {
  let count = 0;
  return new WriteHook(async (each, perform) => {
    if (each === name && ++count === at) await meanwhile();
    return await perform();
  });
}

/** Runs `meanwhile` when the command reports an event. The write that follows waits for it. */
function after(type: string, meanwhile: () => Promise<unknown>): [WriteHook, Pick<MoveOptions, 'onEvent'>] {
  let isDue = false;
  let done: Promise<unknown> | null = null;
  const hook = new WriteHook(async (_, perform) => {
    if (isDue) await (done ??= meanwhile());
    return await perform();
  });
  return [hook, { onEvent: (event) => void (isDue ||= event.type === type) }];
}

test('a command that opens the old set for a late instance, and is taken over, leaves that set closed', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  const late = shop.operate((given) => {
    const space = clientOf(given, from[0]!).shards('search');
    let deletions = 0;
    const hook = new WriteHook(async (name, perform) => {
      // The command closes three new spaces, and then the old spaces. It then opens them again.
      if (name === 'shards.delete' && ++deletions === 6) {
        const instance = await space.join({ onAcquire: () => undefined });
        try {
          return await perform();
        } finally {
          await instance.close();
        }
      }
      if (name === 'shards.delete' && deletions === 7) await moveSet(shop.moveOptions(given, from, to));
      return await perform();
    });
    return moveSet(shop.moveOptions(given, from, to, hook));
  });
  await expect(late).rejects.toThrow('may have opened the shard space billing after that. Repeat the other command');
  expect(await shop.openServices(from)).toEqual([]);
  await shop.move(from, to);
  const spaces = await shop.operate((given) => clientOf(given, from[0]!).shardSpaces());
  expect(spaces.map(({ shards }) => shards)).toEqual([16, 16, 16]);
  await shop.expectAllOnce(await shop.start(to));
});

test('a late command that closes a space of the new set says so, and a repetition opens that space', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  const late = shop.operate((given) => {
    const hook = before('shards.delete', 1, () => moveSet(shop.moveOptions(given, from, to)));
    return moveSet(shop.moveOptions(given, from, to, hook));
  });
  await expect(late).rejects.toThrow('may have closed the shard space billing after that');
  await shop.move(from, to);
  expect([await shop.openServices(from), await shop.openServices(to)]).toEqual([[], SERVICES]);
});

/** Resolves with the error of a move of the counter, and with its value in the new set. */
async function raceForCounter(hookOf: (rival: () => Promise<void>) => WriteHook): Promise<[string, number]> {
  const [shop, from, to] = await open(1, 1);
  return await shop.operate(async (given) => {
    const [old, fresh] = [from, to].map(([index]) => clientOf(given, index!).counter('visits'));
    await old!.add(7);
    const rival = async (): Promise<void> => {
      await moveSet({ ...shop.moveOptions(given, from, to), ...ONLY_NAMES });
      await fresh!.add(100);
      await sleep(given.environment!, 2000);
    };
    const options = { ...shop.moveOptions(given, from, to, hookOf(rival)), ...ONLY_NAMES };
    return [await moveSet(options).then(() => 'no error', String), await fresh!.get()];
  });
}

test('a command that is paused during its last check writes no counter', async () => {
  const outcome = await raceForCounter((rival) => {
    let hasPaused = false;
    return new WriteHook(async (name, perform, args) => {
      const answer = await perform();
      if (!isCheck(name, args) || hasPaused) return answer;
      hasPaused = true;
      await rival();
      return answer;
    });
  });
  expect(outcome).toEqual([expect.stringContaining(TAKEN_OVER), 107]);
});

test('a late addition to a counter is named with its amount', async () => {
  const outcome = await raceForCounter((rival) => before('counter.add', 1, rival));
  expect(outcome).toEqual([expect.stringContaining('may have added 7 to the counter "visits" after that'), 114]);
});

test('a late --abort deletes no counter of a later move', async () => {
  const [shop, from, to] = await open(1, 1);
  await shop.operate(async (given) => {
    const options = { ...shop.moveOptions(given, from, to), ...ONLY_NAMES, countersOf };
    await clientOf(given, from[0]!).counter('visits').add(7);
    const kill = before('counter.add', 1, () => Promise.reject(new Killed()));
    await expect(moveSet({ ...shop.moveOptions(given, from, to, kill), ...ONLY_NAMES })).rejects.toThrow(Killed);
    const slowList = async (client: Client): Promise<Map<string, number>> => {
      await abortMove(options);
      await moveSet(options);
      return await countersOf(client);
    };
    await expect(abortMove({ ...options, countersOf: slowList })).rejects.toThrow(TAKEN_OVER);
    expect(await clientOf(given, to[0]!).counter('visits').get()).toBe(7);
  });
});

test('a late command repeats no start or message in an old set that is open again', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  await shop.operate(async (given) => {
    const old = clientOf(given, from[0]!);
    // As if the last relay had not performed its rows.
    for (const rest of ['o', 'published/', 'f/']) await old.deleteRange({ prefix: `kit/s/orders/${rest}` });
    const [hook, events] = after('closed', () => abortMove({ ...shop.moveOptions(given, from, to), countersOf }));
    await expect(moveSet({ ...shop.moveOptions(given, from, to, hook), ...events })).rejects.toThrow(TAKEN_OVER);
    expect(await old.count({ prefix: 'kit/s/orders/f/' })).toBe(0);
  });
});

test('--abort restores a cell record that a late command has removed', async () => {
  const [shop, from, to] = await open(2, 1);
  await shop.operate(async (given) => {
    const abort = () => abortMove({ ...shop.moveOptions(given, from, to), countersOf });
    const late = moveSet({ ...shop.moveOptions(given, from, to, before('delete', 1, abort)), ...ONLY_NAMES });
    await expect(late).rejects.toThrow('may have removed a cell record');
    await abort();
    for (const index of from) expect(await clientOf(given, index).get('_kvorum/cell')).not.toBeNull();
  });
});

test('a move is not decided if the old set has changed since it was closed', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  const timer = 'kit/s/orders/w/7/+Infinity/checkout/1/cancel-x';
  const changes: [RegExp, (old: Client) => Promise<unknown>, (old: Client) => Promise<unknown>][] = [
    [/a repair of the run 1 of checkout waits/u, (old) => old.put(timer, ''), (old) => old.delete(timer)],
    [/name the database of late/u, (old) => old.put('kit/s/late/s/a', '1'), (old) => old.delete('kit/s/late/s/a')],
    [/has opened the old set for search/u, (old) => old.shards('search').delete(), () => Promise.resolve()],
  ];
  for (const [refusal, change, undo] of changes) {
    await shop.operate(async (given) => {
      const old = clientOf(given, from[0]!);
      const [hook, events] = after('closed', () => change(old));
      // So that the last copy has something to write.
      await old.put('kit/s/orders/s/round', JSON.stringify(refusal.source));
      await expect(moveSet({ ...shop.moveOptions(given, from, to, hook), ...events })).rejects.toThrow(refusal);
      await undo(old);
    });
  }
  expect(await shop.abort(from, to)).toBe(1);
});

test('a run that an instance of 0.2.0 starts during the last copy stops the move', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  const moving = shop.operate((given) => {
    const old = clientOf(given, from[0]!);
    const run = 'kit/s/orders/f/7/checkout/late/';
    let hasStarted = false;
    const hook = new WriteHook(async (name, perform, args) => {
      if (!hasStarted && name === 'txn' && JSON.stringify(args).includes('/checkout/early/')) {
        hasStarted = true;
        await old.put(run, '{}');
      }
      return await perform();
    });
    return old.put(run.replace('late', 'early'), '{}').then(() => moveSet(shop.moveOptions(given, from, to, hook)));
  });
  await expect(moving).rejects.toThrow('the keys that begin with kit/s/orders/f/7 have changed during the copy');
});

test('neither a repetition nor --abort deletes a service that has started on the new set', async () => {
  const [shop, from, to] = await stoppedShop(1, 1);
  await expect(shop.move(from, to, {}, new KillSwitch(5))).rejects.toThrow(Killed);
  const other = (given: ServiceOptions) =>
    service('other', { ...given, db: undefined, cluster: clientOf(given, to[0]!) });
  await shop.operate(async (given) => {
    const producer = other(given);
    await producer.start({ producer: true });
    await producer.startRun({ name: 'report' }, '1', null);
  });
  for (const command of [() => shop.move(from, to), () => shop.abort(from, to)]) {
    await expect(command()).rejects.toThrow('the service other has used the new set since the move began');
  }
  expect(await shop.operate((given) => clientOf(given, to[0]!).count({ prefix: 'kit/s/other/f/' }))).toBe(1);
});

test('a move is not completed into other clusters that an earlier command has filled in part', async () => {
  const [shop, from, abandoned] = await open(1, 1, 1);
  await expect(shop.move(from, abandoned, { databases: new Map() }, new KillSwitch(2))).rejects.toThrow(Killed);
  await shop.move(from, shop.sets[2]!, { databases: new Map() });
  await expect(shop.move(from, abandoned, { databases: new Map() })).rejects.toThrow('--to names other clusters');
});
