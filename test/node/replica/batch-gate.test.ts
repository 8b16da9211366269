import { describe, expect, test } from 'vitest';
import { BatchGate } from '../../../src/node/replica/batch-gate.ts';

const NO_WAITERS = { queued: 0, granted: 0 };

/** Returns a gate whose batch of `count` proposals took from time 0 to `tookMs`. */
function afterBatch(count: number, { queued = 0, tookMs = 2, waiters = NO_WAITERS } = {}): BatchGate {
  const gate = new BatchGate();
  gate.appended(count, count, 0);
  gate.applied(count, queued, waiters, tookMs);
  return gate;
}

describe('the next batch', () => {
  test('waits until the last one is applied, unless it is full', () => {
    const gate = new BatchGate();
    expect(gate.delay(1, 100, 0)).toBe(0);
    gate.appended(10, 3, 0);
    expect(gate.delay(100, 100, 1)).toBe(Infinity);
    expect(gate.delay(512, 100, 1)).toBe(0);
    expect(gate.delay(1, 512 * 1024, 1)).toBe(0);
    gate.applied(9, 100, NO_WAITERS, 2);
    expect(gate.delay(100, 100, 2)).toBe(Infinity);
    gate.applied(10, 100, NO_WAITERS, 2);
    expect(gate.delay(100, 100, 2)).toBe(0);
  });

  test('follows after a short gap over a distance, until those of two round trips are in flight', () => {
    const gate = new BatchGate();
    gate.appended(1, 1, 0);
    expect([7, 16, 48].map((roundTripMs) => gate.delay(1, 100, 1, roundTripMs))).toEqual([Infinity, 1, 2]);
    for (let batch = 2; batch <= 32; batch++) {
      expect(gate.delay(1, 100, 3 * batch, 48)).toBe(0);
      gate.appended(batch, 1, 3 * batch);
    }
    expect(gate.delay(1, 100, 1000, 48)).toBe(Infinity);
  });

  test('waits for nine tenths of the callers that were answered', () => {
    const gate = afterBatch(20, { queued: 5 });
    expect(gate.delay(22, 100, 2.5)).toBe(2);
    expect(gate.delay(23, 100, 2.5)).toBe(0);
  });

  test('lets its first proposal wait no longer than the last batch took, and 3 ms', () => {
    const gate = afterBatch(20);
    expect(gate.delay(1, 100, 3)).toBe(2);
    expect(gate.delay(2, 100, 4)).toBe(1);
    expect(gate.delay(2, 100, 5)).toBe(0);
    expect(afterBatch(20, { tookMs: 100 }).delay(1, 100, 100)).toBe(3);
  });

  test('does not wait if its first proposal comes long after the last batch', () => {
    expect(afterBatch(20).delay(1, 100, 5)).toBe(1);
    expect(afterBatch(20).delay(1, 100, 6)).toBe(0);
  });

  test('ends its wait with the timer, although that runs early', () => {
    const gate = afterBatch(20);
    expect(gate.delay(1, 100, 3)).toBe(2);
    gate.endWait();
    expect(gate.delay(1, 100, 4.1)).toBe(0);
  });

  test('does not wait after a batch of three callers, nor after a change of the leader', () => {
    expect(afterBatch(3).delay(1, 100, 2)).toBe(0);
    const gate = afterBatch(20);
    gate.reset();
    expect(gate.delay(1, 100, 2)).toBe(0);
  });

  test('does not wait again for callers that a follower has answered', () => {
    const gate = new BatchGate();
    gate.appended(20, 20, 0, true);
    gate.stored(20, 5);
    gate.applied(20, 20, { queued: 0, granted: 0 }, 2);
    expect([22, 23].map((queued) => gate.delay(queued, 100, 2))).toEqual([2, 0]);
  });

  test('does not wait for callers that wait for a lock', () => {
    expect(afterBatch(20, { waiters: { queued: 19, granted: 0 } }).delay(1, 100, 2)).toBe(0);
  });

  test.each([
    { batch: 'a release', count: 1, queued: 0 },
    { batch: 'a release and a request that waits', count: 2, queued: 1 },
  ])('waits for the old and the new holder of a lock after $batch', ({ count, queued }) => {
    const gate = afterBatch(count, { waiters: { queued, granted: 1 } });
    expect(gate.delay(1, 100, 3)).toBe(2);
    expect(gate.delay(2, 100, 3)).toBe(0);
  });
});
