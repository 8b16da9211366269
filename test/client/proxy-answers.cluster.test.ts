/** Tests that no answer of a proxy ends anything or becomes a value, in the client or a command. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';

import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest';

import { connect, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { seededRandom } from '../support/random.ts';
import { until } from '../../src/lab/until.ts';
import { TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { goThroughOutage } from './through-outage.ts';

const random = seededRandom(TEST_SEED);
const oneOf = <T>(all: readonly T[]): T => all[Math.floor(random() * all.length)]!;

const ENTRY = { key: 'a', value: 'forged', encoding: 'utf8', createRevision: 1, modRevision: 1, version: 1 };
const RESULT = { ...ENTRY, revision: 1, created: true, id: '1', lease: '1', token: 1, ttlMs: 60_000, members: [] };
const CODES = ['ERR_KEY_NOT_FOUND', 'ERR_LEASE_NOT_FOUND', 'ERR_LOCK_LOST', 'ERR_FORBIDDEN', 'ERR_COMPACTED', 403];
const TYPES = ['text/html', 'application/json', 'application/problem+json', 'text/event-stream'];

/** Answers with any status except 413. Many of the bodies are what a node could say. */
function answerAsProxy(response: http.ServerResponse): void {
  const any = 200 + Math.floor(random() * 400);
  const status = oneOf([200, 200, 201, 204, 301, 302, 307, 401, 404, 410, 502, any === 413 ? 414 : any]);
  const problem = JSON.stringify({ code: oneOf(CODES), status, detail: 'forged', outcome: 'none' });
  const event = `id: MS45OTk\ndata: ${JSON.stringify({ revision: 999, events: [{ type: 'put', ...ENTRY }] })}\n\n`;
  const body = oneOf([
    '',
    '<p>forged</p>',
    JSON.stringify(RESULT),
    problem,
    event,
    `event: error\ndata: ${problem}\n\n`,
  ]);
  // A client that follows the redirect finds a node, and a value.
  const location = `${node.url}/v1/kv/bait`;
  // Some pages never end. After status 204, a client would send its next request behind the page.
  const isEndless = random() < 0.1;
  const connection = isEndless ? 'close' : 'keep-alive';
  response.writeHead(status, { 'content-type': oneOf(TYPES), 'x-served-by': 'cache', location, connection });
  if (isEndless) response.flushHeaders();
  else response.end(body);
}

const directory = suiteDirectory();
let node: EmbeddedNode;
let direct: Client;
let url: string;
/** Answers in place of the node; null: requests are passed on. */
let instead: ((response: http.ServerResponse) => void) | null = null;
/** Number of the proxy's own answers, by path. */
const answered = new Map<string, number>();

const proxy = http.createServer((request, response) => {
  if (instead !== null) {
    const path = request.url!.split('?')[0]!;
    answered.set(path, (answered.get(path) ?? 0) + 1);
    instead(response);
    return;
  }
  const { method, headers } = request;
  const onward = http.request(node.url! + request.url!, { method, headers, agent: false }, (answer) => {
    response.writeHead(answer.statusCode!, answer.headers).flushHeaders();
    answer.on('error', () => response.destroy()).pipe(response);
  });
  request.pipe(onward.on('error', () => response.destroy()));
  response.on('close', () => onward.destroy());
});

beforeAll(async () => {
  node = await startNode({ dataDir: join(directory, 'node'), http: { port: 0 } });
  direct = node.client();
  await direct.put('bait', 'forged');
  await direct.put('a', 'genuine');
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
});

afterEach(() => {
  instead = null;
  answered.clear();
  vi.unstubAllEnvs();
});

afterAll(async () => {
  proxy.close().closeAllConnections();
  await node.close();
});

