/**
 * On Node.js a request goes where the global `fetch` would send it, mostly without that function.
 * test/integration/runtimes.process.test.ts runs the client through faults on each way.
 */
import { execFile } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import net, { type AddressInfo } from 'node:net';
import { networkInterfaces } from 'node:os';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { rootCertificates } from 'node:tls';
import { promisify } from 'node:util';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { openEndpoints } from '../../src/client/connect.ts';
import { connect, type ConnectOptions } from '../../src/client/index.ts';
import { http1Fetch } from '../../src/client/transport/http1-fetch.ts';
import { Authority } from '../support/authority.ts';
import { MemoryTracer } from '../support/memory-tracer.ts';
import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

interface Dispatcher {
  dispatch(options: object, handler: unknown): unknown;
  compose(interceptor: (dispatch: Dispatcher['dispatch']) => Dispatcher['dispatch']): Dispatcher;
}

const DISPATCHER = Symbol.for('undici.globalDispatcher.2');
const SOURCES = new URL('../../src/', import.meta.url).href;
const CLIENT = `${SOURCES}client/index.ts`;
const hasIpv6 = Object.values(networkInterfaces()).some((each) => each?.some(({ address }) => address === '::1'));

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** Starts a server that answers each request as a node answers a put. */
async function serve(server: http.Server = http.createServer(), host = '127.0.0.1') {
  const requests: http.IncomingMessage[] = [];
  server.on('request', (request, response) => {
    requests.push(request.resume());
    response.writeHead(200, { 'x-raft-term': '1' }).end('{"revision":1,"created":true}');
  });
  await once(server.listen(0, host), 'listening');
  onTestFinished(() => {
    server.close();
    // A server for HTTP/2 lacks this method.
    server.closeAllConnections?.();
  });
  const { port } = server.address() as AddressInfo;
  // Only `fetch` sends this header.
  const ways = (): string[] => requests.map(({ headers }) => ('sec-fetch-mode' in headers ? 'fetch' : 'direct'));
  return { port, url: `http://127.0.0.1:${port}`, requests, ways };
}

async function put(url: string, options: ConnectOptions = {}): Promise<void> {
  await using client = connect(url, options);
  await client.put('a', 'b', { once: false });
}

/** Sends a put from a new process, which runs `before` ahead of its import of the client. */
async function putInProcess(url: string, before: string, env: NodeJS.ProcessEnv = {}): Promise<void> {
  await runProcess(
    `${before}; await (await import('${CLIENT}')).connect('${url}').put('a', 'b', { once: false });`,
    env,
  );
}

async function runProcess(code: string, env: NodeJS.ProcessEnv): Promise<void> {
  await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', code], { env });
}

function setDispatcher(change: (usual: Dispatcher) => Dispatcher): () => void {
  // The first use of any of its classes loads undici.
  expect(new Headers()).toBeDefined();
  const usual = Reflect.get(globalThis, DISPATCHER) as Dispatcher;
  Reflect.set(globalThis, DISPATCHER, change(usual));
  return () => Reflect.set(globalThis, DISPATCHER, usual);
}

/** Each function makes a change, and returns a function that undoes it. */
const CHANGES: Readonly<Record<string, () => () => unknown>> = {
  'a spy on fetch': () => {
    const spy = vi.spyOn(globalThis, 'fetch');
    return () => spy.mockRestore();
  },
  'a Proxy of fetch': () => {
    vi.stubGlobal('fetch', new Proxy(fetch, {}));
    return () => vi.unstubAllGlobals();
  },
  'a dispatcher that can only dispatch': () =>
    setDispatcher((usual) => ({ dispatch: (a, b) => usual.dispatch(a, b) }) as Dispatcher),
};

test('the global dispatcher and the instrumentations of fetch see each request', async () => {
  const [named, other] = [await serve(), await serve()];
  const observe = vi.fn<() => void>();
  subscribe('undici:request:create', observe);
  onTestFinished(() => void unsubscribe('undici:request:create', observe));
  const undo = setDispatcher((usual) =>
    usual.compose((dispatch) => (a, b) => dispatch({ ...a, origin: other.url }, b)),
  );
  await put(named.url).finally(undo);
  expect([named.ways(), other.ways(), observe.mock.calls.length]).toEqual([[], ['direct'], 1]);
});

