/** Tests shard spaces: requests to the cluster, the watch, and bad input. */
import { expect, test } from 'vitest';

import { owned, put } from '../../../src/client/index.ts';
import type { ShardJoinOptions, ShardMap } from '../../../src/client/index.ts';
import { failure, settle } from '../fake-time.ts';
import { fails, gives } from '../fake-transport.ts';
import { sharding } from './fake-cluster.ts';

const onAcquire = (): undefined => undefined;

test('settings are sent as they are given, and nothing else', async () => {
  const { client, time, node } = sharding();
  const orders = client.shards('orders');
  node.next('shardsCreate', gives({ created: true }), gives({ created: false }));
  node.always('shardsConfigure', gives(undefined));
  const settings = { drainTimeout: '5s', stabilizationTime: 2000, maxMovingRatio: 0.5 };
  expect(await time.until(orders.create({ shards: 128, ...settings }))).toBe(true);
  // The space exists, but its settings are still changed.
  expect(await time.until(orders.create({ drainTimeout: '5s' }))).toBe(false);
  await time.until(orders.configure({ maxMovingRatio: 1 }));
  await time.until(orders.pause());
  await time.until(orders.resume());
  expect(node.of('shardsCreate').map(({ request }) => request)).toEqual([
    { space: 'orders', shards: 128, drainTimeoutMs: 5000, stabilizationMs: 2000, maxMovingRatio: 0.5 },
    { space: 'orders', drainTimeoutMs: 5000 },
  ]);
  expect(node.of('shardsConfigure').map(({ request }) => request)).toEqual([
    { space: 'orders', drainTimeoutMs: 5000 },
    { space: 'orders', maxMovingRatio: 1 },
    { space: 'orders', paused: true },
    { space: 'orders', paused: false },
  ]);
});

test('spaces are listed, read, deleted; shards are moved', async () => {
  const { client, time, node, cluster } = sharding();
  node.always('shardsList', gives([{ space: 'orders' }]));
  node.always('shardsDelete', gives({ deleted: false }));
  node.always('shardsMove', gives(undefined));
  const orders = client.shards('orders');
  expect(await time.until(client.shardSpaces())).toEqual([{ space: 'orders' }]);
  expect(await time.until(orders.get())).toEqual(cluster.map);
  expect(await time.until(orders.delete())).toBe(false);
  await time.until(orders.move(17, 'shop-3'));
  expect(node.of('shardsMove')[0]!.request).toEqual({ space: 'orders', shard: 17, to: 'shop-3' });
});

test('a join sends the given options; the name is random by default', async () => {
  const { client, time, node } = sharding();
  const orders = client.shards('orders');
  const more = { address: '10.0.0.7:8080', version: '1.4.2', weight: 2, ttl: '9s', drainTimeout: '1s', shards: 64 };
  await time.until(orders.join({ onAcquire, instance: 'shop-1', ...more }));
  await time.until(orders.join({ onAcquire }));
  expect(node.of('shardsJoin').map(({ request }) => request)).toEqual([
    {
      space: 'orders',
      name: 'shop-1',
      address: '10.0.0.7:8080',
      appVersion: '1.4.2',
      weight: 2,
      shards: 64,
      ttlMs: 9000,
      drainTimeoutMs: 1000,
    },
    { space: 'orders', name: expect.stringMatching(/^[0-9a-v]{16}$/u) as string, ttlMs: 5000 },
  ]);
});

test('a write on condition that the shard is still owned', async () => {
  const { client, time, node } = sharding();
  node.always('txn', gives({ revision: 1, succeeded: true, responses: [{ put: {} }] }));
  const shard = { space: 'orders', number: 17, token: 1234 };
  await time.until(client.txn({ if: [owned(shard)], then: [put('orders/42/state', 'paid')] }));
  expect(node.of('txn')[0]!.request).toMatchObject({
    if: [{ target: 'shard', space: 'orders', shard: 17, operator: '=', value: 1234 }],
  });
});

test('watch gives the whole map, and again after each change; of several changes the last', async () => {
  const { client, time, cluster } = sharding();
  const watch = client.shards('orders').watch();
  const maps: ShardMap[] = [(await time.until(watch.next())).value!];
  const lease = cluster.join({ name: 'shop-1' });
  cluster.grant(17, lease);
  await settle();
  maps.push((await watch.next()).value!);
  const next = watch.next();
  cluster.drain(17);
  maps.push((await time.until(next)).value!);
  expect(maps.map(({ instances, owners }) => [instances.length, owners[17]!.lease, owners[17]!.draining])).toEqual([
    [0, null, false],
    [1, lease, false],
    [1, lease, true],
  ]);
  const last = watch.next();
  await watch.close();
  expect(await last).toEqual({ done: true, value: undefined });
});

