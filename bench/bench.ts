/**
 * `npm run bench -- <case> [options]`: measures a new three-node cluster of real processes with
 * defaults, and another system beside it. Only the ratios within one run are meaningful. See
 * docs/reference/benchmarks.md.
 */
import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Command, InvalidArgumentError, Option } from 'commander';
import { messageOf } from '../src/errors.ts';
import { CASES, type CaseName, type CaseOptions } from './cases.ts';
import { CELL_FIGURES } from './cells.ts';
import { provideEtcd, provideLoadPrograms, type EtcdTools, type LoadProgram } from './etcd-tools.ts';
import type { Via } from './cluster.ts';
import { hostsCommand } from './hosts/hosts-command.ts';
import type { BenchHandler } from './event-load.ts';
import { everydayCommand } from './everyday/everyday-commands.ts';
import { flowOptionsCommand } from './flow-options.ts';
import { bundleCommand } from './kvorum-cluster.ts';
import { describeMachine, isMemoryFileSystem, machineInfo } from './machine.ts';
import { number } from './number-option.ts';
import { PEER_CASES, preparePeer, type MeasurePeer, type PeerName } from './peers.ts';
import { medians, ratios, ratioTable, table } from './report.ts';
import type { Round } from './result.ts';
import { ProcessSandbox } from './process-sandbox.ts';
import { runPagesCommand } from './run-pages.ts';
import { SCALE_VALUE_BYTES } from './scale.ts';
import { shapeTable, summarizeShapes } from './shape-report.ts';
import { planShapes, SHAPES, type ShapePlan } from './shape-table.ts';

const ROUNDS: Readonly<Record<CaseName, number>> = {
  shapes: 3,
  put: 3,
  get: 3,
  lock: 3,
  watch: 3,
  load: 1,
  failover: 20,
  restart: 5,
  rest: 3,
  scale: 3,
  agents: 1,
  shards: 1,
  console: 3,
  events: 3,
  flows: 3,
  links: 3,
  snapshot: 1,
  records: 1,
  stages: 3,
  access: 6,
};
const KEYS: Readonly<Record<CaseName, number>> = {
  shapes: 0,
  put: 0,
  get: 0,
  lock: 0,
  watch: 0,
  load: 500_000,
  failover: 0,
  restart: 100_000,
  rest: 0,
  scale: 1_000_000,
  agents: 0,
  shards: 0,
  console: 0,
  events: 0,
  flows: 0,
  links: 0,
  snapshot: 0,
  records: 1_000_000,
  stages: 50_000,
  access: 0,
};
/** Ways in which a case can use Kvorum, the default first. The other cases use HTTP. */
const WAYS: Readonly<Partial<Record<CaseName, readonly [Via, ...Via[]]>>> = {
  shapes: ['etcd', 'stream', 'embedded'],
  put: ['http', 'stream', 'etcd', 'embedded'],
  get: ['http', 'stream', 'etcd', 'embedded'],
  lock: ['http', 'stream', 'etcd'],
  scale: ['etcd'],
  events: ['http', 'stream'],
  flows: ['http', 'stream'],
};
/** Reasons why a case is not compared with etcd. */
const NOT_ON_ETCD: Readonly<Partial<Record<CaseName, string>>> = {
  stages: 'stages are measured in one process',
  access: 'a node without a policy is measured beside it',
  agents: 'it has no agents',
  shards: 'it has no shards',
  console: 'it has no web console',
  events: 'it has no events',
  flows: 'it has no flows',
  snapshot: 'its snapshots are not measured',
  records: 'it has no idempotency records',
  links: 'links are measured in one process',
  watch: 'its watchers are measured by the shape watch-100',
};
const MIB = 1024 * 1024;
const UNIT_BYTES: Readonly<Record<string, number>> = { b: 1, kib: 1024, mib: MIB, gib: 1024 * MIB };
const CLIENTS = 64;
const SCALE_CLIENTS = 5000;
const WATCHERS = 1000;
const SNAPSHOT_BYTES = 256 * MIB;
const WARMUP_SECONDS = 3;
/** A process compiles and collects for some time after its start, also with few or no requests. */
const LONG_WARMUP_SECONDS: Readonly<Partial<Record<CaseName, number>>> = { rest: 30, scale: 15 };

