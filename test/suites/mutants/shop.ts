/**
 * `node test/suites/mutants/shop.ts`: shows that the consistency check of the example shop notices
 * a missing protection of the kit: the shard token, the key `o`, the table kit_done or the hold of
 * changed code. Each defect is tried in the scenario in which it matters, and the same scenario
 * must pass without the defect. Exits with 0 only if both is the case for all of them. `node
 * test/suites/mutants/shop.ts kit_done` plays the trials whose names contain this text.
 */
import { DEFECTS } from './defects/index.ts';
import { DEAF_RUNS } from './defects/kit.ts';
import { run } from './process.ts';
import { cleanUpOnSignals, removeTrees, Tree } from './tree.ts';
import { editsOf } from './types.ts';
import type { Edit } from './types.ts';

interface Trial {
  readonly about: string;
  readonly edits: readonly Edit[];
  readonly scenario: string;
  /** Problem that the check must find. Null: the check must pass. */
  readonly problem: RegExp | null;
}

const LIMIT_SECONDS = 900;
/** Time without progress after which the check of a shop with a defect ends. */
const PATIENCE_SECONDS = 30;

function defects(...names: readonly string[]): Edit[] {
  return names.flatMap((name) => editsOf(DEFECTS.find((defect) => defect.name === name)!));
}

const TRIALS: readonly Trial[] = [
  {
    about: 'runs do not notice the loss of their shard',
    edits: DEAF_RUNS,
    scenario: 'paused-owner',
    problem: null,
  },
  {
    // The paused owner cancels orders that the next owner has finished.
    about: 'the same without shard token',
    edits: [...DEAF_RUNS, ...defects('journal-without-shard-token', 'database-without-shard-token')],
    scenario: 'paused-owner',
    problem: /: (?:packed|sold|revenue) is \d+, not \d+$/mu,
  },
  { about: 'no defect, with a relay that stops while it publishes', edits: [], scenario: 'nodes-first', problem: null },
  {
    about: 'no `o`: rows with a position count as published',
    edits: defects('row-with-position-counts-as-published'),
    scenario: 'nodes-first',
    // The lost row is the start of a checkout, or the event that orders its parcel.
    problem: /^ +order \S+ is open(?:, and has no checkout|: waiting after order the parcel)$/mu,
  },
  { about: 'no defect, with repeated requests', edits: [], scenario: 'double-click', problem: null },
  {
    // The second request inserts the order again.
    about: 'no kit_done',
    edits: defects('transaction-without-stored-result'),
    scenario: 'double-click',
    problem: /^ +order \S+ was not accepted .*\bUNIQUE constraint failed: orders\.id\b/mu,
  },
  { about: 'no defect, with the hold of a renamed step', edits: [], scenario: 'renamed-step', problem: null },
  {
    about: 'no hold of changed code',
    edits: defects('replay-is-always-complete'),
    scenario: 'renamed-step',
    problem: /^ +order \S+ was charged twice$/mu,
  },
];

/** Resolves with true if the check of the shop ends as expected. */
async function passes(tree: Tree, { about, edits, scenario, problem }: Trial): Promise<boolean> {
  const restore = tree.apply(edits);
  const patience = problem === null ? [] : ['--patience', String(PATIENCE_SECONDS)];
  const options = ['--scenario', scenario, ...patience];
  const { code, output, seconds } = await run(
    process.execPath,
    ['examples/shop/main.ts', ...options],
    tree.path,
    LIMIT_SECONDS,
  ).finally(restore);
  // Without a result of the check, the last lines tell the reason.
  const end = (/^\d+ orders paid.*/msu.exec(output)?.[0] ?? output.slice(-1000)).trim();
  console.log(`${about} (npm run shop -- ${options.join(' ')}; ${seconds.toFixed(0)} s)\n${end}\n`);
  if (problem === null) return code === 0;
  return code === 1 && problem.test(end) && end.endsWith('The check has FAILED.');
}

cleanUpOnSignals();
const only = process.argv[2] ?? '';
const trials = TRIALS.filter(({ about }) => about.includes(only));
if (trials.length === 0) throw new RangeError(`no trial has "${only}" in its name`);
try {
  const tree = Tree.copy(false);
  for (const trial of trials) {
    if (await passes(tree, trial)) continue;
    console.log(`This is not the expected end: ${trial.about}`);
    process.exitCode = 1;
  }
} finally {
  removeTrees();
}
