import { createServer } from 'node:http';
import type { IncomingHttpHeaders, IncomingMessage, Server, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { inspect } from 'node:util';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';

import { globalDispatcher } from '../../../src/client/transport/global-fetch.ts';
import { uuidOfKey } from '../../../src/kit/calls/short-keys.ts';
import { NonRetryableError, runInContext } from '../../../src/kit/index.ts';
import type { HttpClientOptions, Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { runWithSockets, simService } from '../sim.ts';

interface Received {
  readonly method: string | undefined;
  readonly url: string | undefined;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

let cluster: SimCluster;
let orders: Service;
let servers: Server[];
let received: Received[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 31 });
  orders = simService(cluster, 'orders');
  servers = [];
  received = [];
});

afterEach(async () => {
  await run(orders.close());
  cluster.close();
  for (const server of servers) {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  }
});

const run = <T>(promise: Promise<T>): Promise<T> => runWithSockets(cluster, promise);

/** Starts a server on this machine, and returns its URL. */
async function serve(answer: (response: ServerResponse, request: IncomingMessage) => void): Promise<string> {
  const server = createServer((request, response) => {
    let body = '';
    request.setEncoding('utf8').on('data', (part: string) => (body += part));
    request.on('end', () => {
      received.push({ method: request.method, url: request.url, headers: request.headers, body });
      answer(response, request);
    });
  });
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const json = (response: ServerResponse, value: unknown, status = 200): void => {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(value));
};

/** Client of a host whose answers have these statuses; the last one repeats. */
async function clientOf(statuses: readonly number[], options: HttpClientOptions = {}) {
  const url = await serve((response) =>
    json(response, { n: received.length }, statuses[received.length - 1] ?? statuses.at(-1)),
  );
  return orders.httpClient('bank', { url, ...options });
}

test('calls go to the registered instances of the other service', async () => {
  const [first, second] = [await serve((response) => json(response, 1)), await serve((response) => json(response, 2))];
  const { services } = cluster.client();
  await run(services.register('payments', { address: first.slice('http://'.length), ttl: '1h' }));
  await run(services.register('payments', { address: second, ttl: '1h' }));
  const payments = orders.httpClient('payments');
  await run(orders.start());
  const bodies = new Set<unknown>();
  for (let i = 0; i < 20; i++) bodies.add((await run(payments.post('/charges?x=1', { total: i }))).body);
  expect(bodies).toEqual(new Set([1, 2]));
  expect(received[3]).toMatchObject({ method: 'POST', url: '/charges?x=1', body: '{"total":3}' });
  expect(received[3]!.headers['content-type']).toBe('application/json');
});

test('an answer has status, headers and a body that is JSON, text or null', async () => {
  const url = await serve((response, { url: path }) => {
    if (path === '/v1/json') json(response, { a: 'ä' }, 201);
    else response.writeHead(path === '/v1/none' ? 204 : 200, { 'x-page': '2' }).end(path === '/v1/none' ? '' : 'text');
  });
  const client = orders.httpClient('bank', { url: `${url}/v1/` });
  expect(await run(client.get('/json'))).toMatchObject({ status: 201, body: { a: 'ä' } });
  expect(await run(client.get(`${url}/v1/text`))).toMatchObject({ body: 'text', headers: { 'x-page': '2' } });
  expect(await run(client.get('/none'))).toMatchObject({ status: 204, body: null });
});

test.each([
  ['application/pdf', [0x25, 0x50], new Uint8Array([0x25, 0x50])],
  ['application/vnd.openxmlformats-officedocument.spreadsheetml.sheet', [0x50], new Uint8Array([0x50])],
  ['application/soap+xml', [0xc3, 0xa4], 'ä'],
  ['text/csv; charset=iso-8859-1', [0xe4], 'ä'],
  ['text/csv; charset=iso-8859-1', [0xc3, 0xa4], 'ä'],
  ['text/plain; charset="utf-16le"', [0x61, 0], 'a'],
  ['text/csv', [0xe4], new Uint8Array([0xe4])],
  ['application/json; charset=latin1', [0x22, 0xe4, 0x22], 'ä'],
])('a response of the type %s with the bytes %j arrives whole', async (type, bytes, body) => {
  const url = await serve((response) => response.writeHead(200, { 'content-type': type }).end(Buffer.from(bytes)));
  expect((await run(orders.httpClient('bank', { url }).get('/'))).body).toStrictEqual(body);
});

