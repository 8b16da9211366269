/** The limits of `POST /v1/batch`. test/client/batches.process.test.ts compares its results. */
import { expect, test, vi } from 'vitest';

import {
  MAX_BATCH_CALLS,
  MAX_BATCHED_ANSWER_BYTES,
  MAX_BATCHED_BYTES,
  type BatchedAnswer,
  type BatchedCall,
} from '../../src/api/batch.ts';
import { eventually, serve, Wire, type Answer } from '../support/http/wire.ts';

const put = (key: number | string): BatchedCall => ({
  method: 'PUT',
  path: `/v1/kv/${key}`,
  headers: { 'idempotency-key': `put,${key}` },
  body: 'x',
});
const puts = (count: number): BatchedCall[] => Array.from({ length: count }, (_, at) => put(at));
const RELEASE = {
  method: 'POST',
  path: '/v1/locks/a/release',
  headers: { 'content-type': 'application/json' },
  body: '{"token":7}',
};
const statusesOf = ({ json }: Answer): number[] => (json['answers'] as BatchedAnswer[]).map(({ status }) => status);

test.each<[string, unknown[], number?]>([
  ['a call that is no object', [null]],
  ['another batch', [{ ...put('b'), method: 'POST', path: '/v1/batch', body: '{"calls":[]}' }]],
  ['a watch', [{ method: 'GET', path: '/v1/watch' }]],
  ['a renewal', [{ ...RELEASE, path: '/v1/locks/a/renew' }]],
  ['an unknown field', [{ ...put('b'), value: 'x' }]],
  ['a token of its own', [{ ...RELEASE, headers: { authorization: 'Bearer other' } }]],
  ['a header with a line break', [{ ...RELEASE, headers: { 'content-type': 'a\nb' } }]],
  ['a write that cannot be repeated', [{ ...put('b'), headers: {} }]],
  ['a path that is not encoded', [{ ...put('b'), path: '/v1/kv/ö' }]],
  ['invalid base64', [{ ...put('b'), encoding: 'base64' }]],
  ['a long body', [{ ...put('b'), body: 'x'.repeat(MAX_BATCHED_BYTES + 1) }]],
  ['too many calls', puts(MAX_BATCH_CALLS)],
  ['too many bytes', puts(16).map((call) => ({ ...call, body: 'x'.repeat(MAX_BATCHED_BYTES) })), 413],
])('a batch with %s is refused without an effect', async (_, more, status = 400) => {
  const { node, post } = await serve();
  expect(await post('/v1/batch', { calls: [put('a'), ...more] })).toMatchObject({ status, json: { outcome: 'none' } });
  expect(node.calls).toEqual([]);
});

test('a batch at its limits passes a node with one slot, and each call is in the metrics', async () => {
  const { post, send } = await serve({ maxInflightRequests: 1 });
  const calls = puts(MAX_BATCH_CALLS).with(0, { ...put(0), body: 'x'.repeat(MAX_BATCHED_BYTES) });
  expect(statusesOf(await post('/v1/batch', { calls }))).toEqual(calls.map(() => 200));
  expect((await send('/metrics')).text).toMatch(/_count\{method="PUT",route="\/v1\/kv\/\{key\}".*\} 64\n/u);
});

test('a call fails alone, and a large answer is left to a request of its own', async () => {
  const served = await serve();
  await served.put('/v1/kv/large', 'x'.repeat(MAX_BATCHED_ANSWER_BYTES));
  const reads = ['large', 'none', 'a?unknown=1'].map((key) => ({ method: 'GET', path: `/v1/kv/${key}` }));
  expect(statusesOf(await served.post('/v1/batch', { calls: [...reads, put('a')] }))).toEqual([202, 404, 400, 200]);
});

test('renewals and batches of releases pass batches that fill all slots, and a put cannot', async () => {
  const { node, post } = await serve({ maxInflightRequests: 3 });
  const release = node.hold();
  const pending = [1, 2, 3, 4].map(() => post('/v1/batch', { calls: puts(8) }));
  await eventually(() => node.calls.length === 3);
  expect((await post('/v1/batch?priority=true', { calls: [RELEASE, put('a')] })).status).toBe(400);
  pending.push(post('/v1/leases/7/renew', {}), post('/v1/batch?priority=true', { calls: [RELEASE, RELEASE] }));
  await eventually(() => node.calls.length === 6);
  release();
  expect((await Promise.all(pending)).slice(0, 4).flatMap(statusesOf)).toEqual(puts(32).map(() => 200));
});

test('the waiting calls of a client that has hung up never begin, and free their slots', async () => {
  const { node, port, send } = await serve({ maxInflightRequests: 2 });
  const release = node.hold();
  const body = JSON.stringify({ calls: puts(8) });
  const { socket } = new Wire(port);
  socket.write(
    `POST /v1/batch HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  );
  await eventually(() => node.calls.length === 2);
  socket.resetAndDestroy();
  await vi.waitFor(async () => expect((await send('/metrics')).text).toMatch(/route="\/v1\/batch".*"499"/u), 20_000);
  release();
  expect(node.calls).toHaveLength(2);
  expect((await send('/v1/kv/none')).status).toBe(404);
});
