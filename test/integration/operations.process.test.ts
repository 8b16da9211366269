/**
 * Short form of `npm run operations`: two steps, and one that services must notice. The whole run
 * is in docs/internals/how-it-is-tested.md#operations.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { needs, program } from '../support/needs.ts';
import { runSteps } from '../suites/operations/run.ts';
import { chooseSteps } from '../suites/operations/steps.ts';
import type { Step } from '../suites/operations/week.ts';
import { TEST_SEED } from '../support/seed.ts';
import { testDirectory } from '../support/temporary-directory.ts';

/** Longer than any pause of a busy machine, and shorter than the time limit of a client's call. */
const LIMIT_MS = 3000;

const careless: Step = {
  name: 'careless',
  about: 'all nodes are paused for longer than a write may take',
  needs: [],
  run: async ({ site }) => {
    for (const { process } of site.machines) process.pause();
    await delay(LIMIT_MS + 500);
    for (const { process } of site.machines) process.resume();
  },
};

test(
  'secret and HTTP token change without a failed write, and a pause of all nodes is reported',
  needs(program('openssl')),
  async () => {
    const steps = chooseSteps(['secret', 'http-token']);
    const seed = TEST_SEED;
    const directory = testDirectory();
    const result = await runSteps({ steps: [...steps, careless], seed, directory, limitMs: LIMIT_MS });
    const problems = Object.fromEntries(result.steps.map((step) => [step.name, step.problems]));
    expect(problems, `seed ${seed}`).toEqual({
      steady: [],
      secret: [],
      'http-token': [],
      careless: expect.arrayContaining([expect.stringMatching(/^(put|cas|add) \S+ by \w+ took \d+ ms$/)]) as string[],
    });
    expect(result.violations, `seed ${seed}`).toEqual([]);
  },
);
