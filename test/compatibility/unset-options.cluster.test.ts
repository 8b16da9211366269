/**
 * An option that is `undefined` counts as absent, so that programs can pass on what may be unset,
 * such as `process.env.KVORUM_SECRET`, also with TypeScript's `exactOptionalPropertyTypes`.
 * The exceptions are the options that limit a call, such as a condition or a prefix.
 */
import { afterAll, beforeAll, expect, expectTypeOf, test } from 'vitest';

import * as client from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import type * as embedded from '../../src/index.ts';
import type * as testing from '../../src/testing/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

/** Names of the optional fields of T that cannot be `undefined`. */
type Strict<T> = T extends unknown
  ? { [K in keyof T]-?: object extends Pick<T, K> ? (undefined extends Required<T>[K] ? never : K) : never }[keyof T]
  : never;

test('only the options that limit a call refuse undefined', () => {
  expectTypeOf<Strict<{ a?: string; b?: string | undefined; c: string }>>().toEqualTypeOf<'a'>();

  expectTypeOf<Strict<embedded.NodeOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.HttpOptions>>().toBeNever();
  expectTypeOf<Strict<NonNullable<embedded.NodeOptions['limits']>>>().toBeNever();
  expectTypeOf<Strict<NonNullable<embedded.NodeOptions['store']>>>().toBeNever();
  expectTypeOf<Strict<NonNullable<embedded.NodeOptions['timing']>>>().toBeNever();
  expectTypeOf<Strict<NonNullable<embedded.NodeOptions['gossip']>>>().toBeNever();
  expectTypeOf<Strict<embedded.PutOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.ReadOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.ListOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.MutationOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.LockOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.CampaignOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.WatchOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.TxnRequest>>().toBeNever();
  expectTypeOf<Strict<embedded.NewMember>>().toBeNever();
  expectTypeOf<Strict<embedded.JoinTokenOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.DhtPutOptions>>().toBeNever();
  expectTypeOf<Strict<embedded.KvorumErrorOptions>>().toBeNever();

  expectTypeOf<Strict<client.ConnectOptions>>().toBeNever();
  expectTypeOf<Strict<client.BackoffOptions>>().toBeNever();
  expectTypeOf<Strict<client.PutOptions>>().toEqualTypeOf<'condition'>();
  expectTypeOf<Strict<client.ReadOptions>>().toBeNever();
  expectTypeOf<Strict<client.ListOptions>>().toEqualTypeOf<'prefix'>();
  expectTypeOf<Strict<client.WriteOptions>>().toEqualTypeOf<'condition'>();
  expectTypeOf<Strict<client.WatchOptions>>().toEqualTypeOf<'key' | 'prefix'>();
  expectTypeOf<Strict<client.LeaseOptions>>().toBeNever();
  expectTypeOf<Strict<client.LockOptions>>().toBeNever();
  expectTypeOf<Strict<client.SemaphoreOptions>>().toBeNever();
  expectTypeOf<Strict<client.CampaignOptions>>().toBeNever();
  expectTypeOf<Strict<client.ObserveOptions>>().toBeNever();
  expectTypeOf<Strict<client.RegisterOptions>>().toBeNever();
  expectTypeOf<Strict<client.CheckTiming>>().toBeNever();
  expectTypeOf<Strict<client.PickOptions>>().toBeNever();
  expectTypeOf<Strict<client.EjectionOptions>>().toBeNever();
  expectTypeOf<Strict<client.ServiceListOptions>>().toBeNever();
  expectTypeOf<Strict<client.ServiceWatchOptions>>().toBeNever();
  expectTypeOf<Strict<client.ShardJoinOptions>>().toBeNever();
  expectTypeOf<Strict<client.ShardSpaceOptions>>().toBeNever();
  expectTypeOf<Strict<client.ShardWatchOptions>>().toBeNever();

  expectTypeOf<Strict<testing.SimClusterOptions>>().toBeNever();
  expectTypeOf<Strict<testing.CheckOptions>>().toBeNever();
  expectTypeOf<Strict<testing.BudgetOptions>>().toBeNever();
});

