/**
 * Tests the end of instances by close, abandon, and the end of their client, and that of shard
 * workers.
 */
import { expect, test, vi } from 'vitest';

import { sleep } from '../../../src/base/environment.ts';
import { shardOfKey } from '../../../src/base/key-hash.ts';
import type { Shard, ShardErrorContext, ShardInstance, ShardJoinOptions } from '../../../src/client/index.ts';
import { failure, settle } from '../fake-time.ts';
import { fails, never } from '../fake-transport.ts';
import { DRAIN_TIMEOUT_MS, sharding, SHARDS } from './fake-cluster.ts';

type Made = ReturnType<typeof sharding>;

const SHARD = shardOfKey('42', SHARDS);
const OTHER = (SHARD + 1) % SHARDS;

function join(made: Made, options: Partial<ShardJoinOptions> = {}): Promise<ShardInstance> {
  const onAcquire = options.worker === undefined ? { onAcquire: () => undefined } : {};
  return made.time.until(made.client.shards('orders').join({ ...onAcquire, ...options } as ShardJoinOptions));
}

test('close hands over each shard as soon as its calls have ended, and ends the lease', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const ended: number[] = [];
  const instance = await join(made, {
    onAcquire:
      ({ number }) =>
      () =>
        ended.push(number),
  });
  cluster.grant(SHARD, instance.lease);
  cluster.grant(OTHER, instance.lease);
  await settle();
  const running = Promise.withResolvers<void>();
  const call = instance.run('42', () => running.promise);
  const closing = instance.close();
  expect(instance.close()).toBe(closing);
  expect(instance.signal.aborted).toBe(true);
  expect(await failure(instance.run('42', () => 'late'))).toMatchObject({ code: 'ERR_NOT_OWNER' });
  await time.pass(10);
  expect(cluster.ends).toMatchObject([{ shard: OTHER, how: 'released' }]);
  running.resolve();
  await call;
  await time.pass(10);
  expect(ended).toEqual([OTHER, SHARD]);
  expect(cluster.ends).toHaveLength(2);
  expect(cluster.leases).toEqual([]);
  await closing;
});

test('close releases the shards with the sync that reports it: the cluster would grant them again', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  const instance = await join(made);
  cluster.grant(SHARD, instance.lease);
  await settle();
  node.next('shardsSync', fails('ERR_UNAVAILABLE', 'unknown'));
  const { token } = cluster.owner(SHARD);
  await time.until(instance.close());
  const syncs = node.asked.filter(({ method }) => method === 'shardsSync').map(({ request }) => request);
  const released = [{ shard: SHARD, token }];
  expect(syncs.slice(0, 2)).toMatchObject([
    { released, leaving: true },
    { released, leaving: true },
  ]);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('if the cluster refuses all syncs of an instance that leaves, its lease ends with all shards', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  // Takes longer than the lease lives without renewals.
  const instance = await join(made, { onAcquire: () => () => sleep(time, 8000) });
  cluster.grant(SHARD, instance.lease);
  await settle();
  node.always('shardsSync', fails('ERR_OVERLOADED', 'none'));
  await time.until(instance.close());
  expect(cluster.ends).toMatchObject([{ shard: SHARD, how: 'lost' }]);
  expect(cluster.leases).toEqual([]);
});

test('close takes no longer than the drain timeout, even if a function of the user hangs', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const instance = await join(made, { onAcquire: () => () => new Promise(() => undefined) });
  cluster.grant(SHARD, instance.lease);
  await settle();
  const started = time.now();
  await time.until(instance.close());
  expect(time.now() - started).toBeLessThanOrEqual(DRAIN_TIMEOUT_MS + 10);
  expect(cluster.leases).toEqual([]);
  await time.until(made.client.close());
  expect(time.pending).toBe(0);
});

test('an instance that joins after its caller has given up leaves at once', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  node.next('shardsJoin', never);
  const controller = new AbortController();
  const joining = failure(made.client.shards('orders').join({ onAcquire: () => undefined, signal: controller.signal }));
  await settle();
  controller.abort(new Error('too late'));
  expect(await joining).toMatchObject({ message: 'too late' });
  await time.until(made.client.close());
  const joins = node.asked.filter(({ method }) => method === 'shardsJoin');
  expect(joins).toHaveLength(2);
  expect(joins[1]!.attempt.once).toEqual(joins[0]!.attempt.once);
  expect(node.asked.filter(({ method }) => method === 'shardsLeave')).toHaveLength(1);
  expect(cluster.leases).toEqual([]);
});

test('close without a connection ends with the lease', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  const instance = await join(made);
  cluster.grant(SHARD, instance.lease);
  await settle();
  for (const method of ['shardsLeave', 'shardsSync', 'leaseRevoke'] as const) {
    node.always(method, fails('ERR_UNAVAILABLE', 'unknown'));
  }
  const started = time.now();
  await time.until(instance.close());
  expect(time.now() - started).toBeLessThan(7000);
});

test('a shard that is granted while the instance leaves is released at once, and never acquired', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  const acquired: number[] = [];
  const instance = await join(made, { onAcquire: ({ number }) => void acquired.push(number) });
  cluster.isMute = true;
  const { lease } = instance;
  const sync = node.answerOf('shardsSync');
  node.next('shardsSync', (call) => {
    cluster.grant(SHARD, lease);
    return sync(call);
  });
  await time.until(instance.close());
  expect(acquired).toEqual([]);
  expect(cluster.ends).toMatchObject([{ shard: SHARD, how: 'released' }]);
  expect(cluster.leases).toEqual([]);
});

