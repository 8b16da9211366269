/** Tests client certificates on a real node, through the HTTP API, the gateway and gRPC. */
import { once } from 'node:events';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import tls from 'node:tls';

import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { encode } from '../../../src/etcd/codec.ts';
import type { ServeOptions } from '../../../src/http/options.ts';
import { startNode } from '../../../src/index.ts';
import { SECRET, serveNode } from '../../etcd/auth/served-node.ts';
import { connect, RawCall } from '../../etcd/wire/served.ts';
import { needs, program } from '../../support/needs.ts';
import { Authority, type Issued } from '../../support/authority.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { eventually } from '../../support/http/wire.ts';

const POLICY = {
  enforce: true,
  principals: { alice: { write: ['a/'] }, bob: { write: ['b/'] }, agents: { write: [''] } },
};
const NO_CONNECTION = 'no connection';
const REFUSED = /^401 .*this port needs a valid client certificate/u;

function install(file: string, content: string): void {
  writeFileSync(`${file}.new`, content);
  renameSync(`${file}.new`, file);
}

async function serve(options: ServeOptions = {}) {
  const authority = new Authority(testDirectory());
  const { certFile, keyFile } = authority.issue('n1');
  const clientCaFile = path.join(testDirectory(), 'clients.crt');
  install(clientCaFile, authority.certificate);
  const lines: string[] = [];
  const logged: object[] = [];
  let url = '';
  const log = (fields: { url?: string }, message: string): void => {
    lines.push(message);
    logged.push({ message, ...fields });
    if (message.endsWith('listening with TLS')) url = fields.url!;
  };
  const auditLog = path.join(testDirectory(), 'audit.log');
  const { node } = await serveNode({
    secret: SECRET,
    auditLog,
    logger: { debug: () => undefined, info: log, warn: log, error: log },
    http: { readCertificateEveryMs: 20, tls: { port: 0, certFile, keyFile, clientCaFile }, ...options },
  });
  const as = (client: Issued | null) => ({
    ca: authority.certificate,
    ...(client !== null && { cert: client.certificate, key: client.key }),
  });
  /** Sends a request over a new connection. Resolves with the status and the body. */
  const send = (client: Issued | null, line: string, body = '', more: https.RequestOptions = {}) =>
    new Promise<string>((resolve) => {
      const [method, target] = line.split(' ');
      const request = https.request(url + target!, { method, agent: false, ...as(client), ...more }, (response) => {
        resolve(text(response).then((answer) => `${response.statusCode} ${answer}`));
      });
      request.on('error', () => resolve(NO_CONNECTION)).end(body);
    });
  return {
    node,
    authority,
    certFile,
    keyFile,
    clientCaFile,
    auditLog,
    lines,
    logged,
    port: Number(new URL(url).port),
    send,
    access: accessOf(node)!,
    /** Resolves with the principal of a request, or with its status if it is refused. */
    async principalOf(client: Issued | null, token?: string): Promise<unknown> {
      const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
      const answer = await send(client, 'GET /v1/access/me', '', { headers });
      if (!answer.startsWith('200')) return answer === NO_CONNECTION ? answer : Number.parseInt(answer);
      return (JSON.parse(answer.slice(4)) as { principal: unknown }).principal;
    },
    /** Resolves with the principal of a request of the HTTP API over HTTP/2. */
    async principalOverHttp2(client: Issued): Promise<unknown> {
      const stream = connect(url, as(client)).request({ ':path': '/v1/access/me' });
      return (JSON.parse(await text(stream)) as { principal: unknown }).principal;
    },
    /** Resolves with the reason for which the node ends a connection of HTTP/2. */
    async goAwayFor(client: Issued | null): Promise<string> {
      const session = connect(url, as(client)).on('error', () => undefined);
      return await new Promise((resolve) => session.once('goaway', (_, __, data) => resolve(String(data))));
    },
    grpcPut(client: Issued | null, key: string, headers = {}) {
      const request = Buffer.from(encode('PutRequest', { key: Buffer.from(key) }, 5));
      request.writeUInt32BE(request.length - 5, 1);
      request[0] = 0;
      return new RawCall(connect(url, as(client)), 'Put', headers).end(request);
    },
    /** Resolves with a connection that the node has answered on. */
    async open(client: Issued): Promise<tls.TLSSocket> {
      const socket = tls.connect({ host: '127.0.0.1', port: Number(new URL(url).port), ...as(client) });
      onTestFinished(() => void socket.destroy());
      socket.write('GET /livez HTTP/1.1\r\nHost: node\r\n\r\n');
      await once(socket, 'data');
      return socket.on('error', () => undefined);
    },
  };
}

