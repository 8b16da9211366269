/** Deletes of ranges that border on Kvorum's own keys. */
import { afterEach, describe, expect, it, test } from 'vitest';

import type { KvorumNode } from '../../../src/index.ts';
import { deletableRanges } from '../../../src/api/reserved-keys.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';

test.each([
  [
    '',
    null,
    [
      ['', '_kvorum/'],
      ['_kvorum0', null],
    ],
  ],
  ['a', 'b', [['a', 'b']]],
  [
    'A',
    'a',
    [
      ['A', '_kvorum/'],
      ['_kvorum0', 'a'],
    ],
  ],
  [
    '_kvorum',
    '_kvorun',
    [
      ['_kvorum', '_kvorum/'],
      ['_kvorum0', '_kvorun'],
    ],
  ],
  [
    '_kvorum/',
    '_kvorum0',
    [
      ['_kvorum/', '_kvorum/cell'],
      ['_kvorum/cell\0', '_kvorum0'],
    ],
  ],
  ['_kvorum/services/a/', '_kvorum/services/a0', [['_kvorum/services/a/', '_kvorum/services/a0']]],
  ['_kvorum/services/', null, [['_kvorum0', null]]],
  ['', '_kvorum/services/', [['', '_kvorum/']]],
  ['', '_kvorum/', [['', '_kvorum/']]],
  ['b', 'a', [['b', 'a']]],
])('the range from %j to %j', (start, end, expected) => {
  expect(deletableRanges({ start, end }).map((range) => [range.start, range.end])).toEqual(expected);
});

describe('a delete of every key', () => {
  let cluster: SimCluster;
  afterEach(() => cluster.close());

  async function start(): Promise<(action: (node: KvorumNode) => Promise<unknown>) => Promise<unknown>> {
    cluster = await simCluster({ seed: 1, nodes: 1 });
    const node = cluster.leader!;
    const on = (action: (node: KvorumNode) => Promise<unknown>): Promise<unknown> => cluster.run(node.call(action));
    for (const key of ['A', '_kvorum/services/shop/1', 'a', 'b']) await on((self) => self.put(key, 'x'));
    return on;
  }

  it('keeps the reserved keys, in one revision', async () => {
    const on = await start();
    expect(await on((node) => node.deleteRange({ start: '', end: null }))).toEqual({ revision: 6, deleted: 3 });
    expect(await on((node) => node.list())).toMatchObject({ entries: [{ key: '_kvorum/services/shop/1' }] });
    expect(await on((node) => node.deleteRange({ prefix: '_kvorum/' }))).toEqual({ revision: 7, deleted: 1 });
  });

  it('does so in a transaction, whose other answers keep their places', async () => {
    const on = await start();
    const then = [{ get: { key: 'a' } }, { delete: { prefix: '' } }, { get: { key: 'a' } }] as const;
    expect(await on((node) => node.txn({ then: [...then] }))).toEqual({
      revision: 6,
      succeeded: true,
      responses: [{ get: expect.objectContaining({ key: 'a' }) as unknown }, { delete: { deleted: 3 } }, { get: null }],
    });
    expect(await on((node) => node.list())).toMatchObject({ entries: [{ key: '_kvorum/services/shop/1' }] });
  });
});
