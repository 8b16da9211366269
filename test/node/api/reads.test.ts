import { describe, expect, it } from 'vitest';
import type { KvorumError } from '../../../src/errors.ts';
import { Reads, type PendingRead } from '../../../src/node/replica/reads.ts';
import type { ReadState } from '../../../src/raft/types.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';

function probe(deadline = 1000): PendingRead & { readonly ends: (KvorumError | null)[] } {
  const ends: (KvorumError | null)[] = [];
  return { deadline, ends, done: (error) => ends.push(error) };
}

const limits = { maxPending: 3, retryAfterMs: 100 };
/** Delay of the last timer. No timer runs: the tests take the turns. */
let timerMs = 0;
const after = (delayMs: number): (() => void) => {
  timerMs = delayMs;
  return () => {};
};
const host = { env: { after }, wake: () => {} };

describe('Reads', () => {
  it('shares one token among the reads of a turn and answers them once their index is applied', () => {
    const reads = new Reads(limits, host);
    const [a, b] = [probe(), probe()];
    reads.add(a);
    reads.add(b);
    const token = reads.startRound(0) as number;
    reads.confirmed({ token, index: 5 }, 0);
    reads.applied(4);
    expect(a.ends).toEqual([]);
    reads.applied(5);
    expect([a.ends, b.ends]).toEqual([[null], [null]]);
    expect(reads.pending).toBe(0);
  });

  it('never lets a read join a round that was already sent', () => {
    const reads = new Reads(limits, host);
    const [early, late] = [probe(), probe()];
    reads.add(early);
    const first = reads.startRound(0) as number;
    reads.add(late);
    expect(reads.startRound(1)).toBeNull();
    reads.confirmed({ token: first, index: 5 }, 0);
    reads.applied(9);
    expect(early.ends).toEqual([null]);
    expect(late.ends).toEqual([]);
    const second = reads.startRound(2) as number;
    expect(second).toBeGreaterThan(first);
  });

  it('asks again with a new token without an answer, and takes the first one to arrive', () => {
    for (const late of [false, true]) {
      const reads = new Reads(limits, host);
      const [a, b] = [probe(), probe()];
      reads.add(a);
      const first = reads.startRound(0) as number;
      // The read is newer than the first request, so only the next round confirms it.
      reads.add(b);
      const second = reads.startRound(100) as number;
      expect(second).toBeGreaterThan(first);
      reads.confirmed({ token: late ? first : second, index: 1 }, 0);
      reads.applied(1);
      expect(a.ends).toEqual([null]);
      expect(b.ends).toEqual([]);
      const third = reads.startRound(101) as number;
      reads.confirmed({ token: late ? second : first, index: 1 }, 0);
      reads.applied(1);
      expect(b.ends).toEqual([]);
      reads.confirmed({ token: third, index: 1 }, 0);
      reads.applied(1);
      expect(b.ends).toEqual([null]);
      expect(a.ends).toHaveLength(1);
    }
  });

  it('does not keep a round whose reads have all ended', () => {
    const reads = new Reads(limits, host);
    reads.add(probe(10));
    reads.startRound(0);
    reads.sweep(10, true);
    const a = probe();
    reads.add(a);
    const token = reads.startRound(11) as number;
    reads.confirmed({ token, index: 1 }, 0);
    reads.applied(1);
    expect(a.ends).toEqual([null]);
  });

  it('waits for the retry when a round is refused, so that a cluster without a leader is not asked in a loop', () => {
    const reads = new Reads(limits, host);
    reads.add(probe());
    const first = reads.startRound(0) as number;
    reads.confirmed({ token: first, index: null }, 0);
    expect(reads.startRound(50)).toBeNull();
    reads.restartRound();
    expect(reads.startRound(51)).not.toBeNull();
  });

  it('ends late reads in every state, and tells a lost leader from a slow one', () => {
    const reads = new Reads(limits, host);
    const [confirmed, inRound, queued] = [probe(10), probe(10), probe(10)];
    reads.add(confirmed);
    reads.confirmed({ token: reads.startRound(0) as number, index: 9 }, 0);
    reads.add(inRound);
    reads.startRound(1);
    reads.add(queued);
    const refused = probe();
    reads.add(refused);
    expect(refused.ends[0]?.code).toBe('ERR_OVERLOADED');
    reads.sweep(10, false);
    for (const read of [confirmed, inRound, queued]) expect(read.ends[0]?.code).toBe('ERR_NO_LEADER');
    expect(reads.pending).toBe(0);
    reads.applied(9);
    expect(confirmed.ends).toHaveLength(1);
  });
});

