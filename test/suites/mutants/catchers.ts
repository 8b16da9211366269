/**
 * Catchers of defects: the unit tests of each area, and the simulators. A catcher reports *caught*
 * only for a failed assertion, never for code that does not load.
 */
import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { run, type Finished } from './process.ts';
import type { Area } from './types.ts';

export interface Outcome {
  readonly verdict: 'caught' | 'passed' | 'broken';
  readonly seconds: number;
  /** If caught: the test or the violation. If broken: the other error. */
  readonly detail: string;
  /** Number of seeds that a simulator has run, the failing one included. */
  readonly seeds: number | null;
}

export interface Catcher {
  readonly name: string;
  readonly simulator: boolean;
  run(tree: string, limitSeconds: number): Promise<Outcome>;
}

export interface Seeds {
  readonly core: number;
  readonly cluster: number;
}

const node = process.execPath;
/** Number of runs of a test whose failure does not repeat. */
const MAX_TRIES = 3;

/** Part of vitest's JSON report. */
interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly message: string;
    readonly assertionResults: readonly { readonly status: string; readonly fullName: string }[];
  }[];
}

function timedOut(finished: Finished, what: string): Outcome {
  return { verdict: 'caught', seconds: finished.seconds, detail: `time-out: ${what} does not end`, seeds: null };
}

function lastLine(output: string): string {
  return output.trimEnd().split('\n').at(-1) ?? '';
}

function shortened(text: string): string {
  return text.slice(0, 300);
}

/** File of the failed test that the detail of an outcome names. */
export function testFileIn(detail: string): string | undefined {
  return /^test\/\S+\.ts(?=:)/.exec(detail)?.[0];
}

/** Runs the test files whose path contains one of `paths`. Mode `quick`: those of `npm test`. */
export function vitest(name: string, paths: readonly string[], mode: 'test' | 'quick' = 'test'): Catcher {
  const runTests = async (tree: string, limitSeconds: number, only: readonly string[]): Promise<Outcome> => {
    const file = join(tree, `vitest-${name.replaceAll(/\W+/g, '-')}.json`);
    await rm(file, { force: true });
    const reporters = ['--reporter=json', `--outputFile=${file}`];
    const program = join(tree, 'node_modules/vitest/vitest.mjs');
    const args = [program, 'run', '--mode', mode, '--maxWorkers', '1', '--bail', '1', ...reporters, ...only];
    const finished = await run(node, args, tree, limitSeconds);
    if (finished.timedOut) return timedOut(finished, name);
    const { code, seconds } = finished;
    if (code === 0) return { verdict: 'passed', seconds, detail: '', seeds: null };
    const report = existsSync(file) ? (JSON.parse(await readFile(file, 'utf8')) as Report) : null;
    for (const { name: path, assertionResults } of report?.testResults ?? []) {
      const failed = assertionResults.find(({ status }) => status === 'failed');
      if (failed === undefined) continue;
      const where = path.slice(path.indexOf('/test/') + 1);
      return { verdict: 'caught', seconds, detail: `${where}: ${failed.fullName}`, seeds: null };
    }
    const suite = report?.testResults.find(({ message }) => message !== '');
    if (report !== null && suite === undefined && finished.output.includes('Unhandled')) {
      return { verdict: 'caught', seconds, detail: `${name}: an error that no test awaits`, seeds: null };
    }
    return { verdict: 'broken', seconds, detail: shortened(suite?.message ?? lastLine(finished.output)), seeds: null };
  };
  return {
    name,
    simulator: false,
    async run(tree, limitSeconds) {
      let seconds = 0;
      for (let tries = 0; ; tries++) {
        const outcome = await runTests(tree, limitSeconds, paths);
        seconds += outcome.seconds;
        const file = testFileIn(outcome.detail);
        if (outcome.verdict !== 'caught' || file === undefined) return { ...outcome, seconds };
        // A single failure on a busy machine proves nothing, and hides the tests after it. So the
        // file must fail again when it runs alone.
        const again = await runTests(tree, limitSeconds, [file]);
        seconds += again.seconds;
        if (again.verdict !== 'passed') return { ...outcome, seconds };
        if (tries === MAX_TRIES - 1) return { ...again, seconds };
      }
    },
  };
}

/**
 * Runs the seeds in `seeds.ts`, which ends with exit code 2 and a line of JSON after a violation.
 */
