/** The check of the files of a node: its share of the time, its reports, and its end. */
import { expect, test } from 'vitest';

import { DiskChecker } from '../../../src/node/inspect/disk-checker.ts';
import type { DiskCheckReport } from '../../../src/api/disk-check.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { CheckedPart } from '../../../src/storage/types.ts';
import { emptyMachine } from '../../../src/node/replica/load-machine.ts';
import { SILENT, trustOf } from '../trusted.ts';

const PARTS = 200;
const WORK_MS = 2;

const store = await openMemoryStore();

/** Each part takes 2 ms, and time passes only with work and rest. */
function checker(damage: (part: number) => string | null = () => null, isOfLog = false) {
  const state = { now: 0, worked: 0, parts: 0, ended: false };
  async function* checkFiles(): AsyncGenerator<CheckedPart, void, undefined> {
    try {
      for (; state.parts < PARTS; state.parts++) {
        state.now += WORK_MS;
        state.worked += WORK_MS;
        yield { bytes: 10, records: 3, totalBytes: PARTS * 10, damage: damage(state.parts), isOfLog };
      }
    } finally {
      state.ended = true;
    }
  }
  const after = (delayMs: number, task: () => void): (() => void) => {
    state.now += delayMs;
    queueMicrotask(task);
    return () => undefined;
  };
  const replica = { trust: trustOf(), machine: emptyMachine(store), loading: false, replacements: 0 };
  const env = { now: () => state.now, after };
  return {
    state,
    replica,
    checker: new DiskChecker({
      name: 'n1',
      logger: SILENT,
      env,
      store: { checkFiles, log: store.log, state: store.state },
      replica,
    }),
  };
}

async function all(reports: AsyncIterable<DiskCheckReport>): Promise<DiskCheckReport[]> {
  const found: DiskCheckReport[] = [];
  for await (const report of reports) found.push(report);
  return found;
}

test('works a tenth of the time, and reports each second', async () => {
  const { state, checker: disk } = checker((part) => (part === 70 ? 'a file is damaged' : null));
  const reports = await all(disk.open().reports);
  expect(state.worked / state.now).toBeLessThanOrEqual(0.1);
  expect(reports.length).toBe(Math.floor(state.now / 1000) + 1);
  expect(reports[0]).toMatchObject({ damage: [], done: false });
  expect(reports.at(-1)).toEqual({
    bytes: PARTS * 10,
    totalBytes: PARTS * 10,
    records: PARTS * 3,
    damage: ['a file is damaged'],
    done: true,
  });
});

test('a disk with damage everywhere ends the check early', async () => {
  const { state, checker: disk } = checker(() => 'damaged');
  expect((await all(disk.open().reports)).at(-1)).toMatchObject({ done: true, damage: { length: 20 } });
  expect(state).toMatchObject({ parts: 19, ended: true });
});

test('runs once at a time; it ends when its consumer is gone, and when the node closes', async () => {
  const { state, checker: disk } = checker();
  const consumer = new AbortController();
  const first = disk.open({ signal: consumer.signal });
  const reports = first.reports[Symbol.asyncIterator]();
  await reports.next();
  expect(() => disk.open()).toThrow(expect.objectContaining({ code: 'ERR_OVERLOADED' }));
  consumer.abort();
  expect(await reports.next()).toMatchObject({ done: true });
  expect(state.ended).toBe(true);

  const second = disk.open();
  // A late call of the first consumer must not end the second check.
  first.close();
  expect(() => disk.open()).toThrow(expect.objectContaining({ code: 'ERR_OVERLOADED' }));
  state.parts = 0;
  disk.close();
  await expect(all(second.reports)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
});

test('damage of the state marks the member; damage of the log is only reported', async () => {
  const [ofState, ofLog] = [false, true].map((isOfLog) => checker((part) => (part === 3 ? 'torn' : null), isOfLog));
  for (const { checker: disk } of [ofState!, ofLog!]) await all(disk.open().reports);
  expect([ofState!.replica.trust.mark, ofState!.checker.hasLogDamage]).toEqual([
    { kind: 'damaged', reason: 'torn' },
    false,
  ]);
  expect([ofLog!.replica.trust.mark, ofLog!.checker.hasLogDamage]).toEqual([null, true]);
});

test('files that a repair deletes during their check are no damage', async () => {
  const { replica, checker: disk } = checker((part) => {
    if (part === 5) replica.replacements++;
    return part >= 5 ? 'a table is missing' : null;
  });
  await expect(all(disk.open().reports)).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  expect(replica.trust.mark).toBeNull();
});

test('the background check waits for its interval, and gives way to a requested check', async () => {
  const { state, checker: disk } = checker();
  disk.tick();
  await Promise.resolve();
  expect(state.worked).toBe(0);
  state.now += 30_000;
  disk.tick();
  expect(state.worked).toBeGreaterThan(0);
  expect((await all(disk.open().reports)).at(-1)).toMatchObject({ damage: [], done: true });
});
