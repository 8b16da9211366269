/** Calls over gRPC: bad input, time limits, back pressure, and the limits of the HTTP server. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';

import { expect, onTestFinished, test, vi } from 'vitest';

import type { NodeAccess } from '../../../src/api/access.ts';
import type { AuditEvent } from '../../../src/api/audit.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { Call } from '../../../src/etcd/handler.ts';
import { CallerLimiter } from '../../../src/node/api/access/caller-limiter.ts';
import { currentCaller } from '../../../src/node/platform/caller.ts';
import { FakeNode } from '../../support/http/fake-node.ts';
import { eventually } from '../../support/http/wire.ts';
import { frame, frameHead } from './frames.ts';
import { guestOf, serveEtcd, type RawCall, type ServedEtcd } from './served.ts';

const KEY = frame('RangeRequest', { key: Buffer.from('a') });
const RENEWAL = frame('LeaseKeepAliveRequest', { ID: 1n });
const OK = { status: 0, message: '' };
const TOO_MANY = { status: 8, message: 'etcdserver: too many requests' };
const CANCEL = 8;

async function openStream({ open }: ServedEtcd, headers = {}): Promise<RawCall> {
  const call = open('LeaseKeepAlive', headers);
  call.stream.write(RENEWAL);
  await once(call.stream, 'data');
  return call;
}

async function waitForAbort(_: unknown, { signal }: Call): Promise<never> {
  if (!signal.aborted) await once(signal, 'abort');
  throw signal.reason;
}

test.each([
  ['no message', Buffer.alloc(0), {}, 2, 'EOF'],
  ['half a message', frameHead(9), {}, 2, 'unexpected EOF'],
  ['a damaged message', Buffer.concat([frameHead(2), Buffer.of(10, 9)]), {}, 13, 'error unmarshalling request'],
  ['a length of 4 GiB', frameHead(2 ** 32 - 1), {}, 8, 'larger than max (4294967295 vs. 2097152)'],
  ['the flag of compression', frameHead(0, 1), {}, 13, 'compressed flag set'],
  ['gzip', KEY, { 'grpc-encoding': 'gzip' }, 12, 'Decompressor is not installed for grpc-encoding "gzip"'],
  ['an unknown method', KEY, { ':path': '/etcdserverpb.KV/X' }, 12, 'unknown method X for service etcdserverpb.KV'],
  ['an unknown service', KEY, { ':path': '/constructor' }, 12, 'unknown service constructor'],
  ['a deadline in the past', KEY, { 'grpc-timeout': '0n' }, 4, 'context deadline exceeded'],
  ['a malformed deadline', KEY, { 'grpc-timeout': 'soon' }, 'reset 1', ''],
])('a call with %s is refused, and the connection stays', async (_, bytes, headers, status, text) => {
  const { call, untilIdle } = await serveEtcd();
  expect(await call('Range', bytes, headers)).toEqual({ status, message: expect.stringContaining(text) });
  expect(await call('Range', KEY)).toEqual(OK);
  await untilIdle();
});

test('a client that goes on sending after its request is answered and stopped', async () => {
  const { open, untilIdle } = await serveEtcd();
  const { stream, outcome } = open('Range');
  stream.write(Buffer.concat([KEY, Buffer.alloc(100_000)]));
  expect(await outcome).toEqual(OK);
  await eventually(() => stream.closed);
  await untilIdle();
});

test('a stream that ends within a message fails after its earlier responses', async () => {
  const served = await serveEtcd();
  const call = await openStream(served);
  expect(await call.end(RENEWAL.subarray(0, -1))).toEqual({ status: 2, message: 'unexpected EOF' });
  expect(await (await openStream(served)).end()).toEqual(OK);
  await served.untilIdle();
});

test.each(['Range', 'LeaseKeepAlive'] as const)('%s fails if the rest of a message does not arrive', async (method) => {
  const { open, untilIdle } = await serveEtcd({}, { requestTimeoutMs: 300 });
  const { stream, outcome } = open(method);
  stream.write(frameHead(10));
  expect(await outcome).toEqual({ status: 4, message: 'kvorum: the request did not arrive in time' });
  await untilIdle();
});

function ledMember() {
  const replicaStatus: { leaderId: string | null } = { leaderId: '101' };
  return Object.assign(new FakeNode(), { replicaStatus });
}

test('a range that is not confirmed in time is repeated only once, so that its client moves on', async () => {
  const Range = vi.fn<() => Promise<never>>(() => Promise.reject(new KvorumError('ERR_TIMEOUT', 'planted')));
  const { call } = await serveEtcd({ Range });
  expect(await call('Range', KEY, { 'grpc-timeout': '20S' })).toMatchObject({ status: 14 });
  expect(Range).toHaveBeenCalledTimes(2);
});

test('a deadline limits the calls of the node, and aborts a waiting handler', async () => {
  const { call, node, untilIdle } = await serveEtcd({ Lock: waitForAbort }, {}, ledMember());
  await call('Put', KEY, { 'grpc-timeout': '3900m' });
  await call('Put', KEY, { 'grpc-timeout': '99999999H' });
  expect(node.calls[0]!.options.timeoutMs).toBeLessThanOrEqual(3900);
  expect(node.calls[1]!.options.timeoutMs).toBe(60_000);
  expect(await call('Lock', KEY, { 'grpc-timeout': '20m' })).toMatchObject({ status: 4 });
  await untilIdle();
});

test('a write waits until its deadline under one leader, and for 4 s if the leader is lost', async () => {
  const node = ledMember();
  const { call, untilIdle } = await serveEtcd({}, {}, node);
  const release = node.hold();
  const slow = call('Put', KEY, { 'grpc-timeout': '20S' });
  await eventually(() => node.calls.length === 1);
  expect(node.calls[0]!.options.timeoutMs).toBeGreaterThan(4000);
  const now = performance.now.bind(performance);
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + 5000);
  onTestFinished(() => clock.mockRestore());
  const checks = vi.spyOn(node, 'head');
  await eventually(() => checks.mock.calls.length > 2);
  node.replicaStatus.leaderId = null;
  expect(await slow).toEqual({ status: 14, message: 'etcdserver: request timed out' });
  // Without a leader, a write gets the node's own time-out and its error.
  release();
  await call('Put', KEY, { 'grpc-timeout': '20S' });
  expect(node.calls[1]!.options.timeoutMs).toBeUndefined();
  await untilIdle();
});

test.each(['stream', 'connection'])('the loss of its %s aborts a waiting call', async (lost) => {
  const { open, session, untilMetric, untilIdle } = await serveEtcd({ Lock: waitForAbort });
  const { stream } = open('Lock');
  stream.end(KEY);
  await untilMetric(`kvorum_http_inflight_body_bytes ${KEY.length}`);
  if (lost === 'stream') stream.close(CANCEL);
  else session.destroy();
  await untilMetric('route="/v3lockpb.Lock/Lock",status="499"} 1');
  await untilIdle();
  expect(stream.closed).toBe(true);
});

test('a cancelled call counts towards the limit until the node has finished it', async () => {
  const { open, call, node, untilIdle } = await serveEtcd({}, { maxInflightRequests: 1, maxQueueBytes: 0 });
  const release = node.hold();
  const { stream } = open('Put');
  stream.end(KEY);
  await eventually(() => node.calls.length === 1);
  stream.close(CANCEL);
  expect(await call('Range', KEY)).toEqual(TOO_MANY);
  release();
  await untilIdle();
  expect(await call('Range', KEY)).toEqual(OK);
});

test('a stream frees the memory of each request', async () => {
  const served = await serveEtcd({}, { maxInflightBodyBytes: 1000 });
  const call = await openStream(served);
  for (let round = 0; round < 200; round++) {
    call.stream.write(RENEWAL);
    await once(call.stream, 'data');
  }
  await served.untilMetric('kvorum_http_inflight_body_bytes 0');
  expect(await call.end()).toEqual(OK);
});

test('a stream that has waited in vain gets UNAVAILABLE, after which clients try again', async () => {
  const served = await serveEtcd({}, { maxStreams: 1, requestTimeoutMs: 200 });
  const first = await openStream(served);
  const refusal = { status: 14, message: 'kvorum: too many streams at the same time' };
  expect(await served.open('LeaseKeepAlive').outcome).toEqual(refusal);
  await first.end();
  await openStream(served);
});

test('calls wait for a late event loop instead of failing', async () => {
  const { call, send } = await serveEtcd({}, { maxEventLoopDelayMs: 300 });
  await call('Range', KEY);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400);
  await sleep(1);
  const [outcome, answer] = await Promise.all([call('Range', KEY), send('/v3/kv/range', { method: 'POST' })]);
  expect([outcome, answer.status]).toEqual([OK, 200]);
});

test('a client that does not read slows its handler down, and loses its stream in the end', async () => {
  let sentBytes = 0;
  const { open, untilMetric, untilIdle } = await serveEtcd(
    {
      async Snapshot(_, call) {
        while (!call.signal.aborted) {
          sentBytes += 10_000;
          if (!call.send({ blob: Buffer.alloc(10_000) })) await call.drained();
        }
      },
    },
    { streamStallMs: 100 },
  );
  open('Snapshot').stream.pause().end(frameHead(0));
  await untilMetric('route="/etcdserverpb.Maintenance/Snapshot",status="200"} 1');
  await untilIdle();
  expect(sentBytes).toBeLessThan(500_000);
});

test('an unread response is dropped after the time limit', async () => {
  const { open } = await serveEtcd(
    { Range: () => ({ kvs: [{ value: Buffer.alloc(1_000_000) }] }) },
    { streamStallMs: 20 },
  );
  const { stream } = open('Range');
  stream.pause().end(KEY);
  await eventually(() => stream.closed);
  expect(stream.rstCode).toBe(CANCEL);
});

test('a handler that does not read slows its client down', async () => {
  const reading = Promise.withResolvers<void>();
  let count = 0;
  const { call } = await serveEtcd(
    {
      async Watch(requests) {
        await reading.promise;
        for await (const _ of requests) count++;
      },
    },
    { maxInflightBodyBytes: 300_000 },
  );
  const request = frame('WatchRequest', { createRequest: { key: Buffer.alloc(1000) } });
  const outcome = call('Watch', Buffer.concat(Array.from({ length: 1000 }, () => request)));
  await sleep(50);
  reading.resolve();
  expect([await outcome, count]).toEqual([OK, 1000]);
});

test('without a leader, hasleader fails calls and ends streams; other streams stay', async () => {
  const served = await serveEtcd();
  const hasleader = { hasleader: 'true' };
  const [strict, lenient] = [await openStream(served, hasleader), await openStream(served)];
  served.node.ready = false;
  const noLeader = { status: 14, message: 'etcdserver: no leader' };
  expect(await served.call('Range', KEY, hasleader)).toEqual(noLeader);
  expect(await strict.outcome).toEqual(noLeader);
  expect([await served.call('Range', KEY), await lenient.end()]).toEqual([OK, OK]);
});

test('a stream with hasleader that begins during an election is served', async () => {
  const served = await serveEtcd({}, { guest: guestOf({}, { electionTimeoutMs: 60_000 }) });
  served.node.ready = false;
  const stream = served.open('LeaseKeepAlive', { hasleader: 'true' });
  expect(await stream.end(RENEWAL)).toEqual(OK);
});

test('an unexpected error is logged, and its text stays on the node', async () => {
  const logged: object[] = [];
  const logger = { debug() {}, info() {}, warn() {}, error: (fields: object) => void logged.push(fields) };
  const bug = new TypeError('planted');
  const { call, untilMetric } = await serveEtcd({ Range: () => Promise.reject(bug) }, { logger });
  expect(await call('Range', KEY)).toEqual({ status: 13, message: 'kvorum: internal error; see the log of the node' });
  expect(logged).toEqual([{ err: bug, method: 'Range' }]);
  await untilMetric('route="/etcdserverpb.KV/Range",status="500"} 1');
});

test('the HTTP token is needed in either field, and refusals are in the audit log', async () => {
  const events: AuditEvent[] = [];
  const audit = { hasWrites: true, lost: 0, record: (event: AuditEvent) => void events.push(event) };
  let token = 'a-token-of-the-operator';
  const node = Object.assign(new FakeNode(), { audit });
  const served = await serveEtcd({}, { token: () => token, streamHeartbeatMs: 10 }, node);
  const { call } = served;
  expect(await call('Put', KEY)).toEqual({ status: 3, message: 'etcdserver: user name is empty' });
  expect(await call('Put', KEY, { token: 'wrong' })).toEqual({ status: 16, message: 'etcdserver: invalid auth token' });
  expect([await call('Put', KEY, { token }), await call('Authenticate', KEY)]).toEqual([OK, OK]);
  const refusal = { call: 'request', outcome: 'ERR_UNAUTHENTICATED', request: 'POST /etcdserverpb.KV/Put' };
  expect(events).toMatchObject([refusal, refusal, { call: 'put', outcome: 'ok', key: 'a', address: '127.0.0.1' }]);
  const stream = await openStream(served, { authorization: `Bearer ${token}` });
  token = 'the-next-token-of-the-operator';
  expect(await stream.outcome).toEqual({
    status: 14,
    message: 'kvorum: the token of this stream is not valid any more',
  });
});

/** Returns a node on which `kva1.NAME` is a token of NAME. */
function nodeWithPolicy(): FakeNode {
  const policy = { enforce: true, principals: {} };
  const access = {
    revision: 1,
    limits: new CallerLimiter({ now: () => 0, policy: () => policy, refused: () => undefined }),
    tokenEnds: () => [],
    authenticate: (token) => ({ name: token.slice('kva1.'.length), tokenId: '1' }),
    authenticateLogin: () => null,
    hasExpired: () => false,
    ended: ({ name }) => (name === 'revoked' ? 'was revoked' : null),
  } satisfies Partial<NodeAccess>;
  return Object.assign(new FakeNode(), { access });
}

