/** Tests HTTPS with certificates that openssl makes. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import tls, { type TLSSocket } from 'node:tls';

import { beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import type { AuditEvent, AuditTrail } from '../../../src/api/audit.ts';
import type { ServeOptions } from '../../../src/http/options.ts';
import { startHttp, type HttpServer } from '../../../src/http/server.ts';
import { frame } from '../../etcd/wire/frames.ts';
import { connect, guestOf, RawCall } from '../../etcd/wire/served.ts';
import { needs, program } from '../../support/needs.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { FakeNode } from '../../support/http/fake-node.ts';
import { eventually, Wire } from '../../support/http/wire.ts';

const OPENSSL = needs(program('openssl'));

const directory = suiteDirectory();
beforeAll(() => {
  if (OPENSSL.skip === true) return;
  writeFileSync(file('index'), '');
  writeFileSync(file('ca.conf'), CA_CONFIG.replaceAll('DIRECTORY', directory));
  makeCertificate('one', 0, 90);
  makeCertificate('two', 0, 60);
  makeCertificate('soon', -87, 3);
  makeCertificate('expired', -60, -1);
  makeCertificate('later', 10, 60);
});

const DAY_MS = 86_400_000;
/** The other commands of openssl 3.0 make no certificate that has expired. */
const CA_CONFIG = `
[ca]
default_ca = own
[own]
database = DIRECTORY/index
new_certs_dir = DIRECTORY
rand_serial = yes
unique_subject = no
default_md = sha256
policy = any
x509_extensions = extensions
[any]
commonName = supplied
[extensions]
basicConstraints = CA:TRUE
subjectAltName = IP:127.0.0.1
`;

/** `from`, `to`: days from now. */
function makeCertificate(name: string, from: number, to: number): void {
  const openssl = (...args: readonly string[]): void => void execFileSync('openssl', args, { stdio: 'ignore' });
  const time = (days: number): string =>
    `${new Date(Date.now() + days * DAY_MS).toISOString().replaceAll(/\D/gu, '').slice(0, 14)}Z`;
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', file(`${name}.key`)];
  openssl('req', '-new', ...key, '-subj', `/CN=${name}`, '-out', file(`${name}.csr`));
  openssl(
    'ca',
    '-batch',
    '-selfsign',
    '-notext',
    '-config',
    file('ca.conf'),
    '-keyfile',
    file(`${name}.key`),
    '-startdate',
    time(from),
    '-enddate',
    time(to),
    '-in',
    file(`${name}.csr`),
    '-out',
    file(`${name}.crt`),
  );
}

function file(name: string): string {
  return path.join(directory, name);
}

/** Replaces the certificate or key of the running server, as an operator does. */
function install(name: string, as: string): void {
  writeFileSync(file('new'), readFileSync(file(name)));
  renameSync(file('new'), file(as));
}

interface Served {
  readonly server: HttpServer;
  readonly lines: string[];
  /** Sends a request over a new connection. */
  readonly get: (path: string) => Promise<{ status: number; name: string; text: string }>;
}

async function serveTls(options: ServeOptions = {}, recorded: AuditEvent[] = [], name = 'one'): Promise<Served> {
  install(`${name}.crt`, 'crt');
  install(`${name}.key`, 'key');
  const lines: string[] = [];
  const log =
    (level: string) =>
    ({ problem }: { readonly problem?: string }, message: string): void =>
      void lines.push(`${level}: ${message}${problem === undefined ? '' : `: ${problem}`}`);
  const audit: AuditTrail = {
    hasWrites: false,
    lost: 0,
    flushed: () => Promise.resolve(),
    record: (event) => void recorded.push(event),
  };
  const server = await startHttp(Object.assign(new FakeNode(), { audit }), {
    port: 0,
    logger: { debug: () => undefined, info: log('info'), warn: log('warn'), error: log('error') },
    readCertificateEveryMs: 20,
    tls: { port: 0, certFile: file('crt'), keyFile: file('key') },
    ...options,
  });
  onTestFinished(async () => await server.close());
  const ca = ['one', 'two', 'soon'].map((name) => readFileSync(file(`${name}.crt`)));
  const get: Served['get'] = async (target) =>
    await new Promise((resolve, reject) => {
      const request = https.get(`${server.secureUrl}${target}`, { ca, agent: false }, (response) => {
        const { subject } = (response.socket as TLSSocket).getPeerCertificate();
        let text = '';
        response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
        response.on('end', () => resolve({ status: response.statusCode ?? 0, name: String(subject.CN), text }));
      });
      request.on('error', reject);
    });
  return { server, lines, get };
}

test('HTTPS serves gRPC, and prefers HTTP/2 until the node closes', OPENSSL, async () => {
  const { server, get } = await serveTls({ guest: guestOf() });
  const ca = readFileSync(file('one.crt'));
  // Without settings, the client begins as that of Go does.
  for (const settings of [{ enablePush: false }, {}]) {
    const call = new RawCall(connect(server.secureUrl!, { ca, settings }), 'Range');
    expect(await call.end(frame('RangeRequest'))).toMatchObject({ status: 0 });
  }
  const port = Number(new URL(server.secureUrl!).port);
  const chosenOf = async (ALPNProtocols: string[]): Promise<unknown> => {
    const socket = tls.connect({ host: '127.0.0.1', port, ca, ALPNProtocols });
    onTestFinished(() => void socket.destroy());
    await once(socket, 'secureConnect');
    return socket.alpnProtocol;
  };
  expect([await chosenOf(['http/1.1', 'h2']), await chosenOf(['http/1.1'])]).toEqual(['h2', 'http/1.1']);
  expect((await get('/version')).status).toBe(200);
  server.stopAccepting();
  expect(await chosenOf(['h2', 'http/1.1'])).toBe('http/1.1');
});

