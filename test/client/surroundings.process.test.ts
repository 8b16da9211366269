/**
 * The table of surroundings: where the calls of a program go beside mocks, proxies and tracers.
 * Each row is a process with the real packages, which `.ci/setup` installs.
 */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'rolldown';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { Authority } from '../support/authority.ts';
import { needs, program } from '../support/needs.ts';

const PACKAGES = join(import.meta.dirname, '../../node_modules/.cache/surroundings');
const INSTALLED = { name: 'surroundings', obstacle: existsSync(PACKAGES) ? null : 'run .ci/setup for nock and others' };
const ANSWER = '{"revision":1,"created":true}';

/** Numbers of the two puts of a row that each party has got. Absent: none. */
type Counts = Partial<Record<'node' | 'proxy' | 'mock' | 'spans' | 'failed', number>>;

interface Row {
  /** Code before the first put, and between the puts. */
  readonly before?: string;
  readonly between?: string;
  readonly isSecure?: boolean;
  readonly host?: string;
  /** Schemes of the servers to which the endpoint redirects, one after the other. */
  readonly redirects?: readonly ('http' | 'https')[];
  readonly counts: Counts;
}

const NOCK = `require('nock')(url).persist().put(/kv/).reply(200, () => (count('mock'), answer), headers);`;
const traced = (name: string, Class: string): string =>
  `new (require('@opentelemetry/instrumentation-${name}').${Class})({ requestHook: () => count('spans') });
   require('http'), require('https');`;
const HTTP_SPANS = traced('http', 'HttpInstrumentation');
const UNDICI_SPANS = traced('undici', 'UndiciInstrumentation');
const GLOBAL_AGENT = `require('global-agent').bootstrap(); GLOBAL_AGENT.HTTP_PROXY = proxy;`;
const dispatcher = (agent: string): string =>
  `const undici = require('undici'), agent = new undici.${agent}; undici.setGlobalDispatcher(agent);`;
const PROXY_AGENT = dispatcher('ProxyAgent({ uri: proxy, pipelining: 0 })');
const MOCK_AGENT = `${dispatcher('MockAgent()')}
  agent.get(url).intercept({ method: 'PUT', path: /kv/ }).reply(200, () => (count('mock'), answer), { headers }).persist();`;
const FAKE_TIMERS = `require('@sinonjs/fake-timers').install({ toNotFake: ['nextTick', 'queueMicrotask'] });`;
/** All names lead to this machine, until `code` is set. */
const NAME_SERVER = `let code; const dns = require('dns');
  dns.promises.lookup = async (hostname) => {
    if (code) throw Object.assign(new Error(code), { code, syscall: 'getaddrinfo', hostname });
    return [{ address: '127.0.0.1', family: 4 }];
  };
  dns.lookup = (name, _, done) => dns.promises.lookup(name).then((all) => done(null, all), done);`;

const TABLE: Readonly<Record<string, Row>> = {
  nock: { before: NOCK, counts: { mock: 2 } },
  'nock over HTTPS, after the first call': { between: NOCK, isSecure: true, counts: { node: 1, mock: 1 } },
  msw: {
    before: `const put = require('msw').http.put(/kv/, () => (count('mock'), new Response(answer, { headers })));
      require('msw/node').setupServer(put).listen();`,
    counts: { mock: 2 },
  },
  'global-agent': { before: GLOBAL_AGENT, counts: { node: 2 } },
  ProxyAgent: { before: PROXY_AGENT, counts: { proxy: 2 } },
  'MockAgent and fake timers over HTTPS': { before: MOCK_AGENT + FAKE_TIMERS, isSecure: true, counts: { mock: 2 } },
  'an Agent that trusts other authorities': {
    before: dispatcher(`Agent({ connect: { ca: require('tls').rootCertificates[0] } })`),
    isSecure: true,
    counts: { failed: 2 },
  },
  'spans of undici': { before: UNDICI_SPANS, counts: { node: 2, spans: 2 } },
  'spans of both': { before: HTTP_SPANS + UNDICI_SPANS, counts: { node: 2, spans: 2 } },
  'fake timers and an idle connection': { between: FAKE_TIMERS, counts: { node: 2 } },
  'the same over HTTPS': { between: FAKE_TIMERS, isSecure: true, counts: { node: 2 } },
  'fake timers from before the import, which advance': {
    before: FAKE_TIMERS,
    between: 'setImmediate.clock.tick(1);',
    counts: { node: 2 },
  },
  'fake timers and a limit of one connection': {
    before: dispatcher('Agent({ connections: 1 })') + FAKE_TIMERS,
    counts: { node: 2 },
  },
  'a wrapper of setImmediate, and an interceptor that calls it': {
    before: dispatcher('Agent().compose((next) => (...all) => setImmediate(next, ...all).hasRef())'),
    between: 'globalThis.setImmediate = (...all) => nextTurn(...all);',
    counts: { node: 2 },
  },
  'a name server that fails': {
    before: NAME_SERVER,
    between: `code = 'EAI_AGAIN';`,
    host: 'kvorum.test',
    counts: { node: 2 },
  },
  'a name that no longer exists': {
    before: NAME_SERVER,
    between: `code = 'ENOTFOUND'; timeout = 300;`,
    host: 'kvorum.test',
    counts: { node: 1, failed: 1 },
  },
  'redirects within TLS': { isSecure: true, redirects: ['https', 'https'], counts: { node: 2 } },
  'a redirect out of TLS': { isSecure: true, redirects: ['http'], counts: { failed: 2 } },
  'a second redirect out of TLS': { isSecure: true, redirects: ['https', 'http'], counts: { failed: 2 } },
};

