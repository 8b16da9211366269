/**
 * Checks the rules of HTTP, caches and browsers for every route of the table, so that new routes
 * are covered.
 */
import http from 'node:http';
import { hostname } from 'node:os';

import { describe, expect, test } from 'vitest';

import type { Route } from '../../src/http/request/route.ts';
import { methodsOf, ROUTES } from '../../src/http/routes/routes.ts';
import { serve, shareServer, Wire } from '../support/http/wire.ts';
import type { Served } from '../support/http/wire.ts';

/** Queries without which a call is refused. */
const QUERIES: Readonly<Record<string, string>> = { '/v1/feed': '?topics=stats' };
const targetOf = ({ path }: Pick<Route, 'path'>): string => path.replaceAll(/\{\w+\}/gu, 'a') + (QUERIES[path] ?? '');
const isStream = ({ answers }: Route): boolean => answers[200]?.content?.[0]?.type === 'text/event-stream';
const readable = ROUTES.filter(({ method }) => method === 'GET');
const withBody = ROUTES.filter(({ body }) => body !== undefined);
const calls = ROUTES.flatMap((route) => methodsOf(route).map((method) => ({ ...route, method })));

interface Head {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
}

/** Status and headers only, because a stream has no end. */
function headOf(port: number, method: string, path: string, headers: http.OutgoingHttpHeaders = {}): Promise<Head> {
  return new Promise((resolve, reject) => {
    const request = http.request({ host: '127.0.0.1', port, method, path, headers, agent: false }, (response) => {
      response.on('error', () => undefined).destroy();
      resolve({ status: response.statusCode!, headers: response.headers });
    });
    request.on('error', reject).end();
  });
}

// Browsers.

const OTHER = 'https://other.example';

/**
 * Headers that a browser sends for a page that must have no access. `{port}` is the port of the
 * node.
 */
const FOREIGN: Readonly<Record<string, Record<string, string>>> = {
  'fetch of another site': { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'cors', origin: OTHER },
  'image of another site': { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'no-cors', 'sec-fetch-dest': 'image' },
  'page on another port of this machine': { 'sec-fetch-site': 'same-site', origin: 'http://127.0.0.1:3000' },
  'frame of another site': { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'iframe' },
  'EventSource of another site': { 'sec-fetch-site': 'cross-site', origin: OTHER, accept: 'text/event-stream' },
  'form of another site, old browser': { origin: OTHER, 'content-type': 'text/plain', 'accept-language': 'en' },
  'sandboxed frame': { origin: 'null', 'accept-language': 'en' },
  'page whose name was pointed to this machine': { host: 'other.example:{port}', 'accept-language': 'en' },
  'write of such a page': { host: 'other.example:{port}', origin: 'http://other.example:{port}' },
  'such a page, if the browser vouches for it': { host: 'other.example:{port}', 'sec-fetch-site': 'same-origin' },
};

/** Headers of programs, of the node's own pages, and of users who type the address. */
const WELCOME: Readonly<Record<string, Record<string, string>>> = {
  'program with another name of this machine': { host: 'kvorum.internal:{port}' },
  "Node's fetch with another name of this machine": {
    host: 'kvorum.internal:{port}',
    'accept-language': '*',
    'sec-fetch-mode': 'cors',
  },
  'address typed by the user': { 'sec-fetch-site': 'none', 'sec-fetch-mode': 'navigate', 'accept-language': 'en' },
  'own page': { 'sec-fetch-site': 'same-origin', origin: 'http://127.0.0.1:{port}', 'accept-language': 'en' },
  'own page, old browser': { origin: 'http://127.0.0.1:{port}', 'accept-language': 'en' },
  'own page behind a proxy that changes Host': { 'sec-fetch-site': 'same-origin', origin: 'https://kvorum.example' },
  'browser at localhost': { host: 'localhost:{port}', 'accept-language': 'en' },
  'browser at a name below localhost': { host: 'n1.localhost:{port}', 'accept-language': 'en' },
  'browser at ::1': { host: '[::1]:{port}', 'accept-language': 'en' },
  'browser at the host name': { host: `${hostname().toUpperCase()}.:{port}`, 'accept-language': 'en' },
  'browser without a port': { host: '127.0.0.1', 'accept-language': 'en' },
};

const at = (port: number, headers: Record<string, string>): Record<string, string> =>
  Object.fromEntries(Object.entries(headers).map(([name, text]) => [name, text.replace('{port}', String(port))]));

