/** Tests on simulated time how a drain treats the requests that `forward` has admitted. */
import { beforeEach, expect, test, vi } from 'vitest';

import { ADMITTED_HEADER } from '../../../src/client/shards/not-owner.ts';
import * as fc from '../../support/property.ts';
import { IS_THOROUGH } from '../../support/seed.ts';
import { sharding } from './fake-cluster.ts';
import { outcomes, owner, SHARD, TIMEOUT_MS, type Plan } from './forwarding-owner.ts';

// Each instance warns that it cannot pass on a WebSocket.
beforeEach(() => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  return () => warn.mockRestore();
});

test('a drain cuts off no request that ends in time, admits no other, and ends in good order', async () => {
  // Times are in thousandths of the drain timeout.
  const long = fc.record({
    kind: fc.constantFrom('plain', 'events', 'websocket', 'abandoned', 'abandoned events'),
    part: fc.oneof(fc.integer({ min: 20, max: 900 }), fc.constant(Infinity)),
  });
  const cases = fc.record({
    drainMs: fc.constantFrom(1000, 2000, 10_000, 30_000),
    hasEnd: fc.boolean(),
    isClosed: fc.boolean(),
    longs: fc.array(long, { minLength: 1, maxLength: 3 }),
    shortPart: fc.integer({ min: 0, max: 200 }),
    everyPart: fc.integer({ min: 10, max: 60 }),
  });
  const property = fc.property(cases, async ({ drainMs, hasEnd, isClosed, longs, shortPart, everyPart }) => {
    const unit = drainMs / 1000;
    const made = await owner(drainMs, hasEnd ? 150 * unit : null);
    const { time, send, flow } = made;
    const [short, everyMs] = [{ ms: shortPart * unit, method: 'PUT' }, everyPart * unit];
    const before = await flow(short, everyMs, short.ms + everyMs);
    const plans = longs.map(({ kind, part }): Plan => {
      const isAbandoned = kind.startsWith('abandoned');
      // An ordinary request without an end exceeds the drain timeout.
      const isEndless = (part === Infinity && kind !== 'plain') || kind === 'websocket';
      const streamPart = Math.min(hasEnd ? 470 : 900, (470 * TIMEOUT_MS) / drainMs);
      const limit = Math.min(kind.endsWith('events') ? streamPart : 900, hasEnd || isAbandoned ? 700 : 900);
      return {
        kind: kind === 'websocket' ? kind : kind.endsWith('events') ? 'events' : 'plain',
        ms: isEndless ? Infinity : Math.min(part, limit) * unit,
        hangsUpMs: isAbandoned ? 0 : null,
      };
    });
    const sentLongs = plans.map(send);
    await time.pass(0);
    const began = time.now();
    if (isClosed) void made.instance.close();
    else made.rebalance();
    await time.pass(0);
    const during = await flow(short, everyMs);
    await time.pass(drainMs);

    expect([made.errors, made.isInGoodOrder(), made.state.hasEnded]).toEqual([[], true, hasEnd]);
    expect(made.cluster.ends).toMatchObject([{ how: 'released' }]);
    expect(made.cluster.ends[0]!.at - began).toBeLessThan(drainMs);
    for (const [at, { ms, kind }] of plans.entries()) {
      const { outcome, response } = sentLongs[at]!;
      if (ms < Infinity) expect(outcome).toBe('served');
      else expect([kind, response.destroyed]).toEqual([kind, true]);
    }
    expect(outcomes(before)).toEqual(['served']);
    expect(during.filter(({ outcome }) => outcome !== 'refused')).toEqual([]);
  });
  await fc.assert(property, { numRuns: IS_THOROUGH ? 1000 : 60 });
});

test('beside an endless subscription, the end of the work has the whole drain timeout', async () => {
  const { send, rebalance, time, state, errors } = await owner(10_000, 9500);
  send({ ms: Infinity, kind: 'events', method: 'GET' });
  await time.pass(0);
  rebalance();
  await time.pass(10_000);
  expect([state.hasEnded, errors]).toEqual([true, []]);
});

