/** A passing state of a node never gets an answer that clients of etcd take as final. */
import { expect, test } from 'vitest';

import { KvorumError, type ErrorCode } from '../../../src/errors.ts';
import type { Call } from '../../../src/etcd/handler.ts';
import { currentCaller } from '../../../src/node/platform/caller.ts';
import { FakeNode } from '../../support/http/fake-node.ts';
import { eventually } from '../../support/http/wire.ts';
import { enableAuth, logIn, must, SECRET, serveNode } from '../auth/served-node.ts';
import { frame, frameHead } from './frames.ts';
import { guestOf, serveEtcd } from './served.ts';

const OK = { status: 0, message: '' };
const RESUMED = { status: 14, message: expect.stringMatching(/^kvorum: /u) };
const HAS_LEADER = { hasleader: 'true' };
const PUT = frame('PutRequest', { key: Buffer.from('a') });

const PASSING: readonly ErrorCode[] = [
  ...(['ERR_NO_LEADER', 'ERR_TIMEOUT', 'ERR_UNAVAILABLE', 'ERR_CLOSED', 'ERR_MEMBER_REMOVED'] as const),
  ...(['ERR_OVERLOADED', 'ERR_RATE_LIMITED'] as const),
];

test('each stream and each login that meets a passing state gets UNAVAILABLE, with no text of etcd', async () => {
  const fail = (_: unknown, call: Call) =>
    Promise.reject(new KvorumError(call.metadata('code') as ErrorCode, 'planted'));
  const handlers = { Authenticate: fail, Watch: fail, LeaseKeepAlive: fail, Observe: fail, Snapshot: fail };
  const { call } = await serveEtcd(handlers);
  for (const method of Object.keys(handlers) as (keyof typeof handlers)[]) {
    for (const code of PASSING)
      expect(await call(method, frameHead(0), { code }), `${method} ${code}`).toEqual(RESUMED);
    expect((await call(method, frameHead(0), { code: 'ERR_INVALID_ARGUMENT' })).status).toBe(3);
  }
});

test('a login with hasleader is served during an election', async () => {
  const { call, node } = await serveEtcd();
  node.ready = false;
  expect(await call('Authenticate', frameHead(0), HAS_LEADER)).toEqual(OK);
});

/** Returns a member that has not joined yet. Once it has, `kva1.NAME` is a token of NAME. */
function startingNode() {
  const replicaStatus = { leaderId: null as string | null, hasHadLeader: false };
  const access = {
    revision: 0,
    limits: null,
    tokenEnds: () => [],
    authenticate: (token: string) => (node.clusterId === '' ? null : { name: token.slice(5), tokenId: '1' }),
    authenticateLogin: () => null,
    hasExpired: () => false,
  };
  const node = Object.assign(new FakeNode(), { clusterId: '', replicaStatus, access } as object) as Omit<
    FakeNode,
    'clusterId'
  > & { clusterId: string };
  return {
    node: node as FakeNode,
    join: () => void (node.clusterId = '7000'),
    lead: () => Object.assign(replicaStatus, { leaderId: '1', hasHadLeader: true }),
    hasLeader: () => replicaStatus.hasHadLeader,
  };
}

test('a starting member holds a write until it has a leader, and checks its token when it can', async () => {
  const { node, join, lead, hasLeader } = startingNode();
  const attempts: string[] = [];
  const Put = (): object => {
    attempts.push(currentCaller()!.name);
    if (!hasLeader()) throw new KvorumError('ERR_NO_LEADER', 'planted');
    return {};
  };
  const { call, untilMetric, untilIdle } = await serveEtcd({ Put }, { token: 'a-token-of-the-operator' }, node);
  const writes = ['kva1.app', 'wrong', undefined].map((token) => call('Put', PUT, { token, ...HAS_LEADER }));
  expect(await call('Put', PUT, { token: 'kva1.late', 'grpc-timeout': '30m' })).toMatchObject({ status: 4 });
  expect(await call('LeaseKeepAlive', frameHead(0), { token: 'kva1.app' })).toEqual(RESUMED);
  await untilMetric('kvorum_http_inflight_requests 3');
  join();
  await eventually(() => attempts.length === 1);
  lead();
  expect((await Promise.all(writes)).map(({ status }) => status)).toEqual([0, 16, 3]);
  expect(attempts).toEqual(['app', 'app']);
  await untilIdle();
});

