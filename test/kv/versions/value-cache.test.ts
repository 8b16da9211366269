import { expect, test, vi } from 'vitest';
import { finish } from '../../../src/kv/slices.ts';
import { KeyVersion } from '../../../src/kv/versions/key-version.ts';
import { VALUE_LENDER, ValueCache, ValueCopier, type ValueTaker } from '../../../src/kv/versions/value-cache.ts';
import type { KvEntry } from '../../../src/kv/types.ts';
import * as fc from '../../support/property.ts';
import { text } from '../../support/kv/memory-view.ts';
import { range, txn } from '../../support/kv/steps.ts';
import { storeOf } from '../store-of.ts';

const KIB = 1024;
const ALL = { start: '', end: null, after: null, limit: 1000, keysOnly: false, countOnly: false };

const versionOf = (revision: number, size: number): KeyVersion =>
  new KeyVersion('key', 1, revision, 0, 1, size, null, null);
const valueOf = ({ modRevision, size }: KeyVersion): Buffer => Buffer.alloc(size, `${modRevision},`);

/** Reads a version as the history does. Returns null if the cache lacks it. */
function read(cache: ValueCache, version: KeyVersion, taker: ValueTaker = new ValueCopier(0)): Uint8Array | null {
  const cached = cache.find(version);
  if (cached !== undefined) return taker.take(cached, version.size);
  cache.add(version, valueOf(version), null);
  return null;
}

test('any reads get the values of their versions, which stay as they are, within the capacity', async () => {
  const sizes = fc.array(fc.constantFrom(0, 1, 5000, 16 * KIB, 16 * KIB, 16 * KIB + 1), {
    minLength: 60,
    maxLength: 90,
  });
  await fc.assert(
    fc.property(
      sizes,
      fc.array(fc.nat(59), { minLength: 300, maxLength: 400 }),
      fc.nat(100_000),
      (sizes, reads, bytes) => {
        const cache = new ValueCache(200 * KIB);
        const copier = new ValueCopier(bytes);
        const versions = sizes.map((size, at) => versionOf(at + 1, size));
        const values = reads.map((at) => read(cache, versions[at]!, at % 8 === 0 ? VALUE_LENDER : copier));
        expect(values.filter((value, at) => value !== null && !valueOf(versions[reads[at]!]!).equals(value))).toEqual(
          [],
        );
        expect(values.some((value) => value !== null)).toBe(true);
        expect(cache.bytes).toBeLessThan(210 * KIB);
      },
    ),
    { numRuns: 20 },
  );
});

test('empty values count too', () => {
  const cache = new ValueCache(KIB * KIB);
  const versions = Array.from({ length: 50_000 }, (_, at) => versionOf(at + 1, 0));
  for (const version of versions) read(cache, version);
  expect(versions.filter((version) => cache.find(version) !== undefined).length).toBeLessThan(6000);
});

test('a repeated list of twice the capacity finds a third of its values', () => {
  const cache = new ValueCache(KIB * KIB);
  const versions = Array.from({ length: 900 }, (_, at) => versionOf(at + 1, 2 * KIB));
  const hits = Array.from({ length: 10 }, () => versions.filter((version) => read(cache, version) !== null).length);
  expect(Math.min(...hits.slice(1))).toBeGreaterThan(versions.length / 3);
});

test('a second list reads no record, and a caller that changes its values harms no later read', () => {
  const { store, view, put } = storeOf();
  put('a', 'first', { contentType: 'text/plain' });
  put('b', 'second');
  const list = (): KvEntry[] => store.range(ALL).entries as KvEntry[];
  list();
  const get = vi.spyOn(view, 'get');
  for (const { value } of [...list(), store.get('a')!]) value.fill(0);

  expect(list().map(({ value, contentType }) => [text(value), contentType])).toEqual([
    ['first', 'text/plain'],
    ['second', null],
  ]);
  expect(get).not.toHaveBeenCalled();
});

test('a list that borrows its values copies none of them', () => {
  const { store, put } = storeOf();
  put('a', 'first');
  const list = (): Uint8Array => (store.range({ ...ALL, lendsValues: true }).entries[0] as KvEntry).value;
  expect(text(list())).toBe('first');
  expect(text(list())).toBe('first');
  expect(list().buffer === list().buffer).toBe(true);
});

test.each(['list', 'transaction'])('the small values of a %s share few buffers, cached or not', (kind) => {
  const { store, put } = storeOf();
  const values = Array.from({ length: 1000 }, (_, at) => String(at).padStart(100, '0'));
  for (const value of values) put(value, value);
  for (const pass of ['from the disk', 'from the cache']) {
    const answer = kind === 'list' ? store.range(ALL) : finish(store.readNested(txn([range(ALL)])));
    const { entries } = ('responses' in answer ? answer.responses[0] : answer) as {
      readonly entries: readonly KvEntry[];
    };
    expect(entries.map(({ value }) => text(value))).toEqual(values);
    expect(new Set(entries.map(({ value }) => value.buffer)).size, pass).toBeLessThanOrEqual(12);
  }
});
