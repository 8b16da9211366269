/** Large answers of a real node with the smallest budget, on the doors of its HTTP port. */
import { once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { constants, type ClientHttp2Session, type ClientHttp2Stream } from 'node:http2';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';

import { BlockWriter } from '../../../src/base/block-writer.ts';
import { budgetOf, type Budget } from '../../../src/base/budget.ts';
import { decode } from '../../../src/etcd/codec.ts';
import type { Message } from '../../../src/etcd/messages.ts';
import type { ServeOptions } from '../../../src/http/options.ts';
import { eventually, Wire } from '../../support/http/wire.ts';
import { serveNode } from '../auth/served-node.ts';
import { frame } from './frames.ts';
import { connect, RawCall } from './served.ts';

const MIB = 1024 * 1024;
const ALL = { key: Buffer.from('k'), rangeEnd: Buffer.from('l') };
const ALL_JSON = { key: btoa('k'), range_end: btoa('l') };

async function start(count: number, size: number, http: ServeOptions = {}) {
  const { node, url } = await serveNode({ limits: { memoryBudgetBytes: 256 * MIB }, http });
  const perTxn = Math.min(100, Math.ceil(MIB / 2 / size));
  for (let from = 0; from < count; from += perTxn) {
    const then = Array.from({ length: Math.min(perTxn, count - from) }, (_, at) => ({
      put: { key: `k${10_000 + from + at}`, value: Buffer.alloc(size, 97 + ((from + at) % 26)) },
    }));
    await node.txn({ then });
  }
  const budget = budgetOf(node);
  // Until then the overlay counts.
  await eventually(() => budget.usedBytes < MIB);
  return { node, url, budget };
}

/** Returns the messages of a stream, as they arrive. */
function messagesOf<N extends 'WatchResponse' | 'RangeResponse'>(name: N, { stream }: RawCall): Message<N>[] {
  const messages: Message<N>[] = [];
  let chunks: Buffer[] = [];
  let [length, needed] = [0, 5];
  stream.on('data', (chunk: Buffer) => {
    chunks.push(chunk);
    for (length += chunk.length; length >= needed;) {
      const bytes = Buffer.concat(chunks);
      needed = 5 + bytes.readUInt32BE(1);
      if (length < needed) break;
      messages.push(decode(name, bytes.subarray(5, needed)));
      [chunks, length, needed] = [[bytes.subarray(needed)], length - needed, 5];
    }
  });
  return messages;
}

async function watchAll(session: ClientHttp2Session, fragment: boolean) {
  const call = new RawCall(session, 'Watch');
  const messages = messagesOf('WatchResponse', call);
  call.stream.write(frame('WatchRequest', { createRequest: { ...ALL, prevKv: true, fragment } }));
  await eventually(() => messages.length === 1);
  call.stream.pause();
  return { call, messages };
}

async function post(url: string, path: string, body: object): Promise<Response> {
  return await fetch(`${url}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
}

test('watches of a stream that share some events get exactly their own', async () => {
  const { node, url } = await start(0, 1);
  const call = new RawCall(connect(url), 'Watch');
  const messages = messagesOf('WatchResponse', call);
  const kinds = [ALL, { ...ALL, prevKv: true }, { key: Buffer.from('k0') }, { key: Buffer.from('k1') }];
  const requests = kinds.flatMap((kind) => [kind, kind, kind]);
  for (const createRequest of requests) call.stream.write(frame('WatchRequest', { createRequest }));
  await eventually(() => messages.length === requests.length);
  const puts: { key: string; value: string; prev: string | undefined }[] = [];
  for (let round = 0; round < 20; round++) {
    const both = ['k0', 'k1'].map((key) => ({ key, value: `${key}-${round}`.repeat(1 + 20 * round) }));
    await node.txn({ then: both.map((put) => ({ put })) });
    for (const put of both) puts.push({ ...put, prev: puts.at(-2)?.value });
  }
  const eventsOf = (id: number) =>
    messages
      .filter(({ watchId }) => watchId === BigInt(id))
      .flatMap(({ events }) => events)
      .map(({ kv, prevKv }) => ({ key: String(kv!.key), value: String(kv!.value), prev: prevKv?.value.toString() }));
  for (const [id, request] of requests.entries()) {
    const own = puts
      .filter(({ key }) => 'rangeEnd' in request || key === String(request.key))
      .map((put) => ('prevKv' in request ? put : { ...put, prev: undefined }));
    await eventually(() => eventsOf(id).length >= own.length);
    expect(eventsOf(id)).toEqual(own);
  }
});

test('long ranges that nobody reads wait for each other, and small calls pass them', async () => {
  const { url, budget } = await start(1400, 10_000);
  const calls = Array.from({ length: 3 }, () => new RawCall(connect(url), 'Range'));
  const answers = calls.map((call) => messagesOf('RangeResponse', call));
  for (const { stream } of calls) stream.pause().end(frame('RangeRequest', ALL));
  await Promise.race(calls.map(({ stream }) => once(stream, 'response')));
  await eventually(() => budget.waiting === 2);
  expect(budget.usedBytes).toBeGreaterThan(14e6);
  expect(budget.usedBytes).toBeLessThan(17e6);
  expect((await post(url, 'kv/range', { key: btoa('k10000') })).status).toBe(200);
  for (const { stream } of calls) stream.resume();
  for (const { outcome } of calls) expect((await outcome).status).toBe(0);
  await eventually(() => answers.every(({ length }) => length === 1));
  expect(answers.map(([answer]) => [answer!.kvs.length, answer!.kvs[1399]!.value.length])).toEqual(
    calls.map(() => [1400, 10_000]),
  );
  await eventually(() => budget.usedBytes < MIB);
});

test('later ranges use the memory of a range that was sent, but not of one that waits or was reset', async () => {
  const { url, budget } = await start(1400, 1000);
  const recycle = vi.spyOn(BlockWriter.prototype, 'recycle');
  const begin = async (first: number) => {
    const call = new RawCall(connect(url), 'Range');
    const answers = messagesOf('RangeResponse', call);
    call.stream.pause().end(frame('RangeRequest', { ...ALL, key: Buffer.from(`k${10_000 + first}`) }));
    await once(call.stream, 'response');
    return { call, answers, first };
  };
  const finish = async ({ call, answers, first }: Awaited<ReturnType<typeof begin>>): Promise<void> => {
    call.stream.resume();
    await eventually(() => answers.length === 1);
    const { kvs } = answers[0]!;
    expect(kvs).toHaveLength(1400 - first);
    expect(kvs.findIndex(({ value }, at) => !Buffer.alloc(1000, 97 + ((first + at) % 26)).equals(value))).toBe(-1);
  };
  const [waiting, reset] = [await begin(1), await begin(2)];
  reset.call.stream.close(constants.NGHTTP2_CANCEL);
  for (const first of [3, 4]) await finish(await begin(first));
  await finish(waiting);

  await eventually(() => budget.usedBytes < 100_000 && recycle.mock.calls.length >= 3);
  expect(recycle).toHaveBeenCalledTimes(3);
});

/** Starts a range of all keys, and returns its stream when only ten bytes are left to send. */
async function stallBeforeEnd(url: string, budget: Budget): Promise<ClientHttp2Stream> {
  const whole = new RawCall(connect(url), 'Range');
  await whole.end(frame('RangeRequest', ALL));
  await eventually(() => budget.usedBytes < 100_000);
  const session = connect(url, { maxSessionMemory: 100, settings: { initialWindowSize: whole.receivedBytes - 10 } });
  await once(session, 'localSettings');
  session.setLocalWindowSize(64 * MIB);
  const { stream } = new RawCall(session, 'Range');
  stream.pause().end(frame('RangeRequest', ALL));
  await eventually(() => stream.readableLength === whole.receivedBytes - 10);
  return stream;
}

test('a range counts until its last byte is read', async () => {
  const { url, budget } = await start(1100, 1000);
  const recycle = vi.spyOn(BlockWriter.prototype, 'recycle');
  const stream = await stallBeforeEnd(url, budget);
  // Only the range that was read whole has passed its blocks on.
  expect([budget.usedBytes > 1e6, recycle.mock.calls.length]).toEqual([true, 1]);
  stream.resume();
  await eventually(() => budget.usedBytes < 100_000);
});

test('one unread range above the capacity makes other answers wait, but does not drop them', async () => {
  // The last page has one key, so the call ends while its bytes are unread.
  const { node, url, budget } = await start(13_001, 4000);
  const stream = await stallBeforeEnd(url, budget);
  expect(stream.readableLength).toBeGreaterThan(1.5 * budget.capacity);
  expect([budget.hasRoom, budget.isOverrun]).toEqual([false, false]);
  const put = node.put('k10000', 'v', { prev: true });
  stream.resume();
  expect((await put).prev?.value).toHaveLength(4000);
});

test('a range waits for memory until its deadline, and an unread one is dropped', async () => {
  // The range is too large to pass the reservation.
  const { url, budget } = await start(1100, 2000, { streamStallMs: 50, timeoutCheckMs: 10 });
  const session = connect(url);
  const reserved = await budget.reserve(budget.capacity);
  const late = new RawCall(session, 'Range', { 'grpc-timeout': '200m' });
  expect((await late.end(frame('RangeRequest', ALL))).status).toBe(4);
  reserved.release();
  const unread = new RawCall(session, 'Range');
  unread.stream.pause().end(frame('RangeRequest', ALL));
  await eventually(() => unread.stream.closed);
  await eventually(() => budget.usedBytes < 100_000 && budget.waiting === 0);
});

test('a deadline does not cut a range of one step, which Go would report as an unexpected EOF', async () => {
  const { url, budget } = await start(300, 1000);
  const call = new RawCall(connect(url), 'Range', { 'grpc-timeout': '1S' });
  const answers = messagesOf('RangeResponse', call);
  call.stream.pause().end(frame('RangeRequest', ALL));
  await once(call.stream, 'response');
  await sleep(1100);
  await once(call.stream.resume(), 'end');
  expect(answers.map(({ kvs, count }) => [kvs.length, count])).toEqual([[300, 300]]);
  await eventually(() => budget.usedBytes < 100_000);
});

test.each([
  ['gets all of a range', false],
  ['loses its range while another answer waits for memory', true],
])('a slow client that keeps reading %s', async (_, isContended) => {
  const { url, budget } = await start(800, 10_000, { streamStallMs: 1000, timeoutCheckMs: 10 });
  const call = new RawCall(connect(url), 'Range');
  const outcome = call.end(frame('RangeRequest', ALL));
  await once(call.stream, 'response');
  const other = isContended ? budget.reserve(budget.capacity) : null;
  // The 16 steps of the range take 100 ms or more each.
  let nextPause = 0;
  call.stream.on('data', () => {
    if (call.receivedBytes < nextPause) return;
    nextPause += 400_000;
    call.stream.pause();
    setTimeout(() => call.stream.resume(), 100);
  });
  expect((await outcome).status).toBe(isContended ? 'reset 8' : 0);
  (await other)?.release();
});

test('the gateway and the HTTP API send long answers whole', async () => {
  const { url, budget } = await start(3000, 300);
  const keysOf = (kvs: { key: string }[]): string => kvs.map(({ key }) => atob(key)).join();
  const keys = Array.from({ length: 3000 }, (_, at) => `k${10_000 + at}`);
  type Range = { kvs: { key: string; value: string }[] };
  const range = (await (await post(url, 'kv/range', ALL_JSON)).json()) as Range;
  expect([keysOf(range.kvs), atob(range.kvs[2999]!.value)]).toEqual([keys.join(), 'j'.repeat(300)]);
  const byValue = { ...ALL_JSON, sort_target: 'VALUE', sort_order: 'DESCEND', limit: 1200, keys_only: true };
  const sorted = (await (await post(url, 'kv/range', byValue)).json()) as Range;
  const letterOf = (key: string): number => (Number(key.slice(1)) - 10_000) % 26;
  expect(keysOf(sorted.kvs)).toBe(
    keys
      .toSorted((a, b) => letterOf(b) - letterOf(a))
      .slice(0, 1200)
      .join(),
  );
  const list = await fetch(`${url}/v1/kv?prefix=k&limit=1000`);
  const { entries } = (await list.json()) as { entries: { key: string }[] };
  expect([list.headers.get('content-length'), entries.map(({ key }) => key)]).toEqual([null, keys.slice(0, 1000)]);
  const txn = await post(url, 'kv/txn', { success: [{ request_delete_range: { ...ALL_JSON, prev_kv: true } }] });
  const { responses } = (await txn.json()) as { responses: { response_delete_range: { prev_kvs: Range['kvs'] } }[] };
  expect(keysOf(responses[0]!.response_delete_range.prev_kvs)).toBe(keys.join());
  await eventually(() => budget.usedBytes < 100_000);
});

test('watchers that do not read hold a part of a large deletion each, and get all of it later', async () => {
  const { node, url, budget } = await start(40, 300_000);
  const watchers = await Promise.all([true, true, false, false].map((fragment) => watchAll(connect(url), fragment)));
  const [events] = (await once(get(`${url}/v1/watch?prefix=k&prev=true`), 'response')) as [IncomingMessage];
  onTestFinished(() => void events.destroy());
  const gateway = await post(url, 'watch', { create_request: { ...ALL_JSON, prev_kv: true } });
  await node.deleteRange({ prefix: 'k' });
  await eventually(() => watchers.every(({ call }) => call.stream.readableLength > 0));
  // The cache has 4 MiB, and a fragment has 2 MiB.
  expect(budget.usedBytes).toBeLessThan(14 * MIB);
  for (const { call } of watchers) {
    call.stream.write(frame('WatchRequest', { cancelRequest: { watchId: 0n } }));
    call.stream.resume();
  }
  await eventually(() => watchers.every(({ messages }) => messages.at(-1)!.canceled));
  const fragments = [0, 6, 6, 6, 6, 6, 6, 4, 0];
  const shapes = watchers.map(({ messages }) => messages.map((message) => message.events.length));
  expect(shapes).toEqual([fragments, fragments, [0, 40, 0], [0, 40, 0]]);
  const linesOf = async (body: AsyncIterable<Uint8Array>, count: number): Promise<string[]> => {
    const lines = [''];
    for await (const chunk of body) {
      const [rest, ...further] = Buffer.from(chunk).toString().split('\n');
      lines.push(lines.pop()! + rest!, ...further);
      if (lines.length > count) break;
    }
    return lines;
  };
  // The id follows the data, so that no client continues after an event that was cut off.
  const [data, id, end] = (await linesOf(events, 7)).slice(4);
  expect([id, end]).toEqual([expect.stringMatching(/^id: \S+$/u), '']);
  const batch = JSON.parse(data!.slice('data: '.length)) as { events: unknown[] };
  const line = JSON.parse((await linesOf(gateway.body!, 2))[1]!) as { result: { events: unknown[] } };
  expect([batch.events.length, line.result.events.length]).toEqual([40, 40]);
  await eventually(() => budget.usedBytes < 100_000);
});

test.each([
  [5000, 1],
  [40, 300_000],
])('the gateway sends the deletion of %i keys of %i bytes in one chunk, part by part', async (count, size) => {
  const { node, url, budget } = await start(count, size);
  const wire = new Wire(Number(new URL(url).port));
  const body = JSON.stringify({ create_request: { ...ALL_JSON, prev_kv: true } });
  wire.write(`POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  await wire.until(({ received }) => received.includes('"created"'));
  wire.socket.pause();
  await node.deleteRange({ prefix: 'k' });
  await node.put('k', 'last');
  await eventually(() => wire.socket.readableLength > 0);
  // The cache has 4 MiB, and the large message has 15.
  expect(budget.usedBytes).toBeLessThan(8 * MIB);
  wire.socket.resume();
  await wire.until(({ received }) => received.endsWith(`"${btoa('last')}"}}]}}\n\r\n`));

  const lines = wire.received.split('\r\n\r\n')[1]!.split('\r\n');
  const chunks = lines.filter((_, at) => at % 2 === 1);
  expect(lines.filter((_, at) => at % 2 === 0)).toEqual([...chunks.map(({ length }) => length.toString(16)), '']);
  const counts = chunks.map((chunk) => (JSON.parse(chunk) as { result: { events?: unknown[] } }).result.events?.length);
  expect(counts).toEqual([undefined, count, 1]);
});

test('a compaction within a large revision cancels a watch with fragments, and ends another stream', async () => {
  const { node, url } = await start(40, 300_000);
  const [fragmented, whole] = await Promise.all([watchAll(connect(url), true), watchAll(connect(url), false)]);
  const { revision } = await node.deleteRange({ prefix: 'k' });
  await eventually(() => [fragmented, whole].every(({ call }) => call.stream.readableLength > 0));
  await node.compact(revision);
  for (const { call } of [fragmented, whole]) call.stream.resume();
  expect(await whole.call.outcome).toMatchObject({ status: 14 });
  await eventually(() => fragmented.messages.at(-1)!.canceled);
  expect(fragmented.messages.at(-1)).toMatchObject({ compactRevision: revision });
});

test('a transaction waits for memory beyond the time-out of the node, and is applied once', async () => {
  const { node, url, budget } = await start(1, 20_000);
  const hold = budget.hold(budget.capacity);
  const success = [{ requestPut: { key: btoa('own'), value: btoa('v') } }, { requestRange: ALL_JSON }];
  const answer = post(url, 'kv/txn', { success });
  // A call of the node that needs memory too, and gives up later than the node's default.
  const other = node.put('k10000', 'v', { prev: true, timeoutMs: 5000 });
  await expect(other).rejects.toMatchObject({ details: { hasWaited: true } });
  expect((await node.get('own')).entry).toBeNull();
  hold.release();
  expect(await (await answer).json()).toMatchObject({ succeeded: true });
  expect((await node.get('own')).entry?.version).toBe(1);
});
