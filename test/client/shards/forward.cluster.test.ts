/** `instance.forward` between two real servers. */
import { once } from 'node:events';
import http, { ServerResponse, type IncomingMessage } from 'node:http';
import http2 from 'node:http2';
import net, { type AddressInfo } from 'node:net';
import { PassThrough } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { headersForOwner } from '../../../src/client/shards/forward/proxy-headers.ts';
import { MAX_BODY_BYTES } from '../../../src/client/shards/forward/request-bodies.ts';
import { OWNER_HEADER, ownerHeader } from '../../../src/client/shards/not-owner.ts';
import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

type Handler = (request: IncomingMessage, response: ServerResponse) => unknown;

const dataDir = suiteDirectory();
let node: EmbeddedNode;
let spaces = 0;
beforeAll(async () => {
  node = await startNode({ dataDir });
});
afterAll(() => node.close());

/** Starts the owner of all shards, and an instance without any. The key is the header `key`. */
async function start(handle: Handler, scheme = '', drainTimeout = 60_000) {
  const client = node.client({ timeout: scheme === '' ? '20s' : '3s' });
  const space = client.shards(`space-${++spaces}`);
  await space.create({ shards: 16, stabilizationTime: 1 });
  await space.pause();
  const handled: string[] = [];
  const join = async (name: string) => {
    const server = http.createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    const instance = await space.join({ address: `${scheme}127.0.0.1:${port}`, ttl: '1m', drainTimeout });
    const serve = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
      if (request.url === '/read-first') await text(request);
      if (await instance.forward(request.headers['key'] as string, request, response)) return;
      handled.push(name);
      await handle(request, response);
    };
    server.on(
      'request',
      (request, response) => void serve(request, response).catch((error) => response.writeHead(500).end(String(error))),
    );
    onTestFinished(async () => {
      server.close().closeAllConnections();
      await instance.abandon();
    });
    const open = (headers: object = {}, path = '/', method = 'POST'): http.ClientRequest =>
      http.request({ host: '127.0.0.1', port, path, method, headers: { key: '42', ...headers } });
    return { server, instance, open };
  };
  onTestFinished(() => client.close());
  const owner = await join('owner');
  await expect.poll(() => owner.instance.owned).toHaveLength(16);
  return { owner, other: await join('other'), handled, space };
}

const headOf = async (request: http.ClientRequest): Promise<IncomingMessage> =>
  (await once(request, 'response'))[0] as IncomingMessage;
async function answerOf(request: http.ClientRequest): Promise<string> {
  const head = await headOf(request);
  return `${head.statusCode} ${await text(head)}`;
}

test('request and answer pass unchanged, except for the headers of their connections', async () => {
  const zipped = gzipSync('done');
  let got: unknown[] = [];
  const { other } = await start(async (request, response) => {
    got = [request.url, await text(request), request.headers, 'x-hop' in request.headers];
    const headers = { 'set-cookie': ['a=1', 'b=2'], 'content-encoding': 'gzip', connection: 'x-own', 'x-own': 1 };
    response.writeHead(201, headers).end(zipped);
  });
  const sent = { host: 'shop.example', authorization: 'Bearer x', cookie: 'a=1; b=2' };
  const request = other.open(
    { ...sent, connection: 'X-Hop', 'x-hop': 1, 'x-forwarded-for': 'first' },
    '//a/../%2F?b=c',
  );
  request.write('chun');
  const head = await headOf(request.end('ked'));
  expect(got).toMatchObject(['//a/../%2F?b=c', 'chunked', { ...sent, 'x-forwarded-for': 'first, 127.0.0.1' }, false]);
  expect([head.statusCode, head.headers['set-cookie'], head.headers['x-own']]).toEqual([
    201,
    ['a=1', 'b=2'],
    undefined,
  ]);
  expect(await buffer(head)).toEqual(zipped);
});