test('HTTP and HTTPS serve the same application', OPENSSL, async () => {
  const { server, get } = await serveTls();
  expect((await fetch(`${server.url}/livez`)).status).toBe(200);
  expect(await get('/livez')).toMatchObject({ status: 200, name: 'one' });
  const cluster = await fetch(`${server.url}/v1/cluster`);
  expect(await get('/v1/cluster')).toMatchObject({ status: 200, text: await cluster.text() });
  const { text } = await get('/metrics');
  const [, expiry] = /^kvorum_tls_not_after_seconds\{listener="http"\} (\d+)$/mu.exec(text) ?? [];
  expect(Number(expiry) - Date.now() / 1000).toBeCloseTo(90 * 86_400, -3);
});

test('a socket counts once, also before its handshake, and gives way to a caller', OPENSSL, async () => {
  const { server, get } = await serveTls({ maxConnections: 3 });
  expect((await get('/metrics')).text).toContain('kvorum_http_connections 1\n');
  const silent = Array.from({ length: 5 }, () => new Wire(Number(new URL(server.secureUrl!).port)));
  await eventually(() => silent.filter(({ closed }) => closed).length === 2);
  expect((await get('/metrics')).text).toContain('kvorum_http_connections 3\n');
  for (const { socket } of silent) socket.destroy();
});

test('HTTPS works without plain HTTP, and is closed with the node', OPENSSL, async () => {
  const { server, get } = await serveTls({ plain: false });
  expect(server.url).toBe(server.secureUrl);
  expect((await get('/livez')).status).toBe(200);
  await server.close();
  await expect(get('/livez')).rejects.toThrow(/ECONNREFUSED/u);
});

test('a replaced certificate is used for new connections, while requests go on', OPENSSL, async () => {
  const recorded: AuditEvent[] = [];
  const { lines, get } = await serveTls({}, recorded);
  let done = false;
  const names = new Set<string>();
  const load = (async (): Promise<void> => {
    while (!done) names.add((await get('/livez')).name);
  })();
  // Between the two the pair does not match, so the first one stays.
  install('two.crt', 'crt');
  await eventually(() => lines.some((line) => line.startsWith('error: new TLS certificate cannot be used')));
  expect((await get('/livez')).name).toBe('one');
  install('two.key', 'key');
  await eventually(() => names.has('two'));
  writeFileSync(file('crt'), readFileSync(file('one.crt'), 'utf8').slice(0, 200));
  await eventually(() => lines.filter((line) => line.startsWith('error')).length === 2);
  expect((await get('/livez')).name).toBe('two');
  done = true;
  await load;
  expect(lines.filter((line) => line.includes('replaced'))).toHaveLength(1);
  expect(recorded).toEqual([{ call: 'reloadCertificate' }]);
});

test('a valid certificate is not replaced by one that clients refuse', OPENSSL, async () => {
  const { lines, get } = await serveTls();
  const errors = (): readonly string[] => lines.filter((line) => line.startsWith('error'));
  const refused = async (): Promise<string | undefined> =>
    /^kvorum_tls_replacement_refused\{listener="http"\} (\d)$/mu.exec((await get('/metrics')).text)?.[1];
  expect(await refused()).toBe('0');
  for (const name of ['expired', 'later']) {
    install(`${name}.crt`, 'crt');
    install(`${name}.key`, 'key');
    const problem = name === 'expired' ? 'the certificate expired at' : 'the certificate is not valid before';
    await eventually(() => errors().some((line) => line.includes(problem)));
    expect(errors().at(-1)).toContain('new TLS certificate cannot be used, the former one stays');
    expect((await get('/livez')).name).toBe('one');
    expect(await refused()).toBe('1');
  }
  // The files are as before, but now the certificate is valid.
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 11 * DAY_MS });
  onTestFinished(() => void vi.useRealTimers());
  await eventually(() => lines.some((line) => line.includes('TLS certificate replaced')));
});

test('an expired certificate is served if there is no valid one, with an error', OPENSSL, async () => {
  const { lines } = await serveTls({}, [], 'expired');
  expect(lines.filter((line) => line.startsWith('error'))).toEqual([
    expect.stringContaining('TLS certificate is not valid now: clients refuse it'),
  ]);
  install('two.crt', 'crt');
  install('two.key', 'key');
  await eventually(() => lines.some((line) => line.includes('TLS certificate replaced')));
});

test('a certificate that expires soon causes one warning', OPENSSL, async () => {
  const { lines } = await serveTls();
  install('soon.crt', 'crt');
  install('soon.key', 'key');
  await eventually(() => lines.some((line) => line.startsWith('warn')));
  expect(lines.filter((line) => line.startsWith('warn'))).toEqual(['warn: TLS certificate expires soon']);
});

test('a certificate that cannot be used is refused at the start', OPENSSL, async () => {
  await serveTls();
  const start = (tls: { certFile: string; keyFile: string }): Promise<HttpServer> =>
    startHttp(new FakeNode(), { port: 0, tls: { port: 0, ...tls } });
  await expect(start({ certFile: file('one.crt'), keyFile: file('two.key') })).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringContaining('the key does not belong to the certificate'),
  });
  await expect(start({ certFile: file('none'), keyFile: file('two.key') })).rejects.toThrow(/ENOENT/u);
});
