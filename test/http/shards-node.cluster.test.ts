/** Tests the shard spaces of a real node over HTTP: each error has a code, and names a remedy. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

interface Problem {
  readonly status: number;
  readonly code: string;
  readonly detail: string;
}

describe.each([{ isolate: false }, { isolate: true }])('of a node with %j', ({ isolate }) => {
  const directory = suiteDirectory();
  let node: EmbeddedNode;
  let lease: string;

  beforeAll(async () => {
    node = await startNode({ dataDir: directory, http: { port: 0 }, isolate });
    ({ lease } = await node.shards.join('orders', { name: 'one', shards: 64 }));
    await node.shards.create('other', { shards: 64 });
  });

  afterAll(() => node.close());

  async function call(method: string, path: string, body?: object): Promise<Record<string, unknown>> {
    const answer = await fetch(`${node.url}/v1/shards/${path}`, {
      method,
      headers: { 'content-type': 'application/json' },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    });
    return (await answer.json()) as Record<string, unknown>;
  }

  test('the map is that of the embedded node', async () => {
    expect(await call('GET', 'orders')).toEqual(await node.shards.get('orders'));
    const watch = node.shards.watch('orders');
    expect((await watch.next()).value).toMatchObject({ space: 'orders', since: null });
    watch.close();
  });

  const sync = { seenVersion: 0 };

  test.each<[string, string, (lease: string) => object | undefined, Problem]>([
    ['GET', 'none', () => undefined, problem(404, 'ERR_NOT_FOUND', 'there is no shard space none')],
    ['GET', 'none/owner?key=a', () => undefined, problem(404, 'ERR_NOT_FOUND', 'there is no shard space none')],
    ['POST', 'none/pause', () => ({}), problem(404, 'ERR_NOT_FOUND', 'there is no shard space none')],
    [
      'POST',
      'none/move',
      () => ({ shard: 1, to: 'one' }),
      problem(404, 'ERR_NOT_FOUND', 'there is no shard space none'),
    ],
    ['POST', 'orders/move', () => ({ shard: 64, to: 'one' }), problem(404, 'ERR_NOT_FOUND', '64')],
    ['POST', 'orders/move', () => ({ shard: 1, to: 'two' }), problem(404, 'ERR_NOT_FOUND', 'two')],
    ['PUT', 'orders', () => ({ shards: 128 }), problem(400, 'ERR_INVALID_ARGUMENT', '64 shards')],
    ['DELETE', 'orders', () => undefined, problem(409, 'ERR_SHARDS_IN_USE', 'instance')],
    [
      'POST',
      'orders/instances/two/sync',
      (own) => ({ ...sync, lease: own }),
      problem(400, 'ERR_INVALID_ARGUMENT', 'another instance than "two"'),
    ],
    [
      'POST',
      'other/instances/one/sync',
      (own) => ({ ...sync, lease: own }),
      problem(400, 'ERR_INVALID_ARGUMENT', 'orders'),
    ],
    [
      'POST',
      'orders/instances/one/sync',
      () => ({ ...sync, lease: '1' }),
      problem(410, 'ERR_LEASE_NOT_FOUND', 'join again'),
    ],
    [
      'POST',
      'orders/instances/one/sync',
      (own) => ({ seenVersion: -1, lease: own }),
      problem(400, 'ERR_INVALID_ARGUMENT', 'seenVersion'),
    ],
    [
      'POST',
      'orders/instances',
      () => ({ address: 'x'.repeat(1024), name: 'two' }),
      problem(400, 'ERR_INVALID_ARGUMENT', '1024'),
    ],
  ])('%s %s', async (method, path, bodyOf, expected) => {
    const { status, code, detail } = await call(method, path, bodyOf(lease));
    expect({ status, code }).toEqual({ status: expected.status, code: expected.code });
    expect(detail).toContain(expected.detail);
  });

  test('a space takes 1,000 instances, and says that no more fit', async () => {
    await Promise.all(
      Array.from({ length: 1000 }, (_, at) => node.shards.join('full', { name: `i${at}`, shards: 64, ttlMs: 60_000 })),
    );
    let refused = await call('POST', 'full/instances', {});
    // A thousand joins at once delay the event loop, and the node then refuses requests for a
    // moment.
    while (refused['code'] === 'ERR_OVERLOADED') refused = await call('POST', 'full/instances', {});
    expect(refused).toMatchObject({ status: 409, code: 'ERR_SHARD_LIMIT', outcome: 'none' });
    expect(refused['detail']).toMatch(/1000 instances/);
  });
});

function problem(status: number, code: string, detail: string): Problem {
  return { status, code, detail };
}
