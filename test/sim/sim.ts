/**
 *   npm run sim
 *       runs as many seeds as a minute allows
 *   npm run sim -- --seeds 1000 [--from S] [--minutes M] [--jobs J]
 *       [--layer LAYER,LAYER|all]
 *   npm run sim -- --churn 72h [--from S]
 *       simulates so many hours of steady use, and checks that nothing grows
 *   npm run sim -- --seed N [--grid]
 *       replays one seed, step by step with --grid. Accepts the arguments that shrinking has
 *       printed: --faults=3,9 --clients=1 …
 *   npm run sim -- --scenario poison-shard [--seed N]
 *       runs a named scenario, or all; --list names them
 *
 * Exits with 0 if nothing was found, 2 after a finding, 1 after wrong arguments or an error of the
 * simulator.
 */
import { execFileSync } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { Worker } from 'node:worker_threads';
import { Random } from '../../src/testing/random.ts';
import { addTotals, isFinding, isPlanned, noTotals, planOf, type Failure, type Layer, type Totals } from './batch.ts';
import { CellsSimulation } from './cells/cells-simulation.ts';
import { Churn } from './churn.ts';
import { ClusterSimulation, SimulationFailure } from './cluster-simulation.ts';
import { FAILED_SEEDS } from './failed-seeds.ts';
import { isGenerator, playGenerator } from './generators.ts';
import { cutPlan, type Cut } from './plan.ts';
import { simulateReactions } from './reactions/reactions-simulation.ts';
import { SCENARIOS } from './scenarios/index.ts';
import { Story } from './scenarios/story.ts';
import { cutArguments, shrink } from './shrink.ts';
import type { Answer, Task } from './sim-worker.ts';
import { Simulation } from './simulation.ts';

const USAGE = `Usage: npm run sim -- [options]

  --seeds N        seeds to run (default: until --minutes are over)
  --from S         the first of them (default: a random one, which is printed)
  --minutes M      stop after so many minutes (default: 1 without --seeds, else no limit)
  --layer L,L      the layers share the time (default: cluster,core; all also repeats a few seeds that have failed)
                   cluster: whole nodes; core: Raft cores alone;
                   shards: small clusters whose only clients share the shards of a service;
                   damage: short runs, each with damaged states;
                   cells: services of the kit on two cells;
                   reactions: a fleet of clients in trouble, with and without hedging, withdrawals and handovers;
                   hosts: slow disks, links and processors, and hedged calls;
                   flows: generated flows, edits and faults against a model;
                   owners: generated programs with locks and shards;
                   transact: functions of transact from several clients, for strict serializability;
                   fleet: equal instances that scale, deploy and lose machines;
                   life: clusters that outlive their machines, with restores and old disks;
                   fuzz: damaged frames and handshakes
  --jobs J         workers (default: one a processor)
  --keep-going     go on after a failure
  --churn 72h      run so many simulated hours of steady use, and tell what was stored and remembered
  --seed N         run one seed of the cluster layer (or of another: --layer core) and tell about it
    --grid         every event with the state of all nodes beside it
    --nodes, --clients, --operations, --fault-phase-ms, --kinds=locks,leases, --faults=1,2,3: only a part of its plan
  --scenario NAME  play a scenario with shards, or several (NAME,NAME), or all; --seed N decides all chance (default: 1)
  --list           name the scenarios`;

const SHRINK_MS = 120_000;
const LAYERS: Readonly<Record<Layer, string>> = {
  cluster: 'whole clusters',
  shards: 'clusters with shards',
  damage: 'clusters with damaged states',
  cells: 'services on cells',
  reactions: 'fleets in trouble',
  core: 'Raft cores',
  hosts: 'sick hosts',
  flows: 'worlds of flows',
  owners: 'owners of locks and shards',
  transact: 'clients with transactions',
  fleet: 'fleets of equal instances',
  life: 'lives of clusters',
  fuzz: 'damaged frames',
};

function usage(message: string): never {
  console.error(`${message}\n\n${USAGE}`);
  process.exit(1);
}

const { values } = (() => {
  try {
    return parseArgs({
      options: {
        seeds: { type: 'string' },
        from: { type: 'string' },
        minutes: { type: 'string' },
        layer: { type: 'string', default: 'cluster,core' },
        jobs: { type: 'string' },
        'keep-going': { type: 'boolean', default: false },
        churn: { type: 'string' },
        seed: { type: 'string' },
        scenario: { type: 'string' },
        list: { type: 'boolean', default: false },
        grid: { type: 'boolean', default: false },
        nodes: { type: 'string' },
        clients: { type: 'string' },
        operations: { type: 'string' },
        'fault-phase-ms': { type: 'string' },
        kinds: { type: 'string' },
        faults: { type: 'string' },
        help: { type: 'boolean', default: false },
      },
    });
  } catch (error) {
    return usage((error as Error).message);
  }
})();

