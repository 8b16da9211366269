/**
 * A short run of the scenario `shard-workers` (docs/internals/scenarios.md), and a proof that it
 * can fail.
 */
import { expect, test } from 'vitest';

import { runScenario, type ScenarioOptions, type ScenarioResult } from '../suites/jepsen/scenarios/index.ts';
import { report } from '../support/processes/report.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

/**
 * On a busy machine, a run takes several times as long. The scenario has time limits of its own.
 */
const TIMEOUT_MS = 900_000;

async function play(
  options: Pick<ScenarioOptions, 'seconds' | 'defects' | 'signal'>,
  expected: ScenarioResult['verdict'],
): Promise<readonly string[]> {
  const seed = TEST_SEED;
  const lines: string[] = [];
  const result = await runScenario('shard-workers', { ...options, seed, say: (text) => lines.push(text) });
  if (result.verdict !== expected) report(lines.join('\n'));
  expect(result.verdict, [`seed ${seed}`, ...result.reasons].join('\n')).toBe(expected);
  return result.reasons;
}

test(
  'workers share the shards of an order service while workers and nodes are killed, paused and updated',
  { timeout: TIMEOUT_MS },
  async ({ signal }) => {
    await play({ seconds: IS_THOROUGH ? 25 : 12, signal }, 'ok');
  },
);

test('workers that ignore guard() and the fence are found', { timeout: TIMEOUT_MS }, async ({ signal }) => {
  const reasons = await play({ seconds: 1, defects: ['no-guard', 'no-fence'], signal }, 'violation');
  const broken = (what: string): unknown => expect.stringContaining(what);
  expect(reasons).toEqual(
    expect.arrayContaining([
      broken('no two workers passed guard() for a shard at the same time'),
      broken('no write of an earlier owner after the claim of the next one'),
    ]),
  );
});
