/** Tests that a node which has not joined its cluster yet refuses no caller for good. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { connect } from '../../src/client/index.ts';
import { isStream } from '../../src/http/request/route.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { startNode } from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';
import { freePorts } from '../support/processes/ports.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const TOKEN = 'an-example-http-token';
const directory = suiteDirectory();
const stop = new AbortController();
let starting: Promise<unknown>;
let url: string;
const warnings: string[] = [];
const ignore = (): void => undefined;

beforeAll(async () => {
  const [port, own, absent] = (await freePorts(3)) as [number, number, number];
  url = `http://127.0.0.1:${port}`;
  starting = startNode({
    name: 'n1',
    dataDir: directory,
    secret: 'an example secret of 32 letters.',
    listen: `127.0.0.1:${own}`,
    initialCluster: { n1: `127.0.0.1:${own}`, n2: `127.0.0.1:${absent}` },
    http: { port, token: TOKEN },
    logger: { debug: ignore, info: ignore, warn: (_, message) => void warnings.push(message), error: ignore },
    signal: stop.signal,
  }).catch((error: unknown) => {
    if (error !== stop.signal.reason) throw error;
  });
  await until(async () => (await fetch(`${url}/livez`)).text(), { what: 'the node listens' });
});

afterAll(async () => {
  stop.abort();
  await starting;
});

/** `no-store` is the mode of an EventSource. */
const get = (path: string, accept = 'text/event-stream', token = TOKEN): Promise<Response> =>
  fetch(url + path, { cache: 'no-store', headers: { accept, authorization: `Bearer ${token}` } });

// This test comes first, because an address gets one line a minute.
test('the log reports a wrong HTTP token, but no access token that the node cannot check yet', async () => {
  const refusals = (): string[] => warnings.filter((message) => message.includes('token missing or wrong'));
  await (await get('/v1/kv/a', '*/*', 'kva1.of-a-service')).text();
  expect(refusals()).toEqual([]);
  await (await get('/v1/kv/a', '*/*', 'a-wrong-http-token')).text();
  expect(refusals()).toHaveLength(1);
});

const STREAMS = ROUTES.filter(isStream).map(({ path }) => path.replace(/\{\w+\}/u, 'a'));

test.each(STREAMS)('an EventSource gets status 200 from %s', async (path) => {
  const answer = await get(path);
  await answer.body?.cancel();
  expect([answer.status, answer.headers.get('content-type')]).toEqual([200, 'text/event-stream']);
});

test('its stream ends with the error, and has no id that would replace the last one', async () => {
  expect(await (await get('/v1/watch')).text()).toMatch(/^event: error\ndata: \{.*"code":"ERR_NO_LEADER".*\}\n\n$/u);
  expect(await (await get('/metrics', '*/*')).text()).toMatch(/route="\/v1\/watch",status="503"/u);
});

test.each([
  [{}, 503],
  [{ 'last-event-id': 'MS4x' }, 200],
])('a request for events with %o gets status %i', async (more, status) => {
  const headers = { accept: 'text/event-stream', authorization: `Bearer ${TOKEN}`, ...more };
  const answer = await fetch(`${url}/v1/watch`, { headers });
  expect([answer.status, await answer.text()]).toEqual([status, expect.stringContaining('ERR_NO_LEADER')]);
});

test('other callers, and errors that last, get their status', async () => {
  const answers = await Promise.all([
    get('/v1/watch?timeout=1s'),
    get('/v1/watch', '*/*'),
    get('/v1/kv/a'),
    get('/v1/watch?from=soon'),
    get('/v1/watch', 'text/event-stream', 'a-wrong-http-token'),
  ]);
  await Promise.all(answers.map((answer) => answer.text()));
  expect(answers.map(({ status }) => status)).toEqual([503, 503, 503, 400, 401]);
});

test('an access token, which the node cannot check yet, does not count as wrong', async () => {
  await using client = connect(url, { token: 'kva1.of-a-service' });
  await expect(client.put('a', '1', { once: false, timeout: '900ms' })).rejects.toMatchObject({
    code: 'ERR_NO_LEADER',
  });
});