test('an answer is streamed, and the end of either side reaches the other', async () => {
  const responses: ServerResponse[] = [];
  const { other } = await start((_, response) => (responses.push(response), response.write('first')));
  const head = await headOf(other.open().end());
  expect(String(await once(head, 'data'))).toBe('first');
  head.destroy();
  await expect.poll(() => responses[0]!.closed).toBe(true);
  const half = await headOf(other.open().end());
  responses[1]!.destroy();
  await expect(text(half)).rejects.toThrow('aborted');
});

test('a handoff waits for an admitted request, whose calls still work, and later requests go to the next owner', async () => {
  const goOn = Promise.withResolvers<void>();
  const { owner, other, handled } = await start(async (request, response) => {
    const { instance } = handled.at(-1) === 'owner' ? owner : other;
    const [item] = await Promise.all([text(request), goOn.promise]);
    const carts = instance.entities<string>({ prefix: 'carts/' });
    response.end(await instance.run('42', () => carts.update('42', (cart) => (cart ?? '') + item)));
  });
  const first = answerOf(other.open().end('a'));
  await expect.poll(() => handled).toEqual(['owner']);
  const closed = owner.instance.close();
  const later = [owner, other].map(({ open }) => answerOf(open().end('b')));
  await expect.poll(() => other.instance.owned).toHaveLength(15);
  goOn.resolve();
  expect([await first, ...(await Promise.all(later)).toSorted()]).toEqual(['200 a', '200 ab', '200 abb']);
  expect(handled).toEqual(['owner', 'other', 'other']);
  await closed;
});

test('a request that has reached its handler is never repeated', async () => {
  const { owner, other, handled, space } = await start(async ({ url }, response) => {
    const hint = ownerHeader({ space: space.name, shard: await space.shardOf('42'), version: 0, address: null });
    if (url === '/refuse') response.writeHead(409, { [OWNER_HEADER]: hint }).end('nested');
    else if (url === '/break') response.destroy();
    else await owner.instance.abandon();
  });
  expect(await answerOf(other.open({}, '/refuse').end())).toBe('409 nested');
  expect(await answerOf(other.open({}, '/break').end())).toMatch(/^502 .*"outcome":"unknown"/u);
  expect(await answerOf(other.open({}, '/freeze').end())).toMatch(/^504 .*lost its lease.*"outcome":"unknown"/u);
  expect(handled).toEqual(['owner', 'owner', 'owner']);
});

test('a request for a dead owner reaches the next one with its body', async () => {
  const { owner, other, handled } = await start((request, response) => request.pipe(response));
  owner.server.close();
  const answer = answerOf(other.open().end('body'));
  const [request] = (await once(other.server, 'request')) as [IncomingMessage];
  await expect.poll(() => request.readableEnded).toBe(true);
  await owner.instance.abandon();
  expect([await answer, handled]).toEqual(['200 body', ['other']]);
});

test('an address with https is never called without TLS', async () => {
  const { other, handled } = await start((_, response) => response.end(), 'https://');
  expect([await answerOf(other.open().end()), handled]).toEqual([
    expect.stringMatching(/^503 .*"outcome":"none"/u),
    [],
  ]);
});

test('a missing key, a huge or consumed body and a second hop are refused before the handler', async () => {
  const { owner, other, handled } = await start(async (request, response) =>
    response.end(String((await buffer(request)).length)),
  );
  const chunked = { 'transfer-encoding': 'chunked' };
  for (const { open } of [owner, other]) {
    expect(await answerOf(open({ key: '' }).end())).toMatch(/^400 .*ERR_BAD_KEY/u);
    expect(await answerOf(open({ 'content-length': 2 ** 40, connection: 'close' }).end())).toMatch(/^413 /u);
    expect(await answerOf(open({}, '/read-first').end('a'))).toMatch(/^500 .*before its body is read/u);
  }
  expect(await answerOf(other.open(chunked).end(Buffer.alloc(MAX_BODY_BYTES + 1)))).toMatch(/^413 /u);
  expect(await answerOf(other.open({ 'kvorum-forwarded': '1' }).end())).toMatch(/^409 /u);
  expect(handled).toEqual([]);
  expect(await answerOf(other.open(chunked).end(Buffer.alloc(MAX_BODY_BYTES)))).toBe(`200 ${MAX_BODY_BYTES}`);
});

