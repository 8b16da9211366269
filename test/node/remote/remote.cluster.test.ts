/** Calls through the remote protocol have the same results as in the node's own process. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { uncheckedNode } from '../../../src/checked-node.ts';
import { startNode } from '../../../src/index.ts';
import type { KvorumError, KvorumNode } from '../../../src/index.ts';
import { MAX_INFLIGHT, MAX_STREAMS, STREAM_BATCHES } from '../../../src/node/remote/protocol.ts';
import { GROUP_CALLS } from '../../../src/api/call-table.ts';
import type { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { wireTo } from './wire.ts';
import type { Wire } from './wire.ts';

const directory = suiteDirectory();
let node: KvorumNode;
let wire: Wire;
let remote: RemoteNode;

beforeAll(async () => {
  // Servers call the node itself, whose watches share their batches.
  node = uncheckedNode(await startNode({ dataDir: directory }));
});

beforeEach(() => {
  wire = wireTo(node);
  ({ remote } = wire);
});

afterAll(() => node.close());

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const plain = (value: unknown): unknown =>
  JSON.parse(JSON.stringify(value, (_, field: unknown) => (field instanceof Uint8Array ? [...field] : field)));

describe('single keys', () => {
  test('are put, got and deleted, with everything that is known of them', async () => {
    const first = await remote.put('kv/a', 'one', { contentType: 'text/plain' });
    expect(first).toEqual({ revision: node.head().revision, created: true });
    const second = await remote.put(bytes('kv/a'), bytes('two'), { prev: true, timeoutMs: 1000 });
    expect(second).toMatchObject({ created: false, prev: { contentType: 'text/plain', version: 1 } });
    expect(plain((await remote.get('kv/a')).entry)).toEqual(plain((await node.get('kv/a')).entry));
    expect(plain((await remote.get('kv/a', { revision: first.revision })).entry)).toMatchObject({ version: 1 });
    expect(await remote.delete('kv/a', { prev: true })).toMatchObject({ deleted: 1, prev: { version: 2 } });
    expect((await remote.get('kv/a', { consistency: 'stale' })).entry).toBeNull();
    expect(await remote.delete('kv/a', { prev: true })).toMatchObject({ deleted: 0, prev: null });
    expect(await remote.put('kv/none', '', { prev: true })).toMatchObject({ prev: null });
  });

  test('a failed condition returns the current entry', async () => {
    const { revision } = await remote.put('cond', 'x');
    await expect(remote.put('cond', 'y', { condition: { type: 'absent' } })).rejects.toMatchObject({
      code: 'ERR_CAS_FAILED',
      outcome: 'none',
      details: { current: { modRevision: revision, value: bytes('x') } },
    });
    await remote.put('cond', 'y', { condition: { type: 'modRevision', revision } });
    await remote.delete('cond', { condition: { type: 'exists' } });
    await expect(remote.delete('cond', { condition: { type: 'exists' } })).rejects.toMatchObject({
      code: 'ERR_CAS_FAILED',
    });
  });

  test('a write under a key is made once', async () => {
    const once = { key: 'remote-once' };
    const first = await remote.put('once', 'x', { once });
    expect(await remote.put('once', 'x', { once })).toEqual({ ...first, replayed: true });
    const { id: session } = await remote.leases.grant({ ttlMs: 60_000 });
    const numbered = { session, sequence: 1, lowestUnanswered: 1 };
    const added = await remote.counters.add('once', 1, { once: numbered });
    expect(await remote.counters.add('once', 1, { once: numbered })).toEqual({ ...added, replayed: true });
  });

  test('an error of the node arrives with its code', async () => {
    await expect(remote.get('')).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
    await expect(remote.get('\ud800')).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
    await expect(remote.put('a', 'x', { timeoutMs: -1 })).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    await expect(remote.get('a', { revision: 1e9 })).rejects.toMatchObject({ code: 'ERR_FUTURE_REVISION' });
    await expect(remote.put('a', new Uint8Array(2 * 1024 * 1024))).rejects.toMatchObject({
      code: 'ERR_TOO_LARGE',
      details: { limit: 1536 * 1024 },
    });
  });
});

test('folders, sizes, versions, events and stats', async () => {
  await Promise.all(['d/a', 'd/b/1', 'd/b/2', 'd/\xe9'].map((key) => remote.put(key, key)));
  const options = { prefix: 'd/', delimiter: '/', keysOnly: true, sizes: true };
  const page = await remote.list(options);
  expect(page).toEqual(await node.list(options));
  expect(page).toMatchObject({ entries: [{ key: 'd/a', size: 3 }, {}], folders: [{ prefix: 'd/b/', count: 2 }] });
  expect(await remote.inspect.versions(bytes('d/a'))).toEqual(await node.inspect.versions('d/a'));
  expect(await remote.inspect.usage({ prefix: bytes('d/') })).toEqual(await node.inspect.usage({ prefix: 'd/' }));
  expect(await remote.inspect.events({ kind: 'leader' })).toEqual(await node.inspect.events({ kind: 'leader' }));
  expect((await remote.inspect.stats({ series: false })).members).toMatchObject([{ name: 'n1', roundTripMs: null }]);
});

test('ranges, lists and transactions', async () => {
  await Promise.all(['r/a', 'r/b', 'r/c', 'r/\xe9'].map((key) => remote.put(key, key)));
  const page = await remote.list({ prefix: 'r/', limit: 2 });
  expect(plain(page)).toEqual(plain(await node.list({ prefix: 'r/', limit: 2 })));
  const next = await remote.list({ cursor: page.nextCursor!, keysOnly: true });
  expect(plain(next)).toEqual(plain(await node.list({ prefix: '', cursor: page.nextCursor!, keysOnly: true })));
  expect(next.entries[0]).not.toHaveProperty('value');
  expect(await remote.list({ start: 'r/a', end: 'r/c', countOnly: true })).toMatchObject({ count: 2, entries: [] });
  const request = {
    if: [
      { key: 'r/a', target: 'value', operator: '=', value: bytes('r/a') },
      { key: 'r/x', target: 'version', operator: '=', value: 0 },
      { key: 'r/a', target: 'lease', operator: '=', value: null },
      { lock: 'nobody', target: 'token', operator: '=', value: 0 },
    ],
    then: [
      { put: { key: 'r/x', value: 'x', prev: true } },
      { delete: { key: 'r/a', prev: true } },
      { get: { key: 'r/x' } },
      { range: { prefix: 'r/', limit: 2, keysOnly: true } },
      { delete: { start: 'r/b', end: 'r/c' } },
    ],
    else: [{ get: { key: 'r/b' } }],
  } as const;
  const done = await remote.txn(request);
  expect(done).toMatchObject({
    succeeded: true,
    responses: [
      { put: { prev: null } },
      { delete: { deleted: 1, prev: { key: 'r/a' } } },
      { get: { key: 'r/x', value: bytes('x') } },
      { range: { count: 4 } },
      { delete: { deleted: 1 } },
    ],
  });
  expect(await remote.txn(request)).toMatchObject({ succeeded: false, responses: [{ get: null }] });
  expect(await remote.deleteRange({ prefix: 'r/' })).toMatchObject({ deleted: 3 });
  const { revision } = node.head();
  expect(await remote.compact(revision - 1)).toMatchObject({ compactedRevision: revision - 1 });
  await expect(remote.get('r/a', { revision: 1 })).rejects.toMatchObject({
    code: 'ERR_COMPACTED',
    details: { compactRevision: revision - 1 },
  });
});

test('leadership is handed over, or not', async () => {
  await expect(remote.transferLeadership('n9')).rejects.toMatchObject({ code: 'ERR_NOT_FOUND', outcome: 'none' });
  // There is no other node.
  await expect(remote.transferLeadership()).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  expect(await remote.transferLeadership(node.name, { timeoutMs: 2000 })).toEqual({ leader: node.name });
});

test('leases, locks, elections, barriers and counters', async () => {
  const owner = { who: 'me', deep: [1, null, { a: 'b' }] };
  const lease = await remote.leases.grant({ ttlMs: 30_000, owner });
  expect(await remote.leases.renew(lease.id)).toMatchObject({ id: lease.id, ttlMs: 30_000 });
  expect(await remote.leases.get(lease.id)).toMatchObject({ owner, keys: [], locks: [] });
  expect((await remote.leases.list({ after: String(Number(lease.id) - 1) }))[0]).toMatchObject({ id: lease.id });

  const lock = await remote.locks.acquire('l', { lease: lease.id, mode: 'write' });
  expect(await remote.locks.get('l')).toEqual(await node.locks.get('l'));
  await expect(remote.locks.acquire('l', { ttlMs: 5000 })).rejects.toMatchObject({
    code: 'ERR_LOCK_HELD',
    details: { holder: { token: lock.token } },
  });
  expect(await remote.locks.renew('l', { token: lock.token })).toEqual({ ttlMs: 30_000 });
  expect(await remote.locks.list({ prefix: 'l' })).toHaveLength(1);
  const waiting = remote.locks.acquire('l', { ttlMs: 5000, waitMs: 5000 });
  expect(await remote.locks.release('l', { lease: lease.id })).toMatchObject({ released: true });
  expect((await waiting).token).toBeGreaterThan(lock.token);
  expect(await remote.locks.breakHolder('l', { token: lock.token })).toMatchObject({ broken: 0 });
  expect(await remote.locks.break('l')).toMatchObject({ broken: 1 });

  const term = await remote.elections.campaign('e', { lease: lease.id, value: 'first' });
  const observation = remote.elections.observe('e');
  expect((await observation.next()).value).toMatchObject({ value: 'first', token: term.token });
  await remote.elections.proclaim('e', { token: term.token, value: 'second' });
  expect((await observation.next()).value).toMatchObject({ value: 'second' });
  expect(await remote.elections.resign('e', { token: term.token })).toMatchObject({ resigned: true });
  expect((await observation.next()).value).toMatchObject({ leader: null });
  observation.close();
  expect(await remote.elections.get('e')).toMatchObject({ leader: null });
  await expect(remote.elections.proclaim('e', { token: 1, value: 'x' })).rejects.toMatchObject({
    code: 'ERR_LOCK_LOST',
  });

  const entering = remote.barriers.enter('b', { parties: 2, waitMs: 5000 });
  await remote.barriers.enter('b', { parties: 2, waitMs: 5000 });
  await entering;
  expect(await remote.barriers.get('b')).toMatchObject({ name: 'b', entered: 0 });

  expect(await remote.counters.add('c', 5)).toMatchObject({ value: 5 });
  expect(await remote.counters.add('c')).toMatchObject({ value: 6 });
  expect(await remote.counters.get('c')).toMatchObject({ value: 6 });
  expect(await remote.counters.delete('c')).toMatchObject({ deleted: true });
  expect(await remote.leases.revoke(lease.id)).toMatchObject({ deleted: 0 });
  await expect(remote.leases.renew(lease.id)).rejects.toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
  expect(plain(await remote.clusterInfo())).toEqual(plain(node.cluster()));
});

test('the requests of one turn are sent in one frame, and so are the answers', async () => {
  await remote.put('batch', 'x');
  wire.sent.requests = 0;
  wire.sent.answers = 0;
  await Promise.all(Array.from({ length: 100 }, (_, i) => remote.put(`batch/${i}`, 'x')));
  expect(wire.sent.requests).toBe(1);
  expect(wire.sent.answers).toBeLessThanOrEqual(3);
});

test('an aborted wait reaches the node, which leaves the queue', async () => {
  const held = await remote.locks.acquire('abort', { ttlMs: 30_000 });
  const controller = new AbortController();
  const waiting = remote.locks.acquire('abort', { ttlMs: 30_000, waitMs: 30_000, signal: controller.signal });
  await expect.poll(async () => (await node.locks.get('abort')).queue.length).toBe(1);
  controller.abort(new Error('enough'));
  await expect(waiting).rejects.toThrow('enough');
  await expect.poll(async () => (await node.locks.get('abort')).queue.length).toBe(0);
  await remote.locks.release('abort', { token: held.token });
  expect(wire.session.inflight).toBe(0);
});

test('a broken connection ends pending calls, outcome unknown if they were sent, and the node drops them', async () => {
  const held = await node.locks.acquire('cut', { ttlMs: 30_000 });
  const waiting = remote.locks.acquire('cut', { ttlMs: 30_000, waitMs: 30_000 });
  await expect.poll(async () => (await node.locks.get('cut')).queue.length).toBe(1);
  const unsent = remote.put('cut', 'x');
  wire.cut();
  await expect(waiting).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  await expect(unsent).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'none' });
  await expect(remote.get('cut')).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'none' });
  await expect.poll(async () => (await node.locks.get('cut')).queue.length).toBe(0);
  await node.locks.release('cut', { token: held.token });
});

describe('calls in flight', () => {
  test('leave room for renewals and releases, and so do watches', async () => {
    const { token, lease } = await node.locks.acquire('crowd', { ttlMs: 30_000 });
    const watches = Array.from({ length: MAX_STREAMS }, () => remote.watch({ key: 'crowd' }));
    const reads = Array.from({ length: MAX_INFLIGHT }, () => remote.get('crowd'));
    const renewal = remote.leases.renew(lease);
    const waiter = remote.locks.acquire('crowd', { waitMs: 30_000 });
    await expect(remote.watch({ key: 'crowd' })).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
    await Promise.all([renewal, ...reads, ...watches]);
    expect(await remote.locks.release('crowd', { token })).toMatchObject({ released: true });
    expect((await waiter).token).toBeGreaterThan(token);
    wire.cut();
  });

  test('are limited by the caller and by the node', async () => {
    const many = Array.from({ length: MAX_INFLIGHT }, (_, i) => remote.get(`flood/${i}`));
    await expect(remote.get('flood')).rejects.toMatchObject({ code: 'ERR_OVERLOADED', outcome: 'none' });
    await Promise.all(many);

    // A client that ignores the limit.
    const { encodeFrame, ANSWERS, REQUESTS, decodeFrame } = await import('../../../src/node/remote/protocol.ts');
    const held = await node.locks.acquire('flood', { ttlMs: 30_000 });
    const requests = Array.from({ length: MAX_INFLIGHT + 10 }, (_, i) => [
      i + 1,
      GROUP_CALLS.locks.acquire.number,
      'flood',
      { waitMs: 20, ttlMs: 5000 },
    ]);
    const answers: unknown[][] = [];
    const { Session } = await import('../../../src/node/remote/session.ts');
    const session = new Session({
      node,
      send: (parts) => {
        answers.push(...(decodeFrame(ANSWERS, Buffer.concat(parts)).slice(2) as unknown[][]));
        return true;
      },
      room: () => true,
      overflow: () => {},
      later: (task) => void setImmediate(task),
    });
    session.frame(Buffer.concat(encodeFrame(REQUESTS, requests)));
    await expect.poll(() => answers.length, { timeout: 8000 }).toBe(MAX_INFLIGHT + 10);
    expect(answers.filter(([, , code]) => code === 'ERR_OVERLOADED').length).toBeGreaterThanOrEqual(10);
    expect(session.inflight).toBe(0);
    await node.locks.release('flood', { token: held.token });
  });
});

describe('answers for which the connection has no room', () => {
  test('wait for it, in order', async () => {
    const value = new Uint8Array(1_000_000).fill(7);
    await node.put('wide', value);
    const reads = await Promise.all(Array.from({ length: 30 }, () => remote.get('wide', { timeoutMs: 60_000 })));
    expect(reads.map(({ entry }) => entry?.value.length)).toEqual(reads.map(() => value.length));
  });

  test('are refused beyond a bound, and the connection stays', async () => {
    await node.put('wide', new Uint8Array(1_000_000));
    wire.stuck = true;
    const reads = Array.from({ length: 20 }, () =>
      remote.get('wide').then(
        () => 'read',
        (error: KvorumError) => error.code,
      ),
    );
    await expect.poll(() => wire.sent.refused).toBeGreaterThan(0);
    await expect.poll(() => wire.session.inflight).toBe(0);
    wire.stuck = false;
    const ends = await Promise.all(reads);
    expect(ends.filter((end) => end === 'read')).toHaveLength(16);
    expect(ends.filter((end) => end === 'ERR_OVERLOADED')).toHaveLength(4);
    expect((await remote.get('wide')).entry?.value).toHaveLength(1_000_000);
  });
});

describe('watches', () => {
  test('give every revision once and in order, in as many frames as the credit allows', async () => {
    const watch = await remote.watch({ prefix: 'w/', prev: true });
    expect(watch.position).toBe(node.head().revision + 1);
    const count = 4 * STREAM_BATCHES;
    await Promise.all(Array.from({ length: count }, (_, i) => node.put(`w/${i % 10}`, String(i))));
    const revisions: number[] = [];
    while (revisions.length < count) {
      const { value } = await watch.next();
      revisions.push((value as { revision: number }).revision);
    }
    expect(revisions).toEqual(Array.from({ length: count }, (_, i) => (revisions[0] as number) + i));
    watch.close();
    await expect.poll(() => wire.session.streams).toBe(0);
    expect(await watch.next()).toMatchObject({ done: true });
  });

  test('are not read beyond the credit of the caller', async () => {
    const watch = await remote.watch({ key: 'slow' });
    const value = new Uint8Array(64 * 1024);
    for (let i = 0; i < 40; i++) await node.put('slow', value);
    const before = wire.sent.answers;
    await expect.poll(() => watch.poll()).not.toBeNull();
    // The limit of 256 KiB allows four of these answers, and one more that exceeds it.
    expect(wire.sent.answers - before).toBeLessThan(8);
    for (let i = 1; i < 40; i++) expect((await watch.next()).done).toBe(false);
    watch.close();
  });

  test('wait while there is no room to send', async () => {
    const watch = await remote.watch({ key: 'room' });
    wire.room = false;
    await node.put('room', 'x');
    await remote.get('room');
    await remote.get('room');
    expect(watch.poll()).toBeNull();
    wire.room = true;
    expect((await watch.next()).value).toMatchObject({ events: [{ type: 'put', entry: { key: 'room' } }] });
    watch.close();
  });

  test('with the same events share the encoded bytes', async () => {
    const watches = await Promise.all(Array.from({ length: 50 }, () => remote.watch({ key: 'same' })));
    const before = wire.sent.answers;
    await node.put('same', new Uint8Array(100_000));
    const batches = await Promise.all(watches.map((watch) => watch.next()));
    expect(batches.every(({ value }) => (value as { events: unknown[] }).events.length === 1)).toBe(true);
    expect(wire.sent.answers - before).toBeLessThanOrEqual(3);
    for (const watch of watches) watch.close();
  });

  test('a revision that is larger than a frame arrives as one', async () => {
    const value = new Uint8Array(900_000).fill(7);
    for (let i = 0; i < 20; i++) await node.put(`large/${i}`, value);
    const watch = await remote.watch({ prefix: 'large/', prev: true });
    await node.deleteRange({ prefix: 'large/' });
    const { value: batch } = await watch.next();
    expect((batch as { events: unknown[] }).events).toHaveLength(20);
    watch.close();
  });

  test('a revision larger than the connection’s queue is sent in parts, between other calls', async () => {
    const value = new Uint8Array(1_000_000).fill(7);
    for (let i = 0; i < 20; i++) await node.put(`huge/${i}`, value);
    const [watch, other] = await Promise.all([1, 2].map(() => remote.watch({ prefix: 'huge/', prev: true })));
    await node.deleteRange({ prefix: 'huge/' });
    await node.put('huge/1', 'next');
    const answered = remote.get('huge/1');
    for (const each of [watch!, other!]) {
      expect((await each.next()).value).toMatchObject({ events: { length: 20 } });
      expect((await each.next()).value).toMatchObject({ events: { length: 1 } });
      each.close();
    }
    expect((await answered).entry?.value).toEqual(bytes('next'));
  });

  test('end with the error of the node', async () => {
    await expect(remote.watch({ from: 1 })).rejects.toMatchObject({ code: 'ERR_COMPACTED' });
    await expect(remote.watch({ key: 'a', prefix: 'b' })).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    const watch = await remote.watch({ key: 'end' });
    wire.cut();
    await expect(watch.next()).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
    const controller = new AbortController();
    const again = wireTo(node);
    const aborted = await again.remote.watch({ key: 'end', signal: controller.signal });
    controller.abort();
    expect(await aborted.next()).toMatchObject({ done: true });
    await expect.poll(() => again.session.streams).toBe(0);
  });
});
