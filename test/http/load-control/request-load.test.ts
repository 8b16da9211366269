/** Generated loads on the limits of the HTTP port, without sockets. */
import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, onTestFinished, test, vi } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { RequestLoad } from '../../../src/http/load-control/request-load.ts';
import { RequestLimiter, type RequestLimits } from '../../../src/http/load-control/request-limiter.ts';
import { connectionOf } from '../../../src/http/connection.ts';
import { currentCaller, runAs } from '../../../src/node/platform/caller.ts';
import * as fc from '../../support/property.ts';
import { fakeNodeTimers } from '../../support/fake-timers.ts';

const KIB = 1024;
const LIMITS: RequestLimits = {
  maxInflightRequests: 4,
  maxInflightBodyBytes: 100 * KIB,
  maxQueueBytes: 160 * KIB,
  maxStreams: 2,
  maxWaiters: 3,
  maxConnections: 1000,
  maxEventLoopDelayMs: 60_000,
};

function limiterOf(limits: Partial<RequestLimits> = {}): RequestLimiter {
  const limiter = new RequestLimiter({ ...LIMITS, ...limits }, (reason) => new KvorumError('ERR_OVERLOADED', reason));
  onTestFinished(() => limiter.stop());
  return limiter;
}

type Step = (load: RequestLoad) => boolean;

/** Request that takes its steps one by one, and leaves when it is refused. */
class Request {
  readonly load: RequestLoad;
  readonly steps: Step[];
  readonly maxWaitMs = 60_000;
  readonly heldBytes = 0;
  refusal: string | null = null;
  isEnded = false;
  callerAtTurn: unknown;

  constructor(limiter: RequestLimiter, steps: readonly Step[] = [], isPriority = false) {
    const rules = { open: false, always: false, mutating: true, isPriority };
    this.load = new RequestLoad(limiter, rules, connectionOf(new EventEmitter() as Socket), {});
    this.steps = [(load) => load.enter(this), ...steps];
    this.advance();
  }

  advance(): void {
    if (this.isEnded || this.load.isWaiting) return;
    const step = this.steps.shift();
    if (step === undefined) return this.end();
    try {
      step(this.load);
    } catch (error) {
      this.onTurn(error as KvorumError);
    }
  }

  end(): void {
    this.isEnded = true;
    this.load.leave();
  }

  onTurn(refusal: KvorumError | null): void {
    this.callerAtTurn = currentCaller();
    this.refusal = refusal?.message ?? null;
    if (refusal !== null) this.end();
  }
}

const body =
  (bytes: number): Step =>
  (load) =>
    load.reserveBody(bytes, bytes);
const stream: Step = (load) => load.becomeStream();
const waiter: Step = (load) => (load.becomeWaiter(), true);

const anyRequest = fc.record({
  // The body grows in parts, and may exceed the whole bound.
  parts: fc.array(fc.integer({ min: 1, max: 60 * KIB }), { maxLength: 3 }),
  last: fc.constantFrom('answer', 'answer', 'stream', 'waiter'),
});
const anyAction = fc.oneof(
  { weight: 3, arbitrary: fc.record({ arrive: anyRequest }) },
  { weight: 6, arbitrary: fc.record({ advance: fc.nat() }) },
  { weight: 1, arbitrary: fc.record({ hangUp: fc.nat() }) },
  { weight: 1, arbitrary: fc.constant({ turn: true }) },
);

