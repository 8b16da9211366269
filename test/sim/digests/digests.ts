/**
 * `npm run digests`: shows that a restructuring has changed no behaviour. It plays the same seeds
 * and tests in this checkout and in an earlier commit, and compares all that observations.ts sees.
 *
 *     npm run digests -- --base HEAD                      # before a commit
 *     npm run digests -- --base main --only races,tests   # subjects.ts has the other subjects
 *
 * Exits with 1 if a digest differs. The digests of the base stay in node_modules/.cache.
 */
import { execFile, execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { parseArgs, promisify } from 'node:util';

import { releasedVersion } from '../../support/processes/released-version.ts';
import { SUBJECTS } from './subjects.ts';

const ROOT = join(import.meta.dirname, '../../..');
/** The subject of vitest.config.ts. */
const TESTS = 'tests';
const SHOWN_DIFFERENCES = 5;

const git = (...args: string[]): string => execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' }).trim();
const known = [TESTS, ...Object.keys(SUBJECTS)];
const { values } = parseArgs({ options: { base: { type: 'string' }, only: { type: 'string' } } });
const subjects = values.only?.split(',') ?? known;
if (values.base === undefined || subjects.some((subject) => !known.includes(subject)))
  throw new Error(`usage: npm run digests -- --base COMMIT [--only ${known.join(',')}]`);

const commit = git('rev-parse', '--verify', `${values.base}^{commit}`);
const cache = join(ROOT, 'node_modules/.cache/digests', commit);
mkdirSync(cache, { recursive: true });
const base = releasedVersion(commit, 'test', 'examples', 'docs');
try {
  const left = subjects.values();
  await Promise.all(
    Array.from({ length: availableParallelism() }, async () => {
      for (const subject of left) await compare(subject);
    }),
  );
} finally {
  base.remove();
}

async function compare(subject: string): Promise<void> {
  const file = join(cache, subject);
  if (!existsSync(file)) renameSync(await play(base.root, subject), file);
  const before = linesOf(file);
  // By digest alone, so that a test may get another title.
  const after = new Set(linesOf(await play(ROOT, subject)).map((line) => line.split(' ')[0]));
  const different = before.filter((line) => !after.has(line.split(' ')[0]));
  console.log(`${subject}: ${different.length} of ${before.length} digests differ`);
  for (const line of different.slice(0, SHOWN_DIFFERENCES)) console.log(`  ${line.slice(line.indexOf(' ') + 1)}`);
  if (different.length > 0 || before.length === 0) process.exitCode = 1;
}

/** Resolves with a file that has a line for each seed or test: its digest, and its name. */
async function play(checkout: string, subject: string): Promise<string> {
  const file = join(cache, `${subject}.last`);
  rmSync(file, { force: true });
  const args =
    subject === TESTS
      ? ['node_modules/vitest/vitest.mjs', 'run', '--config', 'test/sim/digests/vitest.config.ts']
      : ['test/sim/digests/play.ts', subject];
  // The tests of earlier releases need the history, which the copy of the base lacks.
  const env = { ...process.env, KVORUM_DIGESTS: file, GIT_DIR: git('rev-parse', '--absolute-git-dir') };
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: checkout, env, maxBuffer: Infinity });
  if (subject !== TESTS) writeFileSync(file, stdout);
  return file;
}

function linesOf(file: string): string[] {
  return readFileSync(file, 'utf8').split('\n').filter(Boolean);
}
