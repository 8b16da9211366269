/** Tests an instance in a shard space: how it acquires, drains, releases and loses shards. */
import { expect, test } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import type { Shard, ShardErrorContext, ShardInstance } from '../../../src/client/index.ts';
import type { ShardsSyncRequest } from '../../../src/client/shards/messages.ts';
import { failure, settle } from '../fake-time.ts';
import { fails, gives } from '../fake-transport.ts';
import { DRAIN_TIMEOUT_MS, sharding, SHARDS } from './fake-cluster.ts';

type Made = ReturnType<typeof sharding>;

/** Events of the shards, in order. */
interface Log {
  readonly events: string[];
  readonly errors: [unknown, ShardErrorContext][];
  readonly shards: Shard[];
}

async function joined(
  made: Made,
  { acquire, end }: { acquire?: (shard: Shard) => unknown; end?: (shard: Shard) => unknown } = {},
): Promise<Log & { readonly instance: ShardInstance }> {
  const log: Log = { events: [], errors: [], shards: [] };
  const instance = await made.time.until(
    made.client.shards('orders').join({
      instance: 'shop-1',
      address: '10.0.0.7:8080',
      async onAcquire(shard) {
        log.events.push(`acquire ${shard.number}`);
        await acquire?.(shard);
        log.shards.push(shard);
        log.events.push(`start ${shard.number}`);
        return async () => {
          log.events.push(`end ${shard.number}`);
          await end?.(shard);
          log.events.push(`ended ${shard.number}`);
        };
      },
      onError: (error, context) => log.errors.push([error, context]),
    }),
  );
  return { ...log, instance };
}

/** Returns a key of the shard. */
function keyOf(shard: number): string {
  for (let i = 0; ; i++) if (shardOfKey(`k${i}`, SHARDS) === shard) return `k${i}`;
}

function syncs(made: Made): ShardsSyncRequest[] {
  return made.node.of('shardsSync').map(({ request }) => request as ShardsSyncRequest);
}

const REFUSED = { code: 'ERR_NOT_OWNER', status: 409, statusCode: 409 };
const LOST = { code: 'ERR_SHARD_LOST' };

test('a shard that is granted is acquired, serves calls, and is released when it drains', async () => {
  const made = sharding();
  const { instance, events, shards } = await joined(made);
  const lease = instance.lease;
  expect(made.cluster.leases).toEqual([lease]);
  expect(await failure(instance.run(keyOf(17), () => 'done'))).toMatchObject(REFUSED);

  const token = made.cluster.grant(17, lease);
  await settle();
  expect(instance.owned).toMatchObject([{ space: 'orders', number: 17, token }]);
  expect(await instance.run(keyOf(17), (shard) => `${shard.number} ${shard.token}`)).toBe(`17 ${token}`);

  made.cluster.drain(17);
  await made.time.pass(1);
  expect(events).toEqual(['acquire 17', 'start 17', 'end 17', 'ended 17']);
  expect(made.cluster.ends).toMatchObject([{ shard: 17, token, how: 'released' }]);
  expect(instance.owned).toEqual([]);
  expect(() => shards[0]!.guard()).toThrow('shard 17 of "orders" was released');
  expect(shards[0]!.signal.aborted).toBe(true);
});