test('under any load the bounds hold, a renewal passes at once, and every request ends', async () => {
  const property = fc.property(fc.array(anyAction, { maxLength: 150, size: 'max' }), async (actions) => {
    const limiter = limiterOf();
    const pools = [...Object.values(limiter.ordinary), ...Object.values(limiter.priority), limiter.waiters];
    const requests: Request[] = [];
    for (const action of actions) {
      const open = requests.filter(({ isEnded }) => !isEnded);
      if ('arrive' in action) {
        const { parts, last } = action.arrive;
        let size = 0;
        const steps = parts.map((part) => body((size += part)));
        requests.push(
          new Request(limiter, last === 'answer' ? steps : [...steps, last === 'stream' ? stream : waiter]),
        );
      } else if ('advance' in action) open[action.advance % open.length]?.advance();
      else if ('hangUp' in action) open[action.hangUp % open.length]?.end();
      else await nextTurn();

      expect(pools.every(({ used, capacity }) => used >= 0 && used <= capacity)).toBe(true);
      // The queues of requests and bodies take 20 each, and that of streams 5.
      expect(limiter.queuedRequests).toBeLessThanOrEqual(45);
      const renewal = new Request(limiter, [body(20 * KIB), stream], true);
      for (let step = 0; step < 3; step++) renewal.advance();
      expect([renewal.isEnded, renewal.refusal]).toEqual([true, null]);
    }
    // No time passes here, so requests that wait for each other would stay.
    for (let round = 0; round < 5 * actions.length && requests.some(({ isEnded }) => !isEnded); round++) {
      for (const request of requests) request.advance();
      await nextTurn();
    }
    expect(requests.filter(({ isEnded }) => !isEnded)).toHaveLength(0);
    expect(pools.filter(({ used }) => used !== 0)).toEqual([]);
    expect([limiter.inflightRequests, limiter.inflightBodyBytes, limiter.queuedRequests]).toEqual([0, 0, 0]);
  });
  await fc.assert(property, { numRuns: 60 });
});

test('requests start in their order, without the caller of the request that made room', async () => {
  const limiter = limiterOf({ maxInflightRequests: 1 });
  const [first, second] = [new Request(limiter), new Request(limiter)];
  runAs({ name: 'orders', tokenId: null }, () => first.end());
  const third = new Request(limiter);
  await nextTurn();
  expect([second.load.isWaiting, third.load.isWaiting]).toEqual([false, true]);
  expect(second.callerAtTurn).toBeNull();
  limiter.stopAccepting();
  expect(third.refusal).toBe('closing');
});

test('a full queue refuses a request, and takes the next one when a client has left', () => {
  const limiter = limiterOf({ maxInflightRequests: 1, maxQueueBytes: 16 * KIB });
  const requests = Array.from({ length: 4 }, () => new Request(limiter));
  expect(requests.map(({ refusal }) => refusal)).toEqual([null, null, null, 'requests']);
  requests[1]!.end();
  expect(new Request(limiter).load.isWaiting).toBe(true);
  limiter.stopAccepting();
});

test('while the event loop is late, a few requests start, and the others wait for it', () => {
  fakeNodeTimers('setTimeout', 'clearTimeout', 'setImmediate');
  let now = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now);
  onTestFinished(() => clock.mockRestore());
  const limiter = limiterOf({ maxInflightRequests: 1000, maxQueueBytes: 10_000 * KIB, maxEventLoopDelayMs: 400 });
  const sampleAfter = (ms: number): void => {
    now += ms;
    vi.advanceTimersByTime(51);
  };
  for (let count = 0; count < 32; count++) new Request(limiter).end();
  sampleAfter(750);
  for (let count = 0; count < 500; count++) void new Request(limiter);
  expect(limiter.inflightRequests).toBe(32);
  expect(new Request(limiter, [], true).load.isWaiting).toBe(false);
  sampleAfter(750);
  expect(limiter.ordinary.requests.used).toBe(64);
  sampleAfter(50);
  sampleAfter(50);
  expect(limiter.ordinary.requests.used).toBe(500);
});

test('a few requests a second do not make the samples of the event loop frequent', () => {
  fakeNodeTimers('setTimeout', 'clearTimeout');
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
  onTestFinished(() => clock.mockRestore());
  const limiter = limiterOf({});
  const samples = vi.spyOn(limiter.ordinary.requests, 'allow');
  for (let count = 0; count < 100; count++) {
    new Request(limiter).end();
    vi.advanceTimersByTime(100);
  }
  expect(samples).toHaveBeenCalledTimes(5);
});
