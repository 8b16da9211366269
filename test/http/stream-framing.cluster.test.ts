/** Tests the bytes of an event stream, on which the HTTP libraries of other languages depend. */
import { expect, test } from 'vitest';

import { KvorumError } from '../../src/errors.ts';
import type { WatchBatch } from '../../src/api/coordination.ts';
import type { LongBatch } from '../../src/node/api/watch/long-batch.ts';
import { eventually, serve, Wire } from '../support/http/wire.ts';

const CHUNKED = 'Host: a\r\nPrefer: chunked';
const LAST_CHUNK = '\r\n0\r\n\r\n';

function put(revision: number, value = 'x', key = 'a'): WatchBatch {
  const numbers = { createRevision: revision, modRevision: revision, version: 1 };
  const entry = { key, value: Buffer.from(value), ...numbers, lease: null, contentType: null };
  return { revision, events: [{ type: 'put', entry }] };
}

async function open(port: number, request = `GET /v1/watch HTTP/1.1\r\n${CHUNKED}`): Promise<Wire> {
  const wire = new Wire(port);
  wire.write(`${request}\r\n\r\n`);
  await wire.until(({ received }) => received.includes('data: '));
  return wire;
}

const bodyOf = ({ received }: Wire): string => received.slice(received.indexOf('\r\n\r\n') + 4);

/** Returns the complete chunks of the body. The last chunk of HTTP is an empty text. */
function chunksOf(wire: Wire): string[] {
  const chunks: string[] = [];
  for (let rest = bodyOf(wire); ;) {
    const [head, size] = /^([\da-f]+)\r\n/u.exec(rest) ?? [];
    const end = head === undefined ? Infinity : head.length + Number.parseInt(size!, 16);
    if (rest.length < end + 2) return chunks;
    chunks.push(rest.slice(head!.length, end));
    rest = rest.slice(end + 2);
  }
}

test('each event and heartbeat arrives at once as a chunk', async () => {
  const { node, port } = await serve({ streamHeartbeatMs: 20 });
  const wire = await open(port);
  for (const revision of [1, 2]) {
    node.watches[0]!.push(put(revision));
    await wire.until(() => chunksOf(wire).some((chunk) => chunk.includes(`{"revision":${revision},"events"`)));
  }
  await wire.until(() => chunksOf(wire).includes(': alive\n\n'));
  expect(chunksOf(wire).filter((chunk) => chunk.indexOf('\n\n') !== chunk.length - 2)).toEqual([]);
});

test.for(['/v1/watch', '/v1/elections/a/observe'])('%s ends with the last chunk if the node closes', async (path) => {
  const { server, port } = await serve();
  const wire = await open(port, `GET ${path} HTTP/1.1\r\n${CHUNKED}`);
  await server.close();
  await wire.until(({ closed }) => closed);
  expect(chunksOf(wire).slice(-2)).toEqual([expect.stringMatching(/^event: error\ndata: .*ERR_CLOSED.*\n\n$/u), '']);
});

test('a stream that ends in the middle of an event has no last chunk', async () => {
  const { node, port } = await serve();
  const wire = await open(port);
  const long: LongBatch = {
    revision: 1,
    read: (position) =>
      position === 0
        ? Promise.resolve({ ...put(1), weight: 1, next: 1 })
        : Promise.reject(new KvorumError('ERR_COMPACTED', 'compacted')),
  };
  node.watches[0]!.push(long as unknown as WatchBatch);
  await wire.until(({ closed }) => closed);
  expect(chunksOf(wire).at(-1)).toMatch(/^data: \{"revision":1,"events":\[\{.*\}$/u);
  expect(wire.received.endsWith(LAST_CHUNK)).toBe(false);
});

test.for(['Prefer: wait=5, Chunked', 'Prefer: chunked\r\nUser-Agent: python-requests/2.32.3'])(
  'a client with %j gets chunks and a charset',
  async (header) => {
    const { port } = await serve();
    const { received } = await open(port, `GET /v1/watch HTTP/1.1\r\nHost: a\r\n${header}`);
    expect(received).toContain('Content-Type: text/event-stream; charset=utf-8\r\n');
    expect(received).toContain('Transfer-Encoding: chunked\r\n');
  },
);

test.for(['', 'wait=5'])("Python's requests is refused with Prefer %j, and its watch is closed", async (prefer) => {
  const { node, send } = await serve();
  const { status, json } = await send('/v1/watch', { headers: { 'user-agent': 'python-requests/2.32.3', prefer } });
  expect([status, json['detail']]).toEqual([400, expect.stringMatching(/Prefer: chunked.*Prefer: unchunked/u)]);
  expect(node.watches.map(({ closed }) => closed)).toEqual([true]);
});

test.for([
  '1.1\r\nHost: a',
  '1.1\r\nHost: a\r\nUser-Agent: curl/8.5.0',
  '1.0\r\nTE: chunked\r\nPrefer: chunked',
  '1.1\r\nHost: a\r\nUser-Agent: python-requests/2.32.3\r\nPrefer: unchunked',
])('any other stream has no chunks, and ends with its connection (%j)', async (rest) => {
  const { server, port } = await serve();
  const wire = await open(port, `GET /v1/watch HTTP/${rest}`);
  await server.close();
  await wire.until(({ closed }) => closed);
  expect(wire.received).not.toMatch(/transfer-encoding/iu);
  expect(bodyOf(wire)).toMatch(/^event: progress\n.*\n.*\n\nevent: error\n.*\n\n$/u);
});

test('the data of an event has no character at which Python ends a line', async () => {
  const { node, listen } = await serve();
  const stream = await listen('/v1/watch');
  const value = 'Grüße\n\r\v\f\u001C\u001D\u001E\u0085\u2028\u2029…';
  node.watches[0]!.push(put(1, value));
  await stream.until(({ data }) => data.length === 1);
  expect(stream.data[0]).toMatchObject({ events: [{ value }] });
  expect(stream.events.at(-1)!.data).toMatch(/^[ -~üß…]+$/u);
});

test('small and large events keep their order in a stream that has waited behind another request', async () => {
  const { node, port } = await serve();
  const wire = new Wire(port);
  const release = node.hold();
  wire.write('GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n');
  await eventually(() => node.calls.length === 1);
  const held = node.hold();
  wire.write(`GET /v1/watch HTTP/1.1\r\n${CHUNKED}\r\n\r\n`);
  await eventually(() => node.calls.length === 2);
  held();
  await eventually(() => node.watches.length === 1);
  const sizes = [1, 20_000, 1, 1, 100_000, 1];
  const push = (at: number): void => node.watches[0]!.push(put(at + 1, 'v'.repeat(sizes[at]!)));
  for (const at of [0, 1, 2]) push(at);
  await eventually(() => node.watches[0]!.waiting < 3);
  expect(wire.received).toBe('');
  release();
  for (const at of [3, 4, 5]) push(at);
  await wire.until(({ received }) => /"revision":6,.*\n\n\r\n/u.test(received));
  wire.received = wire.received.slice(wire.received.lastIndexOf('HTTP/1.1 200'));
  const revisions = chunksOf(wire).map((chunk) => /^id: .*\ndata: \{"revision":(\d),.*\}\n\n$/u.exec(chunk)?.[1]);
  expect(revisions.slice(1).join()).toBe('1,2,3,4,5,6');
});
