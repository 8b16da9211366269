/**
 * `node test/suites/load/load.ts [options]`: heavy but permitted load on three real members. See
 * docs/internals/how-it-is-tested.md#heavy-load.
 */
import { parseArgs } from 'node:util';

import { bytes } from '../../../cmd/parsing/parse.ts';
import { runMixedLoad } from './mixed-load.ts';
import { PAUSE_CASES, runPauseCases } from './pause-cases.ts';
import { ALL_KINDS, KINDS } from './steps.ts';

const list = (entries: readonly (readonly [string, string])[]): string =>
  entries.map(([name, about]) => `  ${name.padEnd(19)}${about}`).join('\n');

const USAGE = `node test/suites/load/load.ts [options]
node test/suites/load/load.ts pauses [CASE...] [--budget SIZE]

  --seed N           chooses the steps (default: a new one, printed)
  --minutes N        duration; each kind has at least one turn (default: 10)
  --budget SIZE      memory budget of each member (default: 512MiB; for pauses 2GiB)
  --kind NAME        only this kind of load; may be repeated, or be a list with commas
  --scale N          factor for the keys and bytes of each step and for the kept log (default: 1)
  --help

kinds:
${list(Object.entries(KINDS))}

cases of pauses (default: all):
${list(Object.entries(PAUSE_CASES).map(([name, { about }]) => [name, about]))}

Exit code 0: passed. 1: failed. 2: the run could not start.`;

function chosen<T extends string>(what: string, given: readonly string[], all: readonly T[]): readonly T[] {
  const names = given.flatMap((text) => text.split(',')).map((name) => name.trim().toLowerCase());
  const unknown = names.find((name) => !all.includes(name as T));
  if (unknown !== undefined) throw new RangeError(`there is no ${what} "${unknown}": choose from ${all.join(', ')}`);
  return names.length === 0 ? all : all.filter((name) => names.includes(name));
}

function numberOf(option: string, text: string, form: RegExp, expected: string): number {
  if (!form.test(text)) throw new RangeError(`--${option}: "${text}" is not ${expected}`);
  return Number.parseFloat(text);
}

function budgetOf(text: string): number {
  try {
    return bytes(2 ** 28, 2 ** 40)(text, { base: process.cwd() });
  } catch (error) {
    throw new RangeError(`--budget: "${text}" ${(error as Error).message}`, { cause: error });
  }
}

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      seed: { type: 'string' },
      minutes: { type: 'string' },
      budget: { type: 'string' },
      kind: { type: 'string', multiple: true },
      scale: { type: 'string' },
      help: { type: 'boolean' },
    },
  });
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const [command, ...cases] = positionals;
  let failures: string[];
  if (command === 'pauses') {
    const other = Object.keys(values).find((option) => option !== 'budget');
    if (other !== undefined) throw new RangeError(`pauses has no option --${other}`);
    // The index of a million keys needs more than the budget of the mixed load.
    failures = await runPauseCases(chosen('case', cases, Object.keys(PAUSE_CASES)), budgetOf(values.budget ?? '2GiB'));
  } else {
    if (command !== undefined) throw new RangeError(`there is no command "${command}"`);
    const { seed = String(Math.trunc(Math.random() * 1e9)), minutes = '10', budget = '512MiB', kind = [] } = values;
    failures = await runMixedLoad({
      seed: numberOf('seed', seed, /^\d{1,9}$/, 'a whole number of up to 9 digits'),
      kinds: chosen('kind', kind, ALL_KINDS),
      scale: numberOf('scale', values.scale ?? '1', /^(?:1|0\.\d+)$/, 'a number above 0 and at most 1'),
      durationMs: 60_000 * numberOf('minutes', minutes, /^\d+(?:\.\d+)?$/, 'a number from 0 on'),
      budgetBytes: budgetOf(budget),
    });
  }
  console.log(failures.length === 0 ? '\npassed' : ['\nFAILED', ...failures].join('\n  '));
  return failures.length === 0 ? 0 : 1;
}

// The members and the observer end with this process, and their directory is removed after it.
try {
  process.exit(await main());
} catch (error) {
  const isUsage =
    error instanceof RangeError || (error as { code?: string }).code?.startsWith('ERR_PARSE_ARGS') === true;
  console.error(isUsage ? `${(error as Error).message} (--help says more)` : error);
  process.exit(2);
}
