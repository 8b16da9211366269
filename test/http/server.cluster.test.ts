import { lookup } from 'node:dns/promises';
import net from 'node:net';

import { expect, test, vi } from 'vitest';

import type { ServeOptions } from '../../src/http/options.ts';
import { startHttp } from '../../src/http/server.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { eventually, serve, Wire } from '../support/http/wire.ts';

vi.mock('node:dns/promises', { spy: true });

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

test('loopback is the default and quiet; anything else is said loudly', async () => {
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
  const { server: wide, send: sendWide } = await serve({ logger, host: '0.0.0.0' });
  expect((await sendWide('/metrics')).text).toContain('kvorum_http_beyond_loopback{protocol="http"} 1\n');
  expect(wide.url).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/u);
  expect(warnings).toEqual([expect.stringMatching(/non-loopback address without TLS and without a token/u)]);
  await serve({ logger, host: '0.0.0.0', token: 'a-token-that-nobody-knows' });
  expect(warnings[1]).not.toContain('without a token');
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

test('settings that leave the API open are allowed, and said', async () => {
  const said: string[] = [];
  const quiet = (): void => undefined;
  const warn = (_: object, message: string): void => void said.push(message);
  const logger = { debug: quiet, info: quiet, error: quiet, warn };
  await serve({ logger, corsOrigin: '*', token: 'a-token-that-nobody-knows' });
  await serve({ logger, corsOrigin: 'https://app.test' });
  expect(said).toEqual([]);
  await serve({ logger, corsOrigin: '*' });
  await serve({ logger, token: 'fifteen-letters' });
  await serve({ logger, token: 'ababababababababab' });
  const unset = { token: process.env['KVORUM_TEST_UNSET'] } as ServeOptions;
  await serve({ logger, ...unset });
  expect(said).toEqual([
    expect.stringContaining('any web page'),
    expect.stringContaining('short and can be guessed'),
    expect.stringContaining('hardly any different characters'),
    expect.stringContaining('http.token is undefined'),
  ]);
  const emitted = vi.spyOn(process, 'emitWarning').mockImplementation(quiet);
  await serve({ corsOrigin: '*' });
  await serve(unset);
  expect(emitted.mock.calls).toEqual([[said[3], 'KvorumWarning']]);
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