function number(name: string, text: string | undefined, least = 0): number | undefined {
  if (text === undefined) return undefined;
  const value = Number(text);
  if (!Number.isFinite(value) || value < least) usage(`--${name} must be a number of at least ${least}, not ${text}`);
  return value;
}

if (values.help) {
  console.log(USAGE);
} else if (values.list) {
  for (const { name, situation, expectation } of SCENARIOS) console.log(`${name}\n  ${situation}\n  → ${expectation}`);
} else if (values.scenario !== undefined) {
  process.exitCode = await scenarios(values.scenario);
} else if (values.churn !== undefined) {
  process.exitCode = await churn(values.churn);
} else if (values.seed === undefined) {
  process.exitCode = await many();
} else {
  process.exitCode = await one(number('seed', values.seed) ?? 0);
}

// Scenarios.

async function scenarios(text: string): Promise<number> {
  const names = text.split(',');
  const unknown = names.find((name) => name !== 'all' && !SCENARIOS.some((one) => one.name === name));
  if (unknown !== undefined) usage(`there is no scenario ${unknown}; --list names them`);
  const seed = number('seed', values.seed) ?? 1;
  let failures = 0;
  for (const one of SCENARIOS) {
    if (!names.includes('all') && !names.includes(one.name)) continue;
    try {
      console.log(`ok      ${one.name}: ${await Story.play(one, seed)}`);
    } catch (error) {
      failures++;
      console.error(`failed  ${(error as Error).message}`);
    }
  }
  return failures === 0 ? 0 : 2;
}

// Hours of steady use.

async function churn(text: string): Promise<number> {
  const hours = number('churn', text.replace(/h$/, ''), 1) ?? 1;
  const seed = number('from', values.from) ?? 1;
  try {
    const report = await new Churn(seed).run(hours, (line) => console.log(line));
    console.log(report);
    return 0;
  } catch (error) {
    console.error(error);
    return 2;
  }
}

// One seed.

async function one(seed: number): Promise<number> {
  const write = values.grid ? (line: string) => console.log(line) : null;
  try {
    const layer = layersOf(values.layer)[0]!;
    if (isGenerator(layer))
      await playGenerator(layer, seed, write ?? undefined).then(() => console.log('nothing found'));
    else if (layer === 'core') console.log(new Simulation(seed, write).run());
    else if (layer === 'cells') console.log(await new CellsSimulation(seed, write).run());
    else if (layer === 'reactions') console.log(await simulateReactions(seed, write));
    else console.log(await new ClusterSimulation(cutPlan(planOf(layer, seed), givenCut()), write).run());
    return 0;
  } catch (error) {
    if (!isFinding(error)) throw error;
    console.error(error.message);
    return 2;
  }
}

function givenCut(): Cut {
  const { faults, kinds } = values;
  return {
    nodes: number('nodes', values.nodes, 1),
    clients: number('clients', values.clients, 1),
    operations: number('operations', values.operations),
    faultPhaseMs: number('fault-phase-ms', values['fault-phase-ms']),
    kinds: kinds?.split(',').filter(Boolean),
    faults: faults === undefined ? undefined : faults.split(',').filter(Boolean).map(Number),
  };
}

// Many seeds.

async function many(): Promise<number> {
  const count = number('seeds', values.seeds, 1) ?? Infinity;
  const minutes = number('minutes', values.minutes) ?? (count === Infinity ? 1 : Infinity);
  // The only source of chance: the number is printed, and a failure prints its own seed.
  const from = number('from', values.from) ?? 1_000_000 + Math.floor(Math.random() * 1_000_000_000);
  const jobs = number('jobs', values.jobs, 1) ?? availableParallelism();
  const layers = layersOf(values.layer);
  const began = performance.now();
  const failures: Failure[] = [];
  const spentMs = { fresh: 0, repeated: 0 };
  console.log(
    `seeds from ${from}, ${count === Infinity ? `for ${minutes} min` : `${count} of them`}, ${jobs} workers, commit ${commit()}`,
  );
  for (const [position, layer] of layers.entries()) {
    const totals = noTotals();
    // Only one of them: together they would take all the time of their layer.
    const failedSeeds = values.layer === 'all' ? FAILED_SEEDS[layer] : undefined;
    const first = failedSeeds === undefined ? [] : [new Random(from).pick(failedSeeds)];
    // The layers that are left share the time that is left.
    const leftMs = began + minutes * 60_000 - performance.now();
    const deadline = performance.now() + leftMs / (layers.length - position);
    let next = 0;
    const nextTask = (): Task | null => {
      if (failures.length > 0 && !values['keep-going']) return null;
      if (first.length > 0) return { layer, seed: first.shift()! };
      // However short its time is, each layer gets a new seed.
      if (next >= count || (next > 0 && performance.now() > deadline)) return null;
      return { layer, seed: from + next++ };
    };
    const done = ({ seed, outcome }: Answer): void => {
      if (!('message' in outcome)) {
        spentMs[failedSeeds?.includes(seed) === true ? 'repeated' : 'fresh'] += outcome.wallMs;
        return addTotals(totals, outcome);
      }
      failures.push(outcome);
      console.error(`\n${layer}: ${outcome.message}\nreplay: npm run sim -- --layer ${layer} --seed ${seed} --grid`);
    };
    await Promise.all(Array.from({ length: Math.min(jobs, count) }, () => work(nextTask, done)));
    report(layer, totals, jobs);
    if (failures.length > 0 && !values['keep-going']) break;
  }

  const wallMs = performance.now() - began;
  console.log(
    `\n${failures.length === 0 ? 'nothing found' : `${failures.length} failures`} in ${(wallMs / 60_000).toFixed(1)} min`,
  );
  if (spentMs.repeated > 0)
    console.log(
      `fresh seeds took ${Math.round((100 * spentMs.fresh) / (spentMs.fresh + spentMs.repeated))} % of the time`,
    );
  const first = failures.find(({ layer }) => isPlanned(layer));
  if (first !== undefined) await tellSmallest(first);
  return failures.length === 0 ? 0 : 2;
}

