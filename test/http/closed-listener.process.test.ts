/** A listener beyond loopback serves callers without credentials only if its owner opens it. */
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import { text } from 'node:stream/consumers';

import { afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { connect } from '../../src/client/index.ts';
import { METHODS } from '../../src/etcd/methods.ts';
import { methodsOf, ROUTES } from '../../src/http/routes/routes.ts';
import { startNode, type EmbeddedNode, type HttpOptions, type NodeOptions } from '../../src/index.ts';
import { Authority } from '../support/authority.ts';
import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const SECRET = 'a secret of sixteen bytes or more';
const TOKEN = 'the-token-of-the-operator';
const ALL_INTERFACES = { host: '0.0.0.0', port: 0 };
const ROOT = { root: { roles: ['admin'] } };
const ANONYMOUS = { ...ROOT, anonymous: { read: ['menu/'] } };

/** All that is served without credentials. The last four are files of the package. */
const PUBLIC_ROUTES = [
  'livez',
  'readyz',
  'livezCheck',
  'readyzCheck',
  'cellz',
  'docs',
  'openapi',
  'root',
  'consoleFile',
];
const PUBLIC_METHODS = ['Check', 'Authenticate'];
/** The status and the message with which etcd asks for a login. */
const NO_LOGIN = 'etcdserver: user name is empty';

afterEach(() => void vi.unstubAllEnvs());

async function start(options: NodeOptions): Promise<EmbeddedNode> {
  const node = await startNode({ dataDir: testDirectory(), secret: SECRET, ...options });
  onTestFinished(() => node.close({ drainTimeoutMs: 0 }));
  return node;
}

async function startMember(httpOptions: HttpOptions, policy: object | null = null): Promise<EmbeddedNode> {
  const node = await start({ http: httpOptions });
  await node.put('menu/1', 'tea');
  if (policy !== null) await accessOf(node)!.apply(policy);
  return node;
}

async function startAgent(httpOptions: HttpOptions): Promise<EmbeddedNode> {
  const member = await startMember(
    { port: 0 },
    { enforce: true, principals: { ...ANONYMOUS, agents: { read: [''] } } },
  );
  return await start({ name: 'agent', role: 'agent', join: [member.address], http: httpOptions });
}

async function send(url: string, options: https.RequestOptions = {}, body = ''): Promise<[number, string]> {
  const request = (url.startsWith('https:') ? https : http).request(url, { agent: false, ...options }).end(body);
  const [response] = (await once(request, 'response')) as [http.IncomingMessage];
  return [response.statusCode!, await text(response)];
}

/** Sends an empty message of gRPC, or a request of HTTP/2, and returns headers and trailers. */
async function sendOverHttp2(url: string, headers: http2.OutgoingHttpHeaders): Promise<http2.IncomingHttpHeaders> {
  const session = http2.connect(url);
  try {
    const stream = session.request(headers).resume();
    const received = {};
    for (const event of ['response', 'trailers']) stream.on(event, (fields: object) => Object.assign(received, fields));
    if (headers[':method'] === 'POST') stream.end(Buffer.alloc(5));
    await once(stream, 'end');
    return received;
  } finally {
    session.destroy();
  }
}

/** Returns each request of any API that is not refused for its lack of credentials. */
async function servedWithoutCredentials(url: string, authorization?: string): Promise<string[]> {
  const headers = authorization === undefined ? {} : { authorization };
  const served: string[] = [];
  for (const route of ROUTES.filter(({ operationId }) => !PUBLIC_ROUTES.includes(operationId))) {
    const target = route.path.replaceAll(/\{\w+\}/gu, 'a');
    for (const method of methodsOf(route)) {
      if ((await send(url + target, { method, headers }))[0] !== 401) served.push(`${method} ${target}`);
      const overHttp2 = await sendOverHttp2(url, { ':method': method, ':path': target, ...headers });
      if (Number(overHttp2[':status']) !== 401) served.push(`HTTP/2 ${method} ${target}`);
    }
  }
  const refusal = authorization === undefined ? NO_LOGIN : 'etcdserver: invalid auth token';
  for (const [name, { service, path }] of Object.entries(METHODS).filter(([each]) => !PUBLIC_METHODS.includes(each))) {
    const grpc = { ':method': 'POST', ':path': `/${service}/${name}`, 'content-type': 'application/grpc', ...headers };
    const message = decodeURIComponent(String((await sendOverHttp2(url, grpc))['grpc-message']));
    if (message !== refusal) served.push(`gRPC ${name}: ${message}`);
    if (path === '') continue;
    const [, body] = await send(`${url}/v3/${path}`, { method: 'POST', headers }, '{}');
    if (!body.includes(refusal)) served.push(`gateway ${path}: ${body}`);
  }
  return served;
}

const CLOSED_POLICIES = {
  'no policy': null,
  'a policy that only counts': { enforce: false, principals: ANONYMOUS },
  'an open policy of etcd': { enforce: false, open: true, principals: ANONYMOUS },
  'an enforced policy without anonymous': { enforce: true, principals: ROOT },
};

test.for(Object.entries(CLOSED_POLICIES))('with %s, all routes and methods refuse a caller', async ([, policy]) => {
  const { url } = await startMember(ALL_INTERFACES, policy);
  for (const authorization of [undefined, 'Bearer a-wrong-token', 'Bearer kva1.wrong']) {
    expect(await servedWithoutCredentials(url!, authorization)).toEqual([]);
  }
});

test('an agent refuses a caller at all routes and methods, whatever the policy of its members allows', async () => {
  const agent = await startAgent(ALL_INTERFACES);
  expect(await servedWithoutCredentials(agent.url!)).toEqual([]);
  expect(agent.readiness().checks.filter(({ ok }) => !ok)).toMatchObject([{ name: 'callers' }]);
});

test('no public route shows a key or a value', async () => {
  const { url } = await startMember(ALL_INTERFACES);
  const paths = ROUTES.filter(({ open }) => open).map(({ path }) => path.replace(/\{\w+\}/u, 'serializable_read'));
  expect(paths).toHaveLength(PUBLIC_ROUTES.length);
  for (const path of [...paths, '/health', '/version']) {
    const [status, body] = await send(url + path);
    expect([path, status === 401, body.includes('menu/1')]).toEqual([path, false, false]);
  }
});

const CASES = [null, 'counts', 'enforced', 'anonymous'].flatMap((policy) =>
  ['127.0.0.1', '0.0.0.0'].flatMap((host) =>
    [false, true].flatMap((isOpened) => [false, true].map((hasToken) => ({ policy, host, isOpened, hasToken }))),
  ),
);

test.for(CASES)('admission and readiness follow the rule: %j', async ({ policy, host, isOpened, hasToken }) => {
  vi.stubEnv('KVORUM_HTTP_OPEN', String(isOpened));
  const stored = { enforce: policy !== 'counts', principals: policy === 'enforced' ? ROOT : ANONYMOUS };
  const node = await startMember({ host, port: 0, ...(hasToken && { token: TOKEN }) }, policy === null ? null : stored);
  const isExposed = host === '0.0.0.0' && !isOpened;
  const isAdmitted = !hasToken && (!isExposed || policy === 'anonymous');
  const expected = isAdmitted ? (policy === 'enforced' ? 403 : 200) : 401;
  const read = async (token?: string): Promise<number> =>
    (
      await send(
        `${node.url}/v1/kv/menu/1`,
        token === undefined ? {} : { headers: { authorization: `Bearer ${token}` } },
      )
    )[0];
  expect(await read()).toBe(expected);
  if (hasToken) expect(await read(TOKEN)).toBe(200);
  if (policy !== null) expect(await read((await accessOf(node)!.createToken('root')).token)).toBe(200);
  const isReady = !isExposed || hasToken || policy !== null;
  expect([node.readiness().ready, (await send(`${node.url}/readyz`))[0]]).toEqual([isReady, isReady ? 200 : 503]);
});

test('a node that nobody can call says why, and is ready once it has a policy', async () => {
  const errors: string[] = [];
  const quiet = (): void => undefined;
  const error = (_: object, message: string): void => void errors.push(message);
  const node = await start({ http: ALL_INTERFACES, logger: { debug: quiet, info: quiet, warn: quiet, error } });
  await node.put('menu/1', 'tea');
  const reason = expect.stringContaining('KVORUM_HTTP_OPEN=true') as string;
  expect(await send(`${node.url}/readyz`)).toEqual([503, reason]);
  expect(await send(`${node.url}/health`)).toEqual([503, reason]);
  expect(await send(`${node.url}/v1/kv/menu/1`)).toEqual([401, reason]);
  expect(await send(`${node.url}/livez`)).toEqual([200, 'ok\n']);
  expect(errors).toEqual([reason]);
  await accessOf(node)!.apply({ enforce: true, principals: ROOT });
  expect(await send(`${node.url}/readyz`)).toEqual([200, 'ok\n']);
});

const SECRET_KEY = Buffer.from('secret').toString('base64');

test.for([
  ['/v1/txn', '', { then: [{ get: { key: 'secret' } }] }],
  ['/v3/kv/range', '', { key: SECRET_KEY }],
  ['/v3/watch', '{"progress_request":{}}', { create_request: { key: SECRET_KEY, start_revision: 1 } }],
] as const)(
  'an open request to %s gains no access if the policy is no longer enforced',
  async ([path, first, rest]) => {
    const node = await startMember(ALL_INTERFACES, { enforce: true, principals: ANONYMOUS });
    await node.put('secret', 'caviar');
    const headers = { 'content-type': 'application/json', expect: '100-continue' };
    const request = http.request(node.url + path, { method: 'POST', agent: false, headers });
    onTestFinished(() => void request.on('error', () => undefined).destroy());
    const responded = once(request, 'response') as Promise<[http.IncomingMessage]>;
    await once(request, 'continue');
    if (first !== '') {
      request.write(first);
      await responded;
    }
    await accessOf(node)!.apply({ enforce: false, principals: ANONYMOUS });
    request.end(JSON.stringify(rest));
    let received = '';
    const value = /caviar|Y2F2aWFy/u;
    for await (const chunk of (await responded)[0]) {
      received += String(chunk);
      if (value.test(received) || received.includes('"canceled"')) break;
    }
    expect(received).not.toMatch(value);
    expect(received).toMatch(/token|user name is empty/u);
  },
);

test('a client of etcd logs in with a password, although the policy is open', async () => {
  const node = await startMember(ALL_INTERFACES, CLOSED_POLICIES['an open policy of etcd']);
  await accessOf(node)!.edit({ subject: {}, apply: (policy) => policy, password: { name: 'root', text: 'right' } });
  const logIn = (password: string): Promise<[number, string]> =>
    send(`${node.url}/v3/auth/authenticate`, { method: 'POST' }, JSON.stringify({ name: 'root', password }));
  expect((await logIn('wrong'))[1]).toContain('authentication failed');
  const { token } = JSON.parse((await logIn('right'))[1]) as { token: string };
  const range = await send(
    `${node.url}/v3/kv/range`,
    { method: 'POST', headers: { authorization: token } },
    '{"key":"YQ=="}',
  );
  expect(range[0]).toBe(200);
});

test.for(['http', 'https'])(
  'only %s is beyond loopback, and only that listener refuses',
  needs(program('openssl')),
  async (exposed) => {
    const authority = new Authority(testDirectory());
    const { certFile, keyFile } = authority.issue('node', '/CN=node', 'IP:127.0.0.1');
    const hostOf = (protocol: string): string => (protocol === exposed ? '0.0.0.0' : '127.0.0.1');
    const node = await startMember({
      host: hostOf('http'),
      port: 0,
      tls: { host: hostOf('https'), port: 0, certFile, keyFile },
    });
    const secureUrl = node.cluster().members[0]!.https;
    const [[plain], [secure]] = [
      await send(`${node.url}/v1/cluster`),
      await send(`${secureUrl}/v1/cluster`, { ca: authority.certificate }),
    ];
    expect([plain, secure]).toEqual(exposed === 'http' ? [401, 200] : [200, 401]);
  },
);

test.for([SECRET, undefined])('the peer port refuses a client without the secret of the node (%s)', async (secret) => {
  vi.stubEnv('KVORUM_HTTP_OPEN', 'true');
  const node = await start({ secret });
  for (const credential of [{}, { secret: 'another secret of sixteen bytes' }, { token: TOKEN }]) {
    const read = async (): Promise<unknown> => {
      await using client = connect(`kvorum://${node.address}`, { ...credential, timeout: '2s' });
      return await client.get('menu/1');
    };
    await expect(read()).rejects.toMatchObject({ message: expect.stringMatching(/secret|token/u) as string });
  }
});

test('a variable that is neither true nor false is refused', async () => {
  vi.stubEnv('KVORUM_HTTP_OPEN', 'no');
  await expect(start({ http: { port: 0 } })).rejects.toMatchObject({ code: 'ERR_CONFIG' });
});