test('a replaced http.request, as of global-agent, gets neither a call nor its token', async () => {
  const { url, requests } = await serve();
  const request = vi.spyOn(http, 'request');
  await put(url, { token: 'secret' });
  expect([requests.length, request.mock.calls]).toEqual([1, []]);
});

test('a write does not take an idle connection that the server has just closed', async () => {
  const server = http.createServer();
  const { url, requests } = await serve(server);
  await using client = connect(url);
  await client.put('a', 'b', { once: false });
  await nextTurn();
  server.closeIdleConnections();
  await client.put('a', 'b', { once: false });
  expect(requests).toHaveLength(2);
});

test.each(Object.keys(CHANGES))('a client uses fetch while the program has %s', async (name) => {
  const { url, ways } = await serve();
  await using client = connect(url);
  await client.put('a', 'b', { once: false });
  const undo = CHANGES[name]!();
  await client.put('a', 'b', { once: false }).finally(undo);
  await client.put('a', 'b', { once: false });
  expect(ways()).toEqual(['direct', 'fetch', 'direct']);
});

test('a fetch that was replaced before the import of the client is used', async () => {
  const { url, ways } = await serve();
  await putInProcess(url, 'const usual = fetch; globalThis.fetch = function fetch(a, b) { return usual(a, b); }');
  expect(ways()).toEqual(['fetch']);
});

test('the proxy of the environment is used', async () => {
  const { url, port, requests } = await serve();
  const server = http.createServer().on('connect', (request: http.IncomingMessage, socket: net.Socket) => {
    proxy.requests.push(request);
    socket.on('error', () => socket.destroy()).write('HTTP/1.1 200 OK\r\n\r\n');
    const onward = net.connect(port, '127.0.0.1').on('error', () => socket.destroy());
    socket.pipe(onward).pipe(socket);
  });
  const proxy = await serve(server);
  await putInProcess(url, '', { NODE_USE_ENV_PROXY: '1', http_proxy: proxy.url });
  expect(proxy.requests.map((request) => request.url)).toEqual([expect.stringContaining(`127.0.0.1:${port}`)]);
  // `fetch` asks the proxy for a tunnel, or else for the answer.
  expect(requests).toHaveLength(proxy.requests[0]!.method === 'CONNECT' ? 1 : 0);
});

test('both ways send the same path, token and trace', async () => {
  const { url, requests, ways } = await serve();
  const options = { token: 'clé', tracer: new MemoryTracer() };
  for (const way of [{}, { fetch }]) {
    await using client = connect(`${url}/below/`, { ...options, ...way });
    await client.put('ö', 'text', { once: false });
  }
  expect(ways()).toEqual(['direct', 'fetch']);
  for (const request of requests) {
    expect(request.url).toMatch(/^\/below\/v1\/kv\/%C3%B6\?timeout=\d+$/u);
    expect(request.headers).toMatchObject({
      authorization: 'Bearer clé',
      'cache-control': 'no-cache',
      traceparent: expect.stringMatching(/^00-/u) as string,
    });
  }
});

test('an IPv6 address is reached', needs({ name: 'kernel', obstacle: hasIpv6 ? null : 'no IPv6' }), async () => {
  const { port, requests } = await serve(undefined, '::1');
  await put(`http://[::1]:${port}`);
  expect(requests[0]!.headers.host).toBe(`[::1]:${port}`);
});

test('like fetch, it checks certificates even if the global agent does not', needs(program('openssl')), async () => {
  const authority = new Authority(testDirectory());
  const { certFile, keyFile } = authority.issue('n1');
  const { port } = await serve(https.createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }));
  await expect(put(`https://127.0.0.1:${port}`)).rejects.toThrow(/certificate/u);
  const usual = https.globalAgent;
  onTestFinished(() => void (https.globalAgent = usual));
  https.globalAgent = new https.Agent({ rejectUnauthorized: false });
  await expect(put(`https://127.0.0.1:${port}`)).rejects.toThrow(/certificate/u);
});

