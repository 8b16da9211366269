/**
 * `npm run mutants`: applies each seeded defect of `defects/` to a copy of the tree, one at a time,
 * and reports the test or simulator that notices it. Exits with 0 only if all are caught.
 * See docs/internals/mutation-testing.md.
 */
import { Command, InvalidArgumentError } from 'commander';
import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { testFileIn } from './catchers.ts';
import { readCatchingTests, writeCatchingTests } from './catching-tests.ts';
import { DEFECTS } from './defects/index.ts';
import { killAll } from './process.ts';
import { markdownTable, summary, textTable } from './report.ts';
import { cleanUpOnSignals, removeTrees, Tree } from './tree.ts';
import { tryDefect, type Plan, type Verdict } from './trial.ts';
import { editsOf, type Defect } from './types.ts';

interface Flags {
  readonly only?: readonly string[];
  readonly area?: string;
  readonly list: boolean;
  readonly simulatorOnly: boolean;
  readonly coreSeeds: number;
  readonly clusterSeeds: number;
  readonly jobs: number;
  readonly minutes?: number;
  readonly rotate?: number;
  readonly committed: boolean;
  readonly resume?: string;
  readonly record: boolean;
  readonly json: boolean;
  readonly markdown: boolean;
}

function count(text: string): number {
  const value = text.trim() === '' ? Number.NaN : Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new InvalidArgumentError('a whole number is needed.');
  return value;
}

const program = new Command('npm run mutants --')
  .description('Applies seeded defects one at a time, and reports the test or simulator that notices each.')
  .option('--only <name...>', 'these defects (a name, or a part of one)')
  .option(
    '--area <area>',
    'defects of one area: raft, machine, storage, replica, transport, gossip, members, shards, transactions, kit, flows',
  )
  .option('--list', 'name the defects and the rules that they break', false)
  .option('--simulator-only', 'run the simulators without the unit tests', false)
  .option('--core-seeds <n>', 'seeds of the core simulator a defect', count, 300)
  .option('--cluster-seeds <n>', 'seeds of the simulator of whole nodes a defect', count, 30)
  .option('--jobs <n>', 'defects at a time', count, 2)
  .option('--minutes <n>', 'begin no further defect after this time', count)
  .option(
    '--rotate <n>',
    'first the defects of files changed in the last day, then from a place that <n> chooses',
    count,
  )
  .option('--committed', 'copy the last commit instead of the working tree', false)
  .option('--resume <file>', 'write each verdict into this file, and leave out those that it has')
  .option('--record', 'note the test that has caught each defect, so that later runs begin with it', false)
  .option('--json', 'print JSON', false)
  .option('--markdown', 'print the results as a Markdown table', false)
  .showHelpAfterError('(--help says more)')
  .parse();
const flags = program.opts<Flags>();

function chosen(): Defect[] {
  const { only, area } = flags;
  const byName = ({ name }: Defect): boolean =>
    only === undefined ||
    only.some((part) => part === name || (!DEFECTS.some((one) => one.name === part) && name.includes(part)));
  return DEFECTS.filter(
    (defect) =>
      byName(defect) &&
      (area === undefined || defect.area === area) &&
      // Defects that no simulator covers do not count as missed.
      (!flags.simulatorOnly || (defect.area !== 'gossip' && defect.area !== 'kit')),
  );
}

/**
 * Steps of the golden ratio spread consecutive numbers evenly over the list, whatever its length.
 */
function rotated(defects: readonly Defect[], by: number): Defect[] {
  const at = Math.floor((((by * (Math.sqrt(5) - 1)) / 2) % 1) * defects.length);
  const log = execFileSync('git', ['log', '--since=1.day', '--name-only', '--format='], { encoding: 'utf8' });
  const changed = new Set(log.split('\n'));
  const isChanged = (defect: Defect): number => Number(editsOf(defect).some(({ file }) => changed.has(file)));
  return [...defects.slice(at), ...defects.slice(0, at)].toSorted((a, b) => isChanged(b) - isChanged(a));
}

/** Verdicts of an earlier run that was stopped. After a change of the source, use a new file. */
function known(): Verdict[] {
  if (flags.resume === undefined || !existsSync(flags.resume)) return [];
  const lines = readFileSync(flags.resume, 'utf8').split('\n');
  return lines.filter((line) => line !== '').map((line) => JSON.parse(line) as Verdict);
}

function say(line: string): void {
  process.stderr.write(`${line}\n`);
}

async function main(): Promise<number> {
  const defects = flags.rotate === undefined ? chosen() : rotated(chosen(), flags.rotate);
  if (defects.length === 0) program.error('There is no such defect; --list names them.');
  if (flags.list) {
    for (const { name, area, about } of defects) console.log(`${name} (${area}): ${about}`);
    return 0;
  }
  const plan: Plan = {
    seeds: { core: flags.coreSeeds, cluster: flags.clusterSeeds },
    simulatorOnly: flags.simulatorOnly,
    catchingTests: readCatchingTests(),
  };
  const startedMs = performance.now();
  const endMs = startedMs + (flags.minutes ?? Infinity) * 60_000;
  const verdicts = new Map<string, Verdict>(known().map((verdict) => [verdict.name, verdict]));
  const waiting = defects.filter(({ name }) => !verdicts.has(name));
  const copies = Math.min(Math.max(1, flags.jobs), waiting.length);
  const trees = Array.from({ length: copies }, () => Tree.copy(flags.committed));
  await Promise.all(
    trees.map(async (tree) => {
      for (let defect = waiting.shift(); defect !== undefined && performance.now() < endMs; defect = waiting.shift()) {
        const verdict = await tryDefect(tree, defect, plan);
        verdicts.set(defect.name, verdict);
        if (flags.resume !== undefined) appendFileSync(flags.resume, `${JSON.stringify(verdict)}\n`);
        say(`${verdicts.size}/${defects.length} ${textTable([verdict]).split('\n')[1] ?? ''}`);
      }
    }),
  );
  const all = defects.flatMap(({ name }) => verdicts.get(name) ?? []);
  if (flags.record) {
    const found = all.map(({ name, detail }) => [name, testFileIn(detail) ?? plan.catchingTests.get(name)] as const);
    writeCatchingTests(new Map([...plan.catchingTests, ...found]));
  }
  if (flags.json) console.log(JSON.stringify(all, null, 2));
  else console.log(`\n${flags.markdown ? markdownTable(all) : textTable(all)}`);
  say(`\n${summary(all)}; ${((performance.now() - startedMs) / 60_000).toFixed(1)} minutes`);
  return all.every(({ status }) => status === 'caught') ? 0 : 1;
}

cleanUpOnSignals();
try {
  process.exitCode = await main();
} finally {
  killAll();
  removeTrees();
}
