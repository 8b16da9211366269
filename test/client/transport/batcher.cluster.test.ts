/** Which calls a client puts into batches, and what it does if a batch fails. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import type { BatchedCall } from '../../../src/api/batch.ts';
import { bytes, connect, type Client, type ConnectOptions } from '../../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { until } from '../../../src/lab/until.ts';
import { MemoryTracer } from '../../support/memory-tracer.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const directory = suiteDirectory();
const nodeTracer = new MemoryTracer();
let node: EmbeddedNode;
let scopes = 0;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 }, tracer: nodeTracer });
});
afterAll(() => node.close({ drainTimeoutMs: 0 }));

/** Plays a proxy for the route of batches. */
type Proxy = (pass: () => Promise<Response>, calls: readonly BatchedCall[], init: RequestInit) => Promise<Response>;

const many = <T>(count: number, call: (name: string) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, at) => call(`k${at}`)));

/** Returns a client that has its session and the offer, and the sizes of its batches. */
async function open(
  options: ConnectOptions = {},
  proxy: Proxy = (pass) => pass(),
): Promise<{ client: Client; sizes: number[] }> {
  const sizes: number[] = [];
  const send = options.fetch ?? fetch;
  const root = connect(node.url!, {
    batch: true,
    attemptTimeout: '30s',
    timeout: '30s',
    ...options,
    fetch: (url, init) => {
      if (!url.includes('/v1/batch')) return send(url, init);
      const { calls } = JSON.parse(init.body as string) as { calls: BatchedCall[] };
      sizes.push(calls.length);
      return proxy(() => send(url, init), calls, init);
    },
  });
  onTestFinished(() => root.close());
  const client = root.scoped(`${scopes++}/`);
  await client.withLock('first', { wait: '1s' }, () => client.put('first', ''));
  return { client, sizes };
}

async function withoutOffer(url: string, init: RequestInit): Promise<Response> {
  const { body, status, headers } = await fetch(url, init);
  return new Response(body, { status, headers: [...headers].filter(([name]) => name !== 'kvorum-batch') });
}

test.each<[string, ConnectOptions, number[]]>([
  ['batch: true', {}, [8]],
  ['only the option fetch', { batch: undefined }, []],
  ['batch: false', { batch: false }, []],
  ['a node that offers none', { fetch: withoutOffer }, []],
])('batches of eight puts with %s', async (_, options, expected) => {
  const { client, sizes } = await open(options);
  await many(8, (key) => client.put(key, 'x'));
  expect(sizes).toEqual(expected);
});

test('eight updates take a batch of reads and a batch of commits', async () => {
  const { client, sizes } = await open();
  await many(8, (key) => client.update(key, () => 'x'));
  expect(sizes).toEqual([8, 8]);
});

test('a default client sends a batch in the context of no caller, and a lone call in its own', async () => {
  await using client = connect(node.url!);
  await client.put('contexts', 'x'.repeat(20_000));
  const caller = new AsyncLocalStorage<string>();
  const requests: string[] = [];
  const real = fetch;
  using _ = vi.spyOn(globalThis, 'fetch').mockImplementation((url, init) => {
    requests.push(`${caller.getStore()} ${new URL(url as string).pathname}`);
    return real(url, init);
  });
  // The large value does not fit the response of a batch.
  await Promise.all(['a', 'b', 'contexts'].map((key) => caller.run(key, () => client.get(key))));
  await caller.run('lone', () => client.get('a'));
  expect(requests).toEqual(['undefined /v1/batch', 'contexts /v1/kv/contexts', 'lone /v1/kv/a']);
});