test.each([402, 503])('the error for status %i has the response without credentials, and quotes it', async (status) => {
  const body = { error: 'card declined', text: 'x'.repeat(500) };
  const url = await serve((response) => {
    response.setHeader('set-cookie', 'id=hidden').setHeader('x-auth-token', 'hidden').setHeader('request-id', '7');
    json(response.setHeader('www-authenticate', 'Bearer'), body, status);
  });
  const error = await run(
    orders
      .httpClient('bank', { url })
      .post('/charges')
      .then(null, (reason: unknown) => reason),
  );
  const headers = { 'request-id': '7', 'www-authenticate': 'Bearer' };
  expect(error).toMatchObject({ details: { status, headers, body } });
  expect((error as Error).message).toMatch(/\/charges has status \d+: \{"error":"card declined","text":"x{167}…$/u);
  expect(inspect(error, { depth: null, showHidden: true })).not.toContain('hidden');
});

test.each([
  [{ code: 'EHOSTUNREACH', syscall: 'connect' }, 'none'],
  [{ code: 'EHOSTUNREACH', syscall: 'read' }, 'unknown'],
  [{ code: 'ENETUNREACH', syscall: 'write' }, 'unknown'],
])('a write that fails with %j has the outcome %s', async (fields, outcome) => {
  const cause = Object.assign(new Error(fields.code), fields);
  const fetch = (): Promise<never> => Promise.reject(new TypeError('fetch failed', { cause }));
  const client = orders.httpClient('bank', { url: 'http://127.0.0.1', fetch });
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome });
});

test('forms, blobs, bytes and text are sent as fetch sends them, also in a retry', async () => {
  const client = await clientOf([503, 200]);
  const form = new FormData();
  form.set('to', 'ann');
  const json = { headers: { 'Content-Type': 'application/json' } };
  await run(client.post('/', form, { ...json, idempotencyKey: 'k' }));
  await run(client.post('/', new Blob(['a,b'], { type: 'text/csv' })));
  await run(client.post('/', new TextEncoder().encode('bytes').buffer));
  await run(client.post('/', new DataView(new TextEncoder().encode('a view').buffer, 2)));
  await run(client.post('/', '<a/>', { headers: { 'content-type': 'text/xml' } }));
  await run(client.post('/', '{"a":1}', json));
  await run(client.post('/', 'a'));
  const multipart = [expect.stringMatching(/^multipart\/form-data; boundary/u), expect.stringContaining('ann')];
  expect(received.map(({ headers, body }) => [headers['content-type'], body])).toEqual([
    multipart,
    multipart,
    ['text/csv', 'a,b'],
    [undefined, 'bytes'],
    [undefined, 'view'],
    ['text/xml', '<a/>'],
    ['application/json', '{"a":1}'],
    ['application/json', '"a"'],
  ]);
  for (const body of [new ReadableStream(), new Map(), { total: Number.NaN }, { pdf: Buffer.from('a') }, 'no JSON']) {
    await expect(run(client.post('/', body, json))).rejects.toMatchObject({ details: { option: 'body' } });
  }
  expect(received).toHaveLength(8);
});

test('a header of a request replaces that of the client, in any case', async () => {
  const client = await clientOf([200], { headers: { Authorization: 'Bearer old', accept: 'a/b' } });
  await run(client.get('/', { headers: { authorization: 'Bearer new' } }));
  expect(received[0]!.headers).toMatchObject({ authorization: 'Bearer new', accept: 'a/b' });
});

test('a client can send the short form of each key, in a header of its choice', async () => {
  const client = await clientOf([200], { idempotency: { header: 'PayPal-Request-Id', short: true } });
  const key = 'orders/checkout/42/1/charge';
  await run(runInContext({ idempotencyKey: key }, () => client.post('/')));
  for (const idempotencyKey of [key, uuidOfKey(key)]) await run(client.post('/', null, { idempotencyKey }));
  const sent = received.map(({ headers }) => [headers['paypal-request-id'], headers['idempotency-key']]);
  expect(sent).toEqual([1, 2, 3].map(() => [uuidOfKey(key), undefined]));
  expect(() => orders.httpClient('a', { idempotency: { header: 'a b' } })).toThrow('idempotency.header must');
});