describe('client certificates', needs(program('openssl')), () => {
  test('a client without a certificate of the authority gets only the reason, even without a policy', async () => {
    const { authority, node, send, grpcPut, logged, goAwayFor } = await serve({ token: 'sixteen-or-more-characters' });
    const headers = { authorization: 'Bearer sixteen-or-more-characters' };
    // The other authority has the same name.
    for (const client of [new Authority(testDirectory()).issue('alice'), null]) {
      for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
        expect(await send(client, 'GET /livez', '', { headers, maxVersion })).toMatch(REFUSED);
        expect(await send(client, 'PUT /v1/kv/a/1', 'a', { headers, maxVersion })).toMatch(REFUSED);
      }
      expect((await grpcPut(client, 'a/1')).status).toMatch(/^reset/u);
      expect(await goAwayFor(client)).toMatch(client === null ? /has sent none/u : /of no authority/u);
    }
    expect((await node.get('a/1')).entry).toBeNull();
    // One line a minute for each address.
    const refusal = { message: 'TLS client certificate refused' };
    expect(logged.filter((line) => 'reason' in line)).toMatchObject([
      { ...refusal, address: '127.0.0.1', subject: 'CN=alice', reason: expect.stringContaining('of no authority') },
    ]);
    expect(await send(authority.issue('alice'), 'GET /livez')).toMatch(/^200/u);
  });

  test('a client without a certificate gets no further by resuming its session', async () => {
    const { send } = await serve();
    for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
      const agent = new https.Agent({ maxVersion });
      for (let round = 0; round < 3; round++) expect(await send(null, 'GET /livez', '', { agent })).toMatch(REFUSED);
    }
  });

  test('an intermediate authority needs no root, and admits no other certificate of that root', async () => {
    const { clientCaFile, lines, send } = await serve();
    const root = new Authority(testDirectory(), 'root');
    const [own, other] = ['own', 'other'].map((name) => new Authority(testDirectory(), name, root));
    const withChain = (issuer: Authority): Issued => {
      const issued = issuer.issue('alice');
      return { ...issued, certificate: issued.certificate + issuer.certificate + root.certificate };
    };
    install(clientCaFile, own!.certificate);
    await eventually(() => lines.includes('TLS client authorities replaced'));
    for (const client of [own!.issue('alice'), withChain(own!)])
      expect(await send(client, 'GET /livez')).toMatch(/^200/u);
    for (const client of [root.issue('alice'), withChain(other!)])
      expect(await send(client, 'GET /livez')).toMatch(REFUSED);
  });

  test('a client that speaks plain HTTP is logged with its address', async () => {
    const { port, logged } = await serve();
    await expect(fetch(`http://127.0.0.1:${port}/livez`)).rejects.toThrow('fetch failed');
    const line = { message: 'TLS handshake failed', address: '127.0.0.1', requests: 1, reason: 'ERR_SSL_HTTP_REQUEST' };
    await vi.waitFor(() => expect(logged).toContainEqual(line));
  });

  test('the common name is the principal in all APIs, and in the audit log', async () => {
    const { authority, access, send, grpcPut, principalOverHttp2, auditLog } = await serve();
    const alice = authority.issue('alice');
    expect(await grpcPut(alice, 'b/1')).toMatchObject({ status: 0 });
    await access.apply(POLICY);
    expect(await send(alice, 'PUT /v1/kv/a/1')).toMatch(/^20/u);
    expect(await send(alice, 'GET /v1/kv/b/1')).toMatch(/^403.*alice may not read b\/1/u);
    expect(await send(alice, 'POST /v3/kv/range', `{"key":"${btoa('a/1')}"}`)).toMatch(/^200.*"count":"1"/u);
    expect(await send(alice, 'POST /v3/kv/range', `{"key":"${btoa('b/1')}"}`)).toMatch(/^403.*permission denied/u);
    expect(await principalOverHttp2(alice)).toBe('alice');
    expect(await grpcPut(alice, 'a/2')).toMatchObject({ status: 0 });
    expect(await grpcPut(alice, 'b/2')).toEqual({ status: 7, message: 'etcdserver: permission denied' });
    expect(await grpcPut(authority.issue('mallory'), 'a/2')).toMatchObject({ status: 7 });
    await eventually(() => /ERR_FORBIDDEN.*"principal":"mallory"/u.test(readFileSync(auditLog, 'utf8')));
  });

  test('a token decides in place of the certificate, also if it is wrong', async () => {
    const { authority, access, principalOf, grpcPut, send } = await serve();
    await access.apply({ ...POLICY, principals: { ...POLICY.principals, anonymous: {} } });
    const alice = authority.issue('alice');
    const { token } = await access.createToken('bob');
    expect(await principalOf(alice, token)).toBe('bob');
    expect(await principalOf(alice, `${token}x`)).toBe(401);
    expect(await principalOf(alice, 'unknown')).toBe('anonymous');
    for (const authorization of [token, 'Basic YTpi', 'Bearer a b']) {
      expect(await send(alice, 'GET /v1/access/me', '', { headers: { authorization } })).toContain('"anonymous"');
    }
    expect(await grpcPut(alice, 'a/1', { token })).toMatchObject({ status: 7 });
    expect(await grpcPut(alice, 'a/1', { token: 'unknown' })).toMatchObject({ status: 16 });
  });

  test('a certificate without the role admin cannot read the policy, even if refusals are only counted', async () => {
    const { authority, access, send } = await serve();
    await access.apply({ ...POLICY, enforce: false });
    expect(await send(authority.issue('alice'), 'GET /v1/access')).toMatch(/^403/u);
  });

  test('a certificate without one valid common name names no principal', async () => {
    const { authority, access, principalOf, send, lines } = await serve();
    await access.apply({ ...POLICY, principals: { ...POLICY.principals, anonymous: {} } });
    const subjects = ['/', '/O=alice', '/CN=alice/CN=bob', '/CN=agents', '/CN=alice#0', '/CN=alice ', '/O=x\nCN=alice'];
    for (const subject of subjects) expect(await principalOf(authority.issue('', subject)), subject).toBe('anonymous');
    expect(await principalOf(authority.issue('', '/O=shop/CN=alice'))).toBe('alice');
    expect(await send(authority.issue('', '/O=alice'), 'GET /v1/kv/a/1')).toMatch(/^403.*O=alice.*names no principal/u);
    expect(lines).toContain('TLS client certificate names no principal');
  });

  test('a certificate replaces the HTTP token only for a principal of the policy', async () => {
    const { authority, access, principalOf } = await serve({ token: 'sixteen-or-more-characters' });
    const alice = authority.issue('alice');
    expect(await principalOf(alice)).toBe(401);
    await access.apply(POLICY);
    expect(await principalOf(alice)).toBe('alice');
    expect(await principalOf(authority.issue('mallory'))).toBe(401);
    expect(await principalOf(alice, 'sixteen-or-more-characters')).toBeNull();
  });

  test('an added authority closes no connection, and a removed one ends its connections and sessions', async () => {
    const { authority, clientCaFile, lines, open, send } = await serve();
    const next = new Authority(testDirectory(), 'next');
    const [oldClient, newClient] = [authority.issue('alice'), next.issue('alice')];
    const socket = await open(oldClient);
    // This agent resumes sessions if it can.
    const agent = new https.Agent();
    install(clientCaFile, authority.certificate + next.certificate);
    await eventually(() => lines.includes('TLS client authorities replaced'));
    expect(await send(newClient, 'GET /livez')).toMatch(/^200/u);
    expect(await send(oldClient, 'GET /livez', '', { agent })).toMatch(/^200/u);
    expect(socket.destroyed).toBe(false);
    install(clientCaFile, next.certificate);
    await eventually(() => socket.destroyed);
    expect(await send(oldClient, 'GET /livez', '', { agent })).toMatch(REFUSED);
    expect(await send(newClient, 'GET /livez')).toMatch(/^200/u);
  });

  test('the authorities stay if their file is emptied, or the certificate of the node is replaced', async () => {
    const { authority, certFile, keyFile, clientCaFile, lines, send } = await serve();
    const renewed = authority.issue('n1');
    install(clientCaFile, '');
    install(certFile, renewed.certificate);
    install(keyFile, renewed.key);
    await eventually(() => lines.includes('TLS certificate replaced'));
    expect(lines.filter((line) => line.startsWith('new TLS client authorities cannot be used'))).toHaveLength(1);
    expect(await send(authority.issue('alice'), 'GET /livez')).toMatch(/^200/u);
    expect(await send(null, 'GET /livez')).toMatch(REFUSED);
  });

  test('a connection ends when its certificate expires', async () => {
    const { authority, open } = await serve();
    const socket = await open(authority.issue('alice'));
    const clock = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 91 * 86_400_000);
    onTestFinished(() => clock.mockRestore());
    await new Promise((resolve) => socket.once('close', resolve));
    expect(socket.destroyed).toBe(true);
  });

  test('a node does not start with unusable authorities, as an agent, or for all web pages', async () => {
    const authority = new Authority(testDirectory());
    const { certFile, keyFile } = authority.issue('n1');
    const refusal = async (clientCaFile: string, http = {}, options = {}): Promise<string> => {
      const tlsOptions = { port: 0, certFile, keyFile, clientCaFile };
      const starting = startNode({
        dataDir: testDirectory(),
        http: { port: 0, tls: tlsOptions, ...http },
        ...options,
      });
      await expect(starting).rejects.toMatchObject({ code: 'ERR_CONFIG' });
      return await starting.then(String, String);
    };
    const cut = path.join(testDirectory(), 'cut.crt');
    install(cut, authority.certificate + authority.certificate.slice(0, 200));
    expect(await refusal(keyFile)).toContain('has no certificate');
    expect(await refusal(cut)).toContain('damaged certificate');
    expect(await refusal('')).toContain('ENOENT');
    expect(await refusal(authority.certFile, { corsOrigin: '*' })).toContain('any web page');
    const agent = { role: 'agent', join: ['127.0.0.1:1'], secret: SECRET };
    expect(await refusal(authority.certFile, {}, agent)).toContain('an agent cannot');
  });

  test('a public HTTPS port is not ready only if it has neither a token nor client certificates', async () => {
    const authority = new Authority(testDirectory());
    const { certFile, keyFile } = authority.issue('n1');
    const open = { host: '0.0.0.0', port: 0, certFile, keyFile };
    const isClosed = async (options: ServeOptions): Promise<boolean> =>
      (await serve(options)).node.readiness().checks.some(({ name }) => name === 'callers');
    expect(await isClosed({ tls: open })).toBe(true);
    expect(await isClosed({ tls: open, token: 'sixteen-or-more-characters' })).toBe(false);
    expect(await isClosed({ tls: { ...open, clientCaFile: authority.certFile } })).toBe(false);
  });
});
