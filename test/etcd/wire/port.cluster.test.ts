/** One port for HTTP/1.1 and HTTP/2: the splitter, the limits of connections, and the shutdown. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import { expect, onTestFinished, test, vi } from 'vitest';

import { eventually, serve, Wire } from '../../support/http/wire.ts';
import { callHeaders, frame, http2Frame, OPENING, PREFACE, TYPE, typesIn } from './frames.ts';
import { guestOf, serveEtcd } from './served.ts';

const RANGE = '/etcdserverpb.KV/Range';
const KEY = frame('RangeRequest', { key: Buffer.from('the-key') });
const REQUEST = http2Frame(TYPE.data, 1, 1, KEY);
const EMPTY_SETTINGS = http2Frame(TYPE.settings, 0, 0);
const SETTINGS_ACK = http2Frame(TYPE.settings, 1, 0);

/** Sends the parts as separate packets. */
async function sendApart(port: number, ...parts: readonly Uint8Array[]): Promise<Wire> {
  const wire = new Wire(port);
  await once(wire.socket.setNoDelay(), 'connect');
  for (const part of parts) {
    wire.write(part);
    await sleep(2);
  }
  return wire;
}

test.each([
  ['PUT', 200],
  ['PROPFIND', 405],
  ['GET', 200],
])('%s is answered wherever its first bytes are split', async (method, status) => {
  const { port, put } = await serveEtcd();
  await put('/v1/kv/a');
  const bytes = Buffer.from(`${method} /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n`);
  for (let at = 1; at < 6; at++) {
    const wire = await sendApart(port, bytes.subarray(0, at), bytes.subarray(at));
    const [answer] = await wire.answers(1);
    expect(answer!.status).toBe(status);
  }
});

test('after its first bytes, HTTP/1.1 goes to the native parser without passing the stream of the socket', async () => {
  const { port, put } = await serveEtcd();
  await put('/v1/kv/a');
  const sockets: Socket[] = [];
  const started = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket);
  subscribe('http.server.request.start', started);
  onTestFinished(() => void unsubscribe('http.server.request.start', started));
  const wire = new Wire(port);
  const ask = async (count: number): Promise<void> => {
    wire.write('GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n');
    await wire.answers(count);
  };
  await ask(1);
  const socket = sockets.at(-1)!;
  const push = vi.spyOn(socket, 'push');
  for (let count = 2; count <= 10; count++) await ask(count);
  expect(push).not.toHaveBeenCalled();
  // A listener for data ends the fast path, which shows that the spy would notice it.
  socket.on('data', () => undefined);
  await ask(11);
  expect(push).toHaveBeenCalledTimes(1);
});

test.each([
  ['any client', OPENING],
  ['the Go client', Buffer.concat([PREFACE, EMPTY_SETTINGS, SETTINGS_ACK])],
])('a call of %s is answered wherever its first bytes are split', async (_, opening) => {
  const { port } = await serveEtcd();
  const bytes = Buffer.concat([opening, callHeaders(1, RANGE), REQUEST]);
  const wires = Array.from(bytes, (_, at) => sendApart(port, bytes.subarray(0, at), bytes.subarray(at)));
  for (const wire of await Promise.all(wires)) {
    await wire.until(({ received }) => received.includes('the-key'));
    expect(typesIn(wire.received)).not.toContain(TYPE.goAway);
  }
});

test.each([
  ['http://a', '869d29aee30c0f'],
  ['https://a', '879d29ad1718607f'],
])('the Go client may send %s as the authority', async (_, huffman) => {
  const { port } = await serveEtcd();
  const wire = await sendApart(port, Buffer.concat([PREFACE, EMPTY_SETTINGS]));
  await wire.until(({ received }) => typesIn(received).includes(TYPE.settings));
  wire.write(Buffer.concat([SETTINGS_ACK, callHeaders(1, RANGE, Buffer.from(huffman, 'hex')), REQUEST]));
  await wire.until(({ received }) => received.includes('the-key'));
  expect(typesIn(wire.received)).not.toContain(TYPE.reset);
});

test('the guest is loaded once, for its first client, who may send much meanwhile', async () => {
  const guest = guestOf();
  const loading = Promise.withResolvers<void>();
  let loads = 0;
  const load: typeof guest.load = async (gate) => {
    loads++;
    await loading.promise;
    return await guest.load(gate);
  };
  const { port, send } = await serve({ guest: { ...guest, load } });
  await send('/v1/kv/a');
  expect(loads).toBe(0);
  const unknownFrames = Array.from({ length: 20 }, () => http2Frame(0x77, 0, 0, Buffer.alloc(16_000)));
  const wire = await sendApart(port, OPENING, ...unknownFrames, callHeaders(1, RANGE), REQUEST);
  const version = send('/version');
  loading.resolve();
  await wire.until(({ received }) => received.includes('the-key'));
  expect([(await version).status, loads]).toEqual([200, 1]);
});

