/**
 * `npm run bench -- flow-options`: what tags and `concurrency.total` cost a run of three steps, and
 * what a flow without them costs in the kit of another checkout.
 *
 * The variants take turns in short batches on the same nodes, so that a change in the speed of the
 * machine hits all of them. The writes of a batch are counted afterwards, from the history.
 */
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { connect, type Client } from '../src/client/index.ts';
import type { Batch, InstanceOptions, Usage } from './flow-options-load.ts';
import { bundleCommand, CHECKOUT, KvorumCluster } from './kvorum-cluster.ts';
import { describeMachine, machineInfo } from './machine.ts';
import { number } from './number-option.ts';
import { openPostgres } from './peers.ts';
import { ProcessSandbox } from './process-sandbox.ts';
import type { Program } from './program.ts';
import { align } from './report.ts';

interface Flags {
  readonly instances: number;
  readonly runs: number;
  readonly rounds: number;
  readonly db: boolean;
  readonly vsKit: readonly string[];
}

interface BenchService {
  readonly name: string;
  readonly instances: readonly Program[];
}

/** The first variant of a load is the base of its ratios. */
interface Load {
  readonly title: string;
  readonly batch: Pick<Batch, 'runs' | 'callers' | 'waitMs'>;
  readonly variants: readonly (readonly [title: string, flow: Batch['flow'], service?: BenchService])[];
}

const TIMES = ['runs/s', 'service µs', 'nodes µs'] as const;
const COUNTS = ['commits', 'operations', 'bytes', 'statements'] as const;
type Figures = Record<(typeof TIMES)[number] | (typeof COUNTS)[number], number>;

/** Time for the shards to be granted and read. */
const SETTLE_MS = 5000;
/** Time for the writes that follow the end of the last run. */
const TAIL_MS = 300;
const WARMUP_ROUNDS = 2;

export function flowOptionsCommand(): Command {
  return new Command('flow-options')
    .description('Cost of tags and of a total concurrency, for a run of three steps.')
    .option('--instances <n>', 'instances of the service: 1, 3 or 7', number(1, 7), 1)
    .option('--runs <n>', 'runs of a batch', number(200, 20_000), 600)
    .option('--rounds <n>', 'batches of each variant', number(1, 99), 7)
    .option('--no-db', 'without PostgreSQL')
    .option('--vs-kit <dirs...>', 'compare a flow without options with the kits of these checkouts instead', [])
    .action(measure);
}

function loadsOf({ runs }: Flags, others: readonly (readonly [string, BenchService])[]): Load[] {
  const busy = { title: '64 callers', batch: { runs, callers: 64, waitMs: 0 } };
  const alone = { title: '1 caller', batch: { runs: Math.ceil(runs / 10), callers: 1, waitMs: 0 } };
  const plain = ['no options', 'plain'] as const;
  if (others.length > 0) {
    const variants = [plain, ...others.map(([checkout, service]) => [checkout, 'plain', service] as const)];
    return [busy, alone].map((load) => ({ ...load, variants }));
  }
  const variants = [plain, ['two tags', 'label'], ['total: 1000', 'ample']] as const;
  const saturated: Load = {
    title: '128 callers, 100 ms',
    batch: { runs: Math.ceil(runs / 2), callers: 128, waitMs: 100 },
    variants: [
      ['21 places, divided', 'local'],
      ['total: 21', 'total'],
    ],
  };
  return [{ ...busy, variants }, { ...alone, variants }, saturated];
}

