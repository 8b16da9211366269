import { expect, test } from 'vitest';

import { CoreWait } from '../../src/node/platform/machine/core-wait.ts';

test('CPU is short while the thread has waited for three tenths of the last window', () => {
  let waitedMs = 5000;
  const wait = new CoreWait(() => waitedMs);
  expect(wait.isShortOfCpu(0)).toBe(false);
  waitedMs += 80;
  expect(wait.isShortOfCpu(250)).toBe(true);
  waitedMs += 70;
  expect(wait.isShortOfCpu(499)).toBe(true);
  expect(wait.isShortOfCpu(500)).toBe(false);
});

test('a wait long ago is spread over the time since then', () => {
  let waitedMs = 0;
  const wait = new CoreWait(() => waitedMs);
  wait.isShortOfCpu(0);
  waitedMs += 200;
  expect(wait.isShortOfCpu(60_000)).toBe(false);
});

test('the wait is read four times a second', () => {
  let reads = 0;
  const wait = new CoreWait(() => reads++);
  for (let now = 0; now < 1000; now++) wait.isShortOfCpu(now);
  expect(reads).toBe(4);
});

test('if the wait cannot be read, CPU is not short, and a later read counts again', () => {
  const values = [0, 100, null, 300, 400];
  const wait = new CoreWait(() => values.shift()!);
  expect([0, 250, 500, 750, 1000].map((now) => wait.isShortOfCpu(now))).toEqual([false, true, false, false, true]);
});