describe('Reads over a distance', () => {
  /** Returns reads whose first round was confirmed after `roundTripMs`. */
  function measured(roundTripMs: number): Reads {
    const reads = new Reads({ maxPending: 1000, retryAfterMs: 100 }, host);
    reads.add(probe());
    reads.confirmed({ token: reads.startRound(0)!, index: 0 }, roundTripMs);
    return reads;
  }

  it('starts a round beside another one after a short gap, until the leader changes', () => {
    const reads = measured(48);
    reads.add(probe());
    reads.startRound(50);
    reads.add(probe());
    expect([reads.startRound(51), timerMs]).toEqual([null, 2]);
    expect(reads.startRound(53)).not.toBeNull();
    reads.restartRound();
    expect(reads.startRound(54)).not.toBeNull();
    reads.add(probe());
    expect(reads.startRound(90)).toBeNull();
  });

  it('asks a leader that refuses all rounds only at the retry interval, after 32 rounds', () => {
    const reads = measured(48);
    let requests = 0;
    for (let now = 100; now < 1000; now++) {
      reads.add(probe());
      const token = reads.startRound(now);
      if (token === null) continue;
      requests++;
      reads.confirmed({ token, index: null }, now);
    }
    expect(requests).toBe(32 + 8);
  });

  it(`serves no stale read, whatever happens to the answers (seed ${TEST_SEED})`, () => {
    let mostInFlight = 0;
    let served = 0;
    for (let run = 0; run < 100; run++) {
      const random = new Random(TEST_SEED * 1000 + run);
      const distanceMs = random.pick([1, 10, 40, 150]);
      const jitterMs = random.pick([1, 20, 300]);
      const faults = random.pick([0, 0.05, 0.4]);
      const reads = new Reads({ maxPending: 1000, retryAfterMs: 100 }, host);
      const ends: number[] = [];
      const wrong: string[] = [];
      let answers: (ReadState & { readonly at: number })[] = [];
      let commit = 0;
      let applied = 0;
      for (let now = 0; now < 2500; now++) {
        // Faults and new reads end after 1 s. From then on, no read may be left waiting.
        const isCalm = now >= 1000;
        commit += random.between(0, 2);
        if (!isCalm && random.chance(0.3)) {
          const [number, needed] = [ends.push(0) - 1, commit];
          const timeoutMs = random.pick([5, 50, Infinity]);
          const done = (error: KvorumError | null): void => {
            ends[number]!++;
            if (error === null) served++;
            if (error === null ? applied < needed : timeoutMs === Infinity) wrong.push(`read ${number}`);
          };
          reads.add({ deadline: now + timeoutMs, done });
        }
        if (!isCalm && random.chance(faults / 20)) reads.restartRound();
        const token = reads.startRound(now);
        const copies = token === null ? 0 : !isCalm && random.chance(faults) ? random.pick([0, 0, 2]) : 1;
        for (let copy = 0; copy < copies; copy++) {
          // The oldest index that a leader may name: the commit index when it was asked.
          const index = !isCalm && random.chance(faults) ? null : commit;
          answers.push({ token: token!, index, at: now + distanceMs + random.between(0, jitterMs) });
        }
        if (distanceMs + jitterMs < 100) mostInFlight = Math.max(mostInFlight, answers.length);
        for (const answer of answers) {
          if (answer.at > now) continue;
          reads.confirmed(answer, now);
          // The replica lags as far as it can.
          if (random.chance(0.8)) applied = Math.max(applied, answer.index ?? 0);
        }
        answers = answers.filter(({ at }) => at > now);
        if (now === 2499) applied = commit;
        reads.applied(applied);
        if (now % 20 === 0) reads.sweep(now, true);
      }
      expect({ run, wrong, ends: new Set(ends), pending: reads.pending }).toEqual({
        run,
        wrong: [],
        ends: new Set([1]),
        pending: 0,
      });
    }
    expect(mostInFlight).toBeGreaterThan(8);
    expect(served).toBeGreaterThan(10_000);
  });
});
