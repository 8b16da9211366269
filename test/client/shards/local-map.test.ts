/**
 * Tests the local copy of a shard map with updates that are late, repeated, or from a node that
 * lags.
 */
import { expect, test } from 'vitest';

import { LocalMap } from '../../../src/client/shards/local-map.ts';
import type { ShardInstanceInfo, ShardState, ShardUpdate } from '../../../src/client/shards/messages.ts';

const instance = (lease: string): ShardInstanceInfo => ({
  lease,
  name: `shop-${lease}`,
  address: null,
  appVersion: null,
  weight: 1,
  since: 0,
  leaving: false,
});

const owned = (shard: number, lease: string | null): ShardState => ({
  shard,
  lease,
  token: lease === null ? null : 1,
  draining: false,
  next: null,
  pinned: false,
  waitUntil: null,
});

/** `owners`: leases by shard. */
function update(version: number, owners: Record<number, string | null>, more: Partial<ShardUpdate> = {}): ShardUpdate {
  return {
    space: 'orders',
    shards: 64,
    version,
    paused: false,
    since: null,
    left: [],
    instances: [],
    drainTimeoutMs: 10_000,
    stabilizationMs: 3000,
    maxMovingRatio: 0.1,
    owners: Object.entries(owners).map(([shard, lease]) => owned(Number(shard), lease)),
    ...more,
  };
}

const leases = (map: LocalMap): (string | null)[] => map.map!.owners.map(({ lease }) => lease);

test('changes apply to the map that they continue from', () => {
  const map = new LocalMap();
  expect(map.map).toBeNull();
  map.apply(update(5, { 0: 'a', 1: 'a' }, { instances: [instance('a'), instance('b')] }));
  expect(map.apply(update(7, { 1: 'b' }, { since: 5, left: ['a'], instances: [instance('c')] }))).toBe(true);
  expect(leases(map)).toEqual(['a', 'b']);
  expect(map.map!.instances.map(({ lease }) => lease)).toEqual(['b', 'c']);
  expect(map.instance('a')).toBeUndefined();
  expect(map.instance('c')?.name).toBe('shop-c');
  expect(map.map).not.toHaveProperty('since');
});

test('an older or repeated map changes nothing', () => {
  const map = new LocalMap();
  map.apply(update(7, { 0: 'b' }));
  expect(map.apply(update(7, { 0: 'a' }))).toBe(false);
  expect(map.apply(update(5, { 0: 'a' }))).toBe(false);
  expect(leases(map)).toEqual(['b']);
});

test('the stream of a lagging node catches up: its changes include known ones', () => {
  const map = new LocalMap();
  map.apply(update(8, { 0: 'c', 1: 'c' }));
  map.apply(update(5, { 0: 'a', 1: 'a' }));
  expect(map.apply(update(7, { 0: 'b' }, { since: 5 }))).toBe(false);
  expect(map.apply(update(9, { 0: 'c', 1: 'd' }, { since: 7 }))).toBe(true);
  expect(leases(map)).toEqual(['c', 'd']);
});

test('changes after an unknown version need a whole map', () => {
  const map = new LocalMap();
  expect(() => map.apply(update(7, {}, { since: 5 }))).toThrow('gap');
  map.apply(update(5, { 0: 'a' }));
  expect(() => map.apply(update(9, {}, { since: 7 }))).toThrow('gap');
  expect(leases(map)).toEqual(['a']);
});

test('a space that a lagging node does not know yet is back with its next map', () => {
  const map = new LocalMap();
  map.apply(update(8, { 0: 'a' }));
  const missing = update(0, {}, { shards: 0 });
  expect([map.apply(missing), map.apply(missing)]).toEqual([true, false]);
  expect(map.map!.shards).toBe(0);
  expect(map.apply(update(6, { 0: 'b' }))).toBe(true);
  expect(map.map).toMatchObject({ shards: 64, version: 8 });
});

test('a space that was deleted and created again may have another number of shards', () => {
  const map = new LocalMap();
  map.apply(update(8, { 0: 'a' }));
  map.apply(update(9, {}, { shards: 0 }));
  map.apply(update(12, { 0: 'b' }, { shards: 128 }));
  expect(map.map).toMatchObject({ shards: 128, version: 12 });
});

test('an instance has exactly the shards of the map after any changes', () => {
  const map = new LocalMap();
  const names = [null, 'a', 'b', 'c'];
  map.apply(update(1, Object.fromEntries(Array.from({ length: 64 }, (_, shard) => [shard, 'a']))));
  for (let version = 2; version < 200; version++) {
    const owner = names[(version * 7) % 4] ?? null;
    map.apply(update(version, { [(version * 13) % 64]: owner }, { since: version - 1 }));
    for (const lease of ['a', 'b', 'c']) {
      const shards = map.map!.owners.filter((one) => one.lease === lease).map(({ shard }) => shard);
      const { owned: held, version: as } = map.holding(lease)!;
      expect(as).toBe(version);
      expect(held.map(({ shard }) => shard).toSorted((a, b) => a - b)).toEqual(shards);
    }
  }
});