test('a timeout above 5 minutes lifts the time limits of fetch', async () => {
  const url = await serve((response) => void setTimeout(() => json(response, 'late'), 2000));
  // The limit of the usual agent is 5 minutes of real time.
  const [usual, key] = [globalDispatcher()!, Symbol.for('undici.globalDispatcher.2')];
  const impatient = new (usual.constructor as new (options: object) => { close(): Promise<void> })({
    headersTimeout: 1,
  });
  Reflect.set(globalThis, key, impatient);
  onTestFinished(async () => {
    Reflect.set(globalThis, key, usual);
    await impatient.close();
  });
  await expect(orders.httpClient('quick', { url, timeout: '5m' }).post('/')).rejects.toThrow('Headers Timeout');
  expect((await orders.httpClient('slow', { url, timeout: '6m' }).post('/')).body).toBe('late');
});

test('a GET and a request with an idempotency key are repeated, others are not', async () => {
  const client = await clientOf([503, 429, 200, 503, 200, 503]);
  expect((await run(client.get('/'))).body).toEqual({ n: 3 });
  expect((await run(client.put('/', 1, { idempotencyKey: 'k' }))).body).toEqual({ n: 5 });
  expect(received.slice(3).map(({ headers }) => headers['idempotency-key'])).toEqual(['k', 'k']);
  await expect(run(client.post('/', 1))).rejects.toMatchObject({
    code: 'ERR_HTTP_RESPONSE',
    details: { status: 503, body: { n: 6 } },
  });
  expect(received.length).toBe(6);
});

test('most answers with status 3xx and 4xx cannot be repaired by a repetition', async () => {
  const client = await clientOf([404, 302, 409]);
  for (const status of [404, 302, 409]) {
    const error = await run(client.get('/').then(null, (reason: unknown) => reason));
    expect(NonRetryableError.is(error)).toBe(true);
    expect(error).toMatchObject({ cause: { code: 'ERR_HTTP_RESPONSE', details: { status } } });
  }
  expect(received.length).toBe(3);
});

test('inside of a step, requests carry its idempotency key and trace', async () => {
  const client = await clientOf([200]);
  const trace = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01';
  await run(
    runInContext({ idempotencyKey: 'orders/checkout/42/1/charge', trace }, async () => {
      await client.get('/');
      await client.post('/');
      await client.delete('/');
    }),
  );
  expect(received.map(({ headers }) => headers['idempotency-key'])).toEqual([
    undefined,
    'orders/checkout/42/1/charge',
    'orders/checkout/42/1/charge/2',
  ]);
  expect(received.every(({ headers }) => headers['traceparent'] === trace)).toBe(true);
});

test('an open breaker rejects calls, is visible to all instances, and closes after a successful trial', async () => {
  let status = 500;
  const url = await serve((response) => json(response, null, status));
  const client = orders.httpClient('bank', { url, breaker: { failures: 2, resetAfter: '30s' } });
  const other = simService(cluster, 'orders');
  await run(Promise.all([orders.start(), other.start()]));
  for (let i = 0; i < 2; i++) await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_HTTP_RESPONSE' });
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_BREAKER_OPEN', outcome: 'none' });
  expect(received.length).toBe(2);
  await cluster.advance(100);
  expect(await run(other.openBreakers())).toMatchObject([{ client: 'bank' }]);
  expect(await orders.registry.metrics()).toContain('kvorum_kit_breaker_open{client="bank"} 1');

  await cluster.advance(30_000);
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_BREAKER_OPEN', outcome: 'unknown' });
  await cluster.advance(30_000);
  status = 200;
  await run(client.post('/'));
  await cluster.advance(100);
  expect(await run(other.openBreakers())).toEqual([]);
  await run(other.close());
});

test('an open breaker is visible again after the instance has lost its lease', async () => {
  const client = await clientOf([500], { breaker: { failures: 1, resetAfter: '1m' } });
  await run(orders.start());
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_HTTP_RESPONSE' });
  await cluster.advance(100);
  const before = await run(orders.openBreakers());
  const lease = (await run(cluster.client().shards('orders').get())).instances[0]!.lease;
  await run(cluster.client().revoke(lease));
  await cluster.advance(60_000);
  expect(await run(orders.openBreakers())).toEqual([]);
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_BREAKER_OPEN' });
  await cluster.advance(100);
  expect(await run(orders.openBreakers())).toEqual(before);
  expect(before.length).toBe(1);
});

test('an operator opens the breakers of all instances by a setting', async () => {
  const client = await clientOf([200]);
  await run(orders.start());
  const admin = cluster.client();
  await run(admin.put('kit/s/orders/s/breaker.bank', '"open"'));
  await cluster.advance(100);
  await expect(run(client.get('/'))).rejects.toMatchObject({ code: 'ERR_BREAKER_OPEN' });
  await run(admin.put('kit/s/orders/s/breaker.bank', '"auto"'));
  await cluster.advance(100);
  expect((await run(client.get('/'))).status).toBe(200);
});

