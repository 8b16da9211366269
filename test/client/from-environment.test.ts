/** Tests how `connect()` and services read the variables of the command line. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, expect, test, vi } from 'vitest';

import { fromEnvironment } from '../../src/client/from-environment.ts';
import { connect, type ConnectOptions } from '../../src/client/index.ts';
import { service } from '../../src/kit/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { nodeJson } from '../support/node-headers.ts';

afterEach(() => {
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
});

test('takes the endpoints and secrets that the command line takes', async () => {
  vi.stubEnv('KVORUM_ENDPOINTS', ' https://a:1/x , b:7102,c,kvorum://d:7201');
  vi.stubEnv('KVORUM_HTTP_TOKEN', '\uFEFFtoken\n');
  vi.stubEnv('KVORUM_SECRET', 'secret');
  vi.stubEnv('KVORUM_TIMEOUT', '1500ms');
  expect(fromEnvironment({ token: 'mine' })).toEqual({
    endpoints: ['https://a:1/x', 'http://b:7102', 'http://c:7101', 'kvorum://d:7201'],
    options: { token: 'mine', secret: 'secret', timeout: '1500ms' },
  });
  const { options } = fromEnvironment({ timeout: '2s' });
  expect(options).toMatchObject({ token: 'token', timeout: '2s' });
  expect(options.secret).toBe('secret');
  await connect().close();
});

test('secrets may be in files', () => {
  const directory = testDirectory();
  writeFileSync(join(directory, 'token'), 'from-a-file\n');
  vi.stubEnv('KVORUM_ENDPOINTS', 'kvorum://a:7201');
  vi.stubEnv('KVORUM_HTTP_TOKEN', 'other');
  vi.stubEnv('KVORUM_HTTP_TOKEN_FILE', join(directory, 'token'));
  expect((fromEnvironment({}).options.token as () => string)()).toBe('from-a-file');
  writeFileSync(join(directory, 'secret'), 'old');
  vi.stubEnv('KVORUM_SECRET_FILE', join(directory, 'secret'));
  const secret = fromEnvironment({}).options.secret as () => string;
  writeFileSync(join(directory, 'secret'), 'new');
  expect(secret()).toBe('new');
  vi.stubEnv('KVORUM_HTTP_TOKEN_FILE', join(directory, 'none'));
  expect(() => connect()).toThrow(/KVORUM_HTTP_TOKEN_FILE: ENOENT/u);
});

test('names the missing variable', () => {
  vi.stubEnv('KVORUM_ENDPOINTS', '');
  expect(() => connect()).toThrow(
    expect.objectContaining({ code: 'ERR_CONFIG', message: expect.stringMatching(/KVORUM_ENDPOINTS/u) }),
  );
  vi.stubGlobal('process', undefined);
  const inBrowser = (): unknown => connect();
  let error: unknown;
  try {
    inBrowser();
  } catch (thrown) {
    error = thrown;
  }
  vi.unstubAllGlobals();
  expect(error).toMatchObject({ code: 'ERR_CONFIG', message: expect.stringMatching(/pass the endpoints/u) });
});

/** Returns the origin and the credentials of the first request, which the node refuses. */
async function firstRequest(act: (options: ConnectOptions) => Promise<unknown>): Promise<readonly unknown[]> {
  const requests: (readonly unknown[])[] = [];
  const fetch: ConnectOptions['fetch'] = (url, { headers }) => {
    requests.push([new URL(url).origin, new Headers(headers).get('authorization')]);
    return Promise.resolve(nodeJson({ code: 'ERR_UNAUTHENTICATED', outcome: 'none' }, 401));
  };
  await expect(act({ fetch })).rejects.toMatchObject({ code: 'ERR_UNAUTHENTICATED' });
  return requests[0]!;
}

async function read(endpoints: string | readonly string[] | undefined, options: ConnectOptions): Promise<void> {
  const client = connect(endpoints, options);
  try {
    await client.get('a');
  } finally {
    await client.close();
  }
}

function tokenFile(content: string | Uint8Array): string {
  const directory = testDirectory();
  writeFileSync(join(directory, 'token'), content);
  return join(directory, 'token');
}

