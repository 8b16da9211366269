/**
 * `node test/suites/mutants/mutation.ts`: runs Stryker over src/raft with the unit tests of the
 * Raft core. It stops after `--minutes` and keeps its results in coverage/mutation/. The next run
 * continues from there, and repeats only the tests of changed code. Exits with 0 if every mutant
 * was tested.
 */
import { Command, InvalidArgumentError } from 'commander';
import { execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { scoreOf, scoreTable, survivors, type MutationReport } from './score.ts';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const RESULTS = join(ROOT, 'coverage/mutation/results.json');
/** Stryker is installed on demand, because it would add half as many packages again to `npm ci`. */
const PACKAGES = ['@stryker-mutator/core@10.1.1', '@stryker-mutator/vitest-runner@10.1.1'];
const INSTALLATION = join(ROOT, 'node_modules/.cache/stryker');
const STRYKER = join(INSTALLATION, 'node_modules/@stryker-mutator/core/bin/stryker.js');
/** Time for writing the results after the time limit. */
const GRACE_SECONDS = 30;

interface Flags {
  readonly minutes: number;
  readonly concurrency: number;
  readonly fresh: boolean;
  readonly mutate?: string;
  readonly survivors: boolean;
  readonly reportOnly: boolean;
}

function positive(text: string): number {
  const value = text.trim() === '' ? Number.NaN : Number(text);
  if (!(value > 0)) throw new InvalidArgumentError('a positive number is needed.');
  return value;
}

const flags = new Command('node test/suites/mutants/mutation.ts')
  .description('Mutation score of src/raft under its unit tests.')
  .option('--minutes <n>', 'stop after this time; the next run goes on', positive, 40)
  .option('--concurrency <n>', 'mutants at a time', positive, 2)
  .option('--mutate <glob>', 'other files than all of src/raft, or lines of one (src/raft/log.ts:10-40)')
  .option('--fresh', 'forget what was found before', false)
  .option('--survivors', 'list the mutants that no test noticed', false)
  .option('--report-only', 'run nothing, print what was found before', false)
  .showHelpAfterError('(--help says more)')
  .parse()
  .opts<Flags>();

function install(): void {
  // Without its peer dependencies, Stryker finds the vitest of the checkout.
  const options = ['--legacy-peer-deps', '--ignore-scripts', '--no-audit', '--no-fund', '--prefer-offline'];
  execFileSync('npm', ['install', '--prefix', INSTALLATION, ...options, ...PACKAGES], { stdio: 'inherit' });
}

/** Resolves with whether Stryker has finished. */
function stryker(): Promise<boolean> {
  const args = [STRYKER, 'run', 'test/suites/mutants/stryker.config.json', '--concurrency', String(flags.concurrency)];
  if (flags.mutate !== undefined) args.push('--mutate', flags.mutate);
  const child = spawn(process.execPath, args, { cwd: ROOT, detached: true, stdio: ['ignore', 'inherit', 'inherit'] });
  return new Promise((resolve, reject) => {
    let stopped = false;
    let lastResort: NodeJS.Timeout | undefined;
    const kill = (): void => {
      // Kills the whole group, because the test runners are separate processes.
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
    };
    const stop = (): void => {
      if (stopped) return;
      stopped = true;
      child.kill('SIGTERM');
      lastResort = setTimeout(kill, GRACE_SECONDS * 1000);
    };
    const timer = setTimeout(stop, flags.minutes * 60_000);
    process.on('SIGINT', stop);
    process.on('SIGTERM', stop);
    child.on('error', reject);
    child.on('close', (code) => {
      clearTimeout(timer);
      clearTimeout(lastResort);
      try {
        kill();
      } catch {
        // No process of the group is left.
      }
      if (code === 0 || stopped) resolve(!stopped);
      else reject(new Error(`Stryker ended with exit code ${code}`));
    });
  });
}

if (flags.fresh && !flags.reportOnly) rmSync(RESULTS, { force: true });
mkdirSync(dirname(RESULTS), { recursive: true });
if (!flags.reportOnly) install();
const complete = flags.reportOnly || (await stryker());
if (!existsSync(RESULTS)) throw new Error('nothing was found yet: the time was too short for the first test run');
const report = JSON.parse(readFileSync(RESULTS, 'utf8')) as MutationReport;
console.log(`\n${scoreTable(report)}`);
if (flags.survivors) console.log(`\n${survivors(report).join('\n')}`);
if (!complete) console.log(`\nstopped after ${flags.minutes} minutes, not all is tested: run it again to go on`);
process.exitCode = complete && scoreOf(report).untested === 0 ? 0 : 1;