test.each(['', 'PR'])('a connection that stays silent after "%s" gets 408', async (first) => {
  const { port } = await serve({ guest: guestOf(), headersTimeoutMs: 20 });
  const wire = new Wire(port);
  wire.write(first);
  expect((await wire.untilClosed()).map(({ status }) => status)).toEqual([408]);
});

test('connections count towards the limit, and end whenever their clients leave', async () => {
  const { port, session, untilMetric, call } = await serveEtcd({}, { maxConnections: 5 });
  await call('Range', KEY);
  const starts = [Buffer.from('P'), PREFACE, Buffer.concat([PREFACE, EMPTY_SETTINGS]), OPENING];
  const wires = await Promise.all(starts.map((bytes) => sendApart(port, bytes)));
  await untilMetric('kvorum_http_connections 5');
  // A further connection takes the place of an idle one.
  wires.push(new Wire(port));
  await untilMetric('kvorum_http_shed_total{reason="connections"} 1');
  await untilMetric('kvorum_http_connections 5');
  for (const wire of wires) wire.socket.end();
  session.close();
  await untilMetric('kvorum_http_connections 0');
});

const FLOODS: Readonly<Record<string, () => Buffer[]>> = {
  'bytes that are no frames': () => [Buffer.alloc(20_000, 0xfe)],
  'endless headers': () => [
    http2Frame(TYPE.headers, 0, 1, Buffer.of(0x83)),
    ...Array.from({ length: 1000 }, () => http2Frame(TYPE.continuation, 0, 1)),
  ],
  'thousands of resets': () =>
    Array.from({ length: 3000 }, (_, at) => [
      callHeaders(2 * at + 1, RANGE),
      http2Frame(TYPE.reset, 0, 2 * at + 1, Buffer.of(0, 0, 0, 8)),
    ]).flat(),
  'thousands of streams': () => Array.from({ length: 1500 }, (_, at) => callHeaders(2 * at + 1, RANGE)),
  'thousands of PING frames': () => Array.from({ length: 20_000 }, () => http2Frame(TYPE.ping, 0, 0, Buffer.alloc(8))),
  'thousands of SETTINGS frames': () => Array.from({ length: 20_000 }, () => EMPTY_SETTINGS),
};

test.each(Object.keys(FLOODS))('%s end the connection, and other clients are served', async (name) => {
  const { port, call, untilIdle, untilMetric } = await serveEtcd();
  await call('Range', KEY);
  const wire = await sendApart(port, OPENING);
  await wire.until(({ received }) => typesIn(received).includes(TYPE.settings));
  wire.write(Buffer.concat([SETTINGS_ACK, ...FLOODS[name]!()]));
  await wire.until(({ closed }) => closed);
  await untilMetric('kvorum_http_connections 1');
  await untilIdle();
  expect(await call('Range', KEY)).toMatchObject({ status: 0 });
});

test('a client that never acknowledges the SETTINGS cannot fill the memory', async () => {
  const { port } = await serveEtcd();
  const wire = await sendApart(port, Buffer.concat([PREFACE, EMPTY_SETTINGS]));
  wire.write(http2Frame(TYPE.data, 0, 1, Buffer.alloc(200_000)));
  await wire.until(({ closed }) => closed);
  expect(wire.closed).toBe(true);
});

test('headers above 16 KiB are refused', async () => {
  const { call } = await serveEtcd();
  expect((await call('Range', KEY, { large: 'x'.repeat(17_000) })).status).toMatch(/^reset/u);
});

test('a silent connection gets PING frames, and is closed if it does not answer', async () => {
  const lenient = await serveEtcd({}, { guest: guestOf({}, { pingAfterMs: 10 }) });
  let pings = 0;
  lenient.session.on('ping', () => pings++);
  await eventually(() => pings >= 2);
  const { port } = await serve({ guest: guestOf({}, { pingAfterMs: 10, pingTimeoutMs: 10 }) });
  const wire = await sendApart(port, OPENING);
  await wire.until(({ closed }) => closed);
  expect(typesIn(wire.received)).toContain(TYPE.ping);
});

test('a closing node ends streams, completes calls, and closes all connections', async () => {
  const { port, server, node, session, open, call } = await serveEtcd();
  const stream = open('LeaseKeepAlive');
  stream.stream.write(frame('LeaseKeepAliveRequest'));
  const release = node.hold();
  const put = call('Put', frame('PutRequest', { key: Buffer.from('a') }));
  await eventually(() => node.calls.length === 1 && stream.receivedBytes > 0);
  const idle = [await sendApart(port), await sendApart(port, OPENING), await sendApart(port, PREFACE, EMPTY_SETTINGS)];
  const goAway = once(session, 'goaway');
  server.stopAccepting();
  expect(await stream.outcome).toEqual({ status: 14, message: 'etcdserver: server stopped' });
  await goAway;
  const late = await sendApart(port, OPENING);
  await late.until(({ closed }) => closed);
  release();
  expect(await put).toMatchObject({ status: 0 });
  await server.close();
  for (const wire of idle) await wire.until(({ closed }) => closed);
});