test('buffered bodies have a common limit, which leaves room for small ones and ends with them', async () => {
  const goOn = Promise.withResolvers<void>();
  const { other } = await start(async (request, response) => {
    await Promise.all([once(request.resume(), 'end'), request.url === '/small' || goOn.promise]);
    response.end();
  });
  const body = Buffer.alloc(MAX_BODY_BYTES);
  const answers = Array.from({ length: 16 }, () => answerOf(other.open().end(body)));
  expect(await Promise.race(answers)).toMatch(/^503 .*ERR_OVERLOADED/u);
  expect(await answerOf(other.open({}, '/small').end('a'))).toBe('200 ');
  goOn.resolve();
  await Promise.all(answers);
  expect(await answerOf(other.open().end(body))).toBe('200 ');
});

test('a handoff waits for the handler of a caller that has hung up', async () => {
  const [goOn, paid] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()];
  const responses: ServerResponse[] = [];
  const { owner, other } = await start(async (_, response) => {
    responses.push(response.writeHead(200));
    await goOn.promise;
    paid.resolve(owner.instance.entities({ prefix: 'bills/' }).update('42', () => 'paid'));
    response.end();
  });
  const request = other
    .open()
    .on('error', () => undefined)
    .end();
  await expect.poll(() => responses).toHaveLength(1);
  request.destroy();
  await expect.poll(() => responses[0]!.closed).toBe(true);
  const closed = owner.instance.close();
  await expect.poll(() => other.instance.owned).toHaveLength(15);
  goOn.resolve();
  expect(await paid.promise).toBe('paid');
  await closed;
});

test.for([
  { handler: 'has ended a response that nobody reads', drainTimeout: 600_000, hangsUp: false },
  { handler: 'pipes to a caller that has hung up', drainTimeout: 600_000, hangsUp: true },
  { handler: 'destroys the response after a hang-up', drainTimeout: 600_000, hangsUp: true },
  { handler: 'parses the body after a hang-up', drainTimeout: 600_000, hangsUp: true },
  { handler: 'never responds to a caller that has hung up', drainTimeout: 2000, hangsUp: true },
])('a shard is released in good order if a handler $handler', async ({ handler, drainTimeout, hangsUp }) => {
  const { owner, handled, space } = await start(
    (incoming, response) => {
      if (handler.includes('ended')) response.end(Buffer.alloc(32 * 2 ** 20));
      if (handler.includes('destroys')) void once(response, 'close').then(() => response.destroy());
      if (handler.includes('parses')) void once(response, 'close').then(() => incoming.on('data', () => undefined));
      if (handler.includes('pipes')) new PassThrough().pipe(response);
    },
    '',
    drainTimeout,
  );
  const number = await space.shardOf('42');
  const shard = owner.instance.owned.find((each) => each.number === number)!;
  const request = owner
    .open()
    .on('error', () => undefined)
    .on('response', (head) => head.on('error', () => undefined))
    .end();
  await expect.poll(() => handled).toHaveLength(1);
  if (hangsUp) request.destroy();
  shard.release();
  await once(shard.signal, 'abort');
  expect(String(shard.signal.reason)).toMatch(/was released$/u);
});

const STREAM = { 'content-type': 'text/event-stream; charset=utf-8' };

