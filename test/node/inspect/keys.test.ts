/** Folders and history of keys, at each kind of node and caller. */
import { afterEach, expect, test } from 'vitest';
import type { KvorumNode } from '../../../src/index.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

function on<T>(action: (node: KvorumNode) => Promise<T>): Promise<T> {
  return cluster.run(cluster.nodes.find((node) => node !== cluster.leader)!.call(action));
}

test('folders come in pages, which show the present state', async () => {
  cluster = await simCluster({ seed: 1 });
  for (const key of ['a', 'd/1', 'd/2', 'd/3/x', 'e/1', 'f']) await on((node) => node.put(key, key));
  const first = await on((node) => node.list({ delimiter: '/', limit: 2, keysOnly: true, sizes: true }));
  expect(first).toMatchObject({ count: 6, entries: [{ key: 'a', size: 1 }], folders: [{ prefix: 'd/', count: 3 }] });
  await on((node) => node.put('e/2', ''));
  const second = await on((node) => node.list({ delimiter: '/', cursor: first.nextCursor! }));
  expect(second).toMatchObject({ entries: [{ key: 'f' }], folders: [{ prefix: 'e/', count: 2 }], nextCursor: null });
  const below = await on((node) => node.list({ prefix: 'd/', delimiter: '/' }));
  expect(below.entries.map(({ key }) => key)).toEqual(['d/1', 'd/2']);
  expect(below).toMatchObject({ count: 3, folders: [{ prefix: 'd/3/', count: 1 }] });
  for (const wrong of [{ delimiter: '' }, { delimiter: '/', revision: 1 }, { delimiter: '/', start: 'a' }]) {
    await expect(on((node) => node.list(wrong))).rejects.toThrow(/delimiter/u);
  }
});

test('the history of a key has its deletions, and outlives the key', async () => {
  cluster = await simCluster({ seed: 2 });
  await on((node) => node.put('k', 'one'));
  await on((node) => node.put('k', 'three'));
  await on((node) => node.delete('k'));
  await on((node) => node.put('k', 'new'));
  const { versions, more, revision } = await on((node) => node.inspect.versions('k', { limit: 3 }));
  expect([revision, more]).toEqual([5, true]);
  const modified = { modifiedMs: expect.any(Number) as number, modifiedBy: null };
  expect(versions).toEqual([
    { createRevision: 5, modRevision: 5, version: 1, lease: null, ...modified, size: 3 },
    { createRevision: 4, modRevision: 4, version: 0, lease: null, ...modified, size: 0 },
    { createRevision: 2, modRevision: 3, version: 2, lease: null, ...modified, size: 5 },
  ]);
  expect(await on((node) => node.inspect.versions('none'))).toMatchObject({ revision: 5, versions: [], more: false });
  await on((node) => node.compact(5));
  const kept = await on((node) => node.inspect.versions('k'));
  expect(kept).toMatchObject({ compactedRevision: 5, versions: [{ modRevision: 5 }], more: false });
  const at = Math.max(kept.versions[0]!.modRevision, kept.compactedRevision);
  expect((await on((node) => node.get('k', { revision: at }))).entry?.version).toBe(1);
  await expect(on((node) => node.inspect.versions('k', { limit: 0 }))).rejects.toThrow(/limit/u);
});