describe('browsers', () => {
  test.each(Object.entries(FOREIGN))('%s: neither reads nor changes anything', async (_name, headers) => {
    const { port, node } = await serve();
    for (const route of calls) {
      const answer = await headOf(port, route.method, targetOf(route), at(port, headers));
      expect([answer.status, route.method, route.path]).toEqual([403, route.method, route.path]);
      expect(answer.headers['access-control-allow-origin']).toBeUndefined();
    }
    expect(node.calls).toEqual([]);
  });

  test.each(Object.entries(WELCOME))('%s: is answered', async (_name, headers) => {
    const { port } = await serve();
    for (const route of calls) {
      const { status } = await headOf(port, route.method, targetOf(route), at(port, headers));
      expect(status, `${route.method} ${route.path}`).not.toBe(403);
    }
  });

  test('links on other pages lead to the documents, and to nothing else', async () => {
    const { port } = await serve();
    const link = { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'document' };
    const open: string[] = [];
    for (const route of calls) {
      if ((await headOf(port, route.method, targetOf(route), link)).status !== 403) open.push(route.path);
    }
    expect([...new Set(open)].sort()).toEqual(['/', '/docs', '/openapi.json']);
  });

  test('a page that CORS allows reads and writes', async () => {
    const headers = {
      'sec-fetch-site': 'cross-site',
      'sec-fetch-mode': 'cors',
      origin: OTHER,
      'accept-language': 'en',
      authorization: 'Bearer a-token-with-sixteen',
    };
    for (const corsOrigin of [OTHER, `${OTHER}/`, '*']) {
      const { send, put } = await serve({ corsOrigin, ...(corsOrigin === '*' && { token: 'a-token-with-sixteen' }) });
      const written = await put('/v1/kv/a', 'x', headers);
      expect([written.status, written.headers['access-control-allow-origin']]).toEqual([
        200,
        corsOrigin === '*' ? '*' : OTHER,
      ]);
      const preflight = { ...headers, 'access-control-request-method': 'PUT' };
      expect((await send('/v1/kv/a', { method: 'OPTIONS', headers: preflight })).status).toBe(204);
      const another = await send('/v1/kv/a', { headers: { ...headers, origin: 'https://third.example' } });
      expect(another.status).toBe(corsOrigin === '*' ? 200 : 403);
    }
  });

  test('a page of another member reads and writes, that of an agent does not', async () => {
    const { node, send, put } = await serve({ token: 'a-token-with-sixteen' });
    const [own] = node.members.current;
    const others = [
      { ...own!, name: 'n2', http: 'http://10.0.0.2:7101/' },
      { ...own!, name: 'a1', http: 'http://10.0.0.3:7101', role: 'agent' as const },
    ];
    const cluster = node.cluster();
    node.cluster = () => ({ ...cluster, members: [own!, ...others] });
    const from = (origin: string) => ({
      'sec-fetch-site': 'cross-site',
      'sec-fetch-mode': 'cors',
      'accept-language': 'en',
      origin,
      authorization: 'Bearer a-token-with-sixteen',
    });
    const member = from('http://10.0.0.2:7101');
    const written = await put('/v1/kv/a', 'x', member);
    expect(written.status).toBe(200);
    expect(written.headers).toMatchObject({
      'access-control-allow-origin': 'http://10.0.0.2:7101',
      'access-control-expose-headers': expect.stringContaining('ETag') as string,
      vary: expect.stringContaining('Origin') as string,
    });
    const { authorization: _, ...preflight } = { ...member, 'access-control-request-method': 'PUT' };
    const allowed = await send('/v1/kv/a', { method: 'OPTIONS', headers: preflight });
    expect([allowed.status, allowed.headers['access-control-allow-origin']]).toEqual([204, 'http://10.0.0.2:7101']);
    const withoutToken = await send('/v1/kv/a', { headers: { ...member, authorization: 'Bearer x' } });
    expect([withoutToken.status, withoutToken.headers['access-control-allow-origin']]).toEqual([
      401,
      'http://10.0.0.2:7101',
    ]);
    for (const origin of ['http://10.0.0.3:7101', 'http://10.0.0.2:7102', 'https://10.0.0.2:7101', 'null']) {
      const refused = await send('/v1/kv/a', { headers: from(origin) });
      expect([refused.status, refused.headers['access-control-allow-origin']], origin).toEqual([403, undefined]);
    }
  });

  test('another name of this machine has to be given, unless there is a token', async () => {
    const browser = (host: string) => ({ host, 'accept-language': 'en' });
    const { send } = await serve({ hostNames: ['kvorum.internal'] });
    expect((await send('/v1/kv', { headers: browser('Kvorum.Internal:7101') })).status).toBe(200);
    const refused = await send('/v1/kv', { headers: browser('other.internal:7101') });
    expect(refused.json).toMatchObject({
      code: 'ERR_FORBIDDEN',
      detail: expect.stringContaining('--http-host other.internal'),
      header: 'host',
    });
    const token = 'a-token-that-nobody-knows';
    const { send: guarded } = await serve({ token });
    const headers = { ...browser('other.internal:7101'), authorization: `Bearer ${token}` };
    expect((await guarded('/v1/kv', { headers })).status).toBe(200);
  });

  test('no other page can embed an answer', async () => {
    const { port } = await serve();
    for (const route of calls) {
      const { headers } = await headOf(port, route.method, targetOf(route));
      expect(headers, `${route.method} ${route.path}`).toMatchObject({
        'cross-origin-resource-policy': 'same-origin',
        ...(route.path !== '/v1/kv/{key}' && { 'x-content-type-options': 'nosniff' }),
      });
    }
  });
});

