/** Raft cores in the simulator: `npm run sim -- --layer core` runs many more, and replays one. */
import { describe, expect, test } from 'vitest';
import { addTotals, noTotals } from './batch.ts';
import { RARE } from './membership-marks.ts';
import { Simulation } from './simulation.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

/** Few seeds that hit all marks. If a change moves a mark, the others follow until it is hit. */
const FIRST_SEEDS = [1, 2, 3, 6, 9, 13, 22, 26, 51, 84, 150];
const FIXED_SEEDS = new Set([...FIRST_SEEDS, ...Array.from({ length: 400 }, (_, i) => i + 1)]);
const MORE_SEEDS = IS_THOROUGH ? 50 : 10;

function run(seed: number): ReturnType<Simulation['run']> {
  try {
    return new Simulation(seed).run();
  } catch (cause) {
    const message = cause instanceof Error ? cause.message : String(cause);
    throw new Error(`${message}\nreplay: npm run sim -- --layer core --seed ${seed} --grid`, { cause });
  }
}

describe('simulation', () => {
  const base = 1000 * TEST_SEED;

  test('known seeds reach all marks', () => {
    const totals = noTotals();
    let acknowledged = 0;
    const isCovered = (): boolean => acknowledged > 10_000 && RARE.every((what) => totals.marks[what] !== undefined);
    for (const seed of FIXED_SEEDS) {
      if (!IS_THOROUGH && isCovered()) break;
      const report = run(seed);
      acknowledged += report.acknowledged;
      addTotals(totals, { ...noTotals(), marks: { ...report.marks } });
    }
    expect(acknowledged).toBeGreaterThan(10_000);
    // A mark that no seed hits proves nothing.
    expect(RARE.filter((what) => totals.marks[what] === undefined)).toEqual([]);
  });

  test(`${MORE_SEEDS} more seeds from ${base}`, () => {
    for (let i = 0; i < MORE_SEEDS; i++) run(base + i);
  });

  test('one seed makes one history', () => {
    for (const seed of [3, 17, 42, base]) expect(run(seed), `seed ${seed}`).toEqual(run(seed));
  });
});
