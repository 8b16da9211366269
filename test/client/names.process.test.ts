/**
 * Clients of a DNS name with several addresses. The resolver is replaced, and all addresses are on
 * loopback: a node at 127.0.0.1, a server that never answers at 127.0.0.2, nothing at 127.0.0.3.
 */
import { execFileSync } from 'node:child_process';
import dns from 'node:dns';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import net from 'node:net';
import path from 'node:path';
import tls from 'node:tls';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { NAMES } from '../../src/base/name-resolver.ts';
import { initCells } from '../../src/client/cells/init-cells.ts';
import { openEndpoints } from '../../src/client/connect.ts';
import { connect, connectCells } from '../../src/client/index.ts';
import type { ClientTransport } from '../../src/client/transport/api.ts';
import { Endpoints, type GivenTransport } from '../../src/client/transport/endpoints.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { needs, program } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const SECRET = 'a-secret-for-this-test-0123456789';
const TOKEN = 'a-token-for-this-test-0123456789';
const OPTIONS = { secret: SECRET, token: TOKEN, attemptTimeout: 300, timeout: '20s' };

describe('a name with several addresses', { ...needs('linux', program('openssl')), timeout: 30_000 }, () => {
  const trusted = tls.getCACertificates('default');
  const silent: net.Server[] = [];
  const sockets: net.Socket[] = [];
  const directory = suiteDirectory();
  let node: EmbeddedNode;
  let ports: Readonly<Record<string, number>>;
  let addresses: readonly string[];
  let lookups: number;

  beforeAll(async () => {
    const [certFile, keyFile] = [path.join(directory, 'crt'), path.join(directory, 'key')];
    const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', keyFile];
    const subject = ['-subj', '/CN=nodes.test', '-addext', 'subjectAltName=DNS:nodes.test'];
    execFileSync('openssl', ['req', '-x509', ...key, ...subject, '-out', certFile], { stdio: 'ignore' });
    tls.setDefaultCACertificates([readFileSync(certFile, 'utf8')]);
    const [http = 0, https = 0, kvorum = 0] = await freePorts(3);
    ports = { http, https, kvorum };
    node = await startNode({
      dataDir: path.join(directory, 'node'),
      listen: `127.0.0.1:${kvorum}`,
      secret: SECRET,
      http: { port: http, token: TOKEN, tls: { port: https, certFile, keyFile } },
    });
    await node.put('greeting', 'hello');
    for (const port of Object.values(ports)) {
      const server = net.createServer((socket) => sockets.push(socket.on('error', () => socket.destroy())));
      silent.push(server);
      await once(server.listen(port, '127.0.0.2'), 'listening');
    }
  });
  afterAll(async () => {
    tls.setDefaultCACertificates(trusted);
    for (const socket of sockets) socket.destroy();
    for (const server of silent) server.close();
    await node.close();
  });

  beforeEach(() => {
    addresses = ['127.0.0.2', '127.0.0.3', '127.0.0.1'];
    lookups = 0;
    const found = (host: string) =>
      (net.isIP(host) === 0 ? addresses : [host]).map((address) => ({ address, family: 4 }));
    type Done = (error: null, ...answer: unknown[]) => void;
    vi.spyOn(dns, 'lookup').mockImplementation(((host: string, { all }: dns.LookupOptions, done: Done) => {
      process.nextTick(done, null, ...(all === true ? [found(host)] : [found(host)[0]!.address, 4]));
    }) as never);
    vi.spyOn(dns.promises, 'lookup').mockImplementation((async (host: string) => {
      lookups++;
      return found(host);
    }) as never);
    syncBuiltinESMExports();
  });
  afterEach(() => {
    vi.restoreAllMocks();
    syncBuiltinESMExports();
  });

  test.each(['http', 'https', 'kvorum'])('%s:// reaches the node behind a silent first address', async (scheme) => {
    await using client = connect(`${scheme}://nodes.test:${ports[scheme]}`, OPTIONS);
    const { revision } = await client.put(scheme, 'é');
    expect((await client.get(scheme))?.value).toBe('é');
    expect(await client.get('missing')).toBeNull();
    await client.delete(scheme);
    const types: string[] = [];
    for await (const { events } of client.watch({ key: scheme, from: revision })) {
      if (types.push(...events.map(({ type }) => type)) === 2) break;
    }
    expect(types).toEqual(['put', 'delete']);
  });

  /** Returns the open endpoints at the addresses of a name, and a function that resolves it. */
  function follow(url: string): { readonly open: Set<ClientTransport>; readonly lookUp: () => Promise<void> } {
    const [name]: readonly GivenTransport[] = openEndpoints([url], OPTIONS).transports;
    const open = new Set<ClientTransport>();
    const lookUp = () =>
      name!.lookUp!((create) => {
        const transport = create();
        open.add(transport);
        return () => (open.delete(transport) ? transport.close() : expect.unreachable());
      });
    return { open, lookUp };
  }
  const attempt = { timeoutMs: 5000, signal: new AbortController().signal, once: null };

  test('the certificate is checked against the name at each address', async () => {
    addresses = ['127.0.0.2', '127.0.0.1'];
    const { open, lookUp } = follow(`https://other.test:${ports['https']}`);
    await lookUp();
    await expect([...open][0]!.cluster(attempt)).rejects.toThrow(/other\.test\. is not in the cert/u);
  });

  test('an address that the name has lost gets no new connection, and its endpoint goes', async () => {
    addresses = ['127.0.0.2', '127.0.0.1'];
    const { open, lookUp } = follow(`http://nodes.test:${ports['http']}`);
    await lookUp();
    const [lost, kept] = open;
    addresses = ['127.0.0.2', '127.0.0.3'];
    await expect(lost!.cluster(attempt)).rejects.toMatchObject({
      code: 'ERR_UNAVAILABLE',
      outcome: 'none',
      message: expect.stringContaining('no longer has the address 127.0.0.1'),
    });
    await lookUp();
    expect([open.size, open.has(lost!), open.has(kept!)]).toEqual([2, false, true]);
  });

  test('the streams of an address that the name has lost move to another endpoint', async () => {
    addresses = ['127.0.0.2', '127.0.0.1'];
    const endpoints = new Endpoints(openEndpoints([`http://nodes.test:${ports['http']}`], OPTIONS).transports, 0);
    onTestFinished(() => endpoints.close());
    endpoints.lookUp(0);
    await endpoints.lookup;
    const moved: number[] = [];
    for (const [index, { streams }] of endpoints.all.entries()) streams.add(() => void moved.push(index));
    addresses = ['127.0.0.2', '127.0.0.3'];
    endpoints.lookUp(1000);
    await endpoints.lookup;
    expect(moved).toEqual([1]);
  });

  test('the client of a cell finds the addresses of its name too', async () => {
    await initCells([node.client()]);
    addresses = ['127.0.0.1'];
    await using cells = await connectCells([[`http://cell.test:${ports['http']}`]], {
      ...OPTIONS,
      attemptTimeout: '2s',
    });
    addresses = ['127.0.0.3', '127.0.0.1'];
    vi.stubGlobal('fetch', () => Promise.reject(new Error('connection refused')));
    expect((await cells.all[0]!.get('greeting'))?.value).toBe('hello');
  });

  test('an address that the name gets later is found', async () => {
    addresses = ['127.0.0.2', '127.0.0.3'];
    await using client = connect(`http://nodes.test:${ports['http']}`, OPTIONS);
    const reading = client.get('greeting');
    await vi.waitUntil(() => lookups > 0, { timeout: 20_000 });
    addresses = ['127.0.0.2', '127.0.0.1'];
    expect((await reading)?.value).toBe('hello');
  });

  test('a name that answers needs one lookup, and a client with a fetch of its own none', async () => {
    addresses = ['127.0.0.1', '127.0.0.2'];
    const url = `http://nodes.test:${ports['http']}`;
    await using healthy = connect(url, { token: TOKEN, attemptTimeout: '10s' });
    for (let call = 0; call < 3; call++) await healthy.get('greeting');
    await using own = connect(url, { fetch: () => Promise.reject(new Error('offline')), timeout: 200 });
    await expect(own.get('greeting')).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
    expect(lookups).toBe(1);
  });

  /** From now on no lookup gets an answer. Returns the numbers of lookups, by their function. */
  function silence(): { readonly shared: number; readonly byFetch: number } {
    const counts = { shared: 0, byFetch: 0 };
    const end = Promise.withResolvers<void>();
    vi.spyOn(dns, 'lookup').mockImplementation(() => void counts.byFetch++);
    vi.spyOn(dns.promises, 'lookup').mockImplementation(async () => {
      counts.shared++;
      await end.promise;
      throw Object.assign(new Error('getaddrinfo EAI_AGAIN'), { code: 'EAI_AGAIN' });
    });
    onTestFinished(() => end.resolve());
    // An idle connection of an earlier test would answer without a lookup.
    const key = Symbol.for('undici.globalDispatcher.2');
    expect(new Headers()).toBeDefined(); // This loads undici.
    const usual = Reflect.get(globalThis, key) as { constructor: new () => { destroy(): Promise<void> } };
    const agent = new usual.constructor();
    Reflect.set(globalThis, key, agent);
    onTestFinished(async () => {
      Reflect.set(globalThis, key, usual);
      await agent.destroy();
    });
    return counts;
  }

  test.each([
    ['http', 'dispatcher'],
    ['https', 'dispatcher'],
    ['http', 'fetch'],
    ['https', 'fetch'],
    ['kvorum', 'libp2p'],
  ])('%s:// by %s reaches the last known address of a silent name', async (scheme, way) => {
    if (way === 'fetch') vi.spyOn(globalThis, 'fetch');
    addresses = ['127.0.0.1'];
    await NAMES.addressesOf('nodes.test');
    const counts = silence();
    await using client = connect(`${scheme}://nodes.test:${ports[scheme]}`, { ...OPTIONS, attemptTimeout: '1s' });
    const entries = await Promise.all(Array.from({ length: 20 }, () => client.get('greeting')));
    expect(new Set(entries.map((entry) => entry?.value))).toEqual(new Set(['hello']));
    expect(counts).toEqual({ shared: 1, byFetch: way === 'libp2p' ? 0 : 1 });
  });

  test('a proxy of the global fetch is used although this machine cannot resolve the name', async () => {
    const counts = silence();
    const { fetch } = globalThis;
    let requests = 0;
    vi.stubGlobal('fetch', (url: string, init: RequestInit) =>
      ++requests === 2 ? Promise.reject(new Error('reset')) : fetch(url.replace('far.test', '127.0.0.1'), init),
    );
    await using client = connect(`http://far.test:${ports['http']}`, { ...OPTIONS, attemptTimeout: '5s' });
    for (let call = 0; call < 2; call++) expect((await client.get('greeting'))?.value).toBe('hello');
    expect([requests, counts.shared]).toEqual([3, 1]);
  });

  test('a runtime without the modules of Node.js keeps to the name', async () => {
    vi.spyOn(process, 'getBuiltinModule').mockReturnValue(undefined);
    const { open, lookUp } = follow(`http://nodes.test:${ports['http']}`);
    await lookUp();
    expect(open.size).toBe(0);
  });

  test('the command line tries each address, with the name for TLS', async () => {
    const environment = { KVORUM_ENDPOINTS: `https://nodes.test:${ports['https']}`, KVORUM_HTTP_TOKEN: TOKEN };
    expect(await inProcess(['get', 'greeting'], environment)).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('hello'),
    });
  });
});