// Methods, bodies, caches.

const serveShared = shareServer();

/** Answer without the parts that change each time: /metrics counts its own requests. */
function comparable({ status, headers }: Head): unknown {
  const { date: _date, 'content-length': length, ...rest } = headers;
  return { status, headers: rest, sized: length !== undefined };
}

test.each(readable)('HEAD $path: the headers of GET', async (route) => {
  const { port, put } = await serveShared();
  await put('/v1/kv/a', 'x');
  const target = targetOf(route);
  const headers = { 'x-request-id': 'r' };
  const [get, head] = [await headOf(port, 'GET', target, headers), await headOf(port, 'HEAD', target, headers)];
  expect(comparable(head)).toEqual(comparable(get));
});

test('HEAD of a stream ends, and holds nothing', async () => {
  const { send, node } = await serve();
  for (const route of readable.filter(isStream)) {
    const { status, text } = await send(targetOf(route), { method: 'HEAD' });
    expect([status, text]).toEqual([200, '']);
  }
  expect(node.watches.every(({ closed }) => closed)).toBe(true);
  expect((await send('/metrics')).text).toContain('kvorum_http_streams 0\n');
});

function limitOf({ body }: Route, { node }: Served): number {
  return body?.maxBytes?.(node.limits) ?? 64 * 1024;
}

function asking({ method, body }: Route, target: string, length: string): string {
  const type = body!.schema === undefined ? 'text/plain' : 'application/json';
  return `${method} ${target} HTTP/1.1\r\nHost: a\r\nContent-Type: ${type}\r\nExpect: 100-continue\r\n${length}\r\n\r\n`;
}

test.each(withBody)('Expect: 100-continue, $method $path: up to its limit, else 413 at once', async (route) => {
  const served = await serve();
  const limit = limitOf(route, served);
  for (const length of [`Content-Length: ${limit}`, 'Transfer-Encoding: chunked']) {
    const wire = new Wire(served.port);
    wire.write(asking(route, targetOf(route), length));
    await wire.until(({ received }) => received.includes('\r\n\r\n'));
    expect(wire.received).toBe('HTTP/1.1 100 Continue\r\n\r\n');
  }
  const wire = new Wire(served.port);
  wire.write(asking(route, targetOf(route), `Content-Length: ${limit + 1}`));
  const [refused] = await wire.answers(1);
  expect(wire.received).not.toContain('100 Continue');
  expect([refused!.status, refused!.json['limit']]).toEqual([413, limit]);
  expect(served.node.calls).toEqual([]);
});

test.each(calls)('caches, $method $path: may store answers with an ETag, and no errors', async (route) => {
  const { port, put } = await serveShared();
  await put('/v1/kv/a', 'x');
  const target = targetOf(route);
  const answers = [await headOf(port, route.method, target), await headOf(port, route.method, `${target}?nonsense=1`)];
  for (const { status, headers } of answers) {
    const kept = status < 400 && route.cache === 'revalidate';
    expect(headers['cache-control']).toBe(kept ? 'no-cache' : 'no-store');
    if (kept) expect(headers.etag).toMatch(/^"/u);
  }
  expect(answers[1]!.status).toBe(400);
});
