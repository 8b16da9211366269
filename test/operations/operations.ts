/**
 * `npm run operations -- [options]`: a week of operations on a cluster under load. See
 * docs/how-it-is-tested.md#operations.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { FAILOVER_MS, obstacle, runSteps, type StepResult } from './run.ts';
import { chooseSteps, STEPS } from './steps.ts';

const USAGE = `npm run operations -- [options]

  --step NAME     only this step, and those that it needs; may be repeated
  --seed N        chooses the operations of the load (default: a new one, printed)
  --keep          keeps logs, data and histories, and prints where they are
  --help

steps:
${STEPS.map(({ name, about }) => `  ${name.padEnd(15)} ${about}`).join('\n')}

Exit code 0: no write failed or took longer than ${FAILOVER_MS} ms, and the histories are linearizable. Else 1.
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

function seedOf(text: string | undefined): number {
  if (text === undefined) return Math.trunc(Math.random() * 2 ** 31) + 1;
  const seed = Number(text);
  if (!/^\d+$/.test(text.trim()) || !Number.isSafeInteger(seed) || seed === 0) {
    throw new RangeError(`--seed: "${text}" is no whole number from 1 on`);
  }
  return seed;
}

async function main(): Promise<number> {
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
  const seed = seedOf(values.seed);
  const reason = obstacle(steps);
  if (reason !== null) throw new RangeError(reason);
  say(`seed ${seed}\n\n${row(['STEP', 'DURATION', 'OPERATIONS', 'SLOWEST WRITE', 'RESULT'])}`);
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-operations-'));
  let isKept = values.keep;
  process.on('exit', () => {
    if (isKept) say(`logs, data and histories: ${directory}`);
    else rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  });
  const { steps: results, violations } = await runSteps({
    steps,
    seed,
    directory,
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
  isKept = true;
  return 1;
}

// Nodes end with this process, and the sources of the first release are removed at its exit.
for (const [signal, code] of [
  ['SIGINT', 130],
  ['SIGTERM', 143],
  ['SIGHUP', 129],
] as const) {
  process.on(signal, () => process.exit(code));
}

try {
  process.exit(await main());
} catch (error) {
  const isUsage =
    error instanceof RangeError || (error as { code?: string }).code?.startsWith('ERR_PARSE_ARGS') === true;
  process.stderr.write(`${isUsage ? `${(error as Error).message} (--help says more)` : (error as Error).stack}\n`);
  process.exit(1);
}
