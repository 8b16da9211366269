/** Tests shard spaces, row by row of the contract. */
import { describe, expect, test } from 'vitest';

import { KvorumError } from '../../src/errors.ts';
import type { ShardMap, ShardSyncAnswer } from '../../src/api/shards.ts';
import { shardOfKey } from '../../src/base/key-hash.ts';
import { FIRST_GRANT_MS } from '../support/http/fake-node.ts';
import { eventually, serve, shareServer } from '../support/http/wire.ts';
import type { Answer, Served } from '../support/http/wire.ts';

const serveShared = shareServer();

function putJson({ put }: Served, target: string, body: object): Promise<Answer> {
  return put(target, JSON.stringify(body), { 'content-type': 'application/json' });
}

/** Joins instances to the space `a`, and returns their leases. */
async function join({ node }: Served, ...names: string[]): Promise<string[]> {
  return (await Promise.all(names.map((name) => node.shards.join('a', { name, shards: 64 })))).map(
    ({ lease }) => lease,
  );
}

function mapOf(answer: Answer): ShardMap {
  return answer.json as unknown as ShardMap;
}

test('a space, from its creation to its deletion', async () => {
  const http = await serve();
  const { node, send, post } = http;
  expect((await send('/v1/shards/orders')).json).toMatchObject({ code: 'ERR_NOT_FOUND' });
  const created = await putJson(http, '/v1/shards/orders?timeout=1s', { shards: 64, drainTimeout: '20s' });
  expect([created.status, created.json]).toEqual([201, { created: true }]);
  expect(node.calls.at(-1)).toMatchObject({
    method: 'shards.create',
    options: { shards: 64, drainTimeoutMs: 20_000, timeoutMs: 1000 },
  });
  const settings = { stabilizationTime: 1500, maxMovingRatio: 0.25, paused: true };
  const changed = await putJson(http, '/v1/shards/orders', settings);
  expect([changed.status, changed.json]).toEqual([200, { created: false }]);
  const info = {
    space: 'orders',
    shards: 64,
    drainTimeoutMs: 20_000,
    stabilizationMs: 1500,
    maxMovingRatio: 0.25,
    paused: true,
  };
  const { version } = mapOf(await send('/v1/shards/orders'));
  expect((await send('/v1/shards')).json).toEqual({ spaces: [{ ...info, version }] });
  expect((await send('/v1/shards/orders/resume', { method: 'POST' })).json).toEqual({ paused: false });
  expect(mapOf(await send('/v1/shards/orders')).paused).toBe(false);
  expect((await post('/v1/shards/orders/pause', {})).json).toEqual({ paused: true });
  const remove = async (): Promise<unknown> => (await send('/v1/shards/orders', { method: 'DELETE' })).json;
  expect([await remove(), await remove()]).toEqual([{ deleted: true }, { deleted: false }]);
});

test('PUT without a number of shards fits any existing space', async () => {
  const http = await serve();
  await putJson(http, '/v1/shards/small', { shards: 64 });
  expect((await putJson(http, '/v1/shards/small', {})).json).toEqual({ created: false });
  const refused = await putJson(http, '/v1/shards/small', { shards: 256 });
  expect([refused.status, refused.json['code']]).toEqual([400, 'ERR_INVALID_ARGUMENT']);
  expect((await putJson(http, '/v1/shards/new', {})).json).toEqual({ created: true });
  expect(mapOf(await http.send('/v1/shards/new')).shards).toBe(256);
});

test('with create=false, PUT changes an existing space only', async () => {
  const http = await serve();
  const missing = await putJson(http, '/v1/shards/a?create=false', { paused: true });
  expect([missing.status, missing.json['code']]).toEqual([404, 'ERR_NOT_FOUND']);
  expect((await http.send('/v1/shards')).json).toEqual({ spaces: [] });
  await putJson(http, '/v1/shards/a', {});
  expect((await putJson(http, '/v1/shards/a?create=false', { paused: true })).json).toEqual({ created: false });
  expect((await putJson(http, '/v1/shards/a?create=false', { shards: 256 })).json).toMatchObject({ option: 'create' });
});

