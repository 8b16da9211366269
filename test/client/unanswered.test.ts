/**
 * Tests calls that are answered late or never: their possible effects are undone, and no caller
 * waits for ever.
 */
import { describe, expect, test } from 'vitest';

import type { ConnectOptions } from '../../src/client/options.ts';
import { failure, settle } from './fake-time.ts';
import type { Asked, Scene } from './fake-transport.ts';
import { fails, gives, never, scene } from './fake-transport.ts';

const SEAT = { name: 'orders', token: 41, lease: '500', ttlMs: 600_000 };

/** The node grants every request, and remembers the answer to each number. */
function granting(options: Partial<ConnectOptions> = {}): Scene {
  const made = scene(1, options);
  for (const method of ['lockAcquire', 'electionCampaign'] as const) made.node.always(method, gives(SEAT));
  made.node.always('lockRenew', gives({ ttlMs: SEAT.ttlMs }));
  made.node.always('lockRelease', gives({ released: true }));
  made.node.always('electionResign', gives({ resigned: true }));
  return made;
}

function requests(asked: readonly Asked[]): unknown[] {
  return asked.map(({ request }) => request);
}

describe('a lock that is granted after its caller gave up', () => {
  test('is released: the answer is asked for again under the same number', async () => {
    const made = granting();
    made.node.next('lockAcquire', never);
    const giveUp = new AbortController();
    const asked = made.client.lock('orders', { ttl: '10m', wait: '30s', signal: giveUp.signal });
    await made.time.pass(100);
    giveUp.abort(new Error('given up'));
    expect(await failure(asked)).toMatchObject({ message: 'given up' });
    await made.time.pass(100);
    const [first, second] = made.node.of('lockAcquire');
    expect(second!.once).toEqual(first!.once);
    // The retry leaves the queue instead of waiting.
    expect([first!.request, second!.request]).toMatchObject([{ waitMs: 30_000 }, { waitMs: 1 }]);
    expect(requests(made.node.of('lockRelease'))).toEqual([{ name: 'orders', token: 41 }]);
  });

  test('is released as soon as the cluster is back, and the number is kept until then', async () => {
    const made = granting();
    made.node.next('lockAcquire', never, ...Array.from({ length: 5 }, () => fails('ERR_UNAVAILABLE')));
    const asked = made.client.lock('orders', { ttl: '10m', timeout: '1s' });
    expect(await failure(made.time.until(asked))).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    made.node.always('put', gives({ revision: 7, created: true }));
    await made.time.until(made.client.put('a', '1'));
    const { once } = made.node.of('lockAcquire')[0]!;
    expect(made.node.of('put')[0]!.once).toMatchObject({ lowestUnanswered: (once as { sequence: number }).sequence });
    await made.time.pass(20_000);
    expect(made.node.of('lockRelease')).toHaveLength(1);
    await made.time.until(made.client.put('a', '2'));
    expect(made.node.of('put')[1]!.once).toMatchObject({ sequence: 3, lowestUnanswered: 3 });
  });

  test('the same for semaphores and elections', async () => {
    const made = granting();
    made.node.next('lockAcquire', never);
    made.node.next('electionCampaign', never);
    const late = new AbortController();
    const permit = made.client.semaphore('exports', 3, { signal: late.signal });
    const term = made.client.election('relay').campaign({ wait: '5s', signal: late.signal });
    await made.time.pass(10);
    late.abort();
    expect(await Promise.allSettled([permit, term])).toMatchObject([{ status: 'rejected' }, { status: 'rejected' }]);
    await made.time.pass(100);
    expect(made.node.of('lockRelease')).toHaveLength(1);
    expect(made.node.of('electionResign')).toHaveLength(1);
    expect(made.node.of('lockAcquire')).toHaveLength(2);
  });

  test('held by a lease of the caller: stays with the lease, which may ask again', async () => {
    const made = granting();
    made.node.next('lockAcquire', never);
    const late = new AbortController();
    const asked = made.client.lock('orders', { lease: '77', signal: late.signal });
    await made.time.pass(10);
    late.abort();
    await failure(asked);
    await made.time.pass(1000);
    expect(made.node.of('lockAcquire')).toHaveLength(1);
    expect(made.node.of('lockRelease')).toHaveLength(0);
  });

  test('the client is closed meanwhile: it waits for the release', async () => {
    const made = granting();
    made.node.next('lockAcquire', never);
    const asked = made.client.lock('orders', { ttl: '10m' });
    await made.time.pass(10);
    const closed = made.client.close();
    expect(await failure(asked)).toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
    await made.time.until(closed);
    expect(made.node.of('lockRelease')).toHaveLength(1);
    expect(made.time.pending).toBe(0);
  });
});

test('a lease that is made after its caller gave up is revoked', async () => {
  const made = granting();
  await made.time.until(
    made.client
      .counter('a')
      .get()
      .catch(() => 0),
  );
  made.node.next('leaseGrant', gives({ id: '900', ttlMs: 60_000 }), never, gives({ id: '901', ttlMs: 86_400_000 }));
  const late = new AbortController();
  const asked = made.client.lease({ ttl: '24h', signal: late.signal });
  await made.time.pass(10);
  late.abort();
  await failure(asked);
  await made.time.pass(100);
  expect(requests(made.node.of('leaseRevoke'))).toEqual([{ lease: '901' }]);
});

