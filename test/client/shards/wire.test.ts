/** Tests sharding over HTTP: the requests, and the handling of invalid answers. */
import { expect, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../src/base/environment.ts';
import type { Attempt } from '../../../src/client/transport/api.ts';
import { FetchTransport } from '../../../src/client/transport/fetch-transport.ts';
import { failure } from '../fake-time.ts';
import { NODE_HEADERS, nodeJson } from '../../support/node-headers.ts';

const ATTEMPT: Attempt = { timeoutMs: 3000, signal: new AbortController().signal, once: { key: 'k' } };
const MAP = {
  space: 'a/b',
  shards: 64,
  version: 9,
  drainTimeoutMs: 1,
  stabilizationMs: 2,
  maxMovingRatio: 0.1,
  paused: false,
  instances: [],
  owners: [],
};
const INSTANCE = { space: 'a/b', name: 'shop 1', lease: '7' };
const SYNCED = { ttlMs: 5000, time: 1, version: 9, owned: [{ shard: 1, token: 8 }], draining: [] };
const JOINED = { lease: '7', ttlMs: 5000, shards: 64, version: 9, drainTimeoutMs: 1000 };

interface Row {
  readonly call: (node: FetchTransport) => Promise<unknown>;
  /** Method, path with query, and body. */
  readonly sent: readonly [string, string, unknown?];
  readonly answer: unknown;
  /** Default: the answer. */
  readonly result?: unknown;
}

const ROWS: Readonly<Record<string, Row>> = {
  create: {
    call: (node) => node.shardsCreate({ space: 'a/b', shards: 64, stabilizationMs: 2 }, ATTEMPT),
    sent: ['PUT', '/a~1b?nameEncoding=tilde&', { shards: 64, stabilizationTime: 2 }],
    answer: { created: true },
  },
  configure: {
    call: (node) => node.shardsConfigure({ space: 'a', drainTimeoutMs: 1, maxMovingRatio: 1, paused: true }, ATTEMPT),
    sent: ['PUT', '/a?create=false&', { drainTimeout: 1, maxMovingRatio: 1, paused: true }],
    answer: { created: false },
    result: undefined,
  },
  delete: {
    call: (node) => node.shardsDelete('a', ATTEMPT),
    sent: ['DELETE', '/a?'],
    answer: { deleted: false },
  },
  list: {
    call: (node) => node.shardsList(ATTEMPT),
    sent: ['GET', '?'],
    answer: { spaces: [MAP] },
    result: [MAP],
  },
  get: { call: (node) => node.shardsGet('a/b', ATTEMPT), sent: ['GET', '/a~1b?nameEncoding=tilde&'], answer: MAP },
  join: {
    call: (node) =>
      node.shardsJoin(
        { space: 'a', name: 'shop 1', shards: 64, appVersion: '2', ttlMs: 5, drainTimeoutMs: 6 },
        ATTEMPT,
      ),
    sent: ['POST', '/a/instances?', { name: 'shop 1', shards: 64, appVersion: '2', ttl: 5, drainTimeout: 6 }],
    answer: JOINED,
  },
  sync: {
    call: (node) => node.shardsSync({ ...INSTANCE, seenVersion: 9, released: [{ shard: 2, token: 6 }] }, ATTEMPT),
    sent: [
      'POST',
      '/a~1b/instances/shop%201/sync?nameEncoding=tilde&',
      { lease: '7', seenVersion: 9, released: [{ shard: 2, token: 6 }] },
    ],
    answer: SYNCED,
  },
  'last sync': {
    call: (node) => node.shardsSync({ ...INSTANCE, seenVersion: 9, released: [], leaving: true }, ATTEMPT),
    sent: [
      'POST',
      '/a~1b/instances/shop%201/sync?nameEncoding=tilde&',
      { lease: '7', seenVersion: 9, released: [], leaving: true },
    ],
    answer: SYNCED,
  },
  leave: {
    call: (node) => node.shardsLeave({ ...INSTANCE, abandon: false }, ATTEMPT),
    sent: ['DELETE', '/a~1b/instances/shop%201?nameEncoding=tilde&lease=7&'],
    answer: { left: true },
  },
  abandon: {
    call: (node) => node.shardsLeave({ ...INSTANCE, abandon: true }, ATTEMPT),
    sent: ['DELETE', '/a~1b/instances/shop%201?nameEncoding=tilde&lease=7&abandon=true&'],
    answer: { left: true },
  },
  move: {
    call: (node) => node.shardsMove({ space: 'a', shard: 3, to: 'shop-2' }, ATTEMPT),
    sent: ['POST', '/a/move?', { shard: 3, to: 'shop-2' }],
    answer: { moved: true },
    result: undefined,
  },
};

function transport(answer: unknown): { readonly node: FetchTransport; readonly sent: unknown[] } {
  const sent: unknown[] = [];
  const fetch = (url: string, { method, body }: RequestInit): Promise<Response> => {
    sent.push([method, url, ...(typeof body === 'string' ? [JSON.parse(body) as unknown] : [])]);
    return Promise.resolve(nodeJson(answer));
  };
  return { node: new FetchTransport('http://n1', { fetch, token: null, environment: REAL_ENVIRONMENT }), sent };
}

for (const [name, { call, sent, answer, ...more }] of Object.entries(ROWS)) {
  test(name, async () => {
    const { node, sent: requests } = transport(answer);
    expect(await call(node)).toEqual('result' in more ? more.result : answer);
    const [method, path, ...body] = sent;
    expect(requests).toEqual([[method, `http://n1/v1/shards${path}timeout=3000`, ...body]]);
  });
}

test('the stream of a map gives its updates', async () => {
  const updates = [
    { ...MAP, since: null, left: [] },
    { ...MAP, version: 10, since: 9, left: ['7'] },
  ];
  const body = updates.map((update) => `data: ${JSON.stringify(update)}\n\n`).join('');
  const fetch = (): Promise<Response> => Promise.resolve(new Response(body, { headers: NODE_HEADERS }));
  const node = new FetchTransport('http://n1', { fetch, token: null, environment: REAL_ENVIRONMENT });
  const stream = await node.shardsWatch({ space: 'a/b', idleMs: 1000 }, ATTEMPT);
  expect([await stream.next(), await stream.next(), await stream.next()]).toEqual([...updates, null]);
});

for (const name of ['get', 'join', 'sync', 'list'] as const) {
  test(`${name}: an answer without its parts is refused`, async () => {
    const { node } = transport(name === 'list' ? { spaces: [{}] } : {});
    expect(await failure(ROWS[name]!.call(node))).toMatchObject({ code: 'ERR_INTERNAL', outcome: 'unknown' });
  });
}
