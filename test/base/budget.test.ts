import { expect, test } from 'vitest';

import { Budget, SLICE_MS, type Hold } from '../../src/base/budget.ts';
import { KvorumError } from '../../src/errors.ts';
import { realEnvironment } from '../../src/node/platform/env.ts';
import { Random } from '../../src/testing/random.ts';
import { VirtualTime } from '../../src/testing/virtual-time.ts';
import { TEST_SEED } from '../support/seed.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;

/** The capacity is 160 MiB. */
function budgetOn(time: VirtualTime): Budget {
  return new Budget(
    832 * MIB,
    time.process(() => 0.5),
  );
}

test('a turn of the event loop starts steps until they have used its time', async () => {
  let [now, turns] = [0, 0];
  const endOfTurn = (task: () => void): void => realEnvironment.endOfTurn(() => (turns++, task()));
  const budget = new Budget(GIB, { ...realEnvironment, now: () => now, endOfTurn });
  const step = async (): Promise<number> => {
    await budget.turn();
    // The time of a step counts also if the step takes several microtasks.
    for (let hop = 0; hop < 5; hop++) await Promise.resolve();
    now += SLICE_MS / 2;
    return turns;
  };
  expect(await Promise.all(Array.from({ length: 5 }, step))).toEqual([1, 1, 2, 2, 3]);
});

test('a step waits while the memory is used up, and other steps pass it', async () => {
  const time = new VirtualTime();
  const budget = budgetOn(time);
  let overlayBytes = budget.capacity;
  budget.count(() => overlayBytes);
  const done: string[] = [];
  void budget.room(MIB).then(() => done.push('room'));
  void budget.turn().then(() => done.push('turn'));
  await time.pass(1000);
  expect(done).toEqual(['turn']);
  overlayBytes = 0;
  await time.pass(2 * SLICE_MS);
  expect(done).toEqual(['turn', 'room']);
});

test('a wait ends at its time-out, with its signal, and with the node', async () => {
  const time = new VirtualTime();
  const budget = budgetOn(time);
  budget.hold(budget.capacity);
  await expect(time.settle(budget.room(1, { timeoutMs: 500 }))).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  const caller = new AbortController();
  const aborted = budget.reserve(1, { signal: caller.signal });
  caller.abort(new Error('gone'));
  await expect(aborted).rejects.toThrow('gone');
  const waiting = budget.room(1);
  budget.close(new KvorumError('ERR_CLOSED', 'closed'));
  await expect(waiting).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  expect(budget.waiting).toBe(0);
});

test('only a reservation that can never fit is refused', async () => {
  const time = new VirtualTime();
  const budget = budgetOn(time);
  await expect(budget.reserve(700 * MIB)).rejects.toMatchObject({ code: 'ERR_TOO_LARGE' });
  await time.settle(budget.reserve(600 * MIB));
  expect(budget.hasRoom).toBe(true);
});

test(`answers of any sizes all end, and stay within the capacity together, seed ${TEST_SEED}`, async () => {
  const random = new Random(TEST_SEED);
  const time = new VirtualTime();
  const budget = budgetOn(time);
  const largestPage = 8 * MIB;
  const sleep = (): Promise<void> => new Promise((resolve) => time.schedule(random.between(0, 200), resolve));
  let [bytes, mostBytes] = [0, 0];
  const keep = async (hold: Hold, size: number, collect: () => Promise<void>): Promise<void> => {
    mostBytes = Math.max(mostBytes, (bytes += size));
    await collect();
    bytes -= size;
    hold.release();
  };
  const reader = async (): Promise<void> => {
    await sleep();
    if (random.chance(0.3)) {
      const size = random.between(1, 100) * MIB;
      // The owner of a reservation needs room for each of its pages.
      return await keep(await budget.reserve(size), size, () => budget.room(largestPage).then(sleep));
    }
    const size = random.between(1, largestPage);
    await budget.room(size);
    await keep(budget.hold(size), size, sleep);
  };
  await time.settle(Promise.all(Array.from({ length: 500 }, reader)), 600_000);
  expect(mostBytes).toBeGreaterThan(budget.capacity / 2);
  expect(mostBytes).toBeLessThanOrEqual(budget.capacity + largestPage);
  expect(budget.usedBytes).toBe(0);
});

/**
 * Streams, lists and small ranges ask for memory without a pause, and more than there is. Slow
 * readers hold a part of it for a minute, so a large range must wait for them.
 */