interface Flags {
  readonly clients?: number;
  readonly workers: number;
  readonly same: boolean;
  readonly watchers?: number;
  readonly agents: number;
  readonly instances: number;
  readonly shards: number;
  readonly seconds: number;
  readonly warmup?: number;
  readonly rounds?: number;
  readonly keys?: number;
  /** In bytes. */
  readonly size?: number;
  readonly shape?: readonly string[];
  readonly rate?: number;
  readonly stale: boolean;
  readonly via?: Via;
  readonly db?: string;
  readonly handler: BenchHandler;
  readonly cells?: string;
  readonly vs?: 'etcd' | PeerName;
  readonly vsKit?: string;
  readonly loadProgram?: string;
  readonly dir: string;
  readonly output: 'text' | 'json';
}

function byteSize(text: string): number {
  const [, count, unit = ''] = /^(\d{1,7}|\d{0,7}\.\d+)\s*([a-z]+)$/iu.exec(text.trim()) ?? [];
  const size = Math.ceil(Number(count) * (UNIT_BYTES[unit.toLowerCase()] ?? 0));
  if (!(size > 0)) throw new InvalidArgumentError('a size such as 100B, 32KiB, 256MiB or 2GiB is needed.');
  return size;
}

const program = new Command('npm run bench --')
  .description('Measure Kvorum, on a fresh three-node cluster of real processes with its defaults.')
  .addHelpText(
    'after',
    `
Cases:
  shapes     CPU and latency of ${SHAPES.length} shapes of load: small and large values, lists, watchers, rates
  put, get   throughput and latency of writes, of linearizable reads
  lock       lock and unlock, a lock for each worker or one for all (--same)
  watch      events delivered to many watchers of the same keys
  load       memory, disk and restart time with many keys
  failover   SIGKILL to the leader: time until a survivor acknowledges a write
  restart    SIGKILL to all three at once: time until they answer again
  rest       CPU and memory of members that no client uses
  scale      memory, restart and a new member with a million keys; CPU and memory with 5,000 clients that renew leases
  agents     agents in ten processes: cost of an agent, time until all know all, detection of a crash
  shards     shards of instances in ten processes: time without an owner after a crash and a stop
  console    CPU of the nodes with and without an open tab of the web console
  events     events published and processed in transactions, and their latency
  flows      steps of flows: many runs at once, and the latency of a run alone
  links      cost of a connection between two peers, in one process
  snapshot   memory for a snapshot: of the node, and of save, verify and restore
  records    quota and memory for the idempotency records of transact, until they have expired
  stages     cost of a put on the main thread of a node, by stage, in one process
  access     cost of a get and a put with an enforced access policy, beside a node without one

Cases with options of their own (see hosts --help, and so on):
  hosts      distance between the members, and sick hosts
  with-lock  withLock in a Node.js service: alone, 32 callers, one name; beside etcd3 and Redlock
  orders     an order as one transaction, with and without contention; beside etcd3 and PostgreSQL
  light      CPU, latency and memory at 10 and 200 puts a second, on members without a warm-up
  runs       a page of runs for one tag: in the library, the command line and the console
  flow-options  what tags and a total concurrency cost a run: time, CPU and writes

Shapes:
  put-256, put-8k, put-128k, put-900k   puts of values of this size
  update, lease                         conditional puts; grant, put and revoke
  get, list-500, list-10000, count      reads of 10,000 keys of 2 KiB
  watch-100                             puts with 100 watchers
  rate-200, rate-1000                   puts a second, at random times

--vs etcd and --via etcd build load programs, which need Go and etcd's Go client. On Debian 12:
  apt-get install golang-go golang-etcd-server-dev
--vs etcd uses etcd 3.5 from the PATH, or fetches it from Debian into node_modules/.cache/etcd.

Examples:
  npm run bench -- shapes --vs etcd                    etcd's Go client on both servers
  npm run bench -- shapes --vs etcd --via stream       Kvorum's own client; or --via embedded
  npm run bench -- shapes --vs etcd --shape put-8k --size 32KiB
  npm run bench -- put --clients 64 --vs etcd
  npm run bench -- flows --vs dbos                     and events --vs bullmq
  npm run bench -- put --clients 64 --via stream       the client library over kvorum://
  npm run bench -- put --via etcd --vs etcd            etcd's Go client on both servers
  npm run bench -- put --clients 64 --rate 2000        open loop: latency from the intended start
  npm run bench -- failover --rounds 5 -o json`,
  )
  .showHelpAfterError('(see --help)')
  .enablePositionalOptions()
  .addCommand(hostsCommand())
  .addCommand(everydayCommand('with-lock'))
  .addCommand(everydayCommand('updates'))
  .addCommand(everydayCommand('entities'))
  .addCommand(everydayCommand('orders'))
  .addCommand(everydayCommand('light'))
  .addCommand(runPagesCommand())
  .addCommand(flowOptionsCommand())
  .argument(
    '<case>',
    'shapes, put, get, lock, watch, load, failover, restart, rest, scale, agents, shards, console, events, flows, links, snapshot, records, stages or access',
    (text: string): CaseName => {
      if (!Object.hasOwn(CASES, text))
        throw new InvalidArgumentError(
          `Cases are ${Object.keys(CASES).join(', ')}, hosts, with-lock, updates, entities, orders, light.`,
        );
      return text as CaseName;
    },
  )
  .option('--shape <names>', 'shapes: only these shapes, separated by commas', (text) => [...new Set(text.split(','))])
  .option('--clients <n>', 'clients, one request in flight each (default: 64; scale 5000)', number(1, 10_000))
  .option('--workers <n>', 'lock: workers, one lock or unlock in flight each', number(1, 10_000), 32)
  .option('--same', 'lock: one lock for all', false)
  .option('--watchers <n>', 'watchers of watch and of the shape watch-100 (default: 1000, 100)', number(1, 10_000))
  .option(
    '--agents <n>',
    'agents: number of agents, rounded to one more than a multiple of nine',
    number(10, 1000),
    100,
  )
  .option(
    '--instances <n>',
    'shards: number of instances, rounded to one more than a multiple of nine',
    number(10, 1000),
    100,
  )
  .option('--shards <n>', 'shards: number of shards, a power of two', number(64, 16_384), 1024)
  .option('--seconds <s>', 'duration of each measurement', number(1, 3600), 10)
  .option(
    '--warmup <s>',
    'shortest warm-up; it lasts until the throughput is steady. 0 measures the cold start (default: 3; rest 30; scale 15; shapes: one pair)',
    number(0, 600),
  )
  .option(
    '--rounds <n>',
    'pairs to measure (default: 3; load and agents 1, access 6, failover 20, restart 5)',
    number(1, 1000),
  )
  .option(
    '--keys <n>',
    'keys of load, restart and scale, records, puts of stages (default: 500000, 100000, 1000000, 1000000, 50000); shapes: keys that a shape writes or reads',
    number(1, 100_000_000),
  )
  .option(
    '--size <size>',
    'shapes: size of each value, such as 32KiB; snapshot: of all values (default: 256MiB)',
    byteSize,
  )
  .option(
    '--rate <n>',
    'put and get: requests per second of an open loop, instead of a closed loop; console: writes per second',
    number(1, 1e6, false),
  )
  .addOption(
    new Option(
      '--via <way>',
      'how Kvorum is used. stream: shapes, put, get, lock, events, flows; etcd: shapes, put, get, lock, scale; embedded: shapes, put, get (default: http; shapes, scale: etcd)',
    ).choices(['http', 'stream', 'etcd', 'embedded']),
  )
  .option('--stale', 'get: reads that skip the round of heartbeats (etcd: serializable)', false)
  .option(
    '--db <url>',
    'events and flows: URL of an empty PostgreSQL database, or new for a new server in each run (default: events: a SQLite file; flows: none)',
  )
  .addOption(
    new Option('--handler <work>', 'events: the handler does nothing, inserts a row, or does so with sharesTransaction')
      .choices(['empty', 'row', 'shared-row'])
      .default('empty')
      .conflicts('vs'),
  )
  .addOption(
    new Option('--cells <n>', 'events and flows: measure this many cells, in pairs with one cluster')
      .choices(['2', '4', '8', '16'])
      .conflicts(['vs', 'db']),
  )
  .addOption(new Option('--vs <system>', 'also measure this system, in pairs').choices(['etcd', 'dbos', 'bullmq']))
  .addOption(
    new Option('--vs-kit <dir>', 'flows: also measure the kit of this checkout, in pairs').conflicts(['vs', 'cells']),
  )
  .addOption(
    new Option('--load-program <dir>', 'folder of built load programs, instead of a build with Go').env(
      'KVORUM_ETCD_LOAD',
    ),
  )
  .option('--dir <dir>', 'folder for the data during the run, on a real disk', tmpdir())
  .addOption(new Option('-o, --output <format>', 'text or json').choices(['text', 'json']).default('text'))
  .action(async (name: CaseName, flags: Flags) => await main(name, flags));

