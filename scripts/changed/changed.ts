/** `npm run test:changed`: runs the tests that import the files that differ from a commit. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { Command } from 'commander';

import { importGraph } from '../architecture/import-graph.ts';
import { readSources, ROOT } from '../architecture/sources.ts';
import { affectedTests } from './affected-tests.ts';

const program = new Command('npm run test:changed --')
  .description('Runs the tests that import the files that differ from a commit, committed or not.')
  .argument('[commit]', 'commit to compare with', 'HEAD')
  .option('--all', 'also the distant tests, which can take minutes', false)
  .option('--list', 'print the test files instead of running them', false)
  .parse();
const [commit] = program.processedArgs as [string];
const flags = program.opts<{ all: boolean; list: boolean }>();

function filesOf(...args: readonly string[]): string[] {
  const { status, stdout, stderr, error } = spawnSync('git', args, { cwd: ROOT, encoding: 'utf8' });
  if (status !== 0) program.error(`cannot compare with ${commit}: ${error?.message ?? stderr.split('\n')[0]}`);
  return stdout.split('\0').filter((file) => file !== '');
}

const changed = [
  ...filesOf('diff', '--name-only', '--no-renames', '-z', '--end-of-options', commit, '--'),
  ...filesOf('ls-files', '--others', '--exclude-standard', '-z'),
];
const graph = importGraph(readSources('{src,cmd,bench,console,examples,scripts,test}/**/*.{ts,tsx}'));
const { nearest, distant, unimported } = affectedTests(graph, changed);
const tests = flags.all ? [...nearest, ...distant] : nearest;

if (flags.list) {
  for (const test of tests) console.log(test);
} else if (tests.length > 0) {
  const vitest = join(ROOT, 'node_modules/vitest/vitest.mjs');
  process.exitCode =
    spawnSync(process.execPath, [vitest, 'run', ...tests], { cwd: ROOT, stdio: 'inherit' }).status ?? 1;
}

if (changed.length === 0) console.error(`No file differs from ${commit}.`);
if (unimported.length > 0) console.error(`No test imports these files: ${unimported.join(', ')}`);
if (!flags.all && distant.length > 0) {
  console.error(`${distant.length} more test files import the changes from further away. Add --all to run them.`);
}