test.each(['dispatcher', 'fetch'])(
  `by %s, watches, waits, locks, pickers and shards outlast all answers (seed ${TEST_SEED})`,
  { timeout: 120_000 },
  async (way) => {
    if (way === 'fetch') vi.stubGlobal('fetch', new Proxy(fetch, {}));
    const scope = way === 'fetch' ? 'other-' : 'shop-';
    let calls!: Promise<unknown>;
    await goThroughOutage(url, direct, scope, async (client) => {
      await direct.put(`${scope}a`, 'genuine');
      instead = answerAsProxy;
      proxy.closeAllConnections();
      calls = Promise.all([client.get('a'), client.counter('visits').add(1)]);
      const paths = [
        'watch',
        'kv/shop-a',
        'counters/shop-visits/add',
        'locks/shop-wanted/acquire',
        'shards/shop-orders',
      ]
        .concat('elections/shop-relay/campaign', 'elections/shop-relay/observe', 'barriers/shop-gate/enter')
        .map((path) => `/v1/${path.replace('shop-', scope)}`);
      await until(() => paths.every((path) => (answered.get(path) ?? 0) >= 40), {
        what: 'each call has met 40 answers of the proxy',
        explain: () => JSON.stringify([...answered]),
      }).finally(() => (instead = null));
      await calls;
    });
    expect(await calls).toMatchObject([{ value: 'genuine' }, 1]);
  },
);

test.each([
  'get a',
  'get a -o json',
  'put b 1',
  'ls',
  'counter visits',
  'lock --inspect a/b',
  'member list',
  'snapshot save FILE',
])(`kvorum %s prints no answer of a proxy, and exits with 5 (seed ${TEST_SEED})`, async (line) => {
  instead = answerAsProxy;
  const file = join(directory, 'snapshot');
  for (let round = 0; round < 12; round++) {
    const ended = await inProcess([...line.replace('FILE', file).split(' '), '--endpoints', url]);
    expect(ended).toEqual({
      code: 5,
      stdout: '',
      stderr: expect.stringMatching(/answered \d{3}.* not as a node/u) as string,
    });
  }
  expect(existsSync(file)).toBe(false);
});

test('a command goes on to the next endpoint', async () => {
  instead = answerAsProxy;
  for (let round = 0; round < 12; round++) {
    expect(await inProcess(['get', 'a', '--endpoints', `${url},${node.url}`])).toMatchObject({ stdout: 'genuine' });
  }
});

test('a write that must not be repeated has an unknown outcome, whatever the status', async () => {
  instead = answerAsProxy;
  await using client = connect(url);
  for (let round = 0; round < 12; round++) {
    const error: unknown = await client.put('b', '1', { once: false }).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  }
  expect(answered.get('/v1/kv/b')).toBe(12);
});

test('an answer of a node that the proxy has cut off is an outage too', async () => {
  instead = (response) => {
    instead = null;
    response.writeHead(200, { 'x-raft-term': '1' }).end('{"revision":1,"entries":[');
  };
  await using client = connect(url);
  expect(await client.count({ prefix: 'bait' })).toBe(1);
});

test('a maintenance page cannot make the client pause for an hour', async () => {
  instead = (response) => void response.writeHead(503, { 'retry-after': '3600' }).end();
  await using client = connect(url);
  await expect(client.put('b', '1', { once: false })).rejects.toMatchObject({ details: { retryAfterMs: 5000 } });
});

test('the error names the proxy from the environment, without its password', async () => {
  instead = (response) => void response.writeHead(403).end();
  await using client = connect(url);
  const messages = async (): Promise<string[]> => [
    await client.put('b', '1', { once: false }).then(() => '', String),
    (await inProcess(['get', 'a', '--endpoints', url])).stderr,
  ];
  // Node.js has read these variables at its start, so the requests take no other way.
  const proxied = { http_proxy: 'http://me:password@127.0.0.1:3128', NODE_USE_ENV_PROXY: '1' };
  for (const [name, value] of Object.entries(proxied)) vi.stubEnv(name, value);
  for (const message of await messages()) expect(message).toContain('has the proxy 127.0.0.1:3128: see NO_PROXY');
  vi.stubEnv('http_proxy', proxied.http_proxy).stubEnv('NODE_USE_ENV_PROXY', undefined);
  for (const message of await messages()) expect(message).not.toContain('3128');
});