test('a watch ends with its client, and rejects if no map can be had', async () => {
  const { client, time, node } = sharding();
  node.always('shardsWatch', fails('ERR_UNAVAILABLE'));
  expect(await failure(time.until(client.shards('other').watch().next()))).toMatchObject({ retryable: true });
  node.always('shardsWatch', fails('ERR_FORBIDDEN'));
  expect(await failure(time.until(client.shards('third').watch().next()))).toMatchObject({ code: 'ERR_FORBIDDEN' });
  const { client: open, time: clock } = sharding();
  const watch = open.shards('orders').watch();
  await clock.until(watch.next());
  const last = watch.next();
  await clock.until(open.close());
  expect(await last).toMatchObject({ done: true });
  expect(clock.pending).toBe(0);
});

test('a map with a gap is read anew', async () => {
  const { client, time, node, cluster } = sharding();
  const orders = client.shards('orders');
  await time.until(orders.shardOf('42'));
  cluster.tell({ ...cluster.map, version: cluster.version + 9, since: cluster.version + 5, left: [] });
  await time.pass(1000);
  expect(node.of('shardsWatch')).toHaveLength(2);
  expect(cluster.streams[0]!.closed).toBe(true);
});

const BAD: readonly (readonly [string, unknown])[] = [
  ['onAcquire', { onAcquire, worker: onAcquire }],
  ['onAcquire', { onAcquire: 'load' }],
  ['worker', { worker: 7 }],
  ['onError', { onAcquire, onError: true }],
  ['weight', { onAcquire, weight: 0 }],
  ['weight', { onAcquire, weight: 1.5 }],
  ['weight', { onAcquire, weight: '2' }],
  ['ttl', { onAcquire, ttl: '999ms' }],
  ['ttl', { onAcquire, ttl: 'soon' }],
  ['ttl', { onAcquire, ttl: '25h' }],
  ['drainTimeout', { onAcquire, drainTimeout: -1 }],
  ['shards', { onAcquire, shards: 100 }],
  ['shards', { onAcquire, shards: 8 }],
  ['address', { onAcquire, address: '' }],
  ['address', { onAcquire, address: { port: 80 } }],
  ['instance', { onAcquire, instance: 7 }],
  ['instance', { onAcquire, instance: '..' }],
  ['version', { onAcquire, version: 2 }],
];

for (const [option, options] of BAD) {
  test(`join refuses ${JSON.stringify(options)}`, async () => {
    const { client, node } = sharding();
    const error = await failure(client.shards('orders').join(options as ShardJoinOptions));
    expect(error).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option } });
    expect((error as Error).message).toContain(option);
    expect(node.asked).toEqual([]);
  });
}

test('other bad input: ERR_INVALID_ARGUMENT with the option', async () => {
  const { client, time } = sharding();
  const orders = client.shards('orders');
  const key = 42 as unknown as string;
  const invalid = (option: string): object => ({ code: 'ERR_INVALID_ARGUMENT', details: { option } });
  expect(() => client.shards('')).toThrow(expect.objectContaining(invalid('name')) as Error);
  expect(await failure(orders.owner(key))).toMatchObject(invalid('key'));
  expect(await failure(orders.shardOf(key))).toMatchObject(invalid('key'));
  expect(await failure(orders.route(key, () => 'never'))).toMatchObject(invalid('key'));
  expect(await failure(orders.route('42', 'pay' as never))).toMatchObject(invalid('call'));
  expect(await failure(orders.owner('42', { timeout: 'soon' }))).toMatchObject(invalid('timeout'));
  expect(await failure(orders.create({ maxMovingRatio: 0 }))).toMatchObject(invalid('maxMovingRatio'));
  expect(await failure(orders.configure({ stabilizationTime: '1w' }))).toMatchObject(invalid('stabilizationTime'));
  expect(await failure(orders.move(-1, 'shop-3'))).toMatchObject(invalid('shard'));
  expect(await failure(orders.move(1, ''))).toMatchObject(invalid('to'));
  const instance = await time.until(orders.join({ onAcquire }));
  expect(await failure(instance.run(key, () => 'never'))).toMatchObject(invalid('key'));
  expect(await failure(instance.run('42', 'pay' as never))).toMatchObject(invalid('call'));
});