test('an instance, from its join to its end', async () => {
  const { node, post, send } = await serve();
  const joining = { name: 'shop-1', address: 'h:1', appVersion: '1.4.2', weight: 2, ttl: '9s', drainTimeout: '2s' };
  const joined = await post('/v1/shards/orders/instances', { ...joining, shards: 64 });
  const { version } = mapOf(await send('/v1/shards/orders'));
  const lease = joined.json['lease'] as string;
  const time = 1_700_000_000_000;
  expect([joined.status, joined.json]).toEqual([
    201,
    { name: 'shop-1', lease, ttlMs: 9000, shards: 64, version, drainTimeoutMs: 2000, time, clockMs: time },
  ]);
  await node.pass(FIRST_GRANT_MS);
  const second = (await post('/v1/shards/orders/instances', { name: 'shop-2' })).json['lease'];
  const shard = shardOfKey('42', 64);
  const owner = (await send('/v1/shards/orders/owner?key=42')).json;
  const { token } = mapOf(await send('/v1/shards/orders')).owners[shard]!;
  expect(owner).toMatchObject({ shard, instance: 'shop-1', lease, address: 'h:1', token });
  expect((await post('/v1/shards/orders/move', { shard, to: 'shop-2' })).json).toEqual({ moved: true });
  const sync = async (released?: object[]): Promise<ShardSyncAnswer> => {
    const answer = await post('/v1/shards/orders/instances/shop-1/sync', { lease, seenVersion: 7, released });
    expect(answer.status).toBe(200);
    return answer.json as unknown as ShardSyncAnswer;
  };
  expect(await sync()).toMatchObject({ ttlMs: 9000, draining: [{ shard, token }] });
  const after = await sync([{ shard, token }]);
  expect([after.owned.length, after.draining]).toEqual([63, []]);
  expect((await send('/v1/shards/orders/owner?key=42')).json).toMatchObject({ instance: 'shop-2', address: null });
  const left = await send('/v1/shards/orders/instances/shop-1', { method: 'DELETE' });
  expect([left.status, left.json]).toEqual([200, { left: true }]);
  expect(node.calls.at(-1)).toMatchObject({ method: 'shards.leave', args: ['orders', lease] });
  expect((await sync()).draining).toHaveLength(63);
  const dead = await send('/v1/shards/orders/instances/shop-1?abandon=true', { method: 'DELETE' });
  expect(dead.json).toEqual({ left: true });
  await node.pass(FIRST_GRANT_MS);
  const last = mapOf(await send('/v1/shards/orders'));
  expect(last.instances.map(({ name }) => name)).toEqual(['shop-2']);
  expect(last.owners.every((each) => each.lease === second)).toBe(true);
});

