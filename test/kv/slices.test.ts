/** Work in steps: the same results as at once, and no step that grows with the store. */
import { describe, expect, test } from 'vitest';

import { finish, Sorter, STEP_WORK, WorkMeter, type Sliced } from '../../src/kv/slices.ts';
import { KvStore } from '../../src/kv/store.ts';
import { answerBytesOf, costOfCommand, isLight } from '../../src/node/replica/pacing/command-cost.ts';
import { Random } from '../../src/testing/random.ts';
import * as fc from '../support/property.ts';
import { TEST_SEED } from '../support/seed.ts';
import { bytes, MemoryView } from '../support/kv/memory-view.ts';
import { ALL, del, put, randomTxn, range, txn } from '../support/kv/steps.ts';

const CONTEXT = { leaseExists: () => true, lockToken: () => 0 };

test(`Sorter returns the first items of a stable sort, seed ${TEST_SEED}`, async () => {
  const counts = fc.oneof(fc.nat(20), fc.nat(3000));
  await fc.assert(
    fc.property(counts, fc.option(fc.integer({ min: 1, max: 2000 })), fc.nat(), (count, limit, seed) => {
      const random = new Random(seed);
      const items = Array.from({ length: count }, (_, at) => ({ rank: random.between(0, 50), at }));
      const byRank = (a: { rank: number }, b: { rank: number }): number => a.rank - b.rank;
      const sorted = finish(
        new Sorter<(typeof items)[number]>(new WorkMeter(64), byRank, limit ?? undefined).sort(items),
      );
      const expected = items.toSorted(byRank).slice(0, limit ?? undefined);
      expect(sorted.map(({ at }) => at).join()).toBe(expected.map(({ at }) => at).join());
    }),
  );
});

/** Store whose keys all have the lease 7, and an order of revisions unlike that of the keys. */
function filled(count: number): KvStore {
  const store = new KvStore(new MemoryView());
  for (let at = 0; at < count; at++) {
    const key = `k${(at * 7919) % count}`;
    store.put({ key, value: bytes(key), contentType: null, lease: '7', prev: false, condition: null });
  }
  return store;
}

function stepsOf(store: KvStore, sliced: Sliced<unknown>): number[] {
  const steps: number[] = [];
  store.meter.beginStep();
  for (let isDone = false; !isDone;) {
    const before = store.meter.total;
    isDone = sliced.next().done === true;
    steps.push(store.meter.total - before);
  }
  return steps;
}

describe('no step has twice the work of a usual one', () => {
  const KEYS = 20_000;
  const unchanged = filled(KEYS);
  const sort = (sortTarget: 'value' | 'modRevision') => range(ALL, { sortTarget, sortOrder: 'descend', limit: 1 });
  const page = { ...ALL, limit: 10, after: null, keysOnly: false, countOnly: false };
  const reads: Record<string, (store: KvStore) => Sliced<unknown>> = {
    'a range': (store) => store.readNested(txn([range(ALL)])),
    'a sort by revision': (store) => store.readNested(txn([sort('modRevision')])),
    'a sort by value': (store) => store.readNested(txn([sort('value')])),
    'a comparison of leases': (store) =>
      store.readNested(txn([], [], [{ ...ALL, target: 'lease', operator: '!=', value: '8' }])),
    'a count at an old revision': (store) => store.rangeInSteps(page, KEYS - 1),
    'the keys of a lease': (store) => store.keysOf('7'),
  };
  const writes: Record<string, (store: KvStore) => Sliced<unknown>> = {
    'a deletion': (store) => store.deleteRange(ALL),
    'a deletion in a transaction': (store) =>
      store.txn({ compare: [], then: [{ type: 'deleteRange', ...ALL }], otherwise: [] }, CONTEXT),
    'a deletion in a nested transaction': (store) => store.nestedTxn(txn([del(ALL, true)]), CONTEXT),
    'a range behind a put': (store) => store.nestedTxn(txn([put('k5'), range(ALL)]), CONTEXT),
    'the end of a lease': (store) => (store.endLeases(['7']), store.deleteEnded()),
    'a compaction': (store) => (finish(store.deleteRange(ALL)), store.compactInSteps(store.revision)),
  };

  test.each(Object.entries({ ...reads, ...writes }))('in %s', (name, begin) => {
    const store = name in reads ? unchanged : filled(KEYS);
    const steps = stepsOf(store, begin(store));
    expect(steps.reduce((sum, work) => sum + work, 0)).toBeGreaterThanOrEqual(KEYS - 1);
    expect(steps.length).toBeGreaterThan(1);
    expect(Math.max(...steps)).toBeLessThan(2 * STEP_WORK);
  });
});

test(`the estimate of a transaction covers the stored entries of its answer, seed ${TEST_SEED}`, () => {
  const random = new Random(TEST_SEED);
  const store = new KvStore(new MemoryView());
  let answers = 0;
  for (let round = 0; round < 3000; round++) {
    const request = randomTxn(random, { revision: store.revision, leases: ['7'] });
    const { answerBytes } = costOfCommand({ ...request, type: 'nestedTxn' }, store);
    const before = store.revision;
    const result = finish(store.nestedTxn(request, CONTEXT));
    // An answer can also have entries of the request itself, whose bytes count with the request.
    if (store.revision > before || answerBytesOf(result) === 0) continue;
    answers++;
    expect(answerBytesOf(result)).toBeLessThanOrEqual(Math.ceil(answerBytes) + 8);
  }
  expect(answers).toBeGreaterThan(20);
});

test('the estimate of a read at an old revision does not follow a long history', () => {
  const store = filled(1);
  const write = { key: 'k0', value: bytes('v'), contentType: null, lease: null, prev: false, condition: null };
  for (let version = 0; version < 100; version++) store.put(write);
  // Only a walk to the first version could tell that its value is small.
  expect(isLight(store.estimate().get('k0', 1))).toBe(false);
  expect(isLight(store.estimate().nestedTxn(txn([range(ALL, { revision: 1 })])))).toBe(false);
  expect(isLight(store.estimate().get('k0', store.revision - 1))).toBe(true);
});
