/**
 * Shard spaces through the remote protocol: the calls are the same, and arguments of the wrong type
 * are refused.
 */
import { beforeEach, describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { GROUP_CALLS } from '../../../src/api/call-table.ts';
import type { ShardUpdate } from '../../../src/api/shards.ts';
import { FakeNode, FIRST_GRANT_MS, lastCall } from '../../support/http/fake-node.ts';
import { wireTo } from './wire.ts';
import type { Wire } from './wire.ts';

let node: FakeNode;
let wire: Wire;
beforeEach(() => {
  node = new FakeNode();
  wire = wireTo(node);
});

test('every call, with its arguments there and its answer back', async () => {
  const { shards } = wire.remote;
  const settings = { drainTimeoutMs: 1, stabilizationMs: 2000, maxMovingRatio: 0.5, paused: true };
  const once = { key: 'k' };
  const [joinOnce, moveOnce, leaveOnce, deleteOnce] = ['j', 'm', 'l', 'd'].map((key) => ({ once: { key } }));
  expect(await shards.create('a', { shards: 64, ...settings, once, timeoutMs: 900 })).toMatchObject({ created: true });
  expect(lastCall(node)).toEqual(['shards.create', 'a', { shards: 64, ...settings, once, timeoutMs: 900 }]);
  expect(await shards.configure('a', { paused: false }, { timeoutMs: 800 })).toEqual({ revision: 1 });
  expect(lastCall(node)).toEqual(['shards.configure', 'a', { paused: false }, { timeoutMs: 800 }]);
  const joining = {
    address: 'h:1',
    appVersion: '1.2',
    weight: 3,
    ttlMs: 9000,
    drainTimeoutMs: 70,
    shards: 64,
    ...joinOnce,
  };
  const first = await shards.join('a', { name: 'one', ...joining });
  expect(lastCall(node)).toEqual(['shards.join', 'a', { name: 'one', ...joining }]);
  expect(first).toMatchObject({ ttlMs: 9000, shards: 64, drainTimeoutMs: 70 });
  await node.pass(FIRST_GRANT_MS);
  const second = await shards.join('a', { name: 'two' });
  expect(await shards.move('a', { shard: 7, to: 'two' }, moveOnce)).toEqual({ revision: 1 });
  expect(lastCall(node)).toEqual(['shards.move', 'a', { shard: 7, to: 'two' }, moveOnce]);
  expect(await shards.list({ timeoutMs: 700 })).toEqual(await node.shards.list());
  const map = await shards.get('a', { timeoutMs: 600 });
  expect(map).toEqual(await node.shards.get('a'));
  expect(map.owners[7]).toMatchObject({ lease: first.lease, draining: true, next: second.lease, pinned: true });
  const request = {
    lease: first.lease,
    seenVersion: map.version,
    released: [{ shard: 7, token: map.owners[7]!.token! }],
  };
  const synced = await shards.sync('a', request, { timeoutMs: 500 });
  expect(lastCall(node)).toEqual(['shards.sync', 'a', request, { timeoutMs: 500 }]);
  expect(synced.owned).toHaveLength(63);
  const { released: _, ...renewal } = request;
  expect(await shards.sync('a', renewal)).toEqual(synced);
  await shards.sync('a', { ...renewal, leaving: true });
  expect(lastCall(node)).toEqual(['shards.sync', 'a', { ...renewal, leaving: true }, {}]);
  expect(await shards.leave('a', second.lease, leaveOnce)).toEqual({ revision: 1, left: true });
  expect(lastCall(node)).toEqual(['shards.leave', 'a', second.lease, leaveOnce]);
  await shards.leave('a', first.lease, { abandon: true });
  expect(lastCall(node)).toEqual(['shards.leave', 'a', first.lease, { abandon: true }]);
  await expect(shards.delete('a')).rejects.toMatchObject({ code: 'ERR_SHARDS_IN_USE' });
  expect(await shards.delete('b', deleteOnce)).toEqual({ revision: 1, deleted: false });
  expect(lastCall(node)).toEqual(['shards.delete', 'b', deleteOnce]);
});

test('a map with every field set and with none arrives as it was', async () => {
  const instance = { lease: '7', name: 'a', address: 'h:1', appVersion: '1', weight: 1000, since: 5, leaving: true };
  const owner = { shard: 0, lease: '7', token: 2 ** 52, draining: true, next: '8', pinned: true, waitUntil: 9 };
  const map = {
    space: 'é',
    shards: 2,
    version: 2 ** 51,
    drainTimeoutMs: 1,
    stabilizationMs: 2,
    maxMovingRatio: 0.25,
    paused: true,
    instances: [instance, { ...instance, address: null, appVersion: null, leaving: false }],
    owners: [
      owner,
      { shard: 1, lease: null, token: null, draining: false, next: null, pinned: false, waitUntil: null },
    ],
  };
  node.script.set('shards.get', () => map);
  expect(await wire.remote.shards.get('é')).toEqual(map);
});

test('a watch gets the whole map, and then the changes', async () => {
  const watch = wire.remote.shards.watch('a', { timeoutMs: 900 });
  const next = async (): Promise<ShardUpdate> => (await watch.next()).value as ShardUpdate;
  expect(await next()).toMatchObject({ shards: 0, since: null });
  expect(lastCall(node)).toEqual(['shards.watch', 'a', { timeoutMs: 900 }]);
  await node.shards.create('a', { shards: 64, stabilizationMs: 0 });
  const whole = await next();
  expect(whole).toEqual({ ...(await node.shards.get('a')), since: null, left: [] });
  const { lease } = await node.shards.join('a', { name: 'one' });
  const joined = await next();
  expect(joined).toMatchObject({ since: whole.version, instances: [{ lease }], left: [] });
  expect(joined.owners).toHaveLength(64);
  await node.shards.move('a', { shard: 3, to: 'one' });
  expect(await next()).toMatchObject({ since: joined.version, instances: [], owners: [{ shard: 3, pinned: true }] });
  watch.close();
  await expect.poll(() => wire.session.streams).toBe(0);
});

test('updates for a slow reader are merged', async () => {
  const watch = wire.remote.shards.watch('a');
  await watch.next();
  wire.room = false;
  // The watch has already requested one more update.
  await node.shards.create('a', { shards: 64 });
  expect((await watch.next()).value).toMatchObject({ shards: 64 });
  for (const name of ['one', 'two', 'three']) await node.shards.join('a', { name });
  wire.room = true;
  expect((await watch.next()).value).toMatchObject({
    instances: [{ name: 'one' }, { name: 'two' }, { name: 'three' }],
  });
});

test('a watch that the node ends rejects with its error', async () => {
  node.error = new KvorumError('ERR_NO_LEADER', 'there is no leader');
  await expect(wire.remote.shards.watch('a').next()).rejects.toMatchObject({ code: 'ERR_NO_LEADER' });
});

describe('arguments of another type do not reach the node', () => {
  const sync = { lease: '7', seenVersion: 1 };
  test.each<[keyof typeof GROUP_CALLS.shards, unknown[], RegExp]>([
    ['create', [], /^space /],
    ['create', ['a', { shards: '64' }], /^shards /],
    ['create', ['a', { drainTimeoutMs: '1s' }], /^drainTimeoutMs /],
    ['create', ['a', { paused: 1 }], /^paused /],
    ['configure', [7, {}], /^space /],
    ['configure', ['a', { maxMovingRatio: true }], /^maxMovingRatio /],
    ['delete', [null], /^space /],
    ['list', ['a'], /^options /],
    ['get', [{}], /^space /],
    ['join', ['a'], /^name /],
    ['join', ['a', 'one', { weight: '1' }], /^weight /],
    ['join', ['a', 'one', { address: 8080 }], /^address /],
    ['sync', ['a'], /^sync /],
    ['sync', ['a', { ...sync, lease: 7 }], /^lease /],
    ['sync', ['a', { lease: '7' }], /^seenVersion /],
    ['sync', ['a', { ...sync, released: 7 }], /^released /],
    ['sync', ['a', { ...sync, leaving: 1 }], /^leaving /],
    ['sync', ['a', { ...sync, released: [7] }], /^released /],
    ['sync', ['a', { ...sync, released: [{ shard: 7 }] }], /^token /],
    ['leave', ['a'], /^lease /],
    ['move', ['a', '7', 'two'], /^shard /],
    ['move', ['a', 7], /^to /],
  ])('%s %j', async (method, positional, message) => {
    const asked = wire.requester.call([0, GROUP_CALLS.shards[method].number, ...positional], (answer) => answer);
    await expect(asked).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringMatching(message) as string,
    });
    expect(node.calls).toEqual([]);
  });

  test('a name without a UTF-8 form is refused before it is sent', async () => {
    await expect(wire.remote.shards.join('a', { name: '\ud800' })).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
    });
    expect(node.calls).toEqual([]);
  });
});

describe('the condition of a transaction that an instance owns a shard', () => {
  const owned = { target: 'shard', space: 'a', shard: 7, operator: '=', value: 2 ** 50 } as const;

  test('arrives unchanged', async () => {
    node.script.set('txn', () => ({ revision: 1, succeeded: true, responses: [] }));
    await wire.remote.txn({ if: [owned] });
    expect(node.calls.at(-1)!.args).toEqual([{ if: [owned], then: [], else: [] }]);
  });

  test.each<[object, RegExp]>([
    [{ ...owned, operator: '>' }, /^operator of a shard must be =$/],
    [{ ...owned, space: 7 }, /^space /],
    [{ ...owned, shard: '7' }, /^shard /],
    [{ ...owned, value: null }, /^value /],
  ])('%j is refused', async (condition, message) => {
    const asked = wire.remote.txn({ if: [condition as typeof owned] });
    await expect(asked).rejects.toMatchObject({ message: expect.stringMatching(message) as string });
    expect(node.calls).toEqual([]);
  });
});
