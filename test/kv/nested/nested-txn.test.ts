/** Nested transactions of the store: against the model, and at their limits. */
import { describe, expect, test } from 'vitest';

import { finish } from '../../../src/kv/slices.ts';
import { faultOfNested, isReadOnly } from '../../../src/kv/nested/check.ts';
import { MAX_WORK } from '../../../src/kv/nested/draft.ts';
import type { NestedStep, NestedTxn } from '../../../src/kv/nested/types.ts';
import type { KvStore } from '../../../src/kv/store.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { NaiveStore } from '../../sim/naive-store.ts';
import { text } from '../../support/kv/memory-view.ts';
import { restarted, storeOf } from '../store-of.ts';
import { comparable, runNaively } from './model.ts';
import { ALL, del, only, put, randomTxn, range, txn } from '../../support/kv/steps.ts';

const LEASES = ['7', '9007199254740993', '18446744073709551615'];
const CONTEXT = { leaseExists: (id: string) => LEASES.includes(id) };
const MIB = 1024 * 1024;

function run(store: KvStore, ...steps: NestedStep[]) {
  return finish(store.nestedTxn(txn(steps), CONTEXT));
}

test(`random transactions have the answers and the changes of the model, seed ${TEST_SEED}`, () => {
  const random = new Random(TEST_SEED);
  const kinds = new Set<unknown>();
  for (let round = 0; round < 40; round++) {
    const made = storeOf({ keepRevisions: random.pick([2, 1000]) });
    const model = new NaiveStore();
    let { store } = made;
    for (let i = 0; i < 200; i++) {
      const request = randomTxn(random, { revision: store.revision, leases: [...LEASES, ...LEASES, '404'] });
      if (faultOfNested(request) !== null) continue;
      const { compactedRevision, revision } = store;
      const expected = runNaively(request, { store: model, compactedRevision, hasLease: CONTEXT.leaseExists });
      const result = isReadOnly(request)
        ? finish(store.readNested(request))
        : finish(store.nestedTxn(request, CONTEXT));
      expect(comparable(result)).toEqual(expected);
      expect(store.revision).toBe(model.revision);
      kinds.add(result.ok || result.code);
      if (random.chance(0.1)) store = restarted(store, made.view);
      for (const lease of LEASES) expect(finish(store.keysOf(lease))).toEqual(model.keysOf(lease));
      if (store.revision === revision) continue;
      const changes = store.changes(store.revision).map((change) => {
        const prev = store.prevOf(change);
        return [change.entry.key, change.entry.version, prev === null ? null : text(prev.value)];
      });
      const written = model.changes(store.revision);
      expect(changes).toEqual(written.map(({ key, now, before }) => [key, now.version, before?.value ?? null]));
      if (new Set(written.map(({ key }) => key)).size < written.length) kinds.add('a key is written twice');
    }
  }
  expect(kinds).toEqual(
    new Set([
      true,
      'a key is written twice',
      'ERR_INVALID_ARGUMENT',
      'ERR_LEASE_NOT_FOUND',
      'ERR_FUTURE_REVISION',
      'ERR_COMPACTED',
    ]),
  );
});

describe('duplicate keys', () => {
  const between = { start: 'a', end: 'c' };
  test.each<[string, NestedStep[]]>([
    ['two puts', [put('b'), put('b')]],
    ['a put and a deleted range', [put('b'), del(between)]],
    ['a put beside a put of an inner transaction', [txn([], [put('b')]), put('b')]],
    ['puts of two inner transactions', [txn([put('b')]), txn([], [put('b')])]],
    ['a put beside a deletion of an inner transaction', [put('b'), txn([txn([del(between)])])]],
    ['an inner put beside a deletion', [txn([put('b')]), del(only('b'))]],
    ['an inner put after an inner deletion', [txn([del(between)]), txn([put('b')])]],
    ['two puts deep inside', [txn([], [txn([put('b'), put('b')])])]],
  ])('%s are refused in either branch', (_, steps) => {
    expect([faultOfNested(txn(steps)), faultOfNested(txn([], steps))]).toEqual(['duplicateKey', 'duplicateKey']);
  });

  test.each<[string, NestedStep[]]>([
    ['puts in both branches of an inner transaction', [txn([put('b')], [put('b')])]],
    ['a put in one branch and a deletion in the other', [txn([put('b')], [del(between)])]],
    ['deletions that overlap', [del(between), del(only('b'))]],
    ['a put of the end of a deleted range', [del(between), put('c')]],
    ['a put of the first key of a deletion without an end', [del({ start: 'b', end: null }), put('b')]],
    ['a put of the start of an empty deletion', [del({ start: 'b', end: 'b' }), put('b')]],
    ['a put within a deletion without an end, as in etcd', [del({ start: 'a', end: null }), put('b')]],
    ['an inner put before an inner deletion, as in etcd', [txn([put('b')]), txn([del(between)])]],
  ])('%s are valid', (_, steps) => {
    expect(faultOfNested(txn(steps))).toBeNull();
  });
});

