/**
 * `npm run jepsen -- [options]`: runs real nodes under faults, and checks that they keep their
 * promises. See docs/internals/jepsen.md.
 */
import { mkdtempSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';

import './bundled-nodes.ts';
import { exitOnSignals } from '../../support/processes/leftovers.ts';
import { KvClient } from './kv-client.ts';
import { allNemeses, chooseNemeses } from './nemeses.ts';
import { findNetwork, NETWORKS, type NetworkChoice } from './networks/choose.ts';
import { run, type RunOptions } from './run.ts';
import { chooseScenarios, exitCode, runScenario, scenarios, type ScenarioResult } from './scenarios/index.ts';
import { RevisionLog } from './revision-log.ts';
import { chooseWorkloads } from './workloads.ts';

const USAGE = `npm run jepsen -- [options]

  --nodes N           processes of the cluster (default 5)
  --time SECONDS      of load with faults; starting, healing and checking come on top (default 60)
  --time round        as long as it takes to give each nemesis its turn
  --nemesis LIST      names, or partition, slow-network, network, process, machine, all, none (default all)
  --workload LIST     names, or all (default all)
  --rate N            operations a second, all workloads together (default 250)
  --clients N         clients of each workload (default 2 for each node)
  --network KIND      namespaces (needs root), proxy, or auto (default)
  --delay MS          one-way delay between the nodes, with which followers of three commit by themselves (default 0)
  --seed N            chooses faults, their times and the operations (default: a new one, printed)
  --out DIR           histories, verdict.json and report.html (default: a new directory, printed)
  --stale-reads       clients read stale: with cuts, the run has to end as a violation
  --scenario LIST     plays named stories instead (names, numbers, or all): docs/internals/scenarios.md.
                      --time is the length of those that have none of their own
  --defect LIST       seeds bugs in a scenario that has some: it has to end as a violation
  --list              what nemeses, workloads and scenarios there are, and which this machine can run
  --help

Exit code 0: ok. 2: a promise was broken. 1: nothing was shown (too little happened), or the lab failed.
`;

const EXIT_CODES = { ok: 0, violation: 2, void: 1, error: 1 };
const MAX_NODES = 9;
const DEFAULT_SECONDS = 60;

class UsageError extends Error {
  override readonly name = 'UsageError';
}

function parse(args: readonly string[]) {
  try {
    return parseArgs({
      args: [...args],
      options: {
        nodes: { type: 'string', default: '5' },
        time: { type: 'string' },
        nemesis: { type: 'string', default: 'all' },
        workload: { type: 'string', default: 'all' },
        rate: { type: 'string', default: '250' },
        clients: { type: 'string' },
        network: { type: 'string', default: 'auto' },
        delay: { type: 'string', default: '0' },
        seed: { type: 'string' },
        out: { type: 'string' },
        'stale-reads': { type: 'boolean', default: false },
        scenario: { type: 'string' },
        defect: { type: 'string' },
        list: { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    }).values;
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
}

function number(name: string, text: string, from: number, to: number): number {
  const value = Number(text);
  if (text.trim() === '' || !Number.isInteger(value) || value < from || value > to) {
    throw new UsageError(`--${name}: "${text}" is no whole number from ${from} to ${to}`);
  }
  return value;
}

function words(list: string): string[] {
  return list.split(',').map((word) => word.trim());
}

function say(text: string): void {
  process.stdout.write(`${text}\n`);
}

async function showList(network: NetworkChoice): Promise<void> {
  const { kind, why } = await findNetwork(network);
  say(`network: ${kind} (${why})\n\nnemeses:`);
  for (const { nemesis, layer, groups = [] } of allNemeses()) {
    const reason = await nemesis.probe();
    const group = [layer, ...groups].join(', ');
    say(`  ${nemesis.name.padEnd(18)} ${nemesis.about} [${group}]${reason === null ? '' : `; skipped: ${reason}`}`);
  }
  say('\nworkloads:');
  for (const { name, about } of chooseWorkloads(new KvClient(new RevisionLog()), ['all'])) {
    say(`  ${name.padEnd(18)} ${about}`);
  }
  say('\nscenarios:');
  for (const { number: ordinal, name, about } of scenarios) say(`  ${name.padEnd(18)} ${ordinal}: ${about}`);
}

interface PlayOptions {
  readonly seed: number;
  readonly network: NetworkChoice;
  readonly seconds: number | null;
  readonly defects: readonly string[];
  readonly out: string | undefined;
}

async function playScenarios(list: string, options: PlayOptions): Promise<number> {
  const { seed, network, seconds, defects, out } = options;
  const chosen = words(list).flatMap((word) => {
    try {
      return chooseScenarios(word);
    } catch (error) {
      throw new UsageError((error as Error).message);
    }
  });
  const known = chosen.flatMap((scenario) => scenario.defects ?? []);
  for (const defect of defects) {
    if (!known.includes(defect)) throw new UsageError(`--defect: "${defect}" is none of ${known.join(', ') || 'none'}`);
  }
  const results: ScenarioResult[] = [];
  for (const { name } of chosen) {
    const result = await runScenario(name, {
      seed,
      network,
      defects,
      say,
      ...(seconds === null ? {} : { seconds }),
      ...(out === undefined ? {} : { out: path.join(path.resolve(out), name) }),
    });
    results.push(result);
  }
  say('');
  for (const { number: ordinal, name, verdict, seconds, reasons } of results) {
    const [reason = ''] = reasons.map((text) => text.split('\n', 1)[0] ?? '');
    say(
      `${String(ordinal).padStart(2)}  ${name.padEnd(16)} ${verdict.padEnd(9)} ${seconds.toFixed(0)} s  ${reason}`.trimEnd(),
    );
  }
  const code = exitCode(results);
  const time = seconds === null ? '' : ` --time ${seconds}`;
  const seeded = defects.length === 0 ? '' : ` --defect ${defects.join(',')}`;
  if (code !== 0) {
    say(`once more: npm run jepsen -- --scenario ${list} --network ${network} --seed ${seed}${time}${seeded}`);
  }
  return code;
}

async function main(): Promise<number> {
  const given = parse(process.argv.slice(2));
  if (given.help) {
    say(USAGE);
    return 0;
  }
  const network = NETWORKS.find((kind) => kind === given.network);
  if (network === undefined) throw new UsageError(`--network: "${given.network}" is none of ${NETWORKS.join(', ')}`);
  if (given.list) {
    await showList(network);
    return 0;
  }
  const nodes = number('nodes', given.nodes, 1, MAX_NODES);
  const seed =
    given.seed === undefined
      ? Math.trunc(Math.random() * 2 ** 31) + 1
      : number('seed', given.seed, 1, Number.MAX_SAFE_INTEGER);
  const isRound = given.time === 'round' && given.scenario === undefined;
  const seconds = given.time === undefined || isRound ? null : number('time', given.time, 5, 86_400);
  if (given.scenario !== undefined) {
    const defects = given.defect === undefined ? [] : words(given.defect);
    return playScenarios(given.scenario, { seed, network, seconds, defects, out: given.out });
  }
  const { kind } = await findNetwork(network);
  const options: Omit<RunOptions, 'out' | 'command' | 'say' | 'signal'> = {
    nodes,
    seconds: isRound ? 'round' : (seconds ?? DEFAULT_SECONDS),
    nemeses: words(given.nemesis),
    workloads: words(given.workload),
    seed,
    rate: number('rate', given.rate, 1, 10_000),
    clients: number('clients', given.clients ?? String(2 * nodes), 1, 1000),
    network,
    delayMs: number('delay', given.delay, 0, 50),
    staleReads: given['stale-reads'],
  };
  try {
    chooseNemeses(allNemeses(), options.nemeses);
    chooseWorkloads(new KvClient(new RevisionLog()), options.workloads);
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
  const out = path.resolve(given.out ?? mkdtempSync(path.join(os.tmpdir(), 'kvorum-jepsen-')));
  const command =
    `npm run jepsen -- --nodes ${nodes} --time ${options.seconds} --nemesis ${given.nemesis} --workload ${given.workload}` +
    ` --rate ${options.rate} --clients ${options.clients} --network ${kind} --seed ${seed}` +
    (options.delayMs === 0 ? '' : ` --delay ${options.delayMs}`) +
    (options.staleReads === true ? ' --stale-reads' : '');
  const result = await run({ ...options, out, command, say });
  for (const line of [result.summary, ...result.coverage]) say(line);
  for (const text of result.violations) say(`VIOLATION ${text}`);
  for (const text of result.errors) say(`ERROR ${text}`);
  for (const text of result.voids) say(`VOID ${text}`);
  say(`${result.ok} ok, ${result.fail} fail, ${result.unknown} unknown; ${result.faults.length} faults`);
  if (result.followerCommits > 0) say(`followers have committed ${result.followerCommits} times by themselves`);
  say(path.join(out, 'report.html'));
  say(result.verdict === 'ok' ? 'ok' : `${result.verdict}, seed ${seed}; once more: ${command}`);
  return EXIT_CODES[result.verdict];
}

// The clean-up of the lab runs when the process exits.
exitOnSignals();

try {
  process.exit(await main());
} catch (error) {
  const text = error instanceof UsageError ? `${error.message} (--help says more)` : (error as Error).stack;
  process.stderr.write(`${text}\n`);
  process.exit(1);
}