test('calls with different tokens on one connection run as their own callers', async () => {
  const Range = async (_: unknown, call: Call): Promise<never> => {
    await sleep(1);
    const code = call.metadata('refuse') === undefined ? 'ERR_NOT_FOUND' : 'ERR_FORBIDDEN';
    throw new KvorumError(code, currentCaller()!.name);
  };
  const { call } = await serveEtcd({ Range }, {}, nodeWithPolicy());
  const textsOf = async (tokens: readonly (string | undefined)[], headers = {}): Promise<string[]> =>
    (await Promise.all(tokens.map((token) => call('Range', KEY, { token, ...headers })))).map(({ message }) => message);
  expect(await textsOf(['kva1.a', 'kva1.b', undefined, 'kva1.a'])).toEqual(
    ['a', 'b', 'anonymous', 'a'].map((name) => `kvorum: ${name}`),
  );
  expect(await textsOf(['kva1.a', undefined, 'kva1.revoked', 'of-etcd'], { refuse: 'yes' })).toEqual(
    ['permission denied', 'user name is empty', 'invalid auth token', 'invalid auth token'].map(
      (text) => `etcdserver: ${text}`,
    ),
  );
});

test('a caller that floods the node gets half of the places, and keeps its leases', async () => {
  const served = await serveEtcd({}, { maxInflightRequests: 20 }, nodeWithPolicy());
  const { call, node } = served;
  const release = node.hold();
  const flood = Array.from({ length: 11 }, () => call('Put', KEY, { token: 'kva1.orders' }));
  expect(await flood[10]).toEqual(TOO_MANY);
  expect(await call('Range', KEY, { token: 'kva1.stock' })).toEqual(OK);
  await openStream(served, { token: 'kva1.orders' });
  release();
  expect((await Promise.all(flood)).filter(({ status }) => status === 0)).toHaveLength(10);
});