test.for(['owner', 'other'] as const)(
  'a streamed answer is complete if the %s closes, and no request for its shard fails',
  async (closing) => {
    const goOn = Promise.withResolvers<void>();
    const started = await start(async ({ url }, response) => {
      if (url === '/stream') {
        response.writeHead(200, STREAM).write('first ');
        await goOn.promise;
      }
      const { instance } = started.handled.at(-1) === 'other' && url !== '/stream' ? started.other : started.owner;
      response.end(await instance.entities<string>({ prefix: 'chats/' }).update('42', () => 'stored'));
    });
    const { owner, other, space } = started;
    const gateway = node.client();
    onTestFinished(() => gateway.close());
    const route = (): Promise<Response> =>
      gateway.shards(space.name).route('42', ({ address }) => fetch(`http://${address}`, { headers: { key: '42' } }));
    await (await route()).text();
    const stream = text(await headOf(other.open({}, '/stream').end()));
    const closed = started[closing].instance.close();
    if (closing === 'other') await closed;
    else await expect.poll(() => other.instance.owned).toHaveLength(15);
    const routed = route();
    const answers = [owner, other].map(({ open }) => answerOf(open().end('body')));
    goOn.resolve();
    expect([await (await routed).text(), ...(await Promise.all(answers))]).toEqual([
      'stored',
      '200 stored',
      '200 stored',
    ]);
    expect(await stream).toBe('first stored');
    await closed;
  },
);

test('an endless event stream is closed, and only when its own shard moves', async () => {
  const { owner, other, space } = await start(
    (_, response) => response.writeHead(200, STREAM).write(':\n\n'),
    '',
    2000,
  );
  const moving = await headOf(other.open().end());
  const staying = await headOf(other.open({ key: '43' }).end());
  expect(await space.shardOf('43')).not.toBe(await space.shardOf('42'));
  await space.move(await space.shardOf('42'), other.instance.name);
  await expect(text(moving)).rejects.toThrow('aborted');
  await expect.poll(() => other.instance.owned).toHaveLength(1);
  expect([staying.destroyed, owner.instance.owned.length]).toEqual([false, 15]);
  // The stream passes through the other instance, whose server could not close otherwise.
  await Promise.all([other.instance.close(), expect(text(staying)).rejects.toThrow('aborted')]);
});

test.each(['owner', 'other'] as const)(
  'a handoff resets the stream of a caller with HTTP/1.0 at the %s',
  async (at) => {
    const started = await start((_, response) => response.writeHead(200, STREAM).write(':\n\n'));
    const socket = net.connect((started[at].server.address() as AddressInfo).port, '127.0.0.1');
    socket.write('GET / HTTP/1.0\r\nkey: 42\r\n\r\n');
    await once(socket, 'data');
    const { space, other } = started;
    const shard = await space.shardOf('42');
    await Promise.all([
      expect(once(socket, 'end')).rejects.toThrow('ECONNRESET'),
      space.move(shard, other.instance.name),
    ]);
  },
);

test('an old subscription that passes through an instance is closed with that instance', async () => {
  const { other } = await start((_, response) => response.writeHead(200, STREAM).write(':\n\n'), '', 3000);
  const passing = once(other.server, 'request');
  (await headOf(other.open({}, '/', 'GET').end())).on('error', () => undefined);
  const [[, response], openedAt] = [(await passing) as [unknown, ServerResponse], performance.now()];
  await expect.poll(() => performance.now() - openedAt, { timeout: 10_000 }).toBeGreaterThan(3000);
  await other.instance.close();
  expect(response.destroyed).toBe(true);
});

test('a request for a stream waits for a drain that is longer than the timeout of its client', async () => {
  const [hasBegun, goOn] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  // With a scheme, the client has a timeout of 3 s.
  const { owner, other, space, handled } = await start(async ({ url }, response) => {
    if (url === '/report') await (hasBegun.resolve(), goOn.promise);
    response.end('done');
  }, 'http://');
  const report = answerOf(owner.open({}, '/report').end());
  await hasBegun.promise;
  await space.move(await space.shardOf('42'), other.instance.name);
  await expect.poll(() => owner.instance.owned).toHaveLength(15);
  const [stream, askedAt] = [
    answerOf(other.open({ accept: 'text/event-stream' }, '/', 'GET').end()),
    performance.now(),
  ];
  await expect.poll(() => performance.now() - askedAt, { timeout: 10_000 }).toBeGreaterThan(4500);
  goOn.resolve();
  expect([await report, await stream, handled]).toEqual(['200 done', '200 done', ['owner', 'other']]);
});

