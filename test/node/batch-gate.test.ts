import { describe, expect, test } from 'vitest';
import { BatchGate } from '../../src/node/replica/batch-gate.ts';
import { LongWait } from '../../src/node/replica/long-wait.ts';

const NO_WAITERS = { queued: 0, granted: 0 };

/** Returns a gate whose batch of `count` proposals took from time 0 to `tookMs`. */
function afterBatch(count: number, { queued = 0, tookMs = 4, waiters = NO_WAITERS, isBusy = false } = {}): BatchGate {
  const gate = new BatchGate(() => isBusy);
  gate.appended(count, count, 0);
  gate.applied(count, queued, waiters, tookMs);
  return gate;
}

describe('the next batch', () => {
  test('waits until the last one is applied, unless it is full', () => {
    const gate = new BatchGate(() => false);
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

  test('waits for nine tenths of the callers that were answered', () => {
    const gate = afterBatch(20, { queued: 5 });
    expect(gate.delay(22, 100, 4.5)).toBe(4);
    expect(gate.delay(23, 100, 4.5)).toBe(0);
  });

  test('lets its first proposal wait no longer than the last batch took, and 10 ms', () => {
    const gate = afterBatch(20);
    expect(gate.delay(1, 100, 5)).toBe(4);
    expect(gate.delay(2, 100, 8)).toBe(1);
    expect(gate.delay(2, 100, 9)).toBe(0);
    expect(afterBatch(20, { tookMs: 100 }).delay(1, 100, 100)).toBe(10);
  });

  test.each([
    { returned: 9, shortWaits: 16 },
    { returned: 10, shortWaits: 0 },
  ])('waits 3 ms for $shortWaits batches if $returned of 20 callers returned in time', ({ returned, shortWaits }) => {
    const gate = afterBatch(20, { tookMs: 100 });
    const waits = Array.from({ length: 20 }, (_, at) => {
      const [index, now] = [100 * (at + 1), 200 * (at + 1)];
      gate.appended(index, at === 0 ? returned : 20, now);
      gate.applied(index, 0, NO_WAITERS, now + 100);
      return gate.delay(1, 100, now + 100);
    });
    expect(waits).toEqual(waits.map((_, at) => (at < shortWaits ? 3 : 10)));
  });

  test('does not wait if its first proposal comes long after the last batch', () => {
    expect(afterBatch(20).delay(1, 100, 11)).toBe(1);
    expect(afterBatch(20).delay(1, 100, 12)).toBe(0);
  });

  test('ends its wait with the timer, although that runs early', () => {
    const gate = afterBatch(20);
    expect(gate.delay(1, 100, 5)).toBe(4);
    gate.endWait();
    expect(gate.delay(1, 100, 8.1)).toBe(0);
  });

  test('does not wait after a batch of three callers, nor after a change of the leader', () => {
    expect(afterBatch(3).delay(1, 100, 4)).toBe(0);
    const gate = afterBatch(20);
    gate.reset();
    expect(gate.delay(1, 100, 4)).toBe(0);
  });

  test('does not wait for callers that wait for a lock', () => {
    expect(afterBatch(20, { waiters: { queued: 19, granted: 0 } }).delay(1, 100, 4)).toBe(0);
  });

  test.each([
    { batch: 'a release', count: 1, queued: 0 },
    { batch: 'a release and a request that waits', count: 2, queued: 1 },
  ])('waits for the old and the new holder of a lock after $batch', ({ count, queued }) => {
    const gate = afterBatch(count, { waiters: { queued, granted: 1 } });
    expect(gate.delay(1, 100, 5)).toBe(4);
    expect(gate.delay(2, 100, 5)).toBe(0);
  });
});

describe('if the leader is short of CPU, the next batch', () => {
  /** Returns a gate whose trial ended at 28 ms, and the batch of this trial at 30 ms. */
  function afterTrial(lastArrivalAt: number, count = 30): BatchGate {
    const gate = afterBatch(30, { tookMs: 2, isBusy: true });
    expect(gate.delay(1, 100, 4)).toBe(24);
    expect(gate.delay(count, 100, lastArrivalAt)).toBe(28 - lastArrivalAt);
    expect(gate.delay(count, 100, 28)).toBe(0);
    gate.appended(30 + count, count, 28);
    gate.applied(30 + count, 0, NO_WAITERS, 30);
    return gate;
  }

  test('is a trial, which waits for at most 40 ms unless it is full', () => {
    const gate = afterBatch(20, { tookMs: 100, isBusy: true });
    expect(gate.delay(511, 100, 100)).toBe(40);
    expect(gate.delay(512, 100, 100)).toBe(0);
  });

  test('waits long for the callers if the proposals stopped during the trial', () => {
    const gate = afterTrial(20);
    expect(gate.delay(1, 100, 31)).toBe(24);
    expect(gate.delay(27, 100, 40)).toBe(0);
  });

  test('waits as usual if the proposals went on', () => {
    expect(afterTrial(27).delay(1, 100, 31)).toBe(2);
  });

  test('does not wait long if most callers left during the trial', () => {
    expect(afterTrial(20, 14).delay(1, 100, 31)).toBe(2);
    expect(afterTrial(20, 15).delay(1, 100, 31)).toBe(24);
  });

  test('does not wait long for few callers', () => {
    expect(afterBatch(11, { isBusy: true }).delay(1, 100, 4)).toBe(4);
    expect(afterBatch(1, { isBusy: true, waiters: { queued: 0, granted: 1 } }).delay(1, 100, 4)).toBe(4);
  });
});

describe('trials of a long wait', () => {
  /** Returns the times of the trials of one minute. */
  function trials(quietShare: number): number[] {
    const wait = new LongWait(() => true);
    return Array.from({ length: 240 }, (_, at) => 250 * at).filter((now) => {
      if (wait.next(12, now) !== 'trial') return false;
      wait.endTrial(quietShare, now);
      return true;
    });
  }

  test('are repeated every 2 s while they pass', () => {
    expect(trials(0.5)).toEqual(Array.from({ length: 30 }, (_, at) => 2000 * at));
  });

  test('become rare while they fail', () => {
    expect(trials(0)).toEqual([0, 250, 750, 1750, 3750, 7750, 15_750, 31_750, 47_750]);
  });

  test('end with the shortage of CPU, and so do the long waits', () => {
    const wait = new LongWait(() => false);
    wait.endTrial(1, 0);
    expect([wait.next(12, 1999), wait.next(12, 2000)]).toEqual(['long', 'usual']);
  });
});