test.for([
  { method: 'GET', ms: Infinity, maxMs: 100, outcome: 'running' },
  { method: 'POST', ms: 2000, maxMs: 2100, outcome: 'served' },
  { method: 'PUT', ms: 4900, maxMs: 5000, outcome: 'served' },
  { method: 'POST', ms: Infinity, maxMs: TIMEOUT_MS / 2 + 100, outcome: 'running' },
])('a drain waits for at most $maxMs ms for a $method stream of $ms ms', async (plan) => {
  const { send, flow, rebalance, time, isInGoodOrder } = await owner(60_000);
  const stream = send({ ...plan, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(0);
  const began = time.now();
  expect(outcomes(await flow({ ms: 10 }, 50))).not.toContain('served');
  expect([stream.outcome, isInGoodOrder()]).toEqual([plan.outcome, true]);
  expect(time.now() - began).toBeLessThanOrEqual(plan.maxMs);
});

test('requests wait for the next owner behind a long handler whose caller waits too', async () => {
  const { send, flow, rebalance, time } = await owner();
  send({ ms: 4000 });
  await time.pass(0);
  rebalance();
  await time.pass(0);
  expect(outcomes(await flow({ ms: 10 }, 50))).toEqual(['refused']);
});

test('short requests alone do not prolong a drain', async () => {
  const { flow, rebalance, time } = await owner();
  await flow({ ms: 300 }, 50, 1000);
  rebalance();
  await time.pass(0);
  const began = time.now();
  expect(outcomes(await flow({ ms: 300 }, 50))).toEqual(['refused']);
  expect(time.now() - began).toBeLessThanOrEqual(300);
});

test.for([2000, 4000, 6000, 7000, 9000])('a steady flow of requests of %i ms loses none in a drain', async (ms) => {
  const { flow, rebalance, time, isInGoodOrder } = await owner();
  const sent = await flow({ ms }, 200, 10_000);
  rebalance();
  sent.push(...(await flow({ ms }, 200)));
  await time.pass(ms);
  expect([outcomes(sent), isInGoodOrder()]).toEqual([['served', 'refused'], true]);
});

test.for(['events', 'websocket'] as const)('a subscription (%s) delays no handoff, and is closed', async (kind) => {
  const { send, rebalance, time, isInGoodOrder } = await owner();
  // Earlier streams do not matter.
  send({ ms: 0, kind, method: 'GET' });
  const { response } = send({ ms: Infinity, kind, method: 'GET' });
  await time.pass(1);
  rebalance();
  await time.pass(0);
  expect([isInGoodOrder(), response.destroyed]).toEqual([true, true]);
});

test.for([2000, 10_000])('an endless stream leaves the end of the work half of a drain of %i ms', async (drainMs) => {
  const { send, rebalance, time, state, errors } = await owner(drainMs, 0.47 * drainMs);
  send({ ms: Infinity, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(drainMs);
  expect([state.hasEnded, errors]).toEqual([true, []]);
});

test('a request without an end loses the shard at the drain timeout, and not later', async () => {
  const { send, rebalance, time, shard, cluster } = await owner();
  send({ ms: Infinity });
  send({ ms: 4500, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(9500);
  expect(shard.signal.aborted).toBe(false);
  await time.pass(500);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('calls outside of requests finish before an endless stream is closed', async () => {
  const { send, call, rebalance, time, shard, errors, isInGoodOrder } = await owner();
  send({ ms: Infinity, kind: 'events' });
  await time.pass(0);
  rebalance();
  while (!shard.signal.aborted) {
    void call(800);
    await time.pass(100);
  }
  await time.pass(800);
  expect([errors, isInGoodOrder()]).toEqual([[], true]);
});

test.for(['events', 'websocket'] as const)(
  'a subscription (%s) whose caller has left delays no drain',
  async (kind) => {
    const { send, rebalance, time, isInGoodOrder } = await owner(10_000, null, 5000);
    send({ ms: Infinity, kind, method: 'GET', hangsUpMs: 500 });
    await time.pass(0);
    rebalance();
    await time.pass(500);
    expect(isInGoodOrder()).toBe(true);
  },
);

test.for([false, true])(
  'a released shard admits nothing, and waits for no stream (in a drain: %s)',
  async (isDraining) => {
    const { send, rebalance, time, shard, isInGoodOrder } = await owner();
    const [stream, slow] = [send({ ms: Infinity, kind: 'events' }), send({ ms: 3000 })];
    await time.pass(1000);
    if (isDraining) rebalance();
    await time.pass(1000);
    shard.release();
    const late = send({ ms: 0 });
    await time.pass(1000);
    expect([late.outcome, slow.outcome, stream.response.destroyed]).toEqual(['refused', 'served', true]);
    expect(isInGoodOrder()).toBe(true);
  },
);

test('a lost shard admits nothing, although a long request still runs', async () => {
  const { send, rebalance, time } = await owner();
  send({ ms: Infinity });
  await time.pass(2000);
  rebalance();
  await time.pass(0);
  time.stall(10_000);
  const late = send({ ms: 0 });
  await time.pass(0);
  expect(late.outcome).toBe('refused');
});

test.for([false, true])('a route waits for the next owner (behind forward: %s)', async (isBehind) => {
  const { client, time, cluster } = sharding();
  const [first, second] = ['a:80', 'b:80'].map((address) => cluster.join({ name: address, address }));
  cluster.grant(SHARD, first!);
  const headers = isBehind ? { [ADMITTED_HEADER]: '1' } : {};
  const route = () => client.shards('orders').route('42', ({ address }) => ({ address, headers }));
  await time.until(route());
  cluster.drain(SHARD, second);
  await time.pass(0);
  time.after(5000, () => cluster.grant(SHARD, second!));
  expect((await time.until(route())).address).toBe('b:80');
});

test('a route that blocks the drain of its caller gives up in time, also behind forward', async () => {
  const { client, time, instance, shard, send, rebalance } = await owner();
  send({ ms: 0 });
  const transfer = instance.run('42', async () => {
    rebalance();
    await new Promise<void>((resolve) => time.after(1, resolve));
    const error: unknown = await client
      .shards('orders')
      .route('42', () => new Promise(() => undefined))
      .catch((thrown: unknown) => thrown);
    return [error, shard.signal.aborted];
  });
  expect(await time.until(transfer)).toMatchObject([{ code: 'ERR_NO_OWNER' }, false]);
});

test('with waitForStreams, a drain admits nothing, has one deadline, and waits that long for streams', async () => {
  // Times are in thousandths of the drain timeout.
  const part = fc.integer({ min: 0, max: 900 });
  const cases = fc.record({
    drainMs: fc.constantFrom(1000, 10_000, 30_000),
    waitPart: fc.oneof(fc.constantFrom(0, 5000), part),
    isClosed: fc.boolean(),
    agePart: fc.constantFrom(0, 70_000),
    handlerPart: part,
    streams: fc.array(fc.record({ method: fc.constantFrom('GET', 'POST'), part: fc.option(part) }), { maxLength: 3 }),
  });
  const property = fc.property(cases, async ({ drainMs, waitPart, agePart, handlerPart, streams, isClosed }) => {
    const unit = drainMs / 1000;
    const made = await owner(drainMs, null, waitPart * unit);
    const { time, send } = made;
    const ageMs = Math.min(agePart * unit, 70_000);
    const msOf = (streamPart: number | null): number => (streamPart ?? Infinity) * unit;
    const sent = streams.map((each) => send({ ms: ageMs + msOf(each.part), kind: 'events', method: each.method }));
    await time.pass(Math.max(0, ageMs - 1));
    const handler = send({ ms: handlerPart * unit + 1 });
    await time.pass(0);
    const began = time.now();
    if (isClosed) void made.instance.close();
    else made.rebalance();
    await time.pass(0);
    const during = await made.flow({ ms: 0 }, 25 * unit);
    await time.pass(drainMs);

    const waitMs = Math.min(waitPart * unit, 0.99 * drainMs - Math.min(250, drainMs / 20));
    const streamsMs = Math.min(waitMs, Math.max(0, ...streams.map((each) => msOf(each.part))));
    const lateMs = made.cluster.ends[0]!.at - began - Math.max(handlerPart * unit, streamsMs);
    expect([made.errors, made.isInGoodOrder(), handler.outcome]).toEqual([[], true, 'served']);
    expect(during.filter(({ outcome }) => outcome !== 'refused')).toEqual([]);
    // The drain looks at its streams every 20 ms.
    expect([lateMs >= 0, lateMs <= 21]).toEqual([true, true]);
    for (const [at, each] of streams.entries()) {
      if (each.part === null) expect(sent[at]!.response.destroyed).toBe(true);
      else if (msOf(each.part) + 1 < waitMs) expect(sent[at]!.outcome).toBe('served');
    }
  });
  await fc.assert(property, { numRuns: IS_THOROUGH ? 1000 : 60 });
});

test('with waitForStreams, a call that begins late gets no time beyond the drain timeout', async () => {
  const { send, call, rebalance, time, cluster } = await owner(10_000, null, 5000);
  send({ ms: Infinity, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(4000);
  void call(9000);
  await time.pass(6000);
  expect(cluster.ends).toMatchObject([{ how: 'released' }]);
});

test('with waitForStreams, a released shard waits for no stream', async () => {
  const { send, time, shard, isInGoodOrder } = await owner(10_000, null, 5000);
  const { response } = send({ ms: Infinity, kind: 'events' });
  await time.pass(0);
  shard.release();
  await time.pass(0);
  expect([isInGoodOrder(), response.destroyed]).toEqual([true, true]);
});

test('a waitForStreams that is no duration is refused by its name', async () => {
  const joined = sharding().client.shards('orders').join({ waitForStreams: 'soon' });
  await expect(joined).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'waitForStreams' } });
});