describe('limits', () => {
  const reads = (length: number): NestedStep[] => Array.from({ length }, () => range(only('a')));

  test('an inner transaction has the operations that the outer ones leave', () => {
    const nested = (inner: number): NestedTxn => txn([txn(reads(inner))], reads(100));
    const faults = [txn(reads(128)), txn(reads(129)), nested(28), nested(29)].map(faultOfNested);
    expect(faults).toEqual([null, 'tooManyOperations', null, 'tooManyOperations']);
  });

  test('a wide tree of short lists is refused', () => {
    const tree = (depth: number): NestedStep =>
      txn(depth === 0 ? [] : Array.from({ length: 11 }, () => tree(depth - 1)));
    expect([faultOfNested(txn([tree(3)])), faultOfNested(txn([tree(4)]))]).toEqual([null, 'tooManyOperations']);
  });

  test('an answer above 8 MiB is refused, and the earlier steps have no effect', () => {
    const { store, put: write } = storeOf();
    for (let i = 0; i < 9; i++) write(`k${i}`, 'x'.repeat(MIB));
    const before = store.state;
    for (const step of [range(ALL), del({ start: 'k', end: 'l' }, true)]) {
      expect(run(store, put('a'), step)).toMatchObject({ code: 'ERR_TOO_LARGE', details: { limit: 8 * MIB } });
    }
    expect(store.state).toEqual(before);
    expect(run(store, range(ALL, { limit: 7 }), range(ALL, { keysOnly: true }))).toMatchObject({ ok: true });
  });

  test('work is bounded, but a count or a page of current keys visits only what it returns', () => {
    const { store, put: write } = storeOf();
    for (let i = 0; i < MAX_WORK / 100; i++) write(`k${i}`, '');
    const many = (step: NestedStep): NestedStep[] => Array.from({ length: 101 }, () => step);
    const sorted = range(ALL, { limit: 1, sortTarget: 'modRevision', sortOrder: 'ascend' });
    expect(run(store, ...many(sorted))).toMatchObject({ code: 'ERR_TOO_LARGE', details: { limit: MAX_WORK } });
    expect(run(store, ...many(range(ALL, { limit: 1 })))).toMatchObject({ ok: true });
    expect(run(store, ...many(range(ALL, { countOnly: true })))).toMatchObject({ ok: true });
  });

  test('a kept value counts against the quota, and a full store still deletes', () => {
    const { store, put: write } = storeOf();
    store.configure({ quotaBytes: 1000 });
    write('a', 'x'.repeat(600));
    expect(run(store, put('a', '', { keepValue: true }))).toMatchObject({ code: 'ERR_QUOTA', revision: 1 });
    expect(run(store, del(ALL))).toMatchObject({ revision: 2, responses: [{ deleted: 1 }] });
  });
});

test('a kept value keeps its content type', () => {
  const { store, put: write } = storeOf();
  write('a', '{}', { contentType: 'application/json' });
  run(store, put('a', '', { keepValue: true, lease: '7' }));
  expect(store.get('a')).toMatchObject({ contentType: 'application/json', lease: '7', version: 2 });
});

test('a put cannot keep the value of a key that an earlier step has deleted', () => {
  const { store, put: write } = storeOf();
  write('b', 'v');
  const result = run(store, del({ start: 'a', end: null }), put('b', '', { keepValue: true }));
  expect(result).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { fault: 'keyNotFound' } });
  expect(store.keyCount).toBe(1);
});

test('reserved keys survive a deletion of all keys, but not one that names them', () => {
  const { store, put: write } = storeOf();
  for (const key of ['A', '_kvorum/services/s', 'z']) write(key, 'v');
  expect(run(store, del(ALL, true))).toMatchObject({ responses: [{ deleted: 2, prev: [{ key: 'A' }, { key: 'z' }] }] });
  expect(run(store, del(only('_kvorum/services/s')))).toMatchObject({ responses: [{ deleted: 1 }] });
});