const SECRET = 'a secret of sixteen bytes or more';
const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  node = await startNode({
    dataDir: directory,
    secret: SECRET,
    isolate: undefined,
    name: undefined,
    listen: undefined,
    initialCluster: undefined,
    join: undefined,
    role: undefined,
    replaces: undefined,
    joinToken: undefined,
    advertise: undefined,
    logger: undefined,
    registry: undefined,
    signal: undefined,
    metadata: undefined,
    limits: { maxKeyBytes: undefined },
    store: { keepMs: undefined },
    timing: { heartbeatMs: undefined },
    gossip: { probeIntervalMs: undefined },
    http: { port: 0, host: undefined, corsOrigin: undefined, maxInflightRequests: undefined },
  });
});

afterAll(() => node.close());

test('a node takes unset options of its calls for absent', async () => {
  const call = { timeoutMs: undefined, signal: undefined };
  const write = { ...call, once: undefined, prev: undefined };
  await node.put('a', '1', { ...write, contentType: undefined, lease: undefined });
  const { entry } = await node.get('a', { ...call, consistency: undefined, revision: undefined });
  expect(entry).toMatchObject({ version: 1, contentType: null });
  const span = { start: undefined, end: undefined };
  const page = { limit: undefined, cursor: undefined, keysOnly: undefined, countOnly: undefined };
  expect(await node.list({ ...call, ...span, ...page })).toMatchObject({ count: 1 });
  const seat = { lease: undefined, ttlMs: undefined, waitMs: undefined, keepPlace: undefined, owner: undefined };
  const lock = await node.locks.acquire('l', { ...call, ...seat, mode: undefined, permits: undefined });
  await node.locks.release('l', { token: lock.token, ...call });
});

const CLIENTS = {
  embedded: () => node.client({ timeout: undefined, backoff: undefined, owner: undefined }),
  HTTP: () => client.connect(node.url ?? '', { token: undefined, discover: undefined }),
  stream: () =>
    client.connect(`kvorum://${node.cluster().members[0]?.addresses[0]}`, { secret: SECRET, name: undefined }),
};

test.each(Object.entries(CLIENTS))('the %s client takes unset options for absent', async (_, connect) => {
  const kvorum = connect();
  const call = { timeout: undefined, signal: undefined, once: undefined };
  await kvorum.put('b', '1', { ...call, prev: undefined, lease: undefined });
  expect(await kvorum.get('b', { consistency: undefined, revision: undefined })).toMatchObject({ value: '1' });
  const written = client.put('b', '2', { lease: undefined, prev: undefined, contentType: undefined });
  expect(await kvorum.txn({ then: [written], else: undefined })).toMatchObject({ succeeded: true });
  const lock = await kvorum.lock('b', { ttl: undefined, wait: undefined, lease: undefined, mode: undefined });
  await lock.release();
  const term = await kvorum.election('b').campaign({ value: undefined, wait: undefined, ttl: undefined });
  await term.resign();
  const watch = kvorum.watch({
    prefix: 'b',
    from: undefined,
    filter: undefined,
    idleTimeout: undefined,
  });
  await watch.ready();
  await watch.close();
  const space = kvorum.shards('b');
  await space.create({ shards: undefined, drainTimeout: undefined, maxMovingRatio: undefined });
  await space.delete();
  const payments = { address: '127.0.0.1:9', instance: undefined, weight: undefined, check: undefined, ttl: undefined };
  const registration = await kvorum.services.register('payments', payments);
  const picker = kvorum.services.pick('payments', { decay: undefined, ejection: { time: undefined } });
  await picker.ready();
  expect(picker.next()).toMatchObject({ address: '127.0.0.1:9' });
  await picker.close();
  await registration.close();
  await kvorum.close();
});