test('an endless WebSocket is closed with its handoff, even if its response has no socket', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const { owner } = await start(() => undefined, '', 1000);
  const upgrade = { connection: 'upgrade', upgrade: 'websocket' };
  owner.server.on('upgrade', (request, socket) => {
    void owner.instance
      .forward('42', request, new ServerResponse(request))
      .then(() => socket.write('HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n'));
  });
  const [, socket] = (await once(owner.open(upgrade, '/', 'GET').end(), 'upgrade')) as [unknown, PassThrough];
  await Promise.all([owner.instance.close(), once(socket.resume(), 'close')]);
});

test('an event stream that begins after the loss of its shard is closed', async () => {
  const { owner } = await start(async (_, response) => {
    await owner.instance.abandon();
    response.writeHead(200, STREAM).write(':\n\n');
  });
  await expect(answerOf(owner.open().end())).rejects.toThrow(/aborted|hang up/u);
});

test('the marker of a hop counts only for its own space, and no handler sees it', async () => {
  const { other, space } = await start(({ headers, headersDistinct, rawHeaders }, response) =>
    response.end(JSON.stringify([headers, headersDistinct, rawHeaders])),
  );
  const answer = await answerOf(other.open({ 'kvorum-forwarded': 'space=another' }).end());
  expect(answer).toMatch(/^200 .*1\.1 kvorum/u);
  expect(answer).not.toContain('kvorum-forwarded');
  expect(await answerOf(other.open({ 'kvorum-forwarded': `space=${space.name}` }).end())).toMatch(/^409 /u);
});

test('X-Forwarded-For ends with the peer, whatever that peer has sent', () => {
  const forwardedFor = (remoteAddress: string, ...rawHeaders: string[]): unknown =>
    headersForOwner({ rawHeaders, headers: {}, socket: { remoteAddress } } as never, 0, 'a')['x-forwarded-for'];
  for (const peer of ['10.0.0.1', '::ffff:172.31.0.1', '::1', 'fd00::1', '203.0.113.7', '2001:db8::1']) {
    expect(forwardedFor(peer)).toBe(peer);
    expect(forwardedFor(peer, 'X-Forwarded-For', 'first')).toBe(`first, ${peer}`);
  }
});

test('the early refusal of an upload reaches its caller', async () => {
  const arrived: boolean[] = [];
  const { other } = await start((request, response) => {
    arrived.push(request.complete && !request.readableDidRead);
    response.writeHead(413, { connection: 'close' }).end('too large');
  });
  for (const bytes of [100_000, MAX_BODY_BYTES]) {
    expect(await answerOf(other.open().end(Buffer.alloc(bytes)))).toBe('413 too large');
  }
  expect(arrived).toEqual([true, true]);
});

test('the owner warns once of a WebSocket and of cleartext HTTP/2, and not of entities in a handler', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const { owner } = await start(async (_, response) =>
    response.end(String(await owner.instance.entities({ prefix: 'none/' }).get('42'))),
  );
  expect([await answerOf(owner.open({ upgrade: 'h2c' }, '/', 'GET').end()), warn.mock.calls]).toEqual(['200 null', []]);
  for (const _ of [1, 2]) await answerOf(owner.open({ upgrade: 'websocket' }, '/', 'GET').end());
  const server = http2.createServer(
    (request, response) => void owner.instance.forward('42', request, response).then(() => response.end()),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const session = http2.connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  onTestFinished(() => void server.close());
  await text(session.request()).finally(() => session.close());
  expect(warn.mock.calls.map(([message]) => message)).toEqual([
    expect.stringContaining('WebSocket'),
    expect.stringContaining('HTTP/2'),
  ]);
});