test('a member that never had a leader answers what needs none, and sends streams with hasleader on', async () => {
  const { node, join } = startingNode();
  join();
  const Put = (): never => {
    throw new KvorumError('ERR_NO_LEADER', 'planted');
  };
  const { call, open, server } = await serveEtcd({ Put }, {}, node);
  const held = call('Put', PUT);
  expect(await call('Range', frameHead(0))).toEqual(OK);
  expect(await open('LeaseKeepAlive', HAS_LEADER).outcome).toEqual(RESUMED);
  server.stopAccepting();
  expect(await held).toEqual({ status: 14, message: 'etcdserver: no leader' });
});

test('a member that stays without a leader soon stops holding calls, and still ends no watch', async () => {
  const { node, join } = startingNode();
  const Put = (): never => {
    throw new KvorumError('ERR_NO_LEADER', 'planted');
  };
  const { call, open } = await serveEtcd({}, { guest: guestOf({ Put }, { startMs: 300 }) }, node);
  const noLeader = { status: 14, message: 'etcdserver: no leader' };
  expect(await call('Put', PUT, { token: 'kva1.app' })).toEqual(noLeader);
  join();
  expect([await call('Put', PUT), await call('Range', PUT, HAS_LEADER)]).toEqual([noLeader, noLeader]);
  expect(await open('LeaseKeepAlive', HAS_LEADER).outcome).toEqual(RESUMED);
});

test('600 logins at once from one address all succeed', async () => {
  const { client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const tokens = await Promise.all(Array.from({ length: 600 }, () => logIn(client, 'alice')));
  expect(new Set(tokens).size).toBe(600);
});

test('streams from before `auth enable` are told to resume, and a new one without a login is refused', async () => {
  const { node, client } = await serveNode({ secret: SECRET });
  const watch = { create_request: { key: 'shop/1' } };
  const [receiving, creating] = [client.stream('Watch.Watch'), client.stream('Watch.Watch')];
  for (const stream of [receiving, creating]) {
    stream.send(stream === receiving ? watch : { create_request: { key: 'quiet' } });
    await stream.next();
  }
  await enableAuth(client);
  await node.put('shop/1', 'secret');
  creating.send(watch);
  for (const stream of [receiving, creating]) expect(await stream.next()).toMatchObject({ error: { code: 14 } });
  const late = client.stream('Watch.Watch');
  late.send(watch);
  expect(await late.next()).toMatchObject({ canceled: true, cancel_reason: expect.stringContaining('name is empty') });
  late.cancel();
});

test.each(['Lock.Lock', 'Election.Campaign'])('a caller whose token ends in %s leaves the queue', async (method) => {
  const { client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const [root, alice] = [await logIn(client, 'root'), await logIn(client, 'alice')];
  const enter = async (ID: number, token: string) => {
    await must(client, 'Lease.LeaseGrant', { ID, TTL: 600 }, token);
    return await client.call(method, { name: 'shop/lock', lease: ID }, { metadata: { token } });
  };
  const queued = async (): Promise<unknown> =>
    (await must(client, 'KV.Range', { key: 'shop/', range_end: 'shop0' }, root))['count'] ?? 0;
  await enter(1, root);
  const waiting = enter(2, alice);
  await expect.poll(queued).toBe(2);
  await must(client, 'Auth.UserChangePassword', { name: 'alice', password: 'another' }, root);
  await must(client, 'Lease.LeaseRevoke', { ID: 1 }, root);
  expect(await waiting).toMatchObject({ error: { text: 'etcdserver: invalid auth token' } });
  expect(await queued()).toBe(0);
});

test('a stream of watches ends when its client has closed its side, and its last watch has ended', async () => {
  const { node, client } = await serveNode();
  const [closed, listening] = [client.stream('Watch.Watch'), client.stream('Watch.Watch')];
  for (const stream of [closed, listening]) stream.send({ create_request: { key: 'a' } });
  closed.send({ cancel_request: { watch_id: 0 } });
  for (const stream of [closed, listening]) stream.end();
  const answers = [await closed.next(), await closed.next(), await closed.next()];
  expect(answers).toMatchObject([{ created: true }, { canceled: true }, { error: { code: 0 } }]);
  await listening.next();
  await node.put('a', '1');
  expect(await listening.next()).toHaveProperty('events');
  listening.cancel();
});
