import { expect, test } from 'vitest';
import { LastBackup } from '../../../src/node/backup/last-backup.ts';
import { openMemoryStore, type MemoryStore } from '../../../src/storage/memory/memory-store.ts';

const YEAR_MS = 365 * 86_400_000;

function open(store: MemoryStore, wallTime = (): number => YEAR_MS): LastBackup {
  return new LastBackup({ records: store.node, wallTime, staged: () => store.commit(true, () => undefined) });
}

test('the time of the last backup survives a restart, and an older one does not replace it', async () => {
  const store = await openMemoryStore();
  const backup = open(store);
  expect(backup.timeMs).toBe(0);
  backup.learn(2000, YEAR_MS);
  // A member that has missed the last backup.
  backup.learn(1000, YEAR_MS);
  expect(backup.timeMs).toBe(2000);
  await store.close();
  expect(open(await openMemoryStore({ disk: store.disk })).timeMs).toBe(2000);
});

test('a time that was recorded while the clock was ahead does not count once the clock is right', async () => {
  let nowMs = 2 * YEAR_MS;
  const store = await openMemoryStore();
  const backup = open(store, () => nowMs);
  backup.confirm();
  expect(backup.timeMs).toBe(2 * YEAR_MS);
  nowMs = YEAR_MS;
  expect(backup.timeMs).toBe(0);
  backup.confirm();
  expect(backup.timeMs).toBe(YEAR_MS);
  await store.close();
  expect(open(await openMemoryStore({ disk: store.disk }), () => 3 * YEAR_MS).timeMs).toBe(YEAR_MS);
});

test('a backup still counts after a small correction of the clock', async () => {
  let nowMs = YEAR_MS;
  const backup = open(await openMemoryStore(), () => nowMs);
  backup.confirm();
  nowMs -= 1000;
  expect(backup.timeMs).toBe(YEAR_MS);
});

test('a member whose clock is ahead neither replaces the time, nor makes an old backup look new', async () => {
  const backup = open(await openMemoryStore());
  backup.learn(1000, YEAR_MS);
  backup.learn(2 * YEAR_MS, 2 * YEAR_MS);
  backup.learn(YEAR_MS, 2 * YEAR_MS);
  expect(backup.timeMs).toBe(1000);
});
