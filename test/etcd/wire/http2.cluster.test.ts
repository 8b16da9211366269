/** HTTP/2 as real clients use it: requests that are no gRPC, resets, and any `:authority`. */
import { once } from 'node:events';
import type { ClientHttp2Session, ClientHttp2Stream, IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http2';
import { buffer } from 'node:stream/consumers';

import { expect, test } from 'vitest';

import { budgetOf } from '../../../src/base/budget.ts';
import { repairAuthority } from '../../../src/etcd/grpc/authority.ts';
import { eventually, Wire } from '../../support/http/wire.ts';
import { serveNode } from '../auth/served-node.ts';
import { callHeaders, frame, http2Frame, OPENING, PREFACE, TYPE, typesIn } from './frames.ts';
import { connect, serveEtcd } from './served.ts';

const RANGE = '/etcdserverpb.KV/Range';
const RENEW = '/etcdserverpb.Lease/LeaseKeepAlive';
const SETTINGS_ACK = http2Frame(TYPE.settings, 1, 0);
const CANCEL = 8;

function request(session: ClientHttp2Session, line: string, headers: OutgoingHttpHeaders = {}): ClientHttp2Stream {
  const [method, path] = line.split(' ');
  // The tests look at the code of a reset.
  return session.request({ ':method': method, ':path': path, ...headers }).on('error', () => undefined);
}

async function answerOf(stream: ClientHttp2Stream) {
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders];
  return { status: Number(headers[':status']), headers, text: (await buffer(stream)).toString() };
}

const REQUESTS: readonly (readonly [line: string, headers?: Record<string, string>, body?: string])[] = [
  ['GET /livez'],
  ['GET /version'],
  ['GET /v1/kv/a'],
  ['HEAD /v1/kv/a'],
  ['GET /v1/kv/a', { 'if-none-match': '*' }],
  ['GET /v1/kv/large'],
  [`GET /v1/kv/${'%C3%A4'.repeat(2000)}`, { cookie: 'x'.repeat(10_000) }],
  ['GET /v1/kv/a', { origin: 'https://foreign.test', 'sec-fetch-site': 'cross-site' }],
  ['PATCH /v1/kv/a'],
  ['PUT /v1/kv/a', { 'if-none-match': '*' }, 'second'],
  ['POST /v1/txn', { 'content-type': 'application/json' }, '{"then": ['],
  ['POST /v3/kv/range', {}, '{"key":"YQ=="}'],
  ['POST /v3/kv/range', { 'content-length': '14' }, '{"key":"YQ=="}'],
  ['POST /v3/nothing'],
];

test('each request gets the same answer over HTTP/2 as over HTTP/1.1', async () => {
  const { session, send, put, untilIdle } = await serveEtcd();
  await put('/v1/kv/a', 'first');
  const large = await answerOf(request(session, 'PUT /v1/kv/large').end('0123456789'.repeat(100_000)));
  expect(large.status).toBeLessThan(300);
  for (const [line, given = {}, body] of REQUESTS) {
    const [method = '', target = ''] = line.split(' ');
    const headers = { ...given, 'x-request-id': 'same' };
    const expected = await send(target, { method, headers, ...(body !== undefined && { body }) });
    const stream = request(session, line, headers);
    const actual = await answerOf(stream.writableEnded ? stream : stream.end(body));
    const { date: _date, connection: _connection, 'keep-alive': _keepAlive, ...common } = expected.headers;
    expect(actual, line.slice(0, 40)).toMatchObject({ status: expected.status, headers: common, text: expected.text });
  }
  await untilIdle();
});

test('a body that its client resets is not stored, and a client that expects 100 gets it', async () => {
  const { session, node, untilMetric, untilIdle } = await serveEtcd();
  const abort = new AbortController();
  const headers = { ':method': 'PUT', ':path': '/v1/kv/a', expect: '100-continue' };
  const stream = session.request(headers, { signal: abort.signal }).on('error', () => undefined);
  await once(stream, 'continue');
  stream.write('half');
  await untilMetric('kvorum_http_inflight_body_bytes 4');
  abort.abort();
  await untilIdle();
  await untilMetric('kvorum_http_connections 1');
  expect(node.calls).toEqual([]);
});

test('event streams of both APIs run side by side on one connection, and end with their streams', async () => {
  const { node, url } = await serveNode();
  const session = connect(url);
  const streams = [request(session, 'GET /v1/watch?key=a'), request(session, 'POST /v3/watch')];
  streams[1]!.end(JSON.stringify({ create_request: { key: btoa('a') } }));
  const texts = ['', ''];
  for (const [at, stream] of streams.entries()) stream.on('data', (chunk: Buffer) => (texts[at] += String(chunk)));
  await Promise.all(streams.map((stream) => once(stream, 'response')));
  await node.put('a', 'planted');
  await eventually(() => texts[0]!.includes('planted') && texts[1]!.includes(btoa('planted')));
  for (const stream of streams) stream.close(CANCEL);
  const metrics = async (): Promise<string> => (await answerOf(request(session, 'GET /metrics'))).text;
  await expect.poll(metrics).toContain('kvorum_http_streams 0\n');
});