test('a drain waits for running calls, and accepts no new ones', async () => {
  const made = sharding();
  const { instance, events } = await joined(made);
  made.cluster.grant(17, instance.lease);
  await settle();
  const running = Promise.withResolvers<string>();
  const call = instance.run(keyOf(17), (shard) => {
    shard.draining.addEventListener('abort', () => events.push('told to finish'));
    return running.promise;
  });
  made.cluster.drain(17);
  await made.time.pass(2000);
  expect(events).toEqual(['acquire 17', 'start 17', 'told to finish']);
  expect(await failure(instance.run(keyOf(17), () => 'late'))).toMatchObject(REFUSED);
  running.resolve('paid');
  expect(await call).toBe('paid');
  await made.time.pass(1);
  expect(events.slice(3)).toEqual(['end 17', 'ended 17']);
  expect(made.cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('a call waits while its shard is being acquired', async () => {
  const made = sharding();
  const loaded = Promise.withResolvers<void>();
  const { instance, events } = await joined(made, { acquire: () => loaded.promise });
  made.cluster.grant(17, instance.lease);
  await settle();
  const call = instance.run(keyOf(17), () => events.push('call'));
  await made.time.pass(1000);
  loaded.resolve();
  await call;
  expect(events).toEqual(['acquire 17', 'start 17', 'call']);
});

test('releases of one turn share one sync, which is sent at once', async () => {
  const made = sharding();
  const { instance } = await joined(made);
  for (const shard of [1, 2, 3]) made.cluster.grant(shard, instance.lease);
  await settle();
  const before = syncs(made).length;
  for (const shard of [1, 2, 3]) made.cluster.drain(shard);
  await made.time.pass(1);
  const sent = syncs(made).slice(before);
  expect(sent.map(({ released }) => released.map(({ shard }) => shard))).toEqual([[1, 2, 3]]);
  expect(sent[0]!.seenVersion).toBeGreaterThanOrEqual(made.cluster.version - 1);
});

test('an owner whose drain does not end stops before the cluster takes the shard', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  made.cluster.grant(17, instance.lease);
  await settle();
  const call = instance.run(keyOf(17), () => new Promise(() => undefined));
  call.catch(() => undefined);
  const began = made.time.now();
  made.cluster.drain(17);
  await made.time.pass(DRAIN_TIMEOUT_MS * 0.99 - 1);
  shards[0]!.guard();
  expect(made.cluster.ends).toEqual([]);
  await made.time.pass(2);
  expect(() => shards[0]!.guard()).toThrow('was not released within its drain timeout');
  // The instance does not wait for the cluster's own timer, which started later.
  expect(made.cluster.ends).toMatchObject([{ how: 'released' }]);
  expect(made.cluster.ends[0]!.at).toBeLessThan(began + DRAIN_TIMEOUT_MS);
});

test('guard looks at the clock: a stalled event loop does not keep a drained shard', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  made.cluster.grant(17, instance.lease);
  await settle();
  instance.run(keyOf(17), () => new Promise(() => undefined)).catch(() => undefined);
  made.cluster.drain(17);
  await made.time.pass(8000);
  shards[0]!.guard();
  made.time.stall(1950);
  expect(() => shards[0]!.guard()).toThrow('drain timeout');
});

test('the drain timer starts before the version is acknowledged', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  made.cluster.grant(17, instance.lease);
  await settle();
  instance.run(keyOf(17), () => new Promise(() => undefined)).catch(() => undefined);
  // The map is late, so the answer to a sync is the first notice.
  made.cluster.isMute = true;
  made.cluster.drain(17);
  const drainVersion = made.cluster.version;
  const acknowledged: number[] = [];
  const tooEarly: number[] = [];
  made.node.always('shardsSync', ({ request }) => {
    const sync = request as ShardsSyncRequest;
    if (sync.seenVersion >= drainVersion && !shards[0]!.draining.aborted) tooEarly.push(sync.seenVersion);
    acknowledged.push(sync.seenVersion);
    return {
      ttlMs: 5000,
      time: 0,
      version: drainVersion,
      owned: [],
      draining: [{ shard: 17, token: shards[0]!.token }],
    };
  });
  await made.time.pass(5000);
  expect(tooEarly).toEqual([]);
  expect(acknowledged.at(0)).toBeLessThan(drainVersion);
  expect(acknowledged.at(-1)).toBe(drainVersion);
  expect(shards[0]!.draining.aborted).toBe(true);
});

test('an older map changes nothing after a newer sync, nor does a map that comes twice', async () => {
  const made = sharding();
  const { instance, events } = await joined(made);
  made.cluster.isMute = true;
  // The old map is news to the stream, which would drop a map that it has had.
  made.cluster.join({ name: 'other' });
  const old = { ...made.cluster.map, since: null, left: [] };
  made.cluster.grant(17, instance.lease);
  await made.time.pass(2000);
  expect(instance.owned).toHaveLength(1);
  made.cluster.tell(old);
  made.cluster.tell(old);
  const now = { ...made.cluster.map, since: null, left: [] };
  made.cluster.tell(now);
  made.cluster.tell(now);
  await settle();
  expect(instance.owned).toHaveLength(1);
  expect(events).toEqual(['acquire 17', 'start 17']);
});