function say(text: string): void {
  console.error(text);
}

/** Returns the result of `prepare`. If it throws, the run ends with the reason. */
function orExit<T>(prepare: () => T): T {
  try {
    return prepare();
  } catch (error) {
    return program.error(`error: ${messageOf(error)}`);
  }
}

function optionsOf(name: CaseName, flags: Flags): Omit<CaseOptions, 'loadPrograms'> {
  const ways = WAYS[name] ?? ['http'];
  const { via = ways[0], shape: names, size, keys, watchers } = flags;
  if (!ways.includes(via)) throw new Error(`${name} is not measured via ${via}: use ${ways.join(', ')}`);
  if (via !== 'http' && flags.rate !== undefined) throw new Error('--rate is measured via http only');
  if (flags.cells !== undefined && name !== 'events' && name !== 'flows')
    throw new Error(`${name} is not measured on cells`);
  if (flags.vsKit !== undefined && name !== 'flows') throw new Error('--vs-kit is measured in the case flows only');
  if (flags.vsKit !== undefined && !existsSync(join(flags.vsKit, 'src/kit/index.ts')))
    throw new Error(`${flags.vsKit} is no checkout of Kvorum`);
  if (names !== undefined && name !== 'shapes') throw new Error(`${name} has no shapes: use the case shapes`);
  if (name === 'snapshot' && (size ?? 0) % MIB !== 0) throw new Error('snapshot needs a --size in whole MiB');
  return {
    via,
    plan: name === 'shapes' ? planShapes({ names, valueBytes: size, keys, watchers }) : null,
    clients: flags.clients ?? (name === 'scale' ? SCALE_CLIENTS : CLIENTS),
    workers: flags.workers,
    same: flags.same,
    watchers: watchers ?? WATCHERS,
    agents: Math.round((flags.agents - 1) / 9) * 9 + 1,
    instances: Math.round((flags.instances - 1) / 9) * 9 + 1,
    shards: flags.shards,
    seconds: flags.seconds,
    warmupSeconds: flags.warmup ?? LONG_WARMUP_SECONDS[name] ?? WARMUP_SECONDS,
    rounds: flags.rounds ?? ROUNDS[name],
    // The bulk program writes batches of a hundred keys.
    keys: Math.ceil((keys ?? KEYS[name]) / 100) * 100,
    sizeMiB: (size ?? SNAPSHOT_BYTES) / MIB,
    stale: flags.stale,
    rate: flags.rate ?? null,
    database: flags.db ?? null,
    otherKit: flags.vsKit === undefined ? null : resolve(flags.vsKit),
    handler: flags.handler,
    cells: flags.cells === undefined ? null : Number(flags.cells),
  };
}

