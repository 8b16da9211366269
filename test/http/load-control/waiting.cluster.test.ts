/** Answers to callers of the HTTP API when a limit of the server is reached. */
import { expect, test } from 'vitest';

import { eventually, serve, Wire, type Served } from '../../support/http/wire.ts';

const WATCH = 'GET /v1/watch HTTP/1.1\r\nhost: a\r\n\r\n';

async function untilMetric({ node }: Served, line: string): Promise<void> {
  while (!(await node.registry.metrics()).includes(`kvorum_http_${line}\n`)) await new Promise(setImmediate);
}

function putHead(key: string, bytes: number): string {
  return `PUT /v1/kv/${key}?timeout=60s HTTP/1.1\r\nhost: a\r\ncontent-length: ${bytes}\r\n\r\n`;
}

test('a request beyond the limit waits, and gets 503 only when its time-out has passed', async () => {
  const served = await serve({ maxInflightRequests: 2 });
  const { node, send, put } = served;
  const release = node.hold();
  const held = [put('/v1/kv/a', 'x'), put('/v1/kv/b', 'x')];
  await eventually(() => node.calls.length === 2);
  const waiting = put('/v1/kv/c?timeout=60s', Buffer.alloc(300_000));
  await untilMetric(served, 'queued_requests 1');
  for (const answer of [await send('/v1/kv/a?timeout=20'), await put('/v1/kv/a?timeout=20', Buffer.alloc(1000))]) {
    expect([answer.status, answer.headers['retry-after']]).toEqual([503, '1']);
    expect(answer.json).toMatchObject({ code: 'ERR_OVERLOADED', retryable: true, outcome: 'none' });
  }
  for (const target of ['/livez', '/readyz']) expect((await send(target)).status).toBe(200);
  await untilMetric(served, 'shed_total{reason="requests"} 2');
  release();
  expect((await Promise.all([...held, waiting])).map(({ status }) => status)).toEqual([200, 200, 200]);
  // The wait is part of the time-out.
  expect((node.calls[2]!.options as { timeoutMs: number }).timeoutMs).toBeLessThan(59_980);
});

test('a waiting request does not run when its client has left or the node closes', async () => {
  const served = await serve({ maxInflightRequests: 1 });
  const release = served.node.hold();
  const held = served.put('/v1/kv/a', 'x');
  await eventually(() => served.node.calls.length === 1);
  const wire = new Wire(served.port);
  wire.write(`${putHead('b', 1)}x${putHead('c', 1)}x`);
  const staying = served.put('/v1/kv/d?timeout=60s', 'x');
  await untilMetric(served, 'queued_requests 3');
  wire.socket.resetAndDestroy();
  await untilMetric(served, 'queued_requests 1');
  served.server.stopAccepting();
  expect((await staying).json).toMatchObject({ code: 'ERR_CLOSED', outcome: 'none' });
  release();
  expect([(await held).status, served.node.calls.length]).toEqual([200, 1]);
});

test('renewals, releases, resignations and revocations pass a server whose queue is full', async () => {
  const { node, send, post, put } = await serve({ maxInflightRequests: 4, maxQueueBytes: 0 });
  const release = node.hold();
  const held = ['a', 'b', 'c', 'd'].map((key) => put(`/v1/kv/${key}`, 'x'));
  await eventually(() => node.calls.length === 4);
  expect((await send('/v1/kv/a')).status).toBe(503);
  const priority = [
    post('/v1/leases/1/renew', {}),
    post('/v1/locks/a/release', { token: 1 }),
    post('/v1/elections/a/resign', { token: 1 }),
    send('/v1/leases/1', { method: 'DELETE' }),
  ];
  await eventually(() => node.calls.length === 8);
  release();
  for (const { status } of await Promise.all([...held, ...priority])) expect(status).not.toBe(503);
});