describe('the cluster is away', () => {
  test('the error of a write has the reason, as that of a read does', async () => {
    const made = granting({ timeout: '1s' });
    for (const method of ['get', 'leaseGrant', 'put'] as const) made.node.always(method, fails('ERR_UNAVAILABLE'));
    const expected = { code: 'ERR_UNAVAILABLE', outcome: 'none', message: expect.stringContaining('scripted') };
    expect(await failure(made.time.until(made.client.get('a')))).toMatchObject(expected);
    expect(await failure(made.time.until(made.client.put('a', '1')))).toMatchObject(expected);
    expect(await failure(made.time.until(made.client.lock('a')))).toMatchObject(expected);
  });

  test('so does that of a write with less time than the previous one', async () => {
    const made = granting();
    made.node.always('leaseGrant', fails('ERR_UNAVAILABLE'));
    const patient = failure(made.client.put('a', '1', { timeout: '20s' }));
    const hurried = failure(made.client.put('a', '2', { timeout: '500ms' }));
    const started = made.time.now();
    expect(await made.time.until(hurried)).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'none' });
    expect(made.time.now() - started).toBe(500);
    expect(await made.time.until(patient)).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'none' });
  });

  test.each([
    ['answers nothing', never],
    ['cannot be reached', fails('ERR_UNAVAILABLE')],
  ])('`close` ends after `closeTimeout`, however long the leases last: it %s', async (_, answer) => {
    const made = granting({ closeTimeout: '3s' });
    const lock = await made.time.until(made.client.lock('orders', { ttl: '10m' }));
    const lease = await made.time.until(made.client.lease({ ttl: '1h' }));
    for (const method of ['lockRelease', 'leaseRevoke', 'leaseGrant', 'leaseRenew'] as const) {
      made.node.always(method, answer);
    }
    const waiting = failure(made.client.lock('exports', { wait: Infinity }));
    await made.time.pass(10);
    const started = made.time.now();
    await made.time.until(made.client.close());
    expect(made.time.now() - started).toBeLessThanOrEqual(4000);
    expect([lock.signal.aborted, lease.signal.aborted]).toEqual([true, true]);
    expect(await waiting).toMatchObject({ code: 'ERR_CLOSED' });
    await settle();
    expect(made.time.pending).toBe(0);
  });
});

describe('a long wait outlasts an outage', () => {
  /** Answers of the node during an outage of `ms`. */
  function outage(made: Scene, ms: number): void {
    const methods = ['lockAcquire', 'electionCampaign', 'leaseGrant', 'leaseRenew', 'leaseRevoke'] as const;
    const before = methods.map((method) => [method, made.node.answerOf(method)] as const);
    for (const method of methods) made.node.always(method, fails('ERR_UNAVAILABLE', 'unknown'));
    made.time.after(ms, () => {
      for (const [method, answer] of before) made.node.always(method, answer);
    });
  }

  function queueing(): Scene {
    const made = granting();
    let lease = 600;
    made.node.always('leaseGrant', ({ request }) => ({ id: String(lease++), ...(request as { ttlMs: number }) }));
    made.node.always('leaseRenew', ({ request }) => ({ id: (request as { lease: string }).lease, ttlMs: 15_000 }));
    return made;
  }

  test.each([
    [5000, 1],
    [300_000, 2],
  ])('of %d ms: the candidate is elected with lease number %d', async (ms, leases) => {
    const made = queueing();
    made.node.next('electionCampaign', () => {
      outage(made, ms);
      return fails('ERR_UNAVAILABLE', 'unknown')({} as Asked);
    });
    const term = await made.time.until(made.client.election('relay').campaign({ wait: Infinity }));
    term.guard();
    const { lease } = made.node.of('electionCampaign').at(-1)!.request as { lease: string };
    const candidates = made.node
      .of('leaseGrant')
      .filter(({ request }) => (request as { ttlMs: number }).ttlMs === 15_000);
    expect(
      new Set(made.node.of('electionCampaign').map(({ request }) => (request as { lease: string }).lease)).size,
    ).toBe(leases);
    expect(candidates.length).toBeGreaterThanOrEqual(leases);
    expect(Number(lease)).toBeGreaterThanOrEqual(600);
  });

  test('the cluster has ended the lease: the candidate queues again with a new one', async () => {
    const made = queueing();
    made.node.next('lockAcquire', fails('ERR_LEASE_NOT_FOUND'));
    const lock = await made.time.until(made.client.lock('orders', { wait: '10m' }));
    lock.guard();
    const [first, second] = made.node.of('lockAcquire').map(({ request }) => (request as { lease: string }).lease);
    expect(second).not.toBe(first);
    expect(requests(made.node.of('leaseRevoke'))).toContainEqual({ lease: first });
  });

  test('the end of a lease of the caller is reported', async () => {
    const made = queueing();
    made.node.next('lockAcquire', fails('ERR_LEASE_NOT_FOUND'));
    const asked = made.client.lock('orders', { wait: '10m', lease: '77' });
    expect(await failure(made.time.until(asked))).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
  });

  test('a cluster that never answered is reported after the time limit of a call', async () => {
    const made = queueing();
    outage(made, Infinity);
    const started = made.time.now();
    const asked = made.client.lock('orders', { wait: Infinity });
    expect(await failure(made.time.until(asked))).toMatchObject({ code: 'ERR_UNAVAILABLE' });
    expect(made.time.now() - started).toBeLessThanOrEqual(10_000);
  });

  test("the outcome of a barrier with the caller's lease is unknown: that is reported", async () => {
    const made = queueing();
    made.node.always('barrierEnter', fails('ERR_UNAVAILABLE', 'unknown'));
    const entered = made.client.barrier('start', 3).enter({ lease: '77' });
    expect(await failure(made.time.until(entered))).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
  });
});
