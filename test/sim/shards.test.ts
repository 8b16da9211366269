/**
 * Owners of shards in small clusters: `npm run sim -- --layer shards` runs many more seeds, and
 * replays one.
 */
import { describe, expect, test } from 'vitest';
import { addTotals, noTotals, runCluster, runSeed } from './batch.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

/** The first four hit all marks. If a change moves a mark, the others follow until it is hit. */
const FIXED_SEEDS = [...new Set([248, 249, 257, 263, ...seedsFrom(240, 60), 335])];
const MORE_SEEDS = IS_THOROUGH ? 10 : 3;
/** Coverage marks that the fixed seeds must hit. */
const REACHED = [
  'a space is balanced',
  'a drain timeout passes',
  'an owner dies while draining',
  'a next owner is lost before it begins',
  'a shard waits after three losses',
  'a leader is elected before a drain is acknowledged',
  'a leader is elected while a shard drains',
  'a leader is elected before the next owner begins',
  'a release arrives late',
  'a sync comes after the end of the instance',
  'an owner is fenced out',
  'a stale shard map is corrected',
  'a routed call meets ECONNRESET',
];

function seedsFrom(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

async function runAll(seeds: readonly number[]): Promise<ReturnType<typeof noTotals>> {
  const totals = noTotals();
  for (const seed of seeds) {
    const outcome = await runSeed('shards', seed);
    if ('message' in outcome) {
      throw new Error(`${outcome.message}\nreplay: npm run sim -- --layer shards --seed ${seed} --grid`);
    }
    addTotals(totals, outcome);
  }
  return totals;
}

describe('owners of shards under faults', () => {
  const base = 1000 * TEST_SEED;

  test('known seeds reach all marks', async () => {
    const totals = noTotals();
    const gaps = (): string[] => REACHED.filter((what) => totals.marks[what] === undefined);
    for (const seed of FIXED_SEEDS) if (IS_THOROUGH || gaps().length > 0) addTotals(totals, await runAll([seed]));
    // A mark that no seed hits proves nothing.
    expect(gaps()).toEqual([]);
  });

  test(`${MORE_SEEDS} more seeds from ${base}`, async () => {
    expect((await runAll(seedsFrom(base, MORE_SEEDS))).seeds).toBe(MORE_SEEDS);
  });

  test('one seed makes one history', async () => {
    for (const seed of IS_THOROUGH ? [2, 8, base] : [2]) {
      expect(await runCluster(seed, 'shards'), `seed ${seed}`).toEqual(await runCluster(seed, 'shards'));
    }
  });
});