async function main(name: CaseName, flags: Flags): Promise<void> {
  const json = flags.output === 'json';
  if (isMemoryFileSystem(flags.dir)) say(`warning: ${flags.dir} is in memory, where a sync costs nothing; see --dir`);

  const chosen = orExit(() => optionsOf(name, flags));
  const needed: readonly LoadProgram[] = name === 'shapes' ? ['shape'] : ['kv', 'bulk', 'failover', 'lock'];
  // `scale` sends its load from this process, and needs no Go.
  const providePrograms = (): string => (name === 'scale' ? '' : provideLoadPrograms(needed, flags.loadProgram, say));
  const options: CaseOptions = { ...chosen, loadPrograms: chosen.via === 'etcd' ? orExit(providePrograms) : null };
  let skipped: string | null = null;
  let etcd: EtcdTools | null = null;
  if (flags.vs === 'etcd') {
    skipped = NOT_ON_ETCD[name] ?? (options.rate === null ? null : "etcd's load program has a closed loop only");
    try {
      if (skipped === null) etcd = { programs: options.loadPrograms ?? providePrograms(), server: provideEtcd(say) };
    } catch (error) {
      skipped = messageOf(error);
    }
  }
  const sandbox = new ProcessSandbox(flags.dir);
  let measurePeer: MeasurePeer | null = null;
  if (flags.vs !== undefined && flags.vs !== 'etcd') {
    if (PEER_CASES[flags.vs] !== name) skipped = `it is compared in the case ${PEER_CASES[flags.vs]} only`;
    else {
      try {
        measurePeer = await preparePeer(sandbox, flags.vs);
      } catch (error) {
        skipped = (error as Error).message;
      }
    }
  }
  const machine = machineInfo(etcd?.server);
  if (!json) {
    console.log(`${name}: ${options.cells === null ? '' : `${options.cells} cells, `}${describe(name, options)}`);
    console.log(describeMachine(machine));
    if (skipped !== null) console.log(`${flags.vs} skipped: ${skipped}`);
  }

  bundleCommand();
  const { run } = CASES[name];
  const figures = [...CASES[name].figures, ...(options.cells === null ? [] : CELL_FIGURES)];
  const rounds: Round[] = [];
  for await (const round of run({ sandbox, etcd, measurePeer, options, say })) rounds.push(round);

  if (json) {
    const summary =
      name === 'shapes'
        ? summarizeShapes(rounds)
        : {
            medians: { kvorum: medians(rounds, figures, 'kvorum'), other: medians(rounds, figures, 'other') },
            ratios: ratios(rounds, figures),
          };
    console.log(
      JSON.stringify({ case: name, options: chosen, machine, skipped, rounds, vs: flags.vs ?? null, ...summary }),
    );
  } else if (name === 'shapes') {
    console.log(`\n${shapeTable(summarizeShapes(rounds))}`);
  } else {
    const beside =
      name === 'access'
        ? 'no policy'
        : options.otherKit !== null
          ? 'other kit'
          : options.cells === null
            ? flags.vs
            : 'one cluster';
    console.log(`\n${table(rounds, figures, beside)}`);
    const compared = ratioTable(rounds, figures, beside);
    if (compared !== '') console.log(`\n${compared}`);
  }
}

