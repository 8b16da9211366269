/** Tests which sleep of the journal a replay gives to a sleep without a name. */
import { expect, test } from 'vitest';

import type { JournalEntry } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import { Replay } from '../../../../../src/kit/flow/run/replay/replay.ts';
import { Random } from '../../../../../src/testing/index.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);
const HOUR = 3_600_000;

interface Replayed {
  /** For each call: the index of its stored sleep, or null without one. */
  readonly matches: (number | null)[];
  /** The replay holds the run. */
  readonly isHeld: boolean;
  /** Reads of the fields of entries. */
  readonly reads: number;
}

/**
 * Replays sleeps that began at time 0, and are open. A negative duration is overdue.
 * `afterPromises`: the function awaits promises of its own before it asks.
 */
function replayed(stored: readonly number[], asked: readonly number[], now: number, afterPromises = false): Replayed {
  let reads = 0;
  const entries = stored.map((duration, i) => {
    const entry: JournalEntry = { type: 'sleep', isOptional: false, after: 0, duration, at: 0, due: duration };
    const counted = new Proxy(entry, { get: (_, field): unknown => (reads++, Reflect.get(entry, field)) });
    return [`sleep/${i + 1}`, counted] as const;
  });
  const replay = new Replay({ entries: new Map(entries), decisions: {}, messages: [] }, []);
  const facts = { now, hasOpenStep: false, hasOpenWait: false, isAborting: false };
  const matches: Replayed['matches'] = asked.map(() => null);
  for (const [i, ms] of asked.entries()) {
    if (afterPromises) replay.quiet(facts);
    const request = { message: null, name: undefined, duration: Math.max(0, ms), overdueMs: Math.max(0, -ms) };
    const call = replay.identifyWait(request, { inStep: undefined, isInner: false, from: now }, now);
    const note = (name: string): void => void (matches[i] = Number(name.slice(6)) - 1);
    replay.asked(call.name);
    if (call.sleep === undefined) note(call.name);
    else replay.defer(call, (match) => typeof match === 'object' && note(match.storedAs));
  }
  replay.quiet(facts);
  replay.stoodStill();
  replay.quiet(facts);
  return { matches, reads, isHeld: replay.mismatch !== null };
}

test('a sleep until a past deadline gets the stored sleep with that deadline, not that of another branch', () => {
  expect(replayed([HOUR, 3 * HOUR], [-2 * HOUR, -4 * HOUR], 5 * HOUR, true).matches).toEqual([1, 0]);
});

test(`parallel sleeps with jitter hold their run, also if some durations repeat (seed ${SEED})`, () => {
  const random = new Random(SEED);
  const durations = (): number[] => Array.from({ length: 100 }, () => HOUR + 60_000 * random.between(0, 59));
  expect(replayed(durations(), durations(), 30_000).isHeld).toBe(true);
});

test(`a call gets only the sleep with its time, in whatever order the calls come (seed ${SEED})`, () => {
  const random = new Random(SEED);
  for (let round = 0; round < 300; round++) {
    const stored = Array.from({ length: random.between(2, 5) }, () => random.between(1, 40) * HOUR);
    const order = stored.map((ms) => [random.float(), ms] as const).toSorted(([a], [b]) => a - b);
    const asked = order.map(([, ms]) => (random.float() < 0.2 ? ms + HOUR / 2 : ms));
    const { matches, isHeld } = replayed(stored, asked, random.between(0, HOUR / 4), true);
    const expected = asked.map((ms) => (stored.includes(ms) ? ms : null));
    expect(matches.map((index) => (index === null ? null : stored[index]))).toEqual(expected);
    expect(new Set(matches).difference(new Set([null])).size).toBe(expected.filter(Boolean).length);
    expect(isHeld).toBe(expected.includes(null));
  }
});

test('ten times the parallel sleeps in reverse order cost about ten times the work', () => {
  const readsOf = (count: number): number => {
    const stored = Array.from({ length: count }, (_, i) => HOUR + 5000 * i);
    const { matches, reads } = replayed(stored, stored.toReversed(), 0, true);
    expect(matches).toEqual([...stored.keys()].toReversed());
    return reads;
  };
  expect(readsOf(500)).toBeLessThanOrEqual(12 * readsOf(50));
});
