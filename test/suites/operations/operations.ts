/**
 * `npm run operations -- [options]`: a week of operations on a cluster under load. See
 * docs/internals/how-it-is-tested.md#operations. `npm run operations -- damage [options]`: the
 * damage drill. `npm run operations -- manual [options]`: the drill of the manual.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { exitOnSignals } from '../../support/processes/leftovers.ts';
import { CASES, chooseCases, runDrill, type CaseResult } from './damage-drill.ts';
import { runManualDrill, type Task } from './manual-drill.ts';
import { FAILOVER_MS, obstacle, runSteps, type StepResult } from './run.ts';
import { chooseSteps, STEPS } from './steps.ts';

const DRILL_KEYS = 100_000;
const USAGE = `npm run operations -- [options]

  --step NAME     only this step, and those that it needs; may be repeated
  --seed N        chooses the operations of the load (default: a new one, printed)
  --keep          keeps logs, data and histories, and prints where they are
  --help

steps:
${STEPS.map(({ name, about }) => `  ${name.padEnd(15)} ${about}`).join('\n')}

Exit code 0: no write failed or took longer than ${FAILOVER_MS} ms, and the histories are linearizable. Else 1.

npm run operations -- damage [options]

  --keys N        keys in the store (default: ${DRILL_KEYS})
  --case TEXT     only the cases with this text in their names; may be repeated
  --keep          keeps logs and data, and prints where they are

cases:
${CASES.map(({ name }) => `  ${name}`).join('\n')}

Exit code 0: each member was healthy within a minute of finding its damage, and no call failed. Else 1.

npm run operations -- manual [options]

  --keep          keeps logs and data, and prints where they are
`;
const MAX_SHOWN = 10;
const WIDTHS = [15, 9, 11, 14] as const;

function say(text: string): void {
  process.stdout.write(`${text}\n`);
}

function row([name = '', ...cells]: readonly string[]): string {
  const [first, ...others] = WIDTHS;
  const [result = ''] = cells.slice(others.length);
  return [name.padEnd(first), ...others.map((width, at) => (cells[at] ?? '').padStart(width)), ` ${result}`].join(' ');
}

function rowOf({ name, seconds, operations, slowestWriteMs, problems }: StepResult): string {
  const figures = [`${seconds.toFixed(1)} s`, String(operations), `${slowestWriteMs.toFixed(0)} ms`];
  return row([name, ...figures, problems.length === 0 ? 'ok' : 'FAILED']);
}

function drillRow([name = '', ...cells]: readonly string[]): string {
  return [name.padEnd(30), ...cells.map((cell) => cell.padStart(12))].join(' ');
}

function drillRowOf({ name, repair, calls, slowestMs, problems }: CaseResult): string {
  const found = repair === null ? ['', ''] : [repair.foundBy, `${(repair.repairMs / 1000).toFixed(1)} s`];
  return drillRow([
    name,
    ...found,
    String(calls),
    `${slowestMs.toFixed(0)} ms`,
    problems.length === 0 ? 'ok' : 'FAILED',
  ]);
}

function countOf(option: string, text: string): number {
  const count = Number(text);
  if (!/^\d+$/.test(text.trim()) || !Number.isSafeInteger(count) || count === 0) {
    throw new RangeError(`${option}: "${text}" is no whole number from 1 on`);
  }
  return count;
}

/** Returns a directory that is removed at the exit, unless `isKept` is set by then. */
function temporary(isKept: boolean): { readonly directory: string; isKept: boolean } {
  const made = { directory: mkdtempSync(path.join(os.tmpdir(), 'kvorum-operations-')), isKept };
  process.on('exit', () => {
    if (made.isKept) say(`logs, data and histories: ${made.directory}`);
    else rmSync(made.directory, { recursive: true, force: true, maxRetries: 3 });
  });
  return made;
}

async function drill(args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      keys: { type: 'string', default: String(DRILL_KEYS) },
      case: { type: 'string', multiple: true, default: [] },
      keep: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    say(USAGE);
    return 0;
  }
  const [keys, cases] = [countOf('--keys', values.keys), chooseCases(values.case)];
  const reason = obstacle([]);
  if (reason !== null) throw new RangeError(reason);
  say(`${keys} keys\n\n${drillRow(['CASE', 'FOUND BY', 'HEALTHY IN', 'CALLS', 'SLOWEST CALL', 'RESULT'])}`);
  const files = temporary(values.keep);
  const { directory } = files;
  const problems = await runDrill({ cases, keys, directory, finished: (result) => say(drillRowOf(result)) });
  say('');
  for (const problem of problems.slice(0, MAX_SHOWN)) say(problem);
  if (problems.length === 0) say('no call failed, no acknowledged write was lost, and no intact member was marked');
  else files.isKept = true;
  return problems.length === 0 ? 0 : 1;
}

async function manual(args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      keep: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    say(USAGE);
    return 0;
  }
  const task: Task = async (name, site, perform) => {
    const [startMs, before] = [performance.now(), site.commands];
    await perform().catch((cause: unknown) => {
      throw new Error(`${name}: ${cause instanceof Error ? cause.stack : String(cause)}`, { cause });
    });
    say(drillRow([name, String(site.commands - before), `${((performance.now() - startMs) / 1000).toFixed(1)} s`]));
  };
  // The files of a failed drill stay.
  const files = temporary(true);
  say(drillRow(['TASK', 'COMMANDS', 'DURATION']));
  say(`\n${await runManualDrill(path.join(files.directory, 'manual'), task)}\n`);
  files.isKept = values.keep;
  return 0;
}

async function main(): Promise<number> {
  if (process.argv[2] === 'damage') return await drill(process.argv.slice(3));
  if (process.argv[2] === 'manual') return await manual(process.argv.slice(3));
  const { values } = parseArgs({
    options: {
      step: { type: 'string', multiple: true, default: [] },
      seed: { type: 'string' },
      keep: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    say(USAGE);
    return 0;
  }
  const steps = chooseSteps(values.step.map((name) => name.trim().toLowerCase()));
  const seed = values.seed === undefined ? Math.trunc(Math.random() * 2 ** 31) + 1 : countOf('--seed', values.seed);
  const reason = obstacle(steps);
  if (reason !== null) throw new RangeError(reason);
  say(`seed ${seed}\n\n${row(['STEP', 'DURATION', 'OPERATIONS', 'SLOWEST WRITE', 'RESULT'])}`);
  const files = temporary(values.keep);
  const { steps: results, violations } = await runSteps({
    steps,
    seed,
    directory: files.directory,
    finished: (result) => say(rowOf(result)),
  });
  const problems = [
    ...results.flatMap((result) => result.problems.slice(0, MAX_SHOWN).map((problem) => `${result.name}: ${problem}`)),
    ...violations.slice(0, MAX_SHOWN).map((violation) => `violation: ${violation}`),
  ];
  say('');
  for (const problem of problems) say(problem);
  const operations = results.reduce((sum, result) => sum + result.operations, 0);
  if (violations.length === 0) say(`the history of all ${operations} operations is linearizable`);
  if (problems.length === 0) return 0;
  files.isKept = true;
  return 1;
}

// Nodes end with this process, and the sources of the last release are removed at its exit.
exitOnSignals();

try {
  process.exit(await main());
} catch (error) {
  const isUsage =
    error instanceof RangeError || (error as { code?: string }).code?.startsWith('ERR_PARSE_ARGS') === true;
  process.stderr.write(`${isUsage ? `${(error as Error).message} (--help says more)` : (error as Error).stack}\n`);
  process.exit(1);
}