function describe(name: CaseName, options: CaseOptions): string {
  const { clients, seconds, warmupSeconds, rounds, keys, rate, stale } = options;
  if (options.plan !== null) {
    const warmUp = warmupSeconds === 0 ? 'without a warm-up' : 'after a warm-up';
    return [`via ${options.via}, ${rounds} rounds ${warmUp}`, ...describeResized(options.plan)].join('\n');
  }
  if (name === 'load' || name === 'restart') return `${keys} keys of 256 bytes, ${rounds} rounds`;
  if (name === 'scale')
    return `${keys} keys of ${SCALE_VALUE_BYTES} bytes on one member; ${clients} clients on three, ${seconds} s after ${warmupSeconds} s; ${rounds} rounds`;
  if (name === 'records') return `${keys} idempotency records on one node, ${rounds} rounds`;
  if (name === 'stages') return `${keys} numbered puts of 256 bytes, ${clients} clients, ${rounds} rounds`;
  if (name === 'links') return `40 links after 20, ${rounds} rounds`;
  if (name === 'snapshot') return `${options.sizeMiB} MiB in values of 1 MiB, ${rounds} rounds`;
  if (name === 'agents') return `${options.agents} agents in ten processes, ${seconds} s of rest, ${rounds} rounds`;
  if (name === 'shards')
    return `${options.shards} shards, ${options.instances} instances in ten processes, ${rounds} rounds`;
  if (name === 'rest') return `${seconds} s after ${warmupSeconds} s, ${rounds} rounds`;
  if (name === 'console') return `${seconds} s each, ${rounds} rounds`;
  if (name === 'events') {
    const kind = options.database === null ? 'SQLite' : 'PostgreSQL';
    return `${clients} clients, ${kind}, ${options.handler} handler, via ${options.via}, ${seconds} s after ${warmupSeconds} s, ${rounds} rounds`;
  }
  if (name === 'flows')
    return `${clients} clients, ${options.database === null ? '' : 'PostgreSQL, '}via ${options.via}, ${seconds} s after ${warmupSeconds} s, ${rounds} rounds`;
  if (name === 'access') return `${clients} clients, ${seconds} s after ${warmupSeconds} s, ${rounds} rounds`;
  if (name === 'failover') return `${rounds} kills of the leader`;
  const time = `${seconds} s after ${warmupSeconds} s, ${rounds} rounds`;
  const via = options.via === 'http' ? '' : `, via ${options.via}`;
  if (name === 'lock') return `${options.workers} workers, ${options.same ? 'one lock' : 'own locks'}${via}, ${time}`;
  if (name === 'watch') return `${options.watchers} watchers of the same keys, 8 writers, ${time}`;
  const loop = rate === null ? 'closed loop' : `open loop, ${rate} a second`;
  const kind = stale ? `${loop}, stale reads` : loop;
  return `${clients} clients, 256-byte values, ${kind}${via}, ${time}`;
}

/** Returns a line for each shape that differs from the table, since its name tells other sizes. */
function describeResized({ shapes }: ShapePlan): string[] {
  return shapes
    .filter((shape) => !SHAPES.some((original) => isDeepStrictEqual(original, shape)))
    .map(({ name, calls, keys, valueBytes, watchers }) => {
      const watched = watchers === undefined ? '' : `, ${watchers} watchers`;
      return `  ${name}: ${calls} calls, ${keys} keys of ${valueBytes} bytes${watched}`;
    });
}

try {
  await program.parseAsync();
  process.exit(0);
} catch (error) {
  console.error(error instanceof Error ? error.stack : error);
  process.exit(1);
}