test('close during onAcquire: its end runs once, then the shard is released', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const loaded = Promise.withResolvers<void>();
  const events: string[] = [];
  const instance = await join(made, {
    async onAcquire() {
      await loaded.promise;
      events.push('acquired');
      return () => events.push('ended');
    },
  });
  cluster.grant(SHARD, instance.lease);
  await settle();
  const call = failure(instance.run('42', () => events.push('call')));
  const closing = instance.close();
  expect(await call).toMatchObject({ code: 'ERR_NOT_OWNER' });
  await time.pass(1000);
  expect(cluster.ends).toEqual([]);
  loaded.resolve();
  await time.until(closing);
  expect(events).toEqual(['acquired', 'ended']);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('close during the back-off of onAcquire releases the shard at once', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const instance = await join(made, {
    onAcquire: () => Promise.reject(new Error('no database')),
    onError: () => undefined,
  });
  cluster.grant(SHARD, instance.lease);
  await time.pass(30_000);
  const started = time.now();
  await time.until(instance.close());
  expect(time.now() - started).toBeLessThan(50);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('abandon ends the lease at once, while functions still run', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const shards: Shard[] = [];
  const ended = Promise.withResolvers<void>();
  const instance = await join(made, {
    onAcquire(shard) {
      shards.push(shard);
      return () => ended.promise;
    },
  });
  cluster.grant(SHARD, instance.lease);
  await settle();
  const started = time.now();
  await time.until(instance.abandon());
  expect(time.now()).toBe(started);
  expect(cluster.ends).toMatchObject([{ shard: SHARD, how: 'lost' }]);
  expect(() => shards[0]!.guard()).toThrow('was lost');
  // Waits for the functions within the time limit.
  const closing = instance.close();
  ended.resolve();
  await time.until(closing);
  expect(time.now()).toBe(started);
  await time.pass(60_000);
  expect(cluster.leases).toEqual([]);
});

test('the client closes its instances first, while their functions can still use it', async () => {
  const made = sharding();
  const { time, cluster, client, node } = made;
  node.always('put', () => ({ revision: 1, created: true }));
  const written: unknown[] = [];
  const instance = await join(made, {
    onAcquire: () => async () => void written.push((await client.put('book', 'flushed')).created),
  });
  cluster.grant(SHARD, instance.lease);
  await settle();
  const closing = client.close();
  expect(await failure(join(made))).toMatchObject({ code: 'ERR_CLOSED' });
  await time.until(closing);
  expect(written).toEqual([true]);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
  expect(time.pending).toBe(0);
  expect(cluster.streams.every(({ closed }) => closed)).toBe(true);
});

test('a client that is closed while an instance joins leaves no instance behind', async () => {
  const made = sharding();
  const { time, cluster, client, node } = made;
  const answered = Promise.withResolvers<void>();
  node.next('shardsJoin', async ({ request }) => {
    await answered.promise;
    const ttlMs = 5000;
    const lease = cluster.join(request as { name: string }, ttlMs);
    return { lease, ttlMs, shards: SHARDS, version: cluster.version, drainTimeoutMs: 10_000 };
  });
  const joining = failure(client.shards('orders').join({ onAcquire: () => undefined }));
  await settle();
  const closing = client.close();
  answered.resolve();
  await time.until(closing);
  expect(await joining).toMatchObject({ code: 'ERR_CLOSED' });
  expect(cluster.leases).toEqual([]);
  expect(time.pending).toBe(0);
});

test('close while the instance joins again: it does not join', async () => {
  const made = sharding();
  const { time, cluster, node } = made;
  const instance = await join(made);
  node.always('shardsJoin', never);
  cluster.end(instance.lease);
  await time.pass(3000);
  await time.until(instance.close());
  cluster.serve(node);
  await time.pass(60_000);
  expect(cluster.leases).toEqual([]);
});

test('a worker runs for each shard, is called again if it ends early, and stops with the shard', async () => {
  const made = sharding();
  const { time, cluster } = made;
  const events: string[] = [];
  const errors: [unknown, ShardErrorContext][] = [];
  const instance = await join(made, {
    async worker({ number, draining }) {
      events.push(`start ${number}`);
      if (events.length === 1) return;
      if (events.length === 2) throw new Error('no connection');
      await new Promise((_, reject) => draining.addEventListener('abort', () => reject(draining.reason as Error)));
    },
    onError: (error, context) => errors.push([error, context]),
  });
  cluster.grant(SHARD, instance.lease);
  await time.pass(1000);
  expect(events).toEqual(Array.from({ length: 3 }, () => `start ${SHARD}`));
  expect(errors).toMatchObject([[{ message: 'no connection' }, { step: 'worker', shard: { number: SHARD } }]]);
  cluster.drain(SHARD);
  await time.pass(1);
  // The reason of `draining` is not an error.
  expect(errors).toHaveLength(1);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('a worker that throws for a minute gives its shard to another instance', async () => {
  const made = sharding();
  const { time, cluster } = made;
  let errors = 0;
  const instance = await join(made, {
    worker() {
      throw new Error('no database');
    },
    onError: () => void errors++,
  });
  cluster.grant(SHARD, instance.lease);
  await time.pass(59_000);
  expect(cluster.ends).toEqual([]);
  await time.pass(12_000);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
  expect(errors).toBeGreaterThan(5);
});

test('without onError an error becomes a warning of the process', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
  const made = sharding();
  const instance = await join(made, { onAcquire: () => Promise.reject(new Error('no database')) });
  made.cluster.grant(SHARD, instance.lease);
  await settle();
  const text = expect.stringContaining(`shard ${SHARD} of orders: onAcquire failed: Error: no database`) as string;
  expect(warn.mock.calls).toEqual([[text, 'KvorumWarning']]);
});