/** Starts a server that offers HTTP/2 and HTTP/1.1. A process with `env` trusts it. */
async function serveBothVersions() {
  const authority = new Authority(testDirectory());
  const { certFile, keyFile } = authority.issue('n1');
  const server = http2.createSecureServer({
    cert: readFileSync(certFile),
    key: readFileSync(keyFile),
    allowHTTP1: true,
  });
  const { port, requests } = await serve(server as never);
  return {
    url: `https://127.0.0.1:${port}`,
    env: { NODE_EXTRA_CA_CERTS: authority.certFile },
    versions: () => requests.map(({ httpVersion }) => httpVersion),
  };
}

test('a client uses HTTP/1.1 although the server offers HTTP/2', needs(program('openssl')), async () => {
  const { url, env, versions } = await serveBothVersions();
  await putInProcess(url, '', env);
  expect(versions()).toEqual(['1.1']);
});

const OWN_AGENT = `void new Headers();
  const key = Symbol.for('${DISPATCHER.description}');
  globalThis[key] = new globalThis[key].constructor({ connect: { timeout: 60_000 } });`;
const PROXY_VARIABLES = { NODE_USE_ENV_PROXY: '1', HTTPS_PROXY: 'http://127.0.0.1:1', NO_PROXY: '127.0.0.1' };

test.for([
  { setting: 'the defaults', before: '', variables: {} },
  { setting: 'the proxy variables', before: '', variables: PROXY_VARIABLES },
  { setting: 'an agent of the program', before: OWN_AGENT, variables: {} },
])('with $setting, httpClient uses HTTP/1.1', needs(program('openssl')), async ({ before, variables }) => {
  const { url, env, versions } = await serveBothVersions();
  const code = `${before};
      const orders = (await import('${SOURCES}kit/index.ts')).service('orders', { cluster: ['http://127.0.0.1:1'] });
      await orders.httpClient('bank', { url: '${url}', timeout: '60s' }).get('/');
      process.exit();`;
  await runProcess(code, { ...env, ...variables });
  expect(versions()).toEqual(['1.1']);
});

test('http1Fetch asks no MockAgent for a protocol, for which it would open a second pool', async () => {
  const { url } = await serve();
  const asked: unknown[] = [];
  const undo = setDispatcher((usual) => {
    const mock = usual.compose((dispatch) => (request, handler) => {
      asked.push(Reflect.get(request, 'allowH2'));
      return dispatch(request, handler);
    });
    return Object.create(mock, { isMockActive: { value: true } }) as Dispatcher;
  });
  onTestFinished(undo);
  await (await http1Fetch(url, {})).text();
  expect(asked).toEqual([undefined]);
});

test('clients share a connection', async () => {
  const { url, requests } = await serve();
  await put(url);
  await nextTurn();
  await put(url);
  expect(requests[1]!.socket).toBe(requests[0]!.socket);
});

test('an abort whose reason has no message leaves the reason as it is', async () => {
  const server = http.createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  await using client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const controller = new AbortController();
  const reading = client.get('a', { signal: controller.signal }).catch((error: unknown) => error);
  const [request] = (await once(server, 'request')) as [http.IncomingMessage];
  const reason = new DOMException();
  controller.abort(reason);
  await once(request.socket, 'close');
  expect(await reading).toBe(reason);
});

test('with `ca`, an attempt whose TLS handshake hangs ends after 10 s, and was not sent', async () => {
  const server = net.createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const [transport] = openEndpoints([`https://127.0.0.1:${(server.address() as AddressInfo).port}`], {
    ca: rootCertificates[0],
  }).transports;
  const asked = transport!.cluster({ timeoutMs: 60_000, signal: new AbortController().signal, once: null });
  const [socket] = (await once(server, 'connection')) as [net.Socket];
  onTestFinished(() => void socket.destroy());
  vi.advanceTimersByTime(10_000);
  await expect(asked).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'none' });
});

test('batches and transactions get their next turn if timers were faked before the import', async () => {
  const code = `
    process.getBuiltinModule('node:test').mock.timers.enable();
    const { realImmediate } = await import('${SOURCES}client/transport/builtin.ts');
    realImmediate(() => console.log('next turn'));`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', code]);
  expect(stdout).toBe('next turn\n');
});
