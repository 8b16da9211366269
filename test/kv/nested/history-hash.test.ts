/** The hash of the history depends on what can be read, and not on how it was computed. */
import { expect, test } from 'vitest';

import type { KvStore } from '../../../src/kv/store.ts';
import { HistoryHasher } from '../../../src/kv/versions/history-hash.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { restarted, storeOf } from '../store-of.ts';

function hashOf(store: KvStore, revision = store.revision, betweenParts = (): void => undefined): number {
  const hasher = new HistoryHasher(revision);
  while (hasher.step(store.source)) betweenParts();
  return hasher.finish(store.compactedRevision);
}

test(`writes and compactions between the parts do not change the hash, seed ${TEST_SEED}`, () => {
  const random = new Random(TEST_SEED);
  const [busy, idle] = [storeOf({ keepRevisions: 5000 }), storeOf()];
  const write = (...stores: (typeof busy)[]): void => {
    // One key has more versions than fit a part.
    const key = random.chance(0.4) ? 'hot' : `k${random.between(0, 300)}`;
    const value = random.chance(0.2) ? null : String(random.uint32());
    for (const { put, del } of stores) void (value === null ? del(key) : put(key, value));
  };
  while (busy.store.revision < 5000) write(busy, idle);
  let parts = 0;
  const hash = hashOf(busy.store, 4500, () => {
    parts++;
    for (let i = 0; i < 100; i++) write(busy);
    if (parts === 3) busy.store.compact(1500);
  });
  expect(parts).toBeGreaterThan(3);
  expect(hashOf(idle.store, 4500)).not.toBe(hash);
  idle.store.compact(busy.store.compactedRevision);
  expect(hashOf(idle.store, 4500)).toBe(hash);
  expect(hashOf(restarted(busy.store, busy.view), 4500)).toBe(hash);
});

test('each part of a version changes the hash', () => {
  const histories: ((store: ReturnType<typeof storeOf>) => unknown)[] = [
    () => null,
    ({ put }) => put('a', 'v'),
    ({ put }) => put('b', 'v'),
    ({ put }) => put('a', 'w'),
    ({ put }) => put('a', 'v', { lease: '7' }),
    ({ put }) => put('a', 'v', { contentType: 'text/plain' }),
    ({ put }) => [put('a', 'v'), put('a', 'v')],
    ({ put }) => [put('a', 'old'), put('a', 'v')],
    ({ put, del }) => [put('a', 'v'), del('a')],
  ];
  const hashes = histories.map((write) => {
    const made = storeOf();
    write(made);
    return hashOf(made.store);
  });
  expect(new Set(hashes).size).toBe(histories.length);
});