test('an ownership starts after the earlier one of the same shard has ended here', async () => {
  const made = sharding();
  const flushed = Promise.withResolvers<void>();
  const { instance, events } = await joined(made, { end: () => flushed.promise });
  made.cluster.grant(17, instance.lease);
  await settle();
  made.cluster.drain(17, instance.lease);
  // The drain timeout passes, and the same instance gets the shard again.
  await made.time.pass(DRAIN_TIMEOUT_MS);
  expect(made.cluster.owner(17)).toMatchObject({ lease: instance.lease, draining: false });
  expect(events).toEqual(['acquire 17', 'start 17', 'end 17']);
  const call = instance.run(keyOf(17), (shard) => shard.token);
  flushed.resolve();
  expect(await call).toBe(made.cluster.owner(17).token);
  expect(events.slice(3)).toEqual(['ended 17', 'acquire 17', 'start 17']);
});

test('release() hands over the shard, which gets a new token', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  const token = made.cluster.grant(17, instance.lease);
  await settle();
  await instance.run(keyOf(17), (shard) => shard.release());
  await made.time.pass(1);
  expect(made.cluster.ends).toMatchObject([{ shard: 17, token, how: 'released' }]);
  made.cluster.grant(17, instance.lease);
  await settle();
  expect(shards[1]!.token).toBeGreaterThan(token);
});

test('a lost lease ends all ownerships, and the instance joins again without shards', async () => {
  const made = sharding();
  const { instance, events, shards } = await joined(made);
  const { lease } = instance;
  made.cluster.grant(17, lease);
  await settle();
  const running = Promise.withResolvers<void>();
  const call = instance.run(keyOf(17), () => running.promise);
  made.cluster.end(lease);
  made.cluster.isMute = true;
  await made.time.pass(2000);
  expect(instance.lease).not.toBe(lease);
  expect(made.cluster.leases).toEqual([instance.lease]);
  expect(instance.owned).toEqual([]);
  expect(() => shards[0]!.guard()).toThrow(expect.objectContaining(LOST) as Error);
  // The end of the ownership still waits for the call.
  expect(events).toEqual(['acquire 17', 'start 17']);
  running.resolve();
  await call;
  await settle();
  expect(events.slice(2)).toEqual(['end 17', 'ended 17']);
});

test('without a connection, ownerships end before the cluster ends the lease', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  made.cluster.grant(17, instance.lease);
  await made.time.pass(3000);
  const lastSync = made.node.of('shardsSync').at(-1)!.at;
  made.node.always('shardsSync', fails('ERR_UNAVAILABLE'));
  made.node.always('shardsJoin', fails('ERR_UNAVAILABLE'));
  made.node.always('shardsLeave', fails('ERR_UNAVAILABLE'));
  await made.time.pass(lastSync + 4949 - made.time.now());
  shards[0]!.guard();
  expect(made.cluster.ends).toEqual([]);
  await made.time.pass(2);
  expect(() => shards[0]!.guard()).toThrow('was lost with the lease');
  expect(made.cluster.ends).toEqual([]);
  await made.time.pass(100);
  expect(made.cluster.ends).toMatchObject([{ how: 'lost' }]);
  // The cluster is back.
  made.cluster.serve(made.node);
  await made.time.pass(10_000);
  expect(made.cluster.leases).toEqual([instance.lease]);
});