test.each([
  ['2', [3]],
  ['1', []],
])('traced calls keep their own spans at a node that offers batches of version %s', async (offer, expected) => {
  const tracer = new MemoryTracer();
  const offering: ConnectOptions['fetch'] = async (url, init) => {
    const { body, status, headers } = await fetch(url, init);
    return new Response(body, { status, headers: { ...Object.fromEntries(headers), 'kvorum-batch': offer } });
  };
  const { client, sizes } = await open({ tracer, fetch: offering });
  tracer.spans.length = 0;
  await many(3, (key) => client.put(key, 'x'));
  expect([sizes, tracer.spans.map(({ name }) => name)]).toEqual([expected, Array(3).fill('PUT /v1/kv/{name}')]);
  for (const span of tracer.spans) {
    const children = nodeTracer.spans.filter(({ parentId }) => parentId === span.spanContext().spanId);
    expect(children.map(({ name }) => name)).toEqual(['kvorum putKey']);
  }
});

test('after a batch whose reads were mostly too large, further reads go alone at once', async () => {
  const { client, sizes } = await open();
  await many(8, (key) => client.put(key, 'x'.repeat(20_000)));
  for (const keys of [
    ['k0', 'k1', 'first'],
    ['k2', 'k3', 'k4'],
  ])
    await Promise.all(keys.map((key) => client.get(key)));
  expect(sizes).toEqual([3]);
});

test('a batch of local reads has their highest revision, and no linearizable read', async () => {
  const batches: unknown[] = [];
  const { client } = await open({}, (pass, calls, { headers }) => {
    batches.push([calls.length, (headers as Record<string, string>)['kvorum-min-revision']]);
    return pass();
  });
  const revisions = [1e6, undefined, 3e6, undefined, 2e6];
  await Promise.all(revisions.map((minRevision) => client.get('first', { minRevision })));
  expect(batches).toEqual([
    [3, '3000000'],
    [2, undefined],
  ]);
});

test('calls that could hold each other back, or have different tokens, share no batch', async () => {
  let token = (): string => 'a';
  const { client, sizes } = await open({ token: () => token() });
  const locks = await many(2, (name) => client.lock(name));
  sizes.length = 0;
  await Promise.all([
    ...locks.map((lock) => lock.release()),
    many(3, (key) => client.get(key)),
    many(4, (key) => client.get(key, { consistency: 'stale' })),
    many(5, (key) => client.put(key, 'x')),
    many(2, (key) => client.put(key, 'x', { once: false })),
  ]);
  expect(sizes.splice(0).toSorted((a, b) => a - b)).toEqual([2, 3, 4, 5]);
  let count = 0;
  token = () => `t${count++ % 2}`;
  await many(6, (key) => client.get(key));
  expect(sizes).toEqual([3, 3]);
});

test('many calls, and calls that grow as base64, are split within the limits of a node', async () => {
  const statuses = new Set<number>();
  const { client, sizes } = await open({}, async (pass) => {
    const answer = await pass();
    statuses.add(answer.status);
    return answer;
  });
  await many(70, (name) => client.lock(name, { wait: '1s' }));
  await many(16, (key) => client.with(bytes).put(key, new Uint8Array(3072)));
  expect([sizes, [...statuses]]).toEqual([[64, 6, 15], [200]]);
});

const after =
  (answer: () => Response): Proxy =>
  async (pass) => {
    await (await pass()).text();
    return answer();
  };

test.each<[string, Proxy]>([
  ['shows a page after the node has answered', after(() => new Response('<html>', { status: 502 }))],
  ['cuts the answer off', after(() => new Response('{"answers":[', { headers: { 'x-raft-term': '1' } }))],
  [
    'closes the connection',
    after(() => {
      throw new Error('reset');
    }),
  ],
])('each write is applied once if a proxy %s', async (_, proxy) => {
  const { client, sizes } = await open({}, proxy);
  await many(8, (key) => client.put(key, 'x'));
  expect(sizes[0]).toBe(8);
  expect(new Set(await many(8, async (key) => (await client.get(key))?.version))).toEqual(new Set([1]));
});

test.each([
  ['a proxy', { status: 403 }],
  ['an old node behind a balancer', { status: 404, headers: { 'x-raft-term': '1' } }],
])('after %s has refused the route, calls go alone', async (_, head) => {
  const { client, sizes } = await open({}, () => Promise.resolve(new Response('no', head)));
  for (const value of ['1', '2']) await many(8, (key) => client.put(key, value));
  expect([sizes, (await client.get('k7'))?.version]).toEqual([[8], 2]);
});