function seeds(name: 'core' | 'cluster' | 'shards', count: number): Catcher {
  return {
    name: `${name} simulator`,
    simulator: true,
    async run(tree, limitSeconds) {
      const args = [join(tree, 'test/suites/mutants/seeds.ts'), name, '--seeds', String(count)];
      const finished = await run(node, args, tree, limitSeconds);
      if (finished.timedOut) return timedOut(finished, `the ${name} simulator`);
      const { code, seconds } = finished;
      const line = lastLine(finished.output);
      if ((code !== 0 && code !== 2 && code !== 13) || !line.startsWith('{')) {
        return { verdict: 'broken', seconds, detail: shortened(line), seeds: null };
      }
      const told = JSON.parse(line) as { seeds: number; seed: number | null; message: string | null };
      if (code === 0) return { verdict: 'passed', seconds, detail: '', seeds: told.seeds };
      return { verdict: 'caught', seconds, detail: `seed ${told.seed}: ${told.message}`, seeds: told.seeds };
    },
  };
}

const flowSearch = (name: string, options: string): Catcher => ({
  name,
  simulator: true,
  async run(tree, limitSeconds) {
    const args = [join(tree, 'test/kit/flow/generated/search.ts'), ...options.split(' '), '--bail'];
    const finished = await run(node, args, tree, limitSeconds);
    if (finished.timedOut) return timedOut(finished, 'npm run flows');
    const { code, seconds, output } = finished;
    const worlds = output.match(/^seed /gmu)?.length ?? 0;
    const [, wrong] = /^ {2}((?:race )?case .*)/mu.exec(output) ?? [];
    if (code === 0) return { verdict: 'passed', seconds, detail: '', seeds: worlds };
    if (wrong === undefined) return { verdict: 'broken', seconds, detail: shortened(lastLine(output)), seeds: null };
    return { verdict: 'caught', seconds, detail: shortened(wrong), seeds: worlds };
  },
});

const generatedFlows = [
  flowSearch('generated races', '--races --cases 2000 --world 1000 --seed 5'),
  // Four seeds in a row have all kinds of worlds.
  flowSearch('generated flows', '--cases 4000 --world 1000 --seed 4'),
];

const raftTests = vitest('raft tests', ['test/raft/', 'test/support/invariants/']);
const machineTests = vitest('machine tests', ['test/machine/', 'test/kv/', 'test/lock/']);
const storageTests = vitest('storage tests', ['test/storage/']);
const nodeTests = vitest('node tests', ['test/node/']);
const transportTests = vitest('transport tests', ['test/transport/']);
const admissionTests = vitest('admission tests', [
  'test/transport/admission',
  'test/node/admission',
  'test/node/bootstrap-decision',
  'test/node/wire',
]);
const gossipTests = vitest('gossip tests', ['test/gossip/']);
const gossipDriverTests = vitest('gossip of nodes', ['test/node/gossip/']);
const membersTests = vitest('members tests', [
  'test/node/membership/',
  'test/node/admission',
  'test/node/agent',
  'test/transport/admission',
  'test/transport/join-token',
]);
const shardTests = vitest('shard tests', [
  'test/shard/',
  'test/client/shards/',
  'test/client/updates/',
  'test/node/shards',
  'test/machine/',
]);
const transactionTests = vitest('transaction tests', [
  'test/client/transactions/',
  'test/kit/tx/service-transact',
  'test/kv/store.property',
  'test/machine/range-condition',
]);
const kitTests = vitest('kit tests', [
  'test/kit/tx/',
  'test/kit/flow/',
  'test/kit/topic/versions/',
  'test/kit/failover/',
  'test/kit/cells/',
]);
const cellTests = vitest('simulation of services on cells', ['test/sim/cells/']);
const crashTests = vitest('scenarios crashed at every step', ['test/sim/crash']);

/** Tests without a simulator, cheapest first. */
export const TESTS: Readonly<Record<Area, readonly Catcher[]>> = {
  raft: [raftTests, crashTests, nodeTests],
  machine: [machineTests, nodeTests],
  storage: [storageTests, nodeTests],
  replica: [nodeTests],
  transport: [admissionTests, transportTests, nodeTests],
  gossip: [gossipTests, gossipDriverTests],
  members: [membersTests, nodeTests],
  shards: [shardTests],
  transactions: [transactionTests],
  kit: [kitTests, cellTests],
  flows: [kitTests],
};

/** The Raft cores alone, then whole nodes with clients whose history is checked. */
export function simulators(area: Area, { core, cluster }: Seeds): readonly Catcher[] {
  // The tests of gossip, transactions and the kit contain simulations of their own.
  if (area === 'gossip' || area === 'transactions' || area === 'kit') return [];
  if (area === 'flows') return generatedFlows;
  // Small clusters with nothing but shards. Four of their seeds take as long as one of a whole
  // cluster.
  if (area === 'shards') return cluster > 0 ? [seeds('shards', 4 * cluster)] : [];
  const whole = cluster > 0 ? [seeds('cluster', cluster)] : [];
  return area === 'raft' && core > 0 ? [seeds('core', core), ...whole] : whole;
}