const ORIGIN = expect.stringMatching(/^http:\/\/[ab]:7101$/u) as string;

test.each([
  '"http://a:7101,http://b:7101"',
  "'http://a:7101, http://b:7101'\r",
  '"http://a:7101","http://b:7101"',
  'http://a:7101\nhttp://b:7101\n',
  '"a,b:7101"',
])('connect() and services read an env file with quotes: KVORUM_ENDPOINTS=%j', async (endpoints) => {
  vi.stubEnv('KVORUM_ENDPOINTS', endpoints);
  vi.stubEnv('KVORUM_HTTP_TOKEN', '"token"');
  vi.stubEnv('KVORUM_HTTP_TOKEN_FILE', '""');
  vi.stubEnv('KVORUM_TIMEOUT', '"5s"');
  expect(fromEnvironment({})).toMatchObject({
    endpoints: ['http://a:7101', 'http://b:7101'],
    options: { timeout: '5s' },
  });
  expect(await firstRequest((options) => read(undefined, options))).toEqual([ORIGIN, 'Bearer token']);
  for (const cluster of [endpoints, endpoints.split(',')]) {
    const request = await firstRequest((options) => service('orders', { cluster, connect: options }).start());
    expect(request).toEqual([ORIGIN, 'Bearer token']);
  }
});

test('connect() takes a variable in quotes that its caller has split, and sends no token of the environment', async () => {
  vi.stubEnv('KVORUM_HTTP_TOKEN', 'token');
  const endpoints = '"http://a:7101,http://b:7101"'.split(',');
  expect(await firstRequest((options) => read(endpoints, options))).toEqual([ORIGIN, null]);
});

test('each endpoint of a list may end with a line break', async () => {
  const cluster = ['http://a:7101\n', 'http://b:7101\r\n'];
  expect(await firstRequest((options) => read(cluster, options))).toEqual([ORIGIN, null]);
  const start = (options: ConnectOptions) => service('orders', { cluster, connect: options }).start();
  expect(await firstRequest(start)).toEqual([ORIGIN, null]);
});

test('a single token that begins with # is no comment, as on the node', async () => {
  const request = await firstRequest((options) => read('http://a:7101', { ...options, token: '#1-token\n' }));
  expect(request).toEqual([ORIGIN, 'Bearer #1-token']);
});

test.each([
  ['comments and a second token', '# since May\r\n"token"\r\nformer\r\n'],
  ['UTF-16', Buffer.from('\uFEFFtoken\r\n', 'utf16le')],
])('a service reads KVORUM_HTTP_TOKEN_FILE with %s', async (_, content) => {
  vi.stubEnv('KVORUM_HTTP_TOKEN_FILE', `"${tokenFile(content)}"`);
  const start = (options: ConnectOptions) => service('orders', { cluster: 'http://a:7101', connect: options }).start();
  expect(await firstRequest(start)).toEqual([ORIGIN, 'Bearer token']);
  expect(await firstRequest((options) => start({ ...options, token: 'mine' }))).toEqual([ORIGIN, 'Bearer mine']);
});

test('the secret is read only for a peer port, and does not replace the access token of the program', () => {
  vi.stubEnv('KVORUM_SECRET_FILE', '/missing');
  expect(fromEnvironment({}, 'http://a:7101').options.secret).toBeUndefined();
  for (const token of ['kva1.a.b', '"kva1.a.b"', '\uFEFF# orders\nkva1.a.b\n']) {
    expect(fromEnvironment({ token }, 'kvorum://a:7201').options.secret).toBeUndefined();
  }
  expect(() => fromEnvironment({}, 'kvorum://a:7201')).toThrow(/KVORUM_SECRET_FILE: ENOENT/u);
});

test('KVORUM_TIMEOUT needs a unit', () => {
  vi.stubEnv('KVORUM_ENDPOINTS', 'a');
  vi.stubEnv('KVORUM_TIMEOUT', '30');
  expect(() => connect()).toThrow('KVORUM_TIMEOUT needs a unit: write 30ms or 30s');
});
