import { expect, test } from 'vitest';

import { IS_THOROUGH } from '../../support/seed.ts';
import { RelayModel } from './relay-model.ts';

/** Runs of each test. Together, they would take too long for one test on a busy machine. */
const RUNS = IS_THOROUGH ? 10 : 4;
const STEPS = 80;

test.for([1, 11, 21, 31, 41, 51])('no event is lost, doubled or out of order: seeds from %i', async (first) => {
  for (let seed = first; seed < first + RUNS; seed++) {
    const model = new RelayModel(seed);
    await model.run(STEPS);
    expect(model.problems(), `seed ${seed}`).toEqual([]);
    model.close();
  }
});
