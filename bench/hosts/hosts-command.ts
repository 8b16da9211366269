/**
 * `npm run bench -- hosts`: measures members on hosts of their own, with distance between them, and
 * with one host that is sick but not dead. See docs/internals/benchmarks.md.
 */
import { spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { messageOf } from '../../src/errors.ts';
import { provideEtcd, provideLoadPrograms } from '../etcd-tools.ts';
import { isMemoryFileSystem, machineInfo } from '../machine.ts';
import { number } from '../number-option.ts';
import { ProcessSandbox } from '../process-sandbox.ts';
import { align } from '../report.ts';
import { HOST_CASE_NAMES, HOST_CASES } from './host-cases.ts';
import { HostCluster, type Programs } from './host-cluster.ts';
import { planRuns, type Run, type Selection } from './host-plan.ts';
import { hostTables, summarize, type Measurement } from './host-report.ts';

interface Flags extends Selection {
  readonly scale: number;
  readonly rounds: number;
  readonly from?: readonly string[];
  readonly loadProgram?: string;
  readonly dir: string;
  readonly output: 'text' | 'markdown' | 'json';
}

const ROOT = join(import.meta.dirname, '..', '..');
/** Programs that the hosts need, with their packages in Debian. */
const TOOLS = { cc: 'gcc', ip: 'iproute2', nsenter: 'util-linux' };

const say = (text: string): void => console.error(text);
const list = (text: string): string[] => text.split(',');

export function hostsCommand(): Command {
  const cases = HOST_CASE_NAMES.map((name) => {
    const { systems, title } = HOST_CASES[name];
    return [`  ${name}`, title(1), systems.join(' ')];
  });
  return new Command('hosts')
    .description('Measure members on hosts of their own: distance, and sick hosts. Needs root on Linux.')
    .option('--case <names>', 'only these cases, separated by commas', list)
    .option('--system <names>', 'only these systems (default: kvorum,http,stream)', list)
    .addOption(new Option('--vs <system>', 'also measure this system').choices(['etcd']))
    .option('--scale <factor>', 'multiplies delays, pauses and losses', number(0.1, 5, false), 1)
    .option('--rounds <n>', 'measurements of each case and system', number(1, 1000), 3)
    .addOption(
      new Option('--from <files...>', 'measure nothing, and join the results that -o json has printed').conflicts([
        'case',
        'system',
        'vs',
        'scale',
        'rounds',
      ]),
    )
    .addOption(new Option('--load-program <dir>', 'folder of built load programs').env('KVORUM_ETCD_LOAD'))
    .option('--dir <dir>', 'folder for the data during the run, on a real disk', tmpdir())
    .addOption(new Option('-o, --output <format>', 'format').choices(['text', 'markdown', 'json']).default('text'))
    .addHelpText(
      'after',
      `
Cases, and their systems:
${align(cases, 3)}

kvorum and etcd get the same calls from etcd's Go client. http and stream are services with
Kvorum's own client. Several runs may go on side by side.

Examples:
  npm run bench -- hosts --vs etcd
  npm run bench -- hosts --case leader-slow-disk,regions --system kvorum --scale 0.5 --rounds 1
  npm run -s bench -- hosts --system etcd -o json > etcd.json
  npm run -s bench -- hosts --from etcd.json kvorum.json -o markdown`,
    )
    .action(async (flags: Flags, command: Command) => {
      try {
        if (flags.from === undefined) await measure(flags);
        else print(flags.from.flatMap(readMeasurements), flags.output);
      } catch (error) {
        command.error(`error: ${messageOf(error)}`);
      }
    });
}

async function measure(flags: Flags): Promise<void> {
  const { scale, rounds } = flags;
  const runs = planRuns(flags);
  checkMachine();
  if (isMemoryFileSystem(flags.dir)) say(`warning: ${flags.dir} is in memory, where a sync costs nothing; see --dir`);
  const sandbox = new ProcessSandbox(flags.dir);
  const programs = await providePrograms(sandbox, runs, flags.loadProgram);
  const machine = machineInfo(programs.etcd === '' ? undefined : programs.etcd);
  const measurements: Measurement[] = [];
  const failures: string[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const { name, systems } of runs) {
      const title = `${name}, round ${round} of ${rounds}`;
      const kind = systems.includes('etcd') ? 'etcd' : 'kvorum';
      try {
        const all = await HostCluster.use(sandbox, programs, kind, (cluster) =>
          HOST_CASES[name].measure(cluster, scale, systems),
        );
        for (const [i, system] of systems.entries()) {
          const figures = all[i] ?? {};
          measurements.push({ case: name, system, scale, figures });
          const texts = Object.entries(figures).map(([key, value]) => `${key} ${value?.toFixed(0) ?? 'never'}`);
          say(`${title}, ${system}: ${texts.join(', ')}`);
        }
      } catch (error) {
        // The other measurements have taken minutes, and are still good.
        failures.push(`${title}, ${systems.join(' and ')}`);
        say(`${failures.at(-1)} failed: ${messageOf(error)}`);
      }
    }
  }
  print(measurements, flags.output, { machine, failures });
  if (failures.length > 0) throw new Error(`these measurements have failed: ${failures.join('; ')}`);
}