async function listen(server: http.Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return (server.address() as AddressInfo).port;
}

describe('two puts of a program with', needs('linux', program('openssl'), INSTALLED), () => {
  let directory: string;
  let authority: Authority;
  let certificate: https.ServerOptions;

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'kvorum-surroundings-'));
    authority = new Authority(directory);
    const { certFile, keyFile } = authority.issue('n1');
    certificate = { cert: readFileSync(certFile), key: readFileSync(keyFile) };
    // A bundle starts faster than the sources.
    const input = join(import.meta.dirname, '../../src/client/index.ts');
    const output = { dir: directory, entryFileNames: 'client.mjs', chunkFileNames: '[name].mjs' };
    await build({ input, platform: 'node', external: [/stream\/open/u], output });
  });
  afterAll(() => rmSync(directory, { recursive: true }));

  test.each(Object.entries(TABLE))('%s', async (_, row) => {
    const { before = '', between = '', isSecure = false, host, redirects = [] } = row;
    const counts: Counts = {};
    const answering =
      (party: 'node' | 'proxy'): http.RequestListener =>
      (request, response) => {
        counts[party] = (counts[party] ?? 0) + 1;
        request.resume();
        // A new connection needs a new lookup.
        response.writeHead(200, { 'x-raft-term': '1', ...(host !== undefined && { connection: 'close' }) }).end(ANSWER);
      };
    let url = '';
    for (const scheme of [isSecure ? 'https' : 'http', ...redirects].toReversed()) {
      const next = url;
      const serve: http.RequestListener =
        next === ''
          ? answering('node')
          : (request, response) => response.writeHead(307, { location: next + request.url }).end();
      const port = await listen(scheme === 'https' ? https.createServer(certificate, serve) : http.createServer(serve));
      url = `${scheme}://${host ?? '127.0.0.1'}:${port}`;
    }
    // The proxy answers by itself, also inside a tunnel.
    const proxy = http.createServer(answering('proxy')).on('connect', (__, socket: Socket) => {
      socket.write('HTTP/1.1 200 OK\r\n\r\n');
      proxy.emit('connection', socket);
    });
    const code = `
      const require = process.getBuiltinModule('module').createRequire('${PACKAGES}/');
      const [url, proxy] = ['${url}', 'http://127.0.0.1:${await listen(proxy)}'];
      const [answer, headers, counts] = ['${ANSWER}', { 'x-raft-term': '1' }, {}];
      const count = (party) => void (counts[party] = (counts[party] ?? 0) + 1);
      const nextTurn = setImmediate;
      let timeout;
      ${before}
      const client = (await import('${directory}/client.mjs')).connect(url, { attemptTimeout: '10s' });
      const write = () => client.put('a', 'b', { once: false, timeout }).catch(() => count('failed'));
      await write();
      await new Promise(nextTurn);
      ${between}
      await write();
      console.log(JSON.stringify(counts));
      process.exit();`;
    const words = ['--input-type=module', '--eval', code];
    const env = { NODE_EXTRA_CA_CERTS: authority.certFile };
    const { stdout } = await promisify(execFile)(process.execPath, words, { env, timeout: 25_000 });
    expect({ ...counts, ...(JSON.parse(stdout) as Counts) }).toEqual(row.counts);
  });
});
