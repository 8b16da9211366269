/**
 * `npm run bench -- with-lock`, `updates`, `entities`, `orders` and `light`: measure the load that
 * most clusters have, beside any number of other systems and checkouts. See
 * docs/reference/benchmarks.md.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { resolve } from 'node:path';
import { Command, Option } from 'commander';
import { messageOf } from '../../src/errors.ts';
import { provideEtcd } from '../etcd-tools.ts';
import { bundleCommand, commandOf } from '../kvorum-cluster.ts';
import { describeMachine, isMemoryFileSystem, machineInfo } from '../machine.ts';
import { number } from '../number-option.ts';
import { ProcessSandbox } from '../process-sandbox.ts';
import type { EverydayCase } from './everyday-case.ts';
import { summarizeSamples, summaryTables, type Sample } from './everyday-report.ts';
import { LIGHT } from './light-load.ts';
import { ORDERS } from './orders.ts';
import { ENTITIES, UPDATES } from './updates.ts';
import { WITH_LOCK } from './with-lock.ts';

interface Flags {
  readonly vs?: readonly string[];
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly loadProgram?: string;
  readonly dir: string;
  readonly output: 'text' | 'json';
}

const say = (text: string): void => console.error(text);

export function everydayCommand(name: 'with-lock' | 'updates' | 'entities' | 'orders' | 'light'): Command {
  const chosen = { 'with-lock': WITH_LOCK, updates: UPDATES, entities: ENTITIES, orders: ORDERS, light: LIGHT }[name];
  const command = new Command(name)
    .description(chosen.description)
    .option(
      '--vs <systems>',
      `also measure these, separated by commas: ${[...chosen.otherSystems, 'the folder of a built checkout'].join(', ')}`,
      (text) => [...new Set(text.split(','))],
    )
    .option('--rounds <n>', 'measurements of each shape and system', number(1, 1000), 3)
    .option('--seconds <s>', 'duration of each measurement', number(1, 3600), chosen.seconds)
    .option('--warmup <s>', 'duration of the load that does not count', number(0, 3600), chosen.warmupSeconds)
    .option('--dir <dir>', 'folder for the data during the run, on a real disk', tmpdir())
    .addOption(new Option('-o, --output <format>', 'text or json').choices(['text', 'json']).default('text'))
    .addHelpText(
      'after',
      `${chosen.help}\n\nExample:\n  npm run bench -- ${name} --vs ${chosen.otherSystems.join(',') || '../other-checkout'}`,
    )
    .action(async (flags: Flags) => {
      try {
        await measure(name, chosen, flags);
      } catch (error) {
        command.error(`error: ${messageOf(error)}`);
      }
    });
  if (name === 'light') {
    command.addOption(new Option('--load-program <dir>', 'folder of built load programs').env('KVORUM_ETCD_LOAD'));
  }
  return command;
}

async function measure(name: string, chosen: EverydayCase, flags: Flags): Promise<void> {
  const { vs = [], rounds, seconds, warmup: warmupSeconds, loadProgram } = flags;
  const checkouts = vs
    .filter((system) => !chosen.otherSystems.some((other) => other === system))
    .map((dir) => resolve(dir));
  const unknown = checkouts.find((checkout) => !existsSync(commandOf(checkout)));
  if (unknown !== undefined) {
    throw new Error(
      `${unknown} is no built checkout: run \`npm run build\` there, or use ${chosen.otherSystems.join(', ')}`,
    );
  }
  const hasRedlock = vs.includes('redlock');
  if (hasRedlock && spawnSync('redis-server', ['--version']).error !== undefined) {
    throw new Error('redlock needs the program redis-server: on Debian, run `apt-get install redis-server`');
  }
  if (isMemoryFileSystem(flags.dir)) say(`warning: ${flags.dir} is in memory, where a sync costs nothing; see --dir`);
  const etcd = vs.includes('etcd') ? provideEtcd(say) : null;
  bundleCommand();

  const options = { rounds, seconds, warmupSeconds };
  const run = {
    ...options,
    sandbox: new ProcessSandbox(flags.dir),
    etcd,
    hasRedlock,
    hasPostgres: vs.includes('postgres'),
    checkouts,
    loadProgram,
    say,
  };
  const samples: Sample[] = [];
  for await (const sample of chosen.measure(run)) {
    samples.push(sample);
    const texts = chosen.figures.map(({ key, digits }) => `${key} ${sample.figures[key]?.toFixed(digits) ?? '-'}`);
    say(`${sample.shape}, round ${sample.round} of ${rounds}, ${sample.system}: ${texts.join(', ')}`);
  }

  const machine = machineInfo(etcd ?? undefined);
  const summary = summarizeSamples(samples, chosen.own);
  if (flags.output === 'json') {
    console.log(JSON.stringify({ case: name, options, machine, vs, samples, summary }));
  } else {
    console.log(`${name}: ${seconds} s after ${warmupSeconds} s, medians of ${rounds} rounds with their range`);
    console.log(`${describeMachine(machine)}\n\n${summaryTables(summary, chosen.figures)}`);
  }
}