function checkMachine(): void {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) {
    throw new Error('hosts needs root on Linux, to create network namespaces: run it with sudo');
  }
  for (const [tool, debian] of Object.entries(TOOLS)) {
    if (spawnSync(tool, ['--help']).error === undefined) continue;
    throw new Error(`hosts needs the program ${tool}: on Debian, run \`apt-get install ${debian}\``);
  }
}

/** A program that no run needs has an empty path. */
async function providePrograms(sandbox: ProcessSandbox, runs: readonly Run[], load?: string): Promise<Programs> {
  const systems = runs.flatMap((run) => run.systems);
  const compile = async (name: string): Promise<string> => {
    const program = join(sandbox.folder, name);
    await sandbox.run('cc', ['-O2', '-Wall', '-pthread', '-o', program, join(import.meta.dirname, `${name}.c`)]);
    return program;
  };
  return {
    load: provideLoadPrograms(['lone', 'steady', 'shape'], load, say),
    etcd: systems.includes('etcd') ? provideEtcd(say) : '',
    kvorum: systems.some((system) => system !== 'etcd') ? await bundleCommand(sandbox) : '',
    router: await compile('router'),
    slowDisk: await compile('slow-disk'),
  };
}

/** Builds the command in the sandbox: a build in `dist/` would delete the files of another run. */
async function bundleCommand(sandbox: ProcessSandbox): Promise<string> {
  copyFileSync(join(ROOT, 'package.json'), join(sandbox.folder, 'package.json'));
  symlinkSync(join(ROOT, 'node_modules'), join(sandbox.folder, 'node_modules'));
  const folder = join(sandbox.folder, 'dist', 'cmd');
  await sandbox.run(process.execPath, [join(ROOT, 'scripts', 'bundle-command.ts'), folder]);
  return join(folder, 'kvorum.js');
}

function readMeasurements(file: string): Measurement[] {
  try {
    const { measurements } = JSON.parse(readFileSync(file, 'utf8')) as { measurements?: Measurement[] };
    if (Array.isArray(measurements)) return measurements;
    throw new Error('it has no measurements');
  } catch (error) {
    throw new Error(`${file} is no output of \`npm run -s bench -- hosts -o json\`: ${messageOf(error)}`, {
      cause: error,
    });
  }
}

function print(measurements: readonly Measurement[], output: Flags['output'], details: object = {}): void {
  const summaries = summarize(measurements);
  if (output === 'json') console.log(JSON.stringify({ case: 'hosts', ...details, measurements, summaries }));
  else console.log(hostTables(summaries, output));
}