test('an unread answer counts against the budget, and is reset in the end', async () => {
  const { node, url } = await serveNode({ http: { streamStallMs: 500 } });
  await node.put('large', Buffer.alloc(1_000_000));
  const budget = budgetOf(node);
  await eventually(() => budget.usedBytes < 100_000);
  const stream = request(connect(url), 'GET /v1/kv/large').pause();
  await eventually(() => budget.usedBytes >= 1_000_000);
  await eventually(() => stream.closed && budget.usedBytes < 100_000);
  expect(stream.rstCode).not.toBe(0);
});

test('a client replaces all its streams at once, again and again, and keeps its connection', async () => {
  const { port, untilMetric } = await serveEtcd();
  const wire = new Wire(port);
  const countOf = (type: number): number => typesIn(wire.received).filter((each) => each === type).length;
  const count = 900;
  const idsOf = (round: number): number[] => Array.from({ length: count }, (_, at) => 2 * (count * round + at) + 1);
  const renewal = frame('LeaseKeepAliveRequest', { ID: 1n });
  wire.write(OPENING);
  let acknowledged = 0;
  wire.socket.on('data', () => {
    for (; acknowledged < settingsIn(wire.received); acknowledged++) wire.write(SETTINGS_ACK);
  });
  await eventually(() => acknowledged > 0);
  for (let round = 0; round < 4; round++) {
    const resets =
      round === 0 ? [] : idsOf(round - 1).map((id) => http2Frame(TYPE.reset, 0, id, Buffer.of(0, 0, 0, 8)));
    const calls = idsOf(round).flatMap((id) => [callHeaders(id, RENEW), http2Frame(TYPE.data, 0, id, renewal)]);
    wire.write(Buffer.concat([...resets, ...calls]));
    await wire.until(() => countOf(TYPE.data) + countOf(TYPE.reset) >= count * (round + 1) || wire.closed);
  }
  expect([countOf(TYPE.reset), countOf(TYPE.goAway), wire.closed]).toEqual([0, 0, false]);
  await untilMetric(`kvorum_http_streams ${count}`);
});

/** Counts the SETTINGS frames that are no acknowledgements. */
function settingsIn(received: string): number {
  const bytes = Buffer.from(received, 'latin1');
  let count = 0;
  for (let at = 0; at + 9 <= bytes.length; at += 9 + bytes.readUIntBE(at, 3)) {
    if (bytes[at + 3] === TYPE.settings && bytes[at + 4] === 0) count++;
  }
  return count;
}

const plain = (text: string): Buffer => Buffer.concat([Buffer.of(text.length), Buffer.from(text)]);

test.each([
  ['www.example.com', Buffer.from('8cf1e3c2e5f23a6ba0ab90f4ff', 'hex'), false],
  ['[::1]:2379', plain('[::1]:2379'), false],
  ['http://a', Buffer.from('869d29aee30c0f', 'hex'), true],
  ['#initially=[a:1]', plain('#initially=[a:1]'), true],
])('the authority %s is repaired only if it is no host', (_, authority, isRepaired) => {
  const headers = callHeaders(1, RANGE, authority);
  expect(repairAuthority(headers)).toBe(isRepaired);
  expect(repairAuthority(headers)).toBe(false);
});

test.each([
  ['at once', []],
  ['after a PING', [http2Frame(TYPE.ping, 0, 0, Buffer.alloc(8))]],
])('each call of a Go client is repaired, wherever its bytes are split, if the first comes %s', async (_, before) => {
  const { port } = await serveEtcd();
  const wire = new Wire(port);
  wire.socket.setNoDelay();
  wire.write(Buffer.concat([PREFACE, http2Frame(TYPE.settings, 0, 0)]));
  await wire.until(({ received }) => typesIn(received).includes(TYPE.settings));
  wire.write(Buffer.concat([SETTINGS_ACK, ...before]));
  if (before.length > 0) await wire.until(({ received }) => typesIn(received).includes(TYPE.ping));
  for (let at = 0; at < 110; at++) {
    const key = Buffer.from(`key-${at}.`);
    const headers = callHeaders(2 * at + 1, RANGE, plain('#initially=[http://a:1;http://b:2]'));
    const bytes = Buffer.concat([headers, http2Frame(TYPE.data, 1, 2 * at + 1, frame('RangeRequest', { key }))]);
    wire.write(bytes.subarray(0, at));
    for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate);
    wire.write(bytes.subarray(at));
    await wire.until(({ received }) => received.includes(String(key)) || typesIn(received).includes(TYPE.reset));
  }
  expect(typesIn(wire.received)).not.toContain(TYPE.reset);
  wire.socket.end();
  await wire.until(({ closed }) => closed);
});
