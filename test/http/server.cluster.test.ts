import { lookup } from 'node:dns/promises';
import net from 'node:net';

import { expect, test, vi } from 'vitest';

import type { ServeOptions } from '../../src/http/options.ts';
import { startHttp } from '../../src/http/server.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { eventually, serve, Wire } from '../support/http/wire.ts';

vi.mock('node:dns/promises', { spy: true });

const TOKEN = 'a-token-that-nobody-knows';

test('a taken port', async () => {
  const { port } = await serve();
  await expect(startHttp(new FakeNode(), { port })).rejects.toMatchObject({
    code: 'ERR_ADDRESS_IN_USE',
    message: expect.stringContaining(`127.0.0.1:${port}`),
    details: { address: `127.0.0.1:${port}` },
  });
});

test('an address that is not of this machine', async () => {
  await expect(startHttp(new FakeNode(), { host: '192.0.2.1', port: 0 })).rejects.toMatchObject({ code: 'ERR_CONFIG' });
});

test('loopback is the default and quiet; plain HTTP on another address causes a warning', async () => {
  const warnings: string[] = [];
  const quiet = (): void => undefined;
  const logger = {
    debug: quiet,
    info: quiet,
    error: quiet,
    warn: (_: object, message: string) => void warnings.push(message),
  };
  const { server, send } = await serve({ logger });
  expect(server.url).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/u);
  expect(warnings).toEqual([]);
  expect((await send('/metrics')).text).toContain('kvorum_http_beyond_loopback{protocol="http"} 0\n');
  const { server: wide, send: sendWide } = await serve({ logger, host: '0.0.0.0', token: TOKEN });
  const headers = { authorization: `Bearer ${TOKEN}` };
  expect((await sendWide('/metrics', { headers })).text).toContain('kvorum_http_beyond_loopback{protocol="http"} 1\n');
  expect(wide.url).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/u);
  expect(warnings).toEqual([expect.stringContaining('beyond loopback without TLS')]);
});

test('localhost: its addresses share the limit of connections and the metrics', async () => {
  // Linux uses the whole of 127.0.0.0/8 for loopback.
  const hosts = process.platform === 'linux' ? ['127.0.0.1', '127.0.0.2'] : ['127.0.0.1'];
  vi.mocked(lookup).mockResolvedValueOnce(hosts.map((address) => ({ address, family: 4 })) as never);
  const { port, send, server } = await serve({ host: 'localhost', maxConnections: 3 });
  const wires = hosts.map((host) => new Wire(port, { host }));
  for (const wire of wires) wire.write('GET /livez HTTP/1.1\r\nhost: a\r\n\r\n');
  for (const wire of wires) expect((await wire.answers(1))[0]!.status).toBe(200);
  expect((await send('/metrics')).text).toContain(`kvorum_http_connections ${hosts.length + 1}\n`);
  const more = hosts.flatMap((host) => [new Wire(port, { host }), new Wire(port, { host })]);
  await eventually(() => more.some(({ closed }) => closed));
  await server.close();
  for (const wire of [...wires, ...more]) await wire.until(({ closed }) => closed);
});

test.for<[ServeOptions, RegExp]>([
  [{ corsOrigin: '*' }, /any web page/u],
  [{ token: 'fifteen-letters' }, /has 15 characters/u],
  [{ token: [TOKEN, ' fifteen-letters '] }, /has 15 characters/u],
  [{ token: () => 'short' }, /has 5 characters/u],
  [{ token: '' }, /has 0 characters/u],
  [{ token: 'ababababababababab' }, /repeats a few characters/u],
  [{ token: undefined }, /http.token is undefined/u],
])('the settings %j would leave the API open, and are refused', async ([options, message]) => {
  await expect(serve(options)).rejects.toMatchObject({ code: 'ERR_CONFIG', message: expect.stringMatching(message) });
});

test('close: pending requests are answered, new ones are refused, and then the port is free', async () => {
  const { node, server, port, put, send } = await serve();
  const release = node.hold();
  const held = put('/v1/kv/a', 'x');
  await eventually(() => node.calls.length === 1);
  const wire = new Wire(port);
  await eventually(() => !wire.socket.connecting);
  server.stopAccepting();
  const closed = server.close();

  const refused = await send('/v1/kv/a');
  expect([refused.status, refused.json['code'], refused.headers.connection]).toEqual([503, 'ERR_CLOSED', 'close']);
  expect(refused.headers['retry-after']).toBe('1');
  expect((await send('/livez')).status).toBe(200);
  const unready = await send('/readyz');
  expect([unready.status, unready.text]).toEqual([503, expect.stringContaining('[-]closing failed')]);

  release();
  const last = await held;
  expect([last.status, last.headers.connection]).toEqual([200, 'close']);
  await closed;
  // An idle connection does not delay the server's end, and is closed with it.
  await wire.until(() => wire.closed);
  const probe = net.connect(port, '127.0.0.1');
  const error = await new Promise<NodeJS.ErrnoException>((resolve) => probe.once('error', resolve));
  expect(error.code).toBe('ECONNREFUSED');
  await server.close();
});

test('close does not exceed its time limit', async () => {
  const { node, server, put } = await serve();
  node.hold();
  const held = put('/v1/kv/a', 'x').catch((error: NodeJS.ErrnoException) => error.code);
  await eventually(() => node.calls.length === 1);
  await server.close({ drainTimeoutMs: 10 });
  expect(await held).toBe('ECONNRESET');
});

test('connections are bounded', async () => {
  const { port, send } = await serve({ maxConnections: 1 });
  const first = new Wire(port);
  first.write('GET /v1/watch HTTP/1.1\r\nhost: a\r\n\r\n');
  await first.until(({ received }) => received !== '');
  const second = new Wire(port);
  await second.until(() => second.closed);
  first.socket.resetAndDestroy();
  let metrics = '';
  while (metrics === '')
    metrics = await send('/metrics').then(
      ({ text }) => text,
      () => '',
    );
  expect(metrics).toContain('kvorum_http_shed_total{reason="connections"}');
});
