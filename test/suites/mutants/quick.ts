/**
 * `node test/suites/mutants/quick.ts`: shows that `npm test` finds a defect in each part of the
 * product.
 */
import { testFileIn, vitest } from './catchers.ts';
import { QUICK_DEFECTS } from './defects/quick.ts';
import { cleanUpOnSignals, removeTrees, Tree } from './tree.ts';

const LIMIT_SECONDS = 600;

cleanUpOnSignals();
try {
  const tree = Tree.copy(false);
  for (const { part, edits, tests } of QUICK_DEFECTS) {
    const restore = tree.apply(edits);
    const { verdict, detail } = await vitest(part, [tests], 'quick').run(tree.path, LIMIT_SECONDS).finally(restore);
    const file = testFileIn(detail);
    // A test that also fails without the defect proves nothing.
    const without = file === undefined ? null : await vitest(part, [file], 'quick').run(tree.path, LIMIT_SECONDS);
    const isFound = verdict === 'caught' && without?.verdict === 'passed';
    console.log(`${part}: ${isFound ? 'found by' : `NOT FOUND (${verdict})`} ${detail}`);
    if (!isFound) process.exitCode = 1;
  }
} finally {
  removeTrees();
}