test('calls that wait for a lock leave their slots to others, and have a limit of their own', async () => {
  const { node, send, post } = await serve({ maxInflightRequests: 1, maxWaiters: 3 });
  const release = node.hold();
  const waiters = ['a', 'b', 'c'].map((name) => post(`/v1/locks/${name}/acquire`, { wait: '30s' }));
  await eventually(() => node.calls.length === 3);
  expect((await send('/v1/cluster')).status).toBe(200);
  expect((await post('/v1/locks/d/acquire', { wait: '30s' })).json).toMatchObject({ code: 'ERR_OVERLOADED' });
  release();
  expect((await Promise.all(waiters)).map(({ status }) => status)).toEqual([200, 200, 200]);
});

test('bodies that arrive side by side and exceed the limit together are all written', async () => {
  const served = await serve({ maxInflightBodyBytes: 250_000 });
  const wires = Array.from({ length: 6 }, () => new Wire(served.port));
  for (const [at, wire] of wires.entries()) wire.write(putHead(`k${at}`, 100_000) + String(at).repeat(50_000));
  await untilMetric(served, 'queued_requests 4');
  expect((await served.put('/v1/kv/small', 'x')).status).toBe(200);
  expect((await served.put('/v1/kv/late?timeout=20', Buffer.alloc(900_000))).status).toBe(503);
  const whole = served.put('/v1/kv/whole?timeout=60s', 'w'.repeat(10_000));
  const chunked = served.put('/v1/kv/chunked?timeout=60s', 'c'.repeat(400_000), { 'transfer-encoding': 'chunked' });
  await untilMetric(served, 'queued_requests 6');
  for (const [at, wire] of wires.entries()) wire.write(String(at).repeat(50_000));
  for (const [at, wire] of wires.entries()) {
    expect((await wire.answers(1))[0]!.status).toBe(200);
    expect((await served.send(`/v1/kv/k${at}`)).text === String(at).repeat(100_000)).toBe(true);
  }
  expect([(await whole).status, (await chunked).status]).toEqual([200, 200]);
  expect((await served.send('/v1/kv/chunked')).bytes).toHaveLength(400_000);
  await untilMetric(served, 'inflight_body_bytes 0');
});

test('pipelined streams give their slots back when their connection ends', async () => {
  const served = await serve();
  const wire = new Wire(served.port);
  wire.write(WATCH.repeat(3));
  await untilMetric(served, 'streams 3');
  wire.socket.resetAndDestroy();
  await untilMetric(served, 'streams 0');
});

test('the only caller is served after a pause of the process', async () => {
  const { send } = await serve({ maxEventLoopDelayMs: 20 });
  await send('/v1/cluster');
  const late = send('/v1/cluster');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  expect([(await late).status, (await send('/v1/cluster')).status]).toEqual([200, 200]);
});

test('leaked watches, a flood and idle connections leave a connection for a renewal', async () => {
  const served = await serve({ maxConnections: 22 });
  const ask = async (request: string): Promise<string> => {
    const wire = new Wire(served.port);
    wire.write(request);
    await wire.until(({ received }) => received !== '');
    return wire.received.slice(9, 12);
  };
  const statuses = [];
  for (let count = 0; count < 30; count++) statuses.push(await ask(WATCH));
  expect(statuses).toEqual([...Array(20).fill('200'), ...Array(10).fill('503')]);
  expect(await ask(`${putHead('a', 1)}x`)).toBe('200');

  const release = served.node.hold();
  const { length: before } = served.node.calls;
  const held = ask(`${putHead('b', 1)}x`);
  await eventually(() => served.node.calls.length === before + 1);
  expect(await ask(`${putHead('c', 1)}x`)).toBe('503');
  const idle = Array.from({ length: 10 }, () => new Wire(served.port));
  await eventually(() => idle.filter(({ closed }) => closed).length === 9);
  const renewal = ask('POST /v1/leases/1/renew HTTP/1.1\r\nhost: a\r\n\r\n');
  await eventually(() => served.node.calls.length === before + 2);
  await untilMetric(served, 'connections 22');
  await untilMetric(served, 'streams 20');
  release();
  expect([await held, await renewal]).toEqual(['200', '410']);
});
