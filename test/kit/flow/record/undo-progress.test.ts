/** The description of a run tells an undo that has run from one that an operator has settled. */
import { expect, test } from 'vitest';

import { showRun } from '../../../../cmd/output/run-output.ts';
import { describeFinishedRun } from '../../../../src/kit/flow/record/describe-run.ts';
import type { RunDescription, RunRepair } from '../../../../src/kit/flow/stored/run-description.ts';

/** The undo of `charge` begins at 1100 and ends at 1201, and then `reserve` is undone. */
function runWith(...repairs: readonly Partial<RunRepair>[]): RunDescription {
  return describeFinishedRun(
    { flow: 'checkout', id: '42' },
    {
      run: 'r1',
      started: 1000,
      at: 1300,
      error: { name: 'CancelledError', message: 'cancelled' },
      steps: [
        ['reserve', 0, 5, null, { undo: [210, 5, 0] }],
        ['charge', 10, 5, null, { undo: [100, 101, 3] }],
      ],
      repairs: repairs.map((each) => ({
        action: 'settle',
        author: 'ann',
        at: 0,
        step: 'charge',
        note: 'by phone',
        ...each,
      })),
    },
  );
}

test.for([{ at: 1200, isUndo: true }, { at: 1200 }])('the undo that %o has settled is not undone', (repair) => {
  const run = runWith(repair);
  expect(run.undoneSteps).toEqual(['reserve']);
  expect(showRun(run)).toMatch(/^undo of charge +settled .* 3 +settled by hand: by phone$/mu);
});

test.for([{ at: 1100, isUndo: false }, { at: 1015 }])('the step that %o has settled is undone later', (repair) => {
  const run = runWith(repair);
  expect(run.undoneSteps).toEqual(['charge', 'reserve']);
  expect(showRun(run)).toMatch(/^charge +finished .* settled by hand: by phone\nundo of charge +finished/mu);
});

test('a settlement from before a restart does not concern the new run', () => {
  const run = runWith({ at: 900, isUndo: true }, { action: 'restart', at: 1000 });
  expect(run.undoneSteps).toEqual(['charge', 'reserve']);
  expect(showRun(run)).not.toContain('settled by hand');
});