test.each([
  { holder: 'shop-1', fate: 'revoked', isKept: false },
  { holder: 'shop-2', fate: 'left alone', isKept: true },
])('if the id of a lost lease belongs to $holder after an outage, it is $fate', async ({ holder, isKept }) => {
  const made = sharding();
  // This lease does not expire, as in a cluster that is down.
  const lease = made.cluster.join({ name: holder });
  const answer = { lease, ttlMs: 5000, version: made.cluster.version, shards: SHARDS };
  made.node.next('shardsJoin', gives({ ...answer, drainTimeoutMs: DRAIN_TIMEOUT_MS }));
  const { instance } = await joined(made);
  for (const call of ['shardsSync', 'shardsJoin', 'shardsLeave'] as const) {
    made.node.always(call, fails('ERR_UNAVAILABLE'));
  }
  await made.time.pass(20_000);
  made.cluster.serve(made.node);
  await made.time.pass(10_000);
  expect(made.cluster.leases).toEqual(isKept ? [lease, instance.lease] : [instance.lease]);
});

test('a lease that is lost during onAcquire: its end runs once, with the signal aborted', async () => {
  const made = sharding();
  const loaded = Promise.withResolvers<void>();
  const aborted: boolean[] = [];
  const { instance, events } = await joined(made, {
    acquire: () => loaded.promise,
    end: ({ signal }) => aborted.push(signal.aborted),
  });
  made.cluster.grant(17, instance.lease);
  await settle();
  const call = failure(instance.run(keyOf(17), () => 'never'));
  made.cluster.end(instance.lease);
  await made.time.pass(3000);
  expect(await call).toMatchObject(REFUSED);
  loaded.resolve();
  await settle();
  expect(events).toEqual(['acquire 17', 'start 17', 'end 17', 'ended 17']);
  expect(aborted).toEqual([true]);
});

test('onAcquire that throws is called again; after a minute of errors the shard is released', async () => {
  const made = sharding();
  const { instance, events, errors } = await joined(made, {
    acquire: () => {
      throw new Error('no database');
    },
  });
  const token = made.cluster.grant(17, instance.lease);
  await made.time.pass(59_000);
  expect(events.length).toBeGreaterThan(5);
  expect(errors[0]).toMatchObject([
    { message: 'no database' },
    { space: 'orders', step: 'onAcquire', shard: { token } },
  ]);
  expect(made.cluster.ends).toEqual([]);
  await made.time.pass(12_000);
  expect(made.cluster.ends).toMatchObject([{ shard: 17, token, how: 'released' }]);
  expect(events.every((event) => event === 'acquire 17')).toBe(true);
  const tries = events.length;
  await made.time.pass(60_000);
  expect(events).toHaveLength(tries);
});

test('an end function that throws is reported, and the shard is released', async () => {
  const made = sharding();
  const { instance, errors } = await joined(made, {
    end: () => {
      throw new Error('disk full');
    },
  });
  made.cluster.grant(17, instance.lease);
  await settle();
  made.cluster.drain(17);
  await made.time.pass(1);
  expect(errors).toMatchObject([[{ message: 'disk full' }, { step: 'end' }]]);
  expect(made.cluster.ends).toHaveLength(1);
});

test('syncs report the work per second of each shard, once the instance has counted any', async () => {
  const made = sharding();
  const { instance, shards } = await joined(made);
  made.cluster.grant(17, instance.lease);
  made.cluster.grant(18, instance.lease);
  await made.time.pass(4000);
  expect(syncs(made).every((sync) => !('loads' in sync))).toBe(true);

  const before = syncs(made).length;
  for (let i = 0; i < 20; i++) await instance.run(keyOf(17), () => undefined);
  shards.find(({ number }) => number === 18)!.countWork(500);
  await made.time.pass(4000);
  const reports = syncs(made)
    .slice(before)
    .flatMap(({ loads }) => (loads === undefined ? [] : [loads]));
  // The first measurement has begun with the join.
  expect(Object.keys(reports[0]!)).toEqual(['17', '18']);
  expect(reports[0]![18]! / reports[0]![17]!).toBeCloseTo(25, 0);
  expect(reports[0]![17]).toBeGreaterThan(2);
  expect(reports[0]![17]).toBeLessThan(6);
  expect(reports.at(-1)).toEqual({});
  for (const units of [-1, NaN, 1e308]) expect(() => shards[0]!.countWork(units)).toThrow('units must be a number');
});