async function measure(flags: Flags): Promise<void> {
  if (21 % flags.instances !== 0) throw new Error(`${flags.instances} instances cannot divide 21 places`);
  bundleCommand();
  const sandbox = new ProcessSandbox();
  const cluster = await KvorumCluster.create(sandbox, 'kvorum', 'http');
  await cluster.start();
  const endpoints = cluster.endpoints();
  const client = connect(endpoints, { timeout: '60s' });

  let services = 0;
  const startService = async (checkout: string | null): Promise<BenchService> => {
    const name = `bench-${services++}`;
    // Each kit creates its own tables.
    const database = flags.db ? await openPostgres(sandbox) : null;
    const options: InstanceOptions = { name, endpoints, database, checkout, instances: flags.instances };
    const args = [join(import.meta.dirname, 'flow-options-load.ts'), JSON.stringify(options)];
    const instances = Array.from({ length: flags.instances }, () => sandbox.converse(process.execPath, args));
    await Promise.all(instances.map((instance) => instance.ready()));
    return { name, instances };
  };
  // Alongside other kits, this kit too declares only the plain flow.
  const own = await startService(flags.vsKit.length > 0 ? CHECKOUT : null);
  const others: [string, BenchService][] = [];
  for (const checkout of flags.vsKit) others.push([checkout, await startService(resolve(checkout))]);
  await sleep(SETTLE_MS);

  let batches = 0;
  const runBatch = async (service: BenchService, load: Omit<Batch, 'idPrefix'>): Promise<Figures> => {
    const [before, cpuBefore, from] = [await usageOf(service), cluster.cpuSeconds() ?? NaN, await mark(client)];
    const startedAt = performance.now();
    await ask(service.instances[0]!, { ...load, idPrefix: `${String(batches++).padStart(4, '0')}-` });
    const seconds = (performance.now() - startedAt) / 1000;
    await sleep(TAIL_MS);
    const [after, cpuAfter] = [await usageOf(service), cluster.cpuSeconds() ?? NaN];
    const { commits, operations, bytes } = await writesSince(client, from, `kit/s/${service.name}/`);
    const { runs } = load;
    return {
      'runs/s': runs / seconds,
      'service µs': (after.cpuUs - before.cpuUs) / runs,
      'nodes µs': ((cpuAfter - cpuBefore) * 1e6) / runs,
      commits: commits / runs,
      operations: operations / runs,
      bytes: bytes / runs,
      statements: (after.statements - before.statements) / runs,
    };
  };

  const table = [['load', 'variant', ...TIMES, ...COUNTS]];
  for (const [index, { title, batch, variants }] of loadsOf(flags, others).entries()) {
    const samples = variants.map((): Figures[] => []);
    for (let round = index === 0 ? -WARMUP_ROUNDS : 0; round < flags.rounds; round++) {
      console.error(`${title}: ${round < 0 ? 'warm-up' : `round ${round + 1} of ${flags.rounds}`}`);
      // Each variant has each position in turn.
      for (const position of variants.keys()) {
        const at = (position + Math.abs(round)) % variants.length;
        const [, flow, service = own] = variants[at]!;
        const figures = await runBatch(service, { ...batch, flow });
        if (round >= 0) samples[at]!.push(figures);
      }
    }
    for (const [at, [variant]] of variants.entries())
      table.push([title, variant, ...cellsOf(samples[at]!, samples[0]!)]);
  }
  console.log(describeMachine(machineInfo(sandbox.folder)));
  console.log('Medians for one run. A time of a further variant is its ratio to the first, with the range.');
  console.log(align(table));
  await client.close();
  await sandbox.killPrograms();
  await cluster.remove();
}

function cellsOf(samples: readonly Figures[], base: readonly Figures[]): string[] {
  const sorted = (values: number[]): number[] => values.toSorted((a, b) => a - b);
  const median = (values: number[]): number => sorted(values)[values.length >> 1]!;
  const times = TIMES.map((name) => {
    if (samples === base) return median(base.map((each) => each[name])).toFixed(0);
    const ratios = samples.map((each, round) => each[name] / base[round]![name]);
    return `${median(ratios).toFixed(2)} (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`;
  });
  return [
    ...times,
    ...COUNTS.map((name) => median(samples.map((each) => each[name])).toFixed(name === 'bytes' ? 0 : 2)),
  ];
}

async function ask(instance: Program, batch: Batch | null): Promise<Usage> {
  instance.writeLine(JSON.stringify(batch));
  return JSON.parse(await instance.readLine()) as Usage;
}

async function usageOf({ instances }: BenchService): Promise<Usage> {
  const all = await Promise.all(instances.map((instance) => ask(instance, null)));
  const sum = (name: keyof Usage): number => all.reduce((total, each) => total + each[name], 0);
  return { cpuUs: sum('cpuUs'), statements: sum('statements') };
}

/** Returns the revision of a new write. */
async function mark(client: Client): Promise<number> {
  return (await client.put('mark', '')).revision;
}

/** Counts the revisions that have changed keys with the prefix, the changes, and their bytes. */
async function writesSince(
  client: Client,
  from: number,
  prefix: string,
): Promise<{ commits: number; operations: number; bytes: number }> {
  const end = await mark(client);
  const counts = { commits: 0, operations: 0, bytes: 0 };
  for await (const batch of client.watch({ prefix: '', from })) {
    if (batch.revision >= end) break;
    const events = batch.events.filter(({ key }) => key.startsWith(prefix));
    counts.commits += Math.min(1, events.length);
    counts.operations += events.length;
    for (const event of events)
      counts.bytes += Buffer.byteLength(event.key + (event.type === 'put' ? event.value : ''));
  }
  return counts;
}