function layersOf(text: string): readonly Layer[] {
  const all = Object.keys(LAYERS);
  const names = text === 'all' ? all : text.split(',');
  const unknown = names.find((name) => !all.includes(name));
  if (unknown !== undefined) usage(`there is no layer ${unknown}: choose all, or some of ${all.join(',')}`);
  return names as Layer[];
}

/** Keeps one worker busy until no task is left. */
function work(nextTask: () => Task | null, done: (answer: Answer) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(new URL('./sim-worker.ts', import.meta.url));
    let task: Task | null = null;
    const give = (): void => {
      task = nextTask();
      if (task === null) void worker.terminate();
      else worker.postMessage(task);
    };
    worker.on('message', (answer: Answer) => {
      done(answer);
      give();
    });
    worker.on('error', reject);
    // A seed that waits for nothing ends its worker too.
    worker.on('exit', () => (task === null ? resolve() : reject(new Error(`${task.layer}: seed ${task.seed} hangs`))));
    give();
  });
}

function report(layer: Layer, totals: Totals, jobs: number): void {
  const { seeds, virtualMs, wallMs, ok, failed, unknown, elections, snapshots, faults, marks, quietMs } = totals;
  const whole = (value: number): string => Math.round(value).toLocaleString('en-US');
  // Sums the busy time of each worker, without the time that it waits for the last seed of another.
  const speed = wallMs === 0 ? 0 : (virtualMs / wallMs) * jobs;
  console.log(`\n${LAYERS[layer]}: ${whole(seeds)} seeds`);
  if (isGenerator(layer)) return;
  console.log(`  ${whole(virtualMs / 60_000)} simulated minutes, ${whole(speed)} a wall minute with ${jobs} workers`);
  const refused = layer !== 'core' ? `, ${whole(failed)} refused, ${whole(unknown)} without an answer` : '';
  console.log(`  ${whole(ok)} operations acknowledged${refused}`);
  if (layer !== 'cells') console.log(`  ${whole(elections)} elections, ${whole(snapshots)} snapshots installed`);
  const list = (counts: Record<string, number>): string =>
    Object.entries(counts)
      .toSorted(([, a], [, b]) => b - a)
      .map(([what, times]) => `${what} ${whole(times)}`)
      .join(', ') || 'none';
  console.log(`  faults: ${list(faults)}`);
  if (quietMs > 0) console.log(`  whole again after ${whole(quietMs)} ms without faults at most`);
  console.log(`  reached: ${list(marks)}`);
}

async function tellSmallest({ layer, seed }: Failure): Promise<void> {
  if (!isPlanned(layer)) return;
  const plan = planOf(layer, seed);
  const deadline = performance.now() + SHRINK_MS;
  console.log(`\nshrinking seed ${seed}, at most ${SHRINK_MS / 60_000} min`);
  try {
    await new ClusterSimulation(plan).run();
    console.log('it does not fail again: chance came in from somewhere, which is a bug of the simulator');
  } catch (error) {
    if (!(error instanceof SimulationFailure)) throw error;
    const { cut, failure, runs } = await shrink(plan, error, () => performance.now() > deadline);
    console.log(`after ${runs} runs: ${failure.message}`);
    console.log(`replay: npm run sim -- --layer ${layer} --seed ${seed}${cutArguments(cut)} --grid`);
  }
}

function commit(): string {
  try {
    return execFileSync('git', ['rev-parse', '--short', 'HEAD'], { encoding: 'utf8' }).trim();
  } catch {
    return 'unknown';
  }
}