test('a call ends after its timeout, or when its caller gives up', async () => {
  const url = await serve(() => undefined);
  const client = orders.httpClient('bank', { url, timeout: '60s', retry: { attemptTimeout: '25s' } });
  const began = cluster.now;
  await expect(run(client.get('/'))).rejects.toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'none' });
  expect(received.length).toBe(3);
  expect(cluster.now - began).toBeLessThanOrEqual(60_001);
  const caller = new AbortController();
  const call = client.post('/', null, { signal: caller.signal });
  caller.abort(new Error('gave up'));
  await expect(run(call)).rejects.toThrow('gave up');
});

test('calls above the concurrency wait for their turn', async () => {
  const open: ServerResponse[] = [];
  let most = 0;
  const url = await serve((response) => {
    most = Math.max(most, open.push(response));
    setImmediate(() => open.shift()!.end('done'));
  });
  const client = orders.httpClient('bank', { url, concurrency: 2, timeout: '1h' });
  const answers = await run(Promise.all(Array.from({ length: 20 }, () => client.get('/'))));
  expect([answers.length, most]).toEqual([20, 2]);
});

test('an answer above the limit, and one that is no JSON, are refused', async () => {
  const url = await serve((response, request) => {
    response.writeHead(200, { 'content-type': 'application/json' });
    response.end(request.url === '/large' ? `"${'a'.repeat(1000)}"` : '{');
  });
  const client = orders.httpClient('bank', { url, maxResponseBytes: 1000 });
  await expect(run(client.get('/large'))).rejects.toMatchObject({ code: 'ERR_TOO_LARGE', details: { limit: 1000 } });
  await expect(run(client.post('/broken'))).rejects.toMatchObject({ code: 'ERR_HTTP_RESPONSE' });
});

test('a service without an instance, and a connection that fails, are reported with their outcome', async () => {
  const url = await serve((response) => response.destroy());
  const client = orders.httpClient('bank', { url });
  await expect(run(client.post('/'))).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  const missing = orders.httpClient('missing');
  await expect(run(missing.get('/'))).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  await run(orders.start());
  await expect(run(missing.post('/'))).rejects.toMatchObject({ code: 'ERR_NO_INSTANCE' });
});

test('a refused repetition leaves the outcome of an earlier request open', async () => {
  const failures = ['ECONNRESET', 'ECONNREFUSED', 'ECONNREFUSED'];
  const connect = (): Promise<never> => {
    const cause = Object.assign(new Error('failed'), { code: failures.shift() });
    return Promise.reject(new TypeError('fetch failed', { cause }));
  };
  const client = orders.httpClient('bank', { url: 'http://bank.test', fetch: connect });
  const call = client.post('/', null, { idempotencyKey: 'a' });
  await expect(run(call)).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  expect(failures).toEqual([]);
});

test('status 409 in a repetition is no refusal, because the first request may be in progress', async () => {
  const client = await clientOf([500, 409, 200, 500, 409]);
  const post = () => run(client.post('/', null, { idempotencyKey: 'a' }));
  expect(await post()).toMatchObject({ status: 200 });
  const expected = { code: 'ERR_HTTP_RESPONSE', outcome: 'unknown', details: { status: 409 } };
  await expect(post()).rejects.toMatchObject(expected);
  expect(received).toHaveLength(6);
});

test('wrong options, paths, keys and bodies are refused', async () => {
  const client = await clientOf([200]);
  const invalid = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' });
  for (const options of [{ url: 'bank' }, { concurrency: 0 }, { timeout: 'soon' }, { retry: { attempts: 0 } }]) {
    expect(() => orders.httpClient('other', options), JSON.stringify(options)).toThrow(invalid);
  }
  expect(() => orders.httpClient('bank')).toThrow(invalid);
  const otherHost = await serve((response) => json(response, null));
  for (const path of ['charges', `${otherHost}/`, '']) await expect(run(client.get(path))).rejects.toEqual(invalid);
  await expect(run(client.post('/', 1n))).rejects.toEqual(invalid);
  await expect(run(client.post('/', () => 1))).rejects.toEqual(invalid);
  await expect(run(client.post('/', 1, { idempotencyKey: 'ä b' }))).rejects.toEqual(invalid);
  expect(received).toEqual([]);
});