test('a write whose session ends between its batch and its repetition is not applied again', async () => {
  const { client } = await open({}, async (pass, calls) => {
    await (await pass()).text();
    await node.leases.revoke(calls[0]!.headers!['kvorum-session']!);
    return new Response('<html>', { status: 502 });
  });
  await many(2, (key) =>
    expect(client.put(key, 'x')).rejects.toMatchObject({ code: 'ERR_SESSION_EXPIRED', outcome: 'unknown' }),
  );
  expect((await client.get('k0'))?.version).toBe(1);
});

test('a call that is aborted before the end of its turn is not sent', async () => {
  const { client, sizes } = await open();
  const stop = new AbortController();
  setImmediate(() => stop.abort());
  await Promise.all([
    expect(client.put('aborted', 'x', { signal: stop.signal })).rejects.toMatchObject({ name: 'AbortError' }),
    many(2, (key) => client.put(key, 'x')),
  ]);
  expect([sizes, await client.get('aborted')]).toEqual([[2], null]);
});

test('a renewal passes a batch that hangs, and the batch ends with its last call', async () => {
  const { promise: sent, resolve } = Promise.withResolvers<AbortSignal>();
  let renewals = 0;
  const counting: ConnectOptions['fetch'] = (url, init) => {
    if (url.includes('/renew')) renewals++;
    return fetch(url, init);
  };
  const { client } = await open({ fetch: counting }, (_, __, { signal }) => new Promise(() => resolve(signal!)));
  const stops = [new AbortController(), new AbortController()];
  const puts = Promise.allSettled(stops.map(({ signal }) => client.put('a', 'x', { signal })));
  const signal = await sent;
  await client.lease({ ttl: '3s' });
  await until(() => renewals > 0, { what: 'a renewal' });
  stops[0]!.abort();
  expect(signal.aborted).toBe(false);
  stops[1]!.abort();
  expect(signal.aborted).toBe(true);
  await puts;
});

test('a wait for a lock holds back no other call, and its abort leaves the queue', async () => {
  const { client, sizes } = await open();
  const waiters = async (): Promise<number> => (await client.locks.get('held')).queue.length;
  await client.lock('held');
  const stop = new AbortController();
  const waited = client.lock('held', { wait: '50s', signal: stop.signal }).catch((error: Error) => error.name);
  await client.lock('free', { wait: '50s' });
  await until(async () => (await waiters()) === 1, { what: 'the caller waits' });
  stop.abort();
  await until(async () => (await waiters()) === 0, { what: 'the caller has left' });
  expect([sizes, await waited]).toEqual([[2], 'AbortError']);
});

test('a caller that loses a free lock within a batch waits for it alone, and gets it', async () => {
  const post = (path: string, body: string, more = {}): Promise<Response> =>
    fetch(node.url! + path, { method: 'POST', headers: { 'content-type': 'application/json', ...more }, body });
  const calls = ['winner', 'loser'].map((key) => ({
    method: 'POST',
    path: '/v1/locks/race/acquire',
    headers: { 'content-type': 'application/json', 'idempotency-key': key },
    body: '{"wait":"50s"}',
  }));
  expect(await (await post('/v1/batch', JSON.stringify({ calls }))).json()).toMatchObject({
    answers: [{ status: 200 }, { status: 202 }],
  });
  const { holders, queue } = await node.locks.get('race');
  expect(queue).toEqual([]);
  const { path, body, headers } = calls[1]!;
  const repeated = post(path, body, headers);
  await until(async () => (await node.locks.get('race')).queue.length === 1, { what: 'the loser waits' });
  await node.locks.release('race', { token: holders[0]!.token });
  expect(await (await repeated).json()).toMatchObject({ token: (await node.locks.get('race')).holders[0]!.token });
});
