/** Tests that a client with a prefix sees only its part of the cluster. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { connect, del, delPrefix, delRange, get, json, put, range, token, value } from '../../src/client/index.ts';
import type { Client } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import type { EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
});

afterAll(() => node.close());

const keysOf = (entries: readonly { readonly key: string }[]): string[] => entries.map(({ key }) => key);
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

describe.each(['embedded', 'by HTTP'])('%s', (way) => {
  let whole: Client;
  let shop: Client;

  beforeEach(async () => {
    const [member] = await node.members.list();
    whole = way === 'embedded' ? node.client() : connect(member!.http!);
    await whole.deleteRange({ all: true });
    shop = whole.scoped('shop/');
    // Keys before, behind and around the scope.
    for (const key of ['a', 'shop', 'shop.', 'shop/x', 'shop/y', 'shop0', 'z']) await whole.put(key, `of ${key}`);
    return () => whole.close();
  });

  test('keys', async () => {
    expect(await shop.get('x')).toMatchObject({ key: 'x', value: 'of shop/x' });
    expect(await shop.get('a')).toBeNull();
    expect(await shop.put('x', 'new', { prev: true })).toMatchObject({ created: false, prev: { key: 'x' } });
    expect(await whole.get('shop/x')).toMatchObject({ value: 'new' });
    await expect(shop.put('x', 'newer', { condition: 'absent' })).rejects.toMatchObject({
      code: 'ERR_CAS_FAILED',
      details: { current: { key: 'x', value: 'new' } },
    });
    await expect(shop.put('missing', '1', { condition: 'exists' })).rejects.toMatchObject({ code: 'ERR_CAS_FAILED' });
    expect(await shop.delete(bytes('y'), { prev: true })).toMatchObject({ deleted: 1, prev: { key: 'y' } });
    await expect(shop.get('')).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
    await shop.with(json<number>()).put(Uint8Array.of(255), 7);
    expect((await whole.keys({ prefix: 'shop/' })).entries.at(-1)!.keyBytes).toEqual(
      Uint8Array.of(...bytes('shop/'), 255),
    );
  });

  test('lists and ranges', async () => {
    expect(keysOf((await shop.list()).entries)).toEqual(['x', 'y']);
    for (const span of [{ prefix: '' }, { start: '' }, { start: 'a' }, { end: '~' }, { start: '', end: 'zzz' }]) {
      expect(keysOf((await shop.keys(span)).entries), JSON.stringify(span)).toEqual(['x', 'y']);
    }
    expect(keysOf((await shop.keys({ start: 'y' })).entries)).toEqual(['y']);
    expect(await shop.count({ end: 'y' })).toBe(1);
    const page = await shop.keys({ limit: 1 });
    expect(keysOf((await shop.keys({ prefix: '', cursor: page.nextCursor! })).entries)).toEqual(['y']);
    const all: string[] = [];
    for await (const { key } of shop.entries({ limit: 1 })) all.push(key);
    expect(all).toEqual(['x', 'y']);
    const { nextCursor } = await whole.keys({ limit: 1 });
    await expect(shop.keys({ prefix: '', cursor: nextCursor! })).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
    });
    expect(await shop.deleteRange({ all: true })).toMatchObject({ deleted: 2 });
    expect(await shop.deleteRange({ all: true })).toMatchObject({ deleted: 0 });
    expect(await whole.count()).toBe(5);
  });

  test('a deletion without a range is refused, and deletes nothing', async () => {
    for (const client of [whole, shop]) {
      for (const mistake of [{}, { prefx: 'a' }, { start: undefined }, { start: 7 }]) {
        await expect(client.deleteRange(mistake as never)).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
      }
      for (const operation of [delPrefix(undefined as never), delRange('a', undefined as never)]) {
        await expect(client.txn({ then: [operation] })).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
      }
    }
    expect(await whole.count()).toBe(7);
  });

  test('a misspelled range of a read is refused', async () => {
    const mistake = { prefx: 'a' } as never;
    for (const call of ['list', 'keys', 'count'] as const) await expect(shop[call](mistake)).rejects.toThrow('prefx');
    expect(() => shop.watch(mistake)).toThrow('prefx');
  });

  test('transactions', async () => {
    const lock = await shop.lock('stock');
    await shop.put('old/1', '1');
    const done = await shop.txn({
      if: [value('x').is('of shop/x'), token('stock').is(lock.token)],
      then: [
        put('new', '1', { prev: true }),
        del('y', { prev: true }),
        get('x'),
        range({ prefix: '' }),
        delPrefix('old/'),
      ],
    });
    expect(done).toMatchObject({
      succeeded: true,
      responses: [{ prev: null }, { prev: { key: 'y' } }, { entry: { key: 'x' } }, { count: 3 }, { deleted: 1 }],
    });
    expect(keysOf(done.succeeded ? done.responses[3].entries : [])).toEqual(['new', 'old/1', 'x']);
    expect((await whole.txn({ if: [token('shop/stock').is(lock.token)] })).succeeded).toBe(true);
    await lock.release();
  });

  test('watches', async () => {
    const watch = shop.watch({ prev: true });
    await watch.ready();
    await whole.put('shop0', 'beside');
    await whole.put('shop/x', 'inside');
    expect((await watch.next()).value).toMatchObject({ events: [{ key: 'x', value: 'inside', prev: { key: 'x' } }] });
    await watch.close();
  });

  test('locks, elections, barriers and counters', async () => {
    const lock = await shop.lock('orders');
    expect(lock).toMatchObject({ name: 'orders', scope: 'shop/' });
    expect(await shop.locks.get('orders')).toMatchObject({ name: 'orders', holders: [{ token: lock.token }] });
    expect(await whole.locks.get('shop/orders')).toMatchObject({ holders: [{ token: lock.token }] });
    const other = await whole.lock('orders');
    expect((await shop.locks.list()).map(({ name }) => name)).toEqual(['orders']);
    expect((await shop.leaseInfo(other.lease)).locks).toEqual([]);
    expect((await shop.leaseInfo(lock.lease)).locks).toEqual(['orders']);
    await Promise.all([lock.release(), other.release()]);

    const term = await shop.election('relay').campaign({ value: 'me' });
    expect(await whole.election('shop/relay').leader()).toMatchObject({ value: 'me' });
    for await (const leader of shop.election('relay').observe()) {
      expect(leader).toMatchObject({ name: 'relay', value: 'me' });
      break;
    }
    await term.resign();
    await shop.barrier('start', 1).enter();
    expect(await shop.counter('visits').add(2)).toBe(2);
    expect(await whole.counter('shop/visits').get()).toBe(2);
    await shop.counter('visits').delete();
    await expect(shop.lock('')).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });

  test('services: one registry for all, in which the scope is a part of the name', async () => {
    const mine = await shop.services.register('payments', { address: '10.0.0.7:80', instance: 'i1' });
    const other = await whole.services.register('payments', { address: '10.0.0.8:80', instance: 'i2' });
    expect(await shop.services.list('payments')).toMatchObject({
      name: 'payments',
      instances: [{ name: 'payments', instance: 'i1' }],
    });
    expect(await shop.services.names()).toMatchObject([{ name: 'payments', instances: 1 }]);
    expect((await whole.services.list('shop/payments')).instances).toHaveLength(1);
    expect((await whole.services.names()).map(({ name }) => name)).toEqual(['payments', 'shop/payments']);
    for await (const { instances } of shop.services.watch('payments')) {
      expect(instances).toMatchObject([{ instance: 'i1' }]);
      break;
    }
    // Registrations are not among the keys of the scope, and no range includes other keys.
    expect(await shop.count()).toBe(2);
    expect(await whole.scoped('A/').count({ start: 'a', end: '_kvorum/services/x' })).toBe(0);
    expect(await shop.get('_kvorum/services/payments/i2')).toBeNull();
    await shop.deleteRange({ all: true });
    expect((await shop.services.list('payments')).instances).toHaveLength(1);
    await Promise.all([mine.close(), other.close()]);
  });

  test('shard spaces', async () => {
    await shop.shards('orders').create({ shards: 64 });
    await whole.shards('orders').create({ shards: 64 });
    expect((await shop.shardSpaces()).map(({ space }) => space)).toEqual(['orders']);
    expect(await whole.shards('shop/orders').get()).toMatchObject({ shards: 64 });
    expect(await shop.shards('orders').get()).toMatchObject({ space: 'orders' });
    await shop.shards('orders').delete();
    await whole.shards('orders').delete();
  });

  test('scopes can be nested, and share the state of the client', async () => {
    const orders = shop.scoped('orders/').with(json<number>());
    await orders.put('42', 1);
    expect((await whole.get('shop/orders/42'))?.value).toBe('1');
    expect(keysOf((await orders.list()).entries)).toEqual(['42']);
    const lock = await orders.lock('42');
    await shop.close();
    expect(lock.signal.aborted).toBe(true);
    await expect(whole.get('a')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  });

  test('a prefix that is empty or leads to reserved keys is refused', () => {
    for (const prefix of ['', '_', '_kvorum', '_kvorum/', '_kvorum/services/', undefined as unknown as string]) {
      expect(() => whole.scoped(prefix), prefix).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
    }
  });
});
