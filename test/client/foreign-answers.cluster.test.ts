/** Tests the answers without the header of a node that are no outage: redirects, 413 and fakes. */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { bytes, connect, type ConnectOptions } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

type Fetch = NonNullable<ConnectOptions['fetch']>;

const token = 'a-token-of-the-node-0123456789';
const OUTAGE = { code: 'ERR_UNAVAILABLE', outcome: 'unknown' };
const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0, token } });
});

afterAll(() => node.close());

/** Starts a proxy. It passes a request on if `answerOf` returns null, with `extra` headers. */
async function proxy(answerOf: (path: string) => readonly [status: number, location?: string] | null, extra = {}) {
  const requests: http.IncomingMessage[] = [];
  const server = http.createServer((request, response) => {
    const { method, headers, url = '' } = request;
    requests.push(request);
    const [status, location = ''] = answerOf(url) ?? [];
    if (status !== undefined)
      return void request.resume().on('end', () => response.writeHead(status, { location }).end());
    const onward = http.request(
      node.url! + url,
      { method, headers: { ...headers, ...extra }, agent: false },
      (answer) => {
        answer.on('error', () => response.destroy()).pipe(response.writeHead(answer.statusCode!, answer.headers));
      },
    );
    request.pipe(onward.on('error', () => response.destroy()));
    response.on('close', () => onward.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, requests };
}

async function expectAllCallsToWork(url: string, options: ConnectOptions): Promise<void> {
  await using client = connect(url, options);
  const { revision } = await client.with(bytes).put("ü/it's", new Uint8Array([49]));
  expect(await client.withLock('orders/42', () => client.get("ü/it's"))).toMatchObject({ value: '1' });
  expect(await client.get('missing')).toBeNull();
  expect((await client.watch({ prefix: "ü/it'", from: revision }).next()).value).toMatchObject({ revision });
}

async function errorOfPut(url: string, options: ConnectOptions = { token }): Promise<unknown> {
  await using client = connect(url, options);
  return await client.put('a', '1', { once: false }).catch((error: unknown) => error);
}

/** Hides a redirect, as a browser does. */
const browserFetch: Fetch = async (url, init) => {
  const answer = await fetch(url, init);
  return answer.headers.has('location') && answer.status >= 300 && answer.status < 400 ? Response.error() : answer;
};

test.each([
  [307, {}],
  [308, { fetch }],
  [308, { fetch: browserFetch }],
])('%i within the origin is followed with method, body and token: %o', async (status, way) => {
  const { url } = await proxy((path) => (path.startsWith('/old/') ? [status, path.slice(4)] : null));
  await expectAllCallsToWork(`${url}/old`, { token, ...way });
});

test('another origin gets no token, not even that of a wrapper of fetch', async () => {
  const authorization = `Bearer ${token}`;
  const other = await proxy(() => null, { authorization });
  const { url } = await proxy((path) => [308, other.url + path]);
  await expectAllCallsToWork(url, { token });
  await expectAllCallsToWork(url, {
    fetch: (to, init) => fetch(to, { ...init, headers: { ...(init.headers as object), authorization } }),
  });
  expect(new Set(other.requests.map(({ headers }) => headers.authorization))).toEqual(new Set([undefined]));
});

test('a redirect is an outage if it ends at no node, or at a node that misses the token', async () => {
  const page = await proxy(() => [200]);
  for (const base of [page.url, node.url!, '', '/deeper']) {
    expect(await errorOfPut((await proxy((path) => [307, base + path])).url)).toMatchObject(OUTAGE);
  }
});

test.each([{}, { fetch: browserFetch }])('a redirect to an error page repeats no write: %o', async (way) => {
  const { url, requests } = await proxy((path) => (path.startsWith('/v1/kv') ? [307, '/error'] : null));
  expect(await errorOfPut(url, way)).toMatchObject(OUTAGE);
  expect(requests.filter(({ method }) => method === 'PUT')).toHaveLength(1);
});

test.each([
  [[413], 'none'],
  [[502, 413], 'unknown'],
])('a write ends after the statuses %j, with the outcome %s', async (statuses, outcome) => {
  let uploads = 0;
  const { url } = await proxy((path) => (path.startsWith('/v1/kv') ? [statuses[uploads++] ?? 413] : null));
  await using client = connect(url, { token });
  await expect(client.put('a', '1')).rejects.toMatchObject({ code: 'ERR_TOO_LARGE', outcome });
  expect(uploads).toBe(statuses.length);
});

test('a fake fetch needs only the status and the body of a node, as an option or as the global', async () => {
  const real = fetch;
  const fake: Fetch = (url, init) => real(url, init).then(({ body, status }) => new Response(body, { status }));
  await expectAllCallsToWork(node.url!, { token, fetch: fake });
  vi.stubGlobal('fetch', fake);
  await expectAllCallsToWork(node.url!, { token });
});

test.each([
  [200, '<p>Sign in</p>'],
  [200, '{"state":"maintenance"}'],
  [200, '[]'],
  [200, 'null'],
  [403, '{"code":"Forbidden"}'],
  [404, '{"revision":1,"created":true}'],
])('%i with the body %s is an outage through the option fetch too', async (status, body) => {
  const fake: Fetch = () => Promise.resolve(new Response(body, { status }));
  expect(await errorOfPut(node.url!, { fetch: fake })).toMatchObject(OUTAGE);
});
