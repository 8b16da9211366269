/**
 * Whole clusters in the simulator: `npm run sim` runs many more, and replays one.
 */
import { describe, expect, test } from 'vitest';
import { noTotals, addTotals, runCluster, runSeed } from './batch.ts';
import { SimulationFailure } from './cluster-simulation.ts';
import { cutPlan, drawPlan } from './plan.ts';
import { cutArguments, shrink } from './shrink.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

/** Few seeds that hit all marks. If a change moves a mark, the others follow until it is hit. */
const FIRST_SEEDS = [79, 158, 9, 10, 20, 23, 24, 72, 70, 175, 19, 22, 7, 5, 78, 8];
const FIXED_SEEDS = [...new Set([...FIRST_SEEDS, ...Array.from({ length: 64 }, (_, i) => i + 1)])];
const FAULTS = ['crash', 'power-out', 'pause', 'wipe', 'disk-flip', 'halves', 'one-way', 'clock-jump'];
const STATE_FAULTS = ['state-flip', 'state-drop', 'state-alter'];
const MORE_SEEDS = IS_THOROUGH ? 2 : 1;
/** Coverage marks that the fixed seeds must hit. */
const REACHED = [
  'ended before its cluster was formed',
  'ended while it was starting',
  'disk failed',
  'a restart has lost unsynced data',
  'a restart finds unsynced data',
  'entries on disk are cut off',
  'elected with uncommitted entries of an earlier leader',
  'two leaders at once',
  'read asked of a deposed leader',
  'stepped down',
  'handing-over',
  'proposal refused: transferring',
  'a forwarded proposal is returned',
  'overlay twice full',
  'an entry is applied in slices',
  'a follower needs compacted entries',
  'a later chunk of a snapshot',
  'reads wait across a snapshot',
  'a leader vouches',
  'a follower is the first to apply an entry',
  'a read waits for a vouched entry',
  'a read passes a vouched entry',
  'several batches in flight',
  'several rounds of reads in flight',
  'ok across two elections',
  'a write without an answer took effect',
  'a write without an answer was lost',
  'an expiry is overtaken by a renewal',
  'an expiry of an older term is refused',
  'a result is replayed',
  'a session is expired',
  'a nested transaction is applied',
  'the id of a lease is used again',
  'a waiter on a follower gets the lock',
  'a stale holder is fenced out',
  'a watch meets a compacted revision',
  'a watch continues on another node',
  'a snapshot with locks is installed',
  'a state is repaired',
  'a repair keeps later entries',
  'an upgrade is refused',
  'an upgrade is finished in the fault phase',
  'a node is upgraded in the quiet phase',
];

async function runAll(
  seeds: readonly number[],
  layer: 'cluster' | 'damage' = 'cluster',
): Promise<ReturnType<typeof noTotals>> {
  const totals = noTotals();
  for (const seed of seeds) {
    const outcome = await runSeed(layer, seed);
    if ('message' in outcome)
      throw new Error(`${outcome.message}\nreplay: npm run sim -- --layer ${layer} --seed ${seed} --grid`);
    addTotals(totals, outcome);
  }
  return totals;
}

/** A fault that is never injected proves nothing, and neither does a mark that is never hit. */
function gapsOf({ ok, faults, marks, snapshots }: ReturnType<typeof noTotals>): string[] {
  return [
    ...(ok > 15_000 ? [] : ['15,000 operations']),
    ...(snapshots > 0 ? [] : ['a snapshot']),
    ...(Object.keys(marks).some((what) => what.includes('while a snapshot is')) ? [] : ['an interrupted snapshot']),
    ...[...FAULTS, ...STATE_FAULTS].filter((kind) => (faults[kind] ?? 0) === 0),
    ...REACHED.filter((what) => (marks[what] ?? 0) === 0),
  ];
}

describe('whole clusters under faults', () => {
  const base = 1000 * TEST_SEED;

  test('known seeds reach all faults and marks', async () => {
    const totals = noTotals();
    for (const seed of FIXED_SEEDS)
      if (IS_THOROUGH || gapsOf(totals).length > 0) addTotals(totals, await runAll([seed]));
    expect(gapsOf(totals)).toEqual([]);
  });

  // The seeds above have few repairs, so any change of timing would move these marks.
  test.for(['a repair is damaged on its way', 'a leader is marked'])('seeds with damage, until %s', async (mark) => {
    let hits = 0;
    for (let seed = 1; seed <= 100 && hits === 0; seed++) hits = (await runAll([seed], 'damage')).marks[mark] ?? 0;
    expect(hits).toBeGreaterThan(0);
  });

  test(`${MORE_SEEDS} more seeds from ${base}`, async () => {
    expect((await runAll(Array.from({ length: MORE_SEEDS }, (_, i) => base + i))).seeds).toBe(MORE_SEEDS);
  });

  test('one seed makes one history', async () => {
    for (const seed of IS_THOROUGH ? [3, 23, base] : [23])
      expect(await runCluster(seed), `seed ${seed}`).toEqual(await runCluster(seed));
  });
});

describe('a plan', () => {
  test('can be cut without a change of the rest', () => {
    const plan = drawPlan(3);
    const [first, , third] = plan.faults;
    const cut = cutPlan(plan, { faults: [0, 2], clients: 1 });
    expect(cut.faults).toEqual([first, third]);
    expect(cut.clients).toBe(1);
    expect(cutArguments({ faults: [0, 2], clients: 1, faultPhaseMs: 500 })).toBe(
      ' --clients=1 --fault-phase-ms=500 --faults=0,2',
    );
  });

  test('that does not fail is not shrunk', async () => {
    const plan = cutPlan(drawPlan(1), { faultPhaseMs: 500, nodes: 1, clients: 2, kinds: [] });
    const failure = new SimulationFailure(1, 0, [], new Error('made up'));
    expect((await shrink(plan, failure, () => false)).cut).toEqual({});
  });
});

test('a first member that was removed before it has joined stops', async () => {
  expect(await runSeed('damage', 138_415_160)).toMatchObject({ marks: { 'removed before it has joined': 1 } });
});