test('the shard of a key without an owner', async () => {
  const http = await serve();
  await putJson(http, '/v1/shards/a', { shards: 64 });
  const { version } = mapOf(await http.send('/v1/shards/a'));
  const none = { instance: null, lease: null, address: null, token: null, version };
  expect((await http.send('/v1/shards/a/owner?key=k%C3%B6ln')).json).toEqual({
    shard: shardOfKey('köln', 64),
    ...none,
  });
  expect((await http.send('/v1/shards/a/owner')).json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', option: 'key' });
  expect((await http.send('/v1/shards/b/owner?key=a')).status).toBe(404);
});

test('an instance without a name gets one, and the same one when the join is repeated', async () => {
  const { post } = await serve();
  const nameOf = async (headers = {}): Promise<unknown> =>
    (await post('/v1/shards/a/instances', {}, headers)).json['name'];
  const random = [await nameOf(), await nameOf()];
  expect(new Set(random).size).toBe(2);
  const keyed = [await nameOf({ 'idempotency-key': 'k' }), await nameOf({ 'idempotency-key': 'k' })];
  expect(keyed[0]).toMatch(/^[\w-]{12}$/u);
  expect(keyed[1]).toBe(keyed[0]);
  expect(await nameOf({ 'idempotency-key': 'l' })).not.toBe(keyed[0]);
});

describe('the lease of another instance', () => {
  test('is refused by a sync, also at a node that has not seen the join', async () => {
    const http = await serve();
    const { node, post } = http;
    const [one] = await join(http, 'one');
    const two = (await post('/v1/shards/a/instances', { name: 'two' })).json['lease'];
    for (const [lease, name] of [
      [one, 'two'],
      [two, 'one'],
    ] as const) {
      const answer = await post(`/v1/shards/a/instances/${name}/sync`, { lease, seenVersion: 0 });
      expect(answer.json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', field: 'lease' });
      // The caller may not be allowed to read the space of the other instance.
      expect(answer.json['detail']).toBe(`field "lease" belongs to another instance than "${name}"`);
    }
    expect(node.calls.map(({ method }) => method)).not.toContain('shards.sync');
    expect((await post('/v1/shards/a/instances/one/sync', { lease: one, seenVersion: 0 })).status).toBe(200);
    const gone = await post('/v1/shards/a/instances/one/sync', { lease: '777', seenVersion: 0 });
    expect([gone.status, gone.json['code']]).toEqual([410, 'ERR_LEASE_NOT_FOUND']);
  });

  test('is looked up once, not with every sync', async () => {
    const { node, post } = await serve();
    const { lease } = await node.shards.join('a', { name: 'one', shards: 64 });
    for (let i = 0; i < 3; i++) await post('/v1/shards/a/instances/one/sync', { lease, seenVersion: 0 });
    expect(node.calls.filter(({ method }) => method === 'shards.get')).toHaveLength(1);
  });

  test('is refused when an instance leaves', async () => {
    const http = await serve();
    const [, older, newer] = await join(http, 'one', 'two', 'two');
    const leave = (target: string): Promise<Answer> =>
      http.send(`/v1/shards/a/instances/${target}`, { method: 'DELETE' });
    expect((await leave(`one?lease=${older}`)).json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', field: 'lease' });
    const ambiguous = await leave('two');
    expect(ambiguous.json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', option: 'lease' });
    expect(ambiguous.json['detail']).toContain(`${older}, ${newer}`);
    expect((await leave(`two?lease=${older}`)).json).toEqual({ left: true });
    expect((await leave('two')).json).toEqual({ left: true });
    expect((await leave('three')).json).toEqual({ left: false });
    expect((await leave('two?lease=x')).json).toMatchObject({ option: 'lease' });
  });
});

test('a stream has the whole map, and then the changes', async () => {
  const { node, listen } = await serve();
  const stream = await listen('/v1/shards/a', { accept: 'text/event-stream' });
  expect(stream.response.headers['content-type']).toBe('text/event-stream');
  await stream.until(({ data }) => data.length === 1);
  expect(stream.data[0]).toMatchObject({ space: 'a', shards: 0, since: null });
  await node.shards.create('a', { shards: 64 });
  await stream.until(({ data }) => data.length === 2);
  const whole = { ...(await node.shards.get('a')), since: null, left: [] };
  expect(stream.data[1]).toEqual(whole);
  await node.shards.join('a', { name: 'one' });
  await stream.until(({ data }) => data.length === 3);
  expect(stream.data[2]).toMatchObject({ since: whole.version, instances: [{ name: 'one' }] });
  node.endStreams();
  await stream.until(({ ended }) => ended);
  expect(JSON.parse(stream.events.at(-1)!.data!)).toMatchObject({ code: 'ERR_CLOSED' });
});

test('a stream that cannot begin is answered with a problem, for an EventSource as an event', async () => {
  const { node, send } = await serve();
  node.error = new KvorumError('ERR_NO_LEADER', 'there is no leader');
  const headers = { accept: 'text/event-stream' };
  const answer = await send('/v1/shards/a?timeout=4s', { headers });
  expect([answer.status, answer.json['code']]).toEqual([503, 'ERR_NO_LEADER']);
  const event = await send('/v1/shards/a', { headers: { ...headers, 'cache-control': 'no-cache' } });
  expect([event.status, event.text]).toEqual([200, expect.stringMatching(/^event: error\ndata: .*ERR_NO_LEADER/mu)]);
});

test('a client that hangs up ends its watch', async () => {
  const { node, listen } = await serve();
  const stream = await listen('/v1/shards/a', { accept: 'text/event-stream' });
  await stream.until(({ data }) => data.length === 1);
  expect(node.openStreams.size).toBe(1);
  stream.close();
  await eventually(() => node.openStreams.size === 0);
});

test('a sync releases all shards of the largest space', async () => {
  const { node, post } = await serve();
  const { lease } = await node.shards.join('a', { name: 'one', shards: 16_384 });
  await node.pass(FIRST_GRANT_MS);
  const { owners } = await node.shards.get('a');
  const released = owners.map(({ shard, token }) => ({ shard, token }));
  const answer = await post('/v1/shards/a/instances/one/sync', { lease, seenVersion: 1, released });
  expect(answer.status).toBe(200);
});

test('loads and earlier owners of shards', async () => {
  const { node, send, post } = await serve();
  const { lease } = (await post('/v1/shards/a/instances', { name: 'one' })).json;
  await post('/v1/shards/a/instances/one/sync', { lease, seenVersion: 1, loads: { 17: 2.5 } });
  expect(node.calls.at(-1)!.args).toEqual(['a', { lease, seenVersion: 1, loads: { 17: 2.5 } }]);
  expect((await send('/v1/shards/a/load')).json).toEqual({ loads: [12.5, 0, null] });
  const { json } = await send('/v1/shards/a/history?shard=17');
  expect(json).toMatchObject({ owners: [{ instance: 'shop-1', lease: '61', end: 'left' }] });
  expect(node.calls.at(-1)!.args).toEqual(['a', 17]);
  for (const query of ['', '?shard=x', '?shard=16384']) {
    const refused = await send(`/v1/shards/a/history${query}`);
    expect([refused.status, refused.json['code']]).toEqual([400, 'ERR_INVALID_ARGUMENT']);
  }
});

// Bad input.

const sync = { lease: '61', seenVersion: 0 };

test.each<[string, string, string, object]>([
  ['shards', 'PUT', '', { shards: 65 }],
  ['shards', 'PUT', '', { shards: 8 }],
  ['shards', 'PUT', '', { shards: 32_768 }],
  ['shards', 'PUT', '', { shards: '64' }],
  ['drainTimeout', 'PUT', '', { drainTimeout: -1 }],
  ['drainTimeout', 'PUT', '', { drainTimeout: '2h' }],
  ['stabilizationTime', 'PUT', '', { stabilizationTime: 'soon' }],
  ['maxMovingRatio', 'PUT', '', { maxMovingRatio: 0 }],
  ['maxMovingRatio', 'PUT', '', { maxMovingRatio: 1.1 }],
  ['maxMovingRatio', 'PUT', '', { maxMovingRatio: '0.5' }],
  ['paused', 'PUT', '', { paused: 1 }],
  ['ttl', 'PUT', '', { ttl: '5s' }],
  ['name', 'POST', '/instances', { name: '' }],
  ['name', 'POST', '/instances', { name: 'x'.repeat(513) }],
  ['address', 'POST', '/instances', { address: 8080 }],
  ['appVersion', 'POST', '/instances', { appVersion: 'x'.repeat(1025) }],
  ['weight', 'POST', '/instances', { weight: 0 }],
  ['weight', 'POST', '/instances', { weight: 1001 }],
  ['weight', 'POST', '/instances', { weight: 1.5 }],
  ['ttl', 'POST', '/instances', { ttl: '999ms' }],
  ['ttl', 'POST', '/instances', { ttl: '25h' }],
  ['shards', 'POST', '/instances', { shards: 100 }],
  ['lease', 'POST', '/instances/a/sync', { seenVersion: 0 }],
  ['lease', 'POST', '/instances/a/sync', { ...sync, lease: 61 }],
  ['seenVersion', 'POST', '/instances/a/sync', { lease: '61' }],
  ['seenVersion', 'POST', '/instances/a/sync', { ...sync, seenVersion: -1 }],
  ['released', 'POST', '/instances/a/sync', { ...sync, released: {} }],
  ['released[1]', 'POST', '/instances/a/sync', { ...sync, released: [{ shard: 1, token: 1 }, 7] }],
  ['released[0].token', 'POST', '/instances/a/sync', { ...sync, released: [{ shard: 1 }] }],
  ['released[0].token', 'POST', '/instances/a/sync', { ...sync, released: [{ shard: 1, token: 0 }] }],
  ['released[0].shard', 'POST', '/instances/a/sync', { ...sync, released: [{ shard: 16_384, token: 1 }] }],
  ['released[0].lease', 'POST', '/instances/a/sync', { ...sync, released: [{ shard: 1, token: 1, lease: '61' }] }],
  ['loads', 'POST', '/instances/a/sync', { ...sync, loads: [1] }],
  ['loads.x', 'POST', '/instances/a/sync', { ...sync, loads: { x: 1 } }],
  ['loads.16384', 'POST', '/instances/a/sync', { ...sync, loads: { 16384: 1 } }],
  ['loads.1', 'POST', '/instances/a/sync', { ...sync, loads: { 1: -1 } }],
  ['shard', 'POST', '/move', { to: 'a' }],
  ['shard', 'POST', '/move', { shard: -1, to: 'a' }],
  ['to', 'POST', '/move', { shard: 1 }],
  ['to', 'POST', '/move', { shard: 1, to: '' }],
  ['paused', 'POST', '/pause', { paused: true }],
])('field %s at fault: %s %s %j', async (field, method, path, body) => {
  const { node, send } = await serveShared();
  const headers = { 'content-type': 'application/json' };
  const answer = await send(`/v1/shards/a${path}`, { method, headers, body: JSON.stringify(body) });
  expect(answer.status).toBe(400);
  expect(answer.json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', outcome: 'none', field });
  expect(answer.json['detail']).toContain(`"${field}"`);
  expect(node.calls).toEqual([]);
});

test.each([
  ['PUT', ''],
  ['DELETE', ''],
  ['GET', ''],
  ['GET', '/owner?key=a'],
  ['GET', '/load'],
  ['GET', '/history?shard=1'],
  ['POST', '/instances'],
  ['POST', '/instances/a/sync'],
  ['DELETE', '/instances/a'],
  ['POST', '/move'],
  ['POST', '/pause'],
  ['POST', '/resume'],
])('names of a space: %s %s', async (method, path) => {
  const { node, send } = await serve();
  const body = JSON.stringify({});
  const ask = (name: string): Promise<Answer> =>
    send(`/v1/shards/${name}${path}`, {
      method,
      headers: { 'content-type': 'application/json' },
      ...((method === 'POST' || method === 'PUT') && { body }),
    });
  for (const name of ['%2E%2e', '%FF', 'x'.repeat(129), '%C3%B6'.repeat(65)]) {
    const answer = await ask(name);
    expect([answer.status, answer.json['code']]).toEqual([400, 'ERR_INVALID_ARGUMENT']);
  }
  expect(node.calls).toEqual([]);
});

test('names of spaces and instances are decoded once', async () => {
  const { node, post } = await serve();
  const { lease } = (await post('/v1/shards/a%2Fb/instances', { name: 'x/y' })).json;
  expect(node.calls.at(-1)).toMatchObject({ args: ['a/b'], options: { name: 'x/y' } });
  await post('/v1/shards/a%2Fb/instances/x%2Fy/sync', { ...sync, lease });
  expect(node.calls.at(-1)).toMatchObject({ method: 'shards.sync', args: ['a/b', { ...sync, lease }] });
});

describe('the condition of a transaction that an instance owns a shard', () => {
  const owned = { space: 'a', shard: 7, target: 'shard', op: '=', value: 2 ** 50 };

  test('reaches the node', async () => {
    const { node, post } = await serve();
    node.script.set('txn', () => ({ revision: 1, succeeded: true, responses: [] }));
    expect((await post('/v1/txn', { if: [owned] })).status).toBe(200);
    const { op, ...rest } = owned;
    expect(node.calls.at(-1)!.args).toEqual([{ if: [{ ...rest, operator: op }], then: [], else: [] }]);
  });

  test.each<[string, object]>([
    ['space', { ...owned, space: '' }],
    ['space', { ...owned, space: 7 }],
    ['shard', { ...owned, shard: -1 }],
    ['shard', { ...owned, shard: undefined }],
    ['target', { ...owned, target: 'token' }],
    ['op', { ...owned, op: '!=' }],
    ['value', { ...owned, value: '7' }],
    ['key', { ...owned, key: 'a' }],
  ])('field %s at fault: %j', async (field, condition) => {
    const { node, post } = await serveShared();
    const answer = await post('/v1/txn', { if: [condition] });
    expect(answer.json).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', field: `if[0].${field}` });
    expect(node.calls).toEqual([]);
  });
});