test.each([0, 1, 2, 3, 4, 5, 6, 7].map((run) => TEST_SEED + run))(
  'work passes a waiting reservation, but only with memory that it does not need, seed %i',
  async (seed) => {
    const random = new Random(seed);
    const time = new VirtualTime();
    const budget = budgetOn(time);
    const { capacity } = budget;
    const [slowMs, readMs] = [60_000, 2000];
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => time.schedule(ms, resolve));
    let [isOver, mostBytes, longestMs, streamSteps] = [false, 0, 0, 0];
    const keep = async (hold: Hold, ms: number): Promise<void> => {
      mostBytes = Math.max(mostBytes, budget.usedBytes);
      await sleep(ms);
      hold.release();
    };
    const repeat = (count: number, work: () => Promise<void>): Promise<void>[] =>
      Array.from({ length: count }, async () => {
        for (;;) {
          await work();
          if (isOver) return;
        }
      });
    /** Pages and lists are read when there is room, without a place in a queue. */
    const untilRoom = async (): Promise<void> => {
      while (!budget.hasRoom) await sleep(SLICE_MS);
    };
    const slow = keep(budget.hold(random.between(80, 120) * MIB), slowMs);
    const large = budget.reserve(random.between(90, 400) * MIB);
    const others = [
      ...repeat(random.between(20, 200), async () => {
        await budget.room(MIB);
        streamSteps++;
        await keep(budget.hold(random.between(1, 2 * MIB)), random.between(readMs / 2, readMs));
      }),
      ...repeat(random.between(1, 4), async () => {
        const began = time.now;
        const hold = await budget.reserve(random.between(1, 2 * MIB));
        await untilRoom();
        longestMs = Math.max(longestMs, time.now - began);
        await keep(hold, random.between(50, 200));
      }),
    ];
    await time.pass(slowMs / 2);
    expect(streamSteps).toBeGreaterThan(slowMs / 2 / readMs);
    expect(longestMs).toBeLessThanOrEqual(SLICE_MS);

    const lists = repeat(random.between(0, 100), async () => {
      await sleep(100);
      if (budget.hasRoom) await keep(budget.hold(random.between(1, 2 * MIB)), random.between(1, readMs));
    });
    const hold = await time.settle(large, slowMs);
    expect(time.now).toBeLessThanOrEqual(slowMs + SLICE_MS);
    isOver = true;
    await time.settle(Promise.all([slow, keep(hold, 1), ...others, ...lists]), slowMs);
    expect(mostBytes).toBeLessThanOrEqual(capacity + 2 * MIB);
    expect(budget.usedBytes).toBe(0);
  },
);

test('streams leave room for the pages of a reservation that has started', async () => {
  const time = new VirtualTime();
  const budget = budgetOn(time);
  await time.settle(budget.reserve(budget.capacity));
  for (let stream = 0; stream < 100; stream++) void budget.room(MIB).then(() => budget.hold(MIB));
  await time.pass(1000);

  expect([budget.hasStreamRoom, budget.hasRoom]).toEqual([false, true]);
  await time.settle(budget.reserve(MIB));
});

test('stored keys lower the capacity, but never to nothing', () => {
  const budget = budgetOn(new VirtualTime());
  const free = budget.capacity;
  budget.countStored(() => 100 * MIB);
  expect([budget.capacity, budget.isOutgrown]).toEqual([free - 25 * MIB, false]);
  budget.countStored(() => GIB);
  expect([budget.capacity, budget.isOutgrown]).toEqual([104 * MIB, true]);
});

test('a task that serves all callers does not wait behind their steps', async () => {
  const time = new VirtualTime();
  const budget = budgetOn(time);
  let steps = 0;
  for (let caller = 0; caller < 100; caller++) void budget.turn().then(() => steps++);
  expect(await time.settle(budget.sharedTurn().then(() => steps))).toBeLessThanOrEqual(1);
});

test('a turn takes its first large requests at once, and any small one', async () => {
  const budget = new Budget(GIB, realEnvironment);
  const takes = (sizes: readonly number[]): boolean[] => sizes.map((bytes) => budget.takesAtOnce(bytes));
  expect(takes([MIB / 2, 8 * MIB, 20_000, 100])).toEqual([true, true, false, true]);
  await budget.turn();
  expect(takes([8 * MIB, 20_000])).toEqual([true, false]);
});
