/** The JSON gateway: bodies, streams, web pages, `/version` and `/health`. */
import { once } from 'node:events';

import { expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import type { Call } from '../../../src/etcd/handler.ts';
import { eventually, Wire } from '../../support/http/wire.ts';
import { serveEtcd } from './served.ts';

const RANGE = '/v3/kv/range';
const KEY = { key: 'YQ==' };

function head(path: string, ...lines: readonly string[]): string {
  return [`POST ${path} HTTP/1.1`, 'Host: localhost', ...lines, '', ''].join('\r\n');
}

function chunk(text: string): string {
  return `${text.length.toString(16)}\r\n${text}\r\n`;
}

async function waitForAbort(_: unknown, { signal }: Call): Promise<never> {
  if (!signal.aborted) await once(signal, 'abort');
  throw signal.reason;
}

test('a request with any content type gets JSON with a revision of at least 1', async () => {
  const { post, untilMetric } = await serveEtcd();
  const { json, headers } = await post(RANGE, KEY, { 'content-type': 'application/x-www-form-urlencoded' });
  expect(json).toMatchObject({ header: { cluster_id: '7000', member_id: '101', revision: '1' }, kvs: [KEY] });
  expect(headers).toMatchObject({ 'content-type': 'application/json', 'cache-control': 'no-store' });
  await untilMetric(`route="${RANGE}",status="200"} 1`);
});

test.each([
  ['ERR_COMPACTED', 400, 11, 'mvcc: required revision has been compacted'],
  ['ERR_LEASE_NOT_FOUND', 404, 5, 'requested lease not found'],
  ['ERR_QUOTA', 429, 8, 'mvcc: database space exceeded'],
  ['ERR_TIMEOUT', 503, 14, 'request timed out'],
] as const)('%s is answered with %i', async (code, status, grpcCode, text) => {
  const { post, node } = await serveEtcd();
  node.error = new KvorumError(code, 'planted');
  const message = `etcdserver: ${text}`;
  expect(await post('/v3/kv/put', KEY)).toMatchObject({ status, json: { error: message, message, code: grpcCode } });
});

test('requests in a pipeline are answered in order, also after bad ones', async () => {
  const { port, untilIdle } = await serveEtcd();
  const wire = new Wire(port);
  const post = (path: string, body: string): string => head(path, `Content-Length: ${body.length}`) + body;
  wire.write(post(RANGE, '{"key":') + post('/v3/nothing', '{}') + post('/version', '') + post(RANGE, '{} ignored'));
  wire.write(`GET ${RANGE} HTTP/1.1\r\nHost: a\r\n\r\nGET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n`);
  expect((await wire.answers(6)).map(({ status }) => status)).toEqual([400, 404, 405, 200, 405, 404]);
  await untilIdle();
});

test('a client that expects 100 Continue gets it', async () => {
  const wire = new Wire((await serveEtcd()).port);
  wire.write(head(RANGE, 'Content-Length: 2', 'Expect: 100-continue'));
  await wire.until(({ received }) => received.includes('100 Continue'));
  wire.write('{}');
  expect((await wire.answers(1))[0]!.status).toBe(200);
});

test.each([' ', '{', '"'])('an endless body of "%s" is refused, and its connection ends', async (filler) => {
  const { port, untilIdle } = await serveEtcd();
  const wire = new Wire(port);
  wire.write(head(RANGE, 'Content-Length: 1000000000') + filler.repeat(4_200_000));
  expect((await wire.answers(1))[0]!.json).toMatchObject({ code: 3, message: 'etcdserver: request is too large' });
  wire.write(filler.repeat(9_000_000));
  await wire.untilClosed();
  await untilIdle();
});

test('a body that does not arrive, or is not HTTP, ends its connection', async () => {
  const { port, untilIdle } = await serveEtcd({}, { requestTimeoutMs: 200, timeoutCheckMs: 20 });
  for (const body of [chunk('{'), `${chunk('{')}no chunk\r\n`]) {
    const wire = new Wire(port);
    wire.write(head(RANGE, 'Transfer-Encoding: chunked') + body);
    await wire.untilClosed();
    expect(wire.received).not.toContain('200 OK');
  }
  await untilIdle();
});

test('a stream in a pipeline follows the answer before it, and one of HTTP/1.0 has no chunks', async () => {
  const { port } = await serveEtcd();
  const [piped, old] = [new Wire(port), new Wire(port)];
  const stream = `${head('/v3/lease/keepalive', 'Content-Length: 8')}{"ID":1}`;
  const line = '{"result":{"ID":"1"}}\n';
  piped.write(`${head(RANGE, 'Content-Length: 2')}{}${stream}`);
  old.write(stream.replace('HTTP/1.1', 'HTTP/1.0'));

  await piped.until(({ received }) => received.endsWith(`\r\n\r\n${chunk(line)}0\r\n\r\n`));
  expect(piped.received.split('HTTP/1.1 200')).toEqual(['', expect.stringContaining('"kvs"'), expect.any(String)]);
  await old.untilClosed();
  expect(old.received.split('\r\n\r\n')[1]).toBe(line);
});

test('a stream answers each request with a line, and ends with its error', async () => {
  const { port, server, untilIdle } = await serveEtcd();
  const wire = new Wire(port);
  wire.write(head('/v3/lease/keepalive', 'Transfer-Encoding: chunked') + chunk('{"ID":1}\n{"I'));
  await wire.until(({ received }) => received.includes('{"result":{"ID":"1"}}\n'));
  wire.write(chunk('D":9007199254740993}'));
  await wire.until(({ received }) => received.includes('{"result":{"ID":"9007199254740993"}}\n'));
  server.stopAccepting();
  await wire.until(({ received }) => received.endsWith('0\r\n\r\n'));
  const error = {
    grpc_code: 14,
    http_code: 503,
    message: 'etcdserver: server stopped',
    http_status: 'Service Unavailable',
  };
  expect(wire.received).toContain(JSON.stringify({ error }));
  await untilIdle();
});

test.each([
  ['/v3/lock/lock', 'inflight_requests'],
  ['/v3/watch', 'streams'],
])('a call of %s ends when its client closes the connection', async (path, gauge) => {
  const { port, untilMetric, untilIdle } = await serveEtcd({ Lock: waitForAbort, Watch: waitForAbort });
  const wire = new Wire(port);
  wire.write(`${head(path, 'Content-Length: 2')}{}`);
  await untilMetric(`kvorum_http_${gauge} 1`);
  wire.socket.end();
  await untilIdle();
  expect(await wire.untilClosed()).toEqual([]);
});

test('metadata and the token are read from the headers of the gateway', async () => {
  const { post, node } = await serveEtcd({}, { token: 'a-token-of-the-operator' });
  node.ready = false;
  const statusOf = async (headers = {}): Promise<number> => (await post(RANGE, KEY, headers)).status;
  expect([await statusOf(), await statusOf({ authorization: 'wrong' })]).toEqual([400, 401]);
  expect(await statusOf({ authorization: 'a-token-of-the-operator' })).toBe(200);
  expect(await statusOf({ 'grpc-metadata-token': 'a-token-of-the-operator', 'grpc-metadata-hasleader': 'true' })).toBe(
    503,
  );
});

test('a foreign web page is refused, and the origin that CORS allows is served', async () => {
  const allowed = 'https://app.test';
  const { post, send, node } = await serveEtcd({}, { corsOrigin: allowed });
  const foreign = { origin: 'https://other.test' };
  expect(await post('/v3/kv/put', KEY, foreign)).toMatchObject({ status: 403, json: { code: 7 } });
  expect((await send('/version', { headers: foreign })).status).toBe(403);
  expect((await post('/v3/kv/put', KEY, { host: 'other.test', 'sec-fetch-site': 'same-origin' })).status).toBe(403);
  expect(node.calls).toEqual([]);
  const cors = { headers: { 'access-control-allow-origin': allowed } };
  const preflight = { origin: allowed, 'access-control-request-method': 'POST' };
  expect(await send(RANGE, { method: 'OPTIONS', headers: preflight })).toMatchObject({ status: 204, ...cors });
  expect(await post(RANGE, KEY, { origin: allowed })).toMatchObject({ status: 200, ...cors });
});

test('/version and /health need no token, and health checks share one read', async () => {
  const { send, node, untilMetric } = await serveEtcd({}, { token: 'a-token-of-the-operator' });
  expect((await send('/version')).json).toEqual({ etcdserver: '3.5.30', etcdcluster: '3.5.0' });
  const release = node.hold();
  const checks = [send('/health'), send('/health')];
  await untilMetric('kvorum_http_inflight_requests 2');
  await eventually(() => node.calls.length > 0);
  release();
  for (const check of checks) expect(await check).toMatchObject({ status: 200, json: { health: 'true' } });
  expect(node.calls).toHaveLength(1);
  node.error = new KvorumError('ERR_TIMEOUT', 'planted');
  expect(await send('/health')).toMatchObject({ status: 503, json: { health: 'false' } });
});

test('a serializable health check needs no leader', async () => {
  const { send, node } = await serveEtcd();
  node.ready = false;
  expect(await send('/health')).toMatchObject({ status: 503, json: { health: 'false', reason: 'RAFT NO LEADER' } });
  expect(await send('/health?exclude=NOSPACE&serializable=true')).toMatchObject({ status: 200 });
  expect(node.calls).toEqual([]);
});
