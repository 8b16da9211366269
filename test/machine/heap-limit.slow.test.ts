/** The limit of the heap in the replicated state: what it refuses, and what it always takes. */
import { describe, expect, test } from 'vitest';

import { DEDUP_LIMITS } from '../../src/kv/dedup-table.ts';
import { PEAK_PART, SMALL_DELETION_KEYS } from '../../src/kv/heap-room.ts';
import type { TxnStep } from '../../src/kv/types.ts';
import { HEAP_LIMIT_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { tableUsage } from '../../src/machine/table-usage.ts';
import type { CommandResult, Operation } from '../../src/machine/types.ts';
import { bytes } from '../support/kv/memory-view.ts';
import * as fc from '../support/property.ts';
import { configuration, Driver, put } from './harness.ts';

const MIB = 2 ** 20;
const FULL = { ok: false, code: 'ERR_QUOTA' };
const OVERLOADED = { ok: false, code: 'ERR_OVERLOADED' };

function limited(limitBytes: number): Driver {
  const d = new Driver();
  d.do({ type: 'upgrade', level: HEAP_LIMIT_FEATURE_LEVEL });
  d.do({ type: 'heapLimit', bytes: limitBytes });
  return d;
}

const putStep = (key: string, lease: string | null = null): TxnStep => ({ ...put(key, '', lease) });
const deleteStep = (key: string): TxnStep => ({ type: 'delete', key, prev: false });
const txn = (...then: TxnStep[]): Operation & { type: 'txn' } => ({ type: 'txn', compare: [], then, otherwise: [] });
const numbered = (prefix: string, number: number): string => prefix + String(number).padStart(6, '0');

/** Writes until the first refusal, and returns the number of writes. */
function fill(write: (number: number) => CommandResult, most = 100_000): number {
  for (let number = 0; number < most; number++) if (!write(number).ok) return number;
  return most;
}

function putMany(d: Driver, prefix: string, count: number, lease: string | null = null): void {
  for (let first = 0; first < count; first += 1000) {
    const steps = Array.from({ length: Math.min(1000, count - first) }, (_, at) =>
      putStep(numbered(prefix, first + at), lease),
    );
    expect(d.do(txn(...steps)).ok).toBe(true);
  }
}

test('generated writes are refused exactly if the model says so, also across restarts', async () => {
  const key = fc.tuple(fc.constantFrom('a', 'bb', 'c'.repeat(90)), fc.nat(12)).map(([name, number]) => name + number);
  const write = fc.record({ key, size: fc.constantFrom(null, 0, 0, 0, 5000) });
  const step = fc.oneof(
    { weight: 20, arbitrary: fc.uniqueArray(write, { minLength: 1, maxLength: 4, selector: (each) => each.key }) },
    { weight: 1, arbitrary: fc.integer({ min: 500, max: 5000 }) },
    { weight: 1, arbitrary: fc.constant('restart' as const) },
  );
  const sum = (numbers: Iterable<number>): number => [...numbers].reduce((total, each) => total + each, 0);
  const property = fc.property(fc.array(step, { minLength: 60, maxLength: 120 }), (steps) => {
    let limit = 3000;
    const [d, twin] = [limited(limit), limited(limit)];
    const model = new Map<string, number>();
    for (const each of steps) {
      if (each === 'restart') {
        d.restart();
      } else if (typeof each === 'number') {
        limit = each;
        for (const one of [d, twin]) one.do({ type: 'heapLimit', bytes: limit });
      } else {
        const costOf = (name: string, size: number): number => 136 + name.length + (size > 4000 ? 176 : 0);
        const puts = each.filter(({ size }) => size !== null);
        const created = puts.filter((one) => !model.has(one.key)).length;
        const deleted = each.filter((one) => one.size === null && model.has(one.key)).length;
        const added = sum(puts.map((one) => costOf(one.key, one.size!)));
        const growth = added - sum(each.map((one) => model.get(one.key) ?? 0));
        const room = (created <= deleted ? limit : Math.floor(0.95 * limit)) - sum(model.values());
        const fits = puts.length === 0 || growth <= Math.max(0, room);

        const operation = txn(
          ...each.map(({ key: name, size }) => (size === null ? deleteStep(name) : { ...put(name, 'x'.repeat(size)) })),
        );
        expect([d.do(operation).ok, twin.do(operation).ok]).toEqual([fits, fits]);
        for (const { key: name, size } of fits ? each : []) {
          if (size === null) model.delete(name);
          else model.set(name, costOf(name, size));
        }
      }
      const { heap, supersededVersions } = d.machine.kv;
      expect([heap.liveBytes, heap.bytes]).toEqual([sum(model.values()), twin.machine.kv.heap.bytes]);
      if (supersededVersions > 0) expect(heap.bytes).toBeLessThanOrEqual(limit);
    }
    expect(d.machine.digest()).toBe(twin.machine.digest());
  });
  await fc.assert(property, { numRuns: 40 });
});

test('the next feature level takes every write that this one takes', () => {
  const run = 'kit/s/shop/f/7/pay/1/';
  const ifOpen = [{ target: 'version', key: run, operator: '>', value: 0 }] as const;
  const kinds: ((number: number) => Operation)[] = [
    (number) => txn(deleteStep(numbered('k/', number)), putStep(numbered('claimed/by/worker/', number))),
    (number) => put(numbered('k/', number), 'x'.repeat(5000)),
    (number) => ({ ...txn(putStep(numbered(`${run}m/`, number))), compare: ifOpen }),
    (number) => ({ type: 'counterAdd', name: numbered('c', number), delta: 1 }),
    () => ({ type: 'leaseGrant', ttlMs: 86_400_000, owner: null }),
  ];
  for (const write of kinds) {
    const [before, after] = [0, 1].map((more) => {
      const d = limited(200_000);
      d.do({ type: 'upgrade', level: HEAP_LIMIT_FEATURE_LEVEL + more });
      d.do(put(run));
      fill((number) => d.do(put(numbered('k/', number))));
      return fill((number) => d.do(write(number)));
    });
    expect(after).toBeGreaterThanOrEqual(before!);
  }
});

test('a cluster below the feature level has no limit', () => {
  const d = new Driver();
  d.do({ type: 'upgrade', level: HEAP_LIMIT_FEATURE_LEVEL - 1 });
  expect(d.do({ type: 'heapLimit', bytes: 1 })).toMatchObject({ code: 'ERR_FEATURE_LEVEL' });
  expect(d.do(put('a')).ok).toBe(true);
});

describe('a full store', () => {
  function full(): Driver {
    const d = limited(100_000);
    d.do(put('kit/s/shop/f/7/pay/1/'));
    fill((number) => d.do(put(numbered('k/', number))));
    return d;
  }

  test('refuses a new key through each kind of command, and says how full it is', () => {
    const d = full();
    const value = bytes('');
    const step = {
      type: 'put',
      key: 'new-key-1',
      value,
      lease: null,
      prev: false,
      keepValue: false,
      keepLease: false,
    } as const;
    const nested: Operation = { type: 'nestedTxn', compare: [], then: [step], otherwise: [] };
    const details = { heapLimitBytes: 95_000, heapBytes: d.machine.kv.heap.liveBytes };
    for (const operation of [put('new-key-1'), txn(putStep('new-key-1')), nested]) {
      expect(d.do(operation)).toMatchObject({ ...FULL, details });
    }
  });

  test('takes overwrites, and keeps some of their history', () => {
    const d = full();
    const overwrite = (number: number): Operation => txn(putStep('k/000000'), putStep(numbered('k/', 1 + number)));
    expect(fill((number) => d.do(overwrite(number)), 600)).toBe(600);
    expect(d.machine.kv.supersededVersions).toBeGreaterThan(30);
    expect(d.machine.kv.heap.bytes).toBeLessThanOrEqual(100_000);
  });

  test('counts a key that a transaction deletes twice only once', () => {
    const range: TxnStep = { type: 'deleteRange', start: 'k/000000', end: 'k/000001' };
    const deletions = [deleteStep('k/000000'), deleteStep('k/000000'), range];
    expect(full().do(txn(...deletions, putStep('n/000000'), putStep('n/000001')))).toMatchObject(FULL);
    expect(full().do(txn(range, putStep('n/with-a-much-longer-name'.repeat(9)))).ok).toBe(true);
  });

  test('has a reserve for open runs and for the keys of the cluster, and none for new runs', () => {
    const d = full();
    const unset = { shards: 64, address: null, appVersion: null, drainTimeoutMs: null };
    d.do({ type: 'shardsJoin', space: 'shop', ttlMs: 1000, weight: 1, name: 'a', ...unset });
    d.time += 60_000;
    d.do({ type: 'shardsBalance', term: d.term, spaces: ['shop'] });
    const owned = [{ space: 'shop', shard: 7, token: d.machine.coordinator.shards.table.token('shop', 7) }];
    const byOwner = (key: string): Operation => ({ ...txn(putStep(key)), type: 'shardsTxn', owned });
    const ifRecord = (run: string, version: number): Operation => ({
      ...txn(),
      compare: [{ target: 'version', key: run, operator: '=', value: version }],
      then: [putStep(`${run}message`)],
    });
    expect(d.do(ifRecord('kit/s/shop/f/7/pay/2/', 0))).toMatchObject(FULL);
    expect(d.do(byOwner('carts/000000'))).toMatchObject(FULL);
    for (const operation of [
      ifRecord('kit/s/shop/f/7/pay/1/', 1),
      byOwner('kit/s/shop/f/7/pay/1/step'),
      put('_kvorum/cell'),
    ]) {
      expect(d.do(operation)).toMatchObject({ ok: true });
    }
    expect(fill((number) => d.do(byOwner(numbered('kit/s/shop/f/7/pay/1/', number))))).toBeLessThan(40);
    expect(d.machine.kv.heap.liveBytes).toBeLessThanOrEqual(100_000);
  });

  test('takes a deletion with an idempotency key when it has no room for those of puts', () => {
    const d = full();
    expect(fill((number) => d.do(put('k/000000'), { key: `key-${number}` }))).toBeLessThan(10);
    expect(d.do(put('k/000000'), { key: 'put' })).toMatchObject({ message: expect.stringContaining('store is full') });
    expect(d.do(txn(deleteStep('k/000001')), { key: 'deletion' }).ok).toBe(true);
  });

  test('leaves an allowance to each of sessions, idempotency keys, leases, and locks with counters', () => {
    const d = limited(MIB);
    fill((number) => d.do(put(numbered('k/', number))));
    d.do({ type: 'heapLimit', bytes: MIB / 2 });
    const remove = (number: number): Operation => ({
      type: 'delete',
      key: `none/${number}`,
      prev: false,
      condition: null,
    });
    const session = d.grant();
    const counts = [
      fill((number) => d.do(remove(number), { key: `key-${number}` })),
      fill((number) => d.do(remove(number), { session, sequence: number + 1, lowestUnanswered: 1 })),
      fill((number) => d.acquire(`lock-${number}`)),
    ];
    expect(counts.map((count) => count >= 5 && count < 50)).toEqual([true, true, true]);
    expect(d.do({ type: 'counterAdd', name: 'new', delta: 1 })).toMatchObject(OVERLOADED);
    expect(d.acquire('other', { lease: session })).toMatchObject(OVERLOADED);
    expect(fill(() => d.do({ type: 'leaseGrant', ttlMs: 1000, owner: null }))).toBeGreaterThan(0);
    expect(d.machine.coordinator.leaseCount).toBeLessThan(50);
    expect(d.do(remove(0), { session, sequence: 100, lowestUnanswered: 100 }).ok).toBe(true);
    const { liveBytes } = d.machine.kv.heap;
    d.restart();
    expect(d.machine.kv.heap.liveBytes).toBe(liveBytes);
  });
});

describe('a large deletion', () => {
  const COUNT = 3 * SMALL_DELETION_KEYS;
  const range = { start: 'k/', end: 'k0' };
  const ways: readonly Operation[] = [
    { type: 'deleteRange', ...range },
    txn({ type: 'deleteRange', ...range }),
    { type: 'nestedTxn', compare: [], then: [{ type: 'delete', ...range, prev: false }], otherwise: [] },
  ];

  test('is refused with advice only if it does not fit, and a small one never', () => {
    const d = limited(5 * MIB);
    putMany(d, 'k/', COUNT);
    const { revision } = d.machine;
    for (const way of ways)
      expect(d.do(way)).toMatchObject({ ...FULL, revision, message: expect.stringContaining('in parts') });
    d.do({ type: 'heapLimit', bytes: 1 });
    const part = { type: 'deleteRange', start: 'k/', end: numbered('k/', SMALL_DELETION_KEYS) } as const;
    expect(d.do(part)).toMatchObject({ deleted: SMALL_DELETION_KEYS });
    d.do({ type: 'compact', revision: d.machine.revision });
    const neededBytes = d.machine.heapBytes + (COUNT - SMALL_DELETION_KEYS) * (256 + 8);
    d.do({ type: 'heapLimit', bytes: Math.floor(neededBytes / PEAK_PART) - 1 });
    expect(d.do(ways[0]!)).toMatchObject(FULL);
    d.do({ type: 'heapLimit', bytes: Math.ceil(neededBytes / PEAK_PART) + 1 });
    expect(d.do(ways[0]!)).toMatchObject({ deleted: COUNT - SMALL_DELETION_KEYS });
    expect(d.machine.kv.heap.isExceeded).toBe(false);
  });

  test.each(ways)('by $type drops as much history as it needs', (way) => {
    const d = limited(24 * MIB);
    putMany(d, 'k/', COUNT);
    for (let round = 0; round < 150; round++) putMany(d, 'h/', 1000);
    expect(d.machine.heapBytes).toBeGreaterThan(23 * MIB);
    const versions = d.machine.kv.supersededVersions;
    expect([d.do(way).ok, d.machine.kv.keyCount]).toEqual([true, 1000]);
    const dropped = versions + COUNT - d.machine.kv.supersededVersions;
    // Each dropped version frees half of its 144 bytes at once.
    expect(dropped * 72).toBeGreaterThan(COUNT * (256 + 8) - (PEAK_PART * 24 - 23) * MIB);
    expect(dropped).toBeLessThan(versions);
  });

  test('by the end of a lease cannot be refused, so its memory stays free', () => {
    const d = limited(10 * MIB);
    const lease = d.grant();
    putMany(d, 'k/', 20_000, lease);
    const keys = 20_000 + fill((number) => d.do(put(numbered('l/', number), '', lease)));
    expect(d.machine.heapBytes + keys * (256 + 8)).toBeLessThanOrEqual(13 * MIB);
    const { liveBytes } = d.machine.kv.heap;
    d.restart();
    expect(d.machine.kv.heap.liveBytes).toBe(liveBytes);
    expect(d.expire(lease)).toMatchObject({ deleted: keys });
    expect(d.machine.kv.heap.liveBytes).toBe(0);
  });

  test('by a restore goes in parts, and the restore ends the limit', () => {
    const d = limited(10 * MIB);
    for (const prefix of 'abcde') putMany(d, prefix, 6000, d.grant());
    const { machine } = d;
    const next = { above: 2 ** 40, committedRevision: machine.revision, timeMs: d.time, featureLevel: 9 };
    const steps = machine.enterClusterInSteps({ ...next, configuration: configuration() });
    const tombstones = [];
    while (steps.next().done !== true) tombstones.push(machine.kv.supersededVersions);
    expect(Math.max(...tombstones, machine.kv.supersededVersions)).toBeLessThanOrEqual(12_000);
    expect([machine.kv.keyCount, machine.coordinator.leaseCount, machine.kv.heap.limitBytes]).toEqual([0, 0, 0]);
  });
});

test('the table of idempotency keys grows with the limit, and never shrinks below its default', () => {
  const usedAt = (limitBytes: number): number => {
    const d = limited(limitBytes);
    d.do(put('a'), { key: 'k' });
    return tableUsage(d.machine, d.time).idempotency_keys;
  };
  const { maxKeys } = DEDUP_LIMITS;
  expect([0, 100 * MIB, 1024 * MIB].map(usedAt)).toEqual([1 / maxKeys, 1 / maxKeys, 1 / (4 * maxKeys)]);
});

test('a released machine still has its access policy and its counts', () => {
  const d = limited(0);
  for (const prefix of ['A/', 'z/']) putMany(d, prefix, 3000);
  d.do(put('_kvorum/cell', 'kept'));
  const [digest, { keyCount }] = [d.machine.digest(), d.machine.kv];
  d.machine.release();
  expect([d.machine.kv.get('_kvorum/cell')?.value, d.machine.kv.get('z/002999')]).toEqual([bytes('kept'), null]);
  expect([d.machine.digest(), d.machine.kv.keyCount]).toEqual([digest, keyCount]);
});
