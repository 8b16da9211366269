/** Tests which sleep of the journal a replay gives to a sleep without a name. */
import { expect, test } from 'vitest';

import type { JournalEntry } from '../../../../../src/kit/flow/records.ts';
import { GuessingReplay } from '../../../../../src/kit/flow/run/guesses/guessing-replay.ts';
import { REPLAY_MS } from '../../../../../src/kit/flow/run/replay/replay.ts';
import { Random } from '../../../../../src/testing/index.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);
const HOUR = 3_600_000;

interface Replayed {
  /** For each call: the index of its stored sleep, and the time from which a guess counts. */
  readonly matches: (readonly [index: number, guessedFrom: number | null])[];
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
  const replay = new GuessingReplay({ entries: new Map(entries), decisions: {}, messages: [] }, []);
  const facts = { now, hasOpenStep: false, hasOpenWait: false, isAborting: false };
  const matches: Replayed['matches'] = [];
  for (const [i, ms] of asked.entries()) {
    if (afterPromises) replay.quiet(facts);
    const request = { message: null, name: undefined, duration: Math.max(0, ms), overdueMs: Math.max(0, -ms) };
    const call = replay.identifyWait(request, { inStep: undefined, isInner: false, from: now }, now);
    const note = (name: string, from: number | null): void => void (matches[i] = [Number(name.slice(6)) - 1, from]);
    replay.asked(call.name, 0);
    if (call.sleep === undefined) note(call.name, null);
    else replay.defer(call, (match) => typeof match === 'object' && note(match.storedAs, match.guessedFrom));
  }
  replay.quiet(facts);
  replay.stoodStill(REPLAY_MS);
  replay.quiet(facts);
  return { matches, reads };
}

test('a sleep until a past deadline gets the stored sleep with that deadline, not that of another branch', () => {
  expect(replayed([HOUR, 3 * HOUR], [-2 * HOUR, -4 * HOUR], 5 * HOUR, true).matches).toEqual([
    [1, null],
    [0, null],
  ]);
});

test(`parallel sleeps with jitter keep their order, also if some durations repeat (seed ${SEED})`, () => {
  const random = new Random(SEED);
  const durations = (): number[] => Array.from({ length: 100 }, () => HOUR + 60_000 * random.between(0, 59));
  expect(replayed(durations(), durations(), 30_000).matches).toEqual(Array.from({ length: 100 }, (_, i) => [i, null]));
});

test(`no sleep ends before a time that it has asked for, in whatever order the calls come (seed ${SEED})`, () => {
  const random = new Random(SEED);
  for (let round = 0; round < 300; round++) {
    const least = Array.from({ length: random.between(2, 5) }, () => random.between(1, 40) * HOUR);
    const withJitter = (ms: number): number => ms + random.between(0, HOUR);
    const stored = least.map(withJitter);
    const order = least.map((ms) => [random.float(), ms] as const).toSorted(([a], [b]) => a - b);
    const asked = order.map(([, ms]) => withJitter(ms));
    const { matches } = replayed(stored, asked, random.between(0, HOUR), true);
    expect(new Set(matches.map(([index]) => index)).size).toBe(stored.length);
    const ends = matches.map(([index, from], i) => Math.max(stored[index]!, from === null ? 0 : from + asked[i]!));
    expect(ends.filter((end, i) => end < order[i]![1])).toEqual([]);
  }
});

test('sleeps whose durations are far apart get their own deadlines in reverse order', () => {
  const { matches } = replayed([HOUR, 24 * HOUR, 336 * HOUR], [337 * HOUR, 25 * HOUR, 1.1 * HOUR], 0, true);
  expect(matches.map(([index]) => index)).toEqual([2, 1, 0]);
});

test('ten times the parallel sleeps with jitter cost about ten times the work', () => {
  const readsOf = (count: number): number => {
    const stored = Array.from({ length: count }, (_, i) => HOUR + 5000 * i);
    const { matches, reads } = replayed(stored, stored.map((ms) => ms + 2500).toReversed(), 0, true);
    expect(matches.flat()).toHaveLength(2 * count);
    return reads;
  };
  expect(readsOf(500)).toBeLessThanOrEqual(12 * readsOf(50));
});
