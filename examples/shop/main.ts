/**
 * `npm run shop`: a shop of three services on a Kvorum cluster, with a page that shows its orders.
 *
 * `npm run shop -- --orders 500 --kill 20 --seed 7` sends 500 orders while 20 processes are killed,
 * and ends with the consistency check: exit code 0 if it passes, 1 if it fails. `--scenario NAME`
 * does the same with one of the situations in scenarios.ts.
 */
import { PatroniCluster } from '../../test/etcd/patroni/patroni-cluster.ts';
import { whyNoPatroni } from '../../test/etcd/patroni/patroni-member.ts';
import { PostgresServer } from '../../test/support/processes/postgres.ts';
import type { CheckResult } from './check.ts';
import { orderAll, PRICES, Regulars } from './customers.ts';
import { openOrders, stoppedRuns } from './operations.ts';
import { readOptions } from './options.ts';
import type { Options } from './options.ts';
import { servePage } from './page-server.ts';
import type { ShopPage } from './page-server.ts';
import { killPrimaryHalfway } from './primary-killed.ts';
import { randomFrom } from './random.ts';
import { aboutOf } from './scenarios.ts';
import type { Scenario } from './scenarios.ts';
import { Shop } from './shop.ts';

const PIECES = 100_000;
/** Longer than the longest back-off of a step. */
const REPETITION_MS = 90_000;

/** Kills random processes, evenly spread over the orders. */
function killer(shop: Shop, { orders, kill }: Options, random: () => number): (accepted: number) => void {
  const processes = [...shop.nodes, ...shop.instances];
  let killed = 0;
  return (accepted) => {
    while (killed < kill && accepted >= ((killed + 1) * (orders ?? 0)) / (kill + 1)) {
      const victim = processes[Math.floor(random() * processes.length)];
      console.log(`${String(accepted).padStart(5)} orders accepted: kill -9 ${victim?.name ?? ''}`);
      victim?.kill();
      killed++;
    }
  };
}

/** Plays a scenario and checks the shop. Resolves with true if everything is as it must be. */
async function play(scenario: Scenario, shop: Shop, server: PostgresServer | null, seed: number): Promise<boolean> {
  const began = performance.now();
  const log = (line: string): void => {
    console.log(`${((performance.now() - began) / 1000).toFixed(1).padStart(6)} s  ${line}`);
  };
  log(aboutOf(scenario));
  const random = randomFrom(seed);
  const { kills = 0, outageSeconds = 0 } = scenario;
  let tasks = null as readonly string[] | null;
  const problems = await scenario.play({
    shop,
    server,
    regulars: new Regulars(shop, random),
    random,
    log,
    kills,
    outageMs: outageSeconds * 1000,
    leave: (left) => void (tasks = left),
  });
  if (tasks !== null) return printTasks(tasks, problems);
  log('waiting for the last orders');
  const result = await shop.settle();
  log('the check is done');
  return await printResult(shop, { ...result, problems: [...problems, ...result.problems] });
}

/** Returns true if the check has passed: nothing is wrong but what the tasks name. */
function printTasks(tasks: readonly string[], problems: readonly string[]): boolean {
  if (tasks.length > 0) console.log('These need a person:');
  for (const line of tasks) console.log(`  ${line}`);
  if (problems.length > 0) console.log('These are wrong:');
  for (const line of problems) console.log(`  ${line}`);
  const verdict = tasks.length === 0 ? 'The books are consistent.' : 'The rest of the books is consistent.';
  console.log(problems.length === 0 ? verdict : 'The check has FAILED.');
  return problems.length === 0;
}

/** Resolves with true if the check has passed. */
async function printResult(shop: Shop, { paid, cancelled, open, problems }: CheckResult): Promise<boolean> {
  console.log(`${paid} orders paid, ${cancelled} cancelled, ${open} open`);
  const stopped = await stoppedRuns(shop, open === 0 ? REPETITION_MS : 0);
  if (stopped.length === 0) console.log('No run is held or stuck.');
  const lines = [...problems, ...stopped, ...(open === 0 ? [] : await openOrders(shop))];
  for (const line of lines.slice(0, 20)) console.log(`  ${line}`);
  if (lines.length > 20) console.log(`  and ${lines.length - 20} more`);
  const isConsistent = open === 0 && lines.length === 0;
  console.log(isConsistent ? 'The books are consistent.' : 'The check has FAILED.');
  return isConsistent;
}

async function main(options: Options): Promise<void> {
  const stock = Object.fromEntries(Object.keys(PRICES).map((item) => [item, options.scenario?.pieces ?? PIECES]));
  if (options.db === 'patroni' && whyNoPatroni !== null) {
    throw new Error(`${whyNoPatroni}. On Debian: apt-get install patroni python3-etcd postgresql`);
  }
  const patroni = options.db === 'patroni' ? new PatroniCluster() : null;
  const server = options.db === 'postgres' ? await PostgresServer.start() : null;
  const { patienceMs, cells } = options;
  const postgres = server?.url ?? (await patroni?.listen()) ?? (options.db === 'sqlite' ? null : options.db);
  const canCutOff = options.orders === null && options.scenario === null; // the page has buttons for it
  const shop = new Shop({
    random: randomFrom(options.seed + 1),
    cells,
    stock,
    postgres,
    patroni,
    canCutOff,
    hasSmallPods: options.scenario?.hasSmallPods,
    patienceMs,
  });
  let page: ShopPage | null = null;
  const close = async (code: number): Promise<never> => {
    await page?.close();
    await shop.close({ keep: options.keep });
    await server?.stop();
    if (options.keep) console.log(`${patroni === null ? 'Databases and logs' : 'Logs'}: ${shop.folder}`);
    process.exit(code);
  };
  let closing: Promise<never> | null = null;
  const stop = (code: number): Promise<never> => (closing ??= close(code));
  process.once('SIGINT', () => void stop(130));
  process.once('SIGTERM', () => void stop(143));
  const nodes = cells === null ? 'three nodes' : `${cells} cells of three nodes`;
  console.log(`Starting ${nodes}, and two instances each of orders, payments and inventory.`);
  if (patroni !== null) console.log('Their databases are on three PostgreSQL servers under Patroni.');
  try {
    await shop.start();
    if (options.scenario !== null) {
      const hasPassed = await play(options.scenario, shop, server, options.seed);
      if (options.scenario.isExercise !== true) await stop(hasPassed ? 0 : 1);
      console.log('Ctrl-C closes the shop.');
      return;
    }
    if (options.orders === null) {
      page = await servePage(shop, options.port);
      console.log(`The shop is open: ${page.url}  Ctrl-C closes it.`);
      return;
    }
    const random = randomFrom(options.seed);
    const began = performance.now();
    await Promise.all([
      orderAll(shop, options.orders, random, killer(shop, options, random)),
      options.kill > 0 ? killPrimaryHalfway(shop, options.orders) : null,
    ]);
    const result = await shop.settle();
    const seconds = (performance.now() - began) / 1000;
    console.log(
      `${options.orders} orders in ${seconds.toFixed(1)} s: ${(options.orders / seconds).toFixed(0)} a second`,
    );
    await stop((await printResult(shop, result)) ? 0 : 1);
  } catch (error) {
    // After Ctrl-C, the databases are closed while a scenario still reads them.
    if (closing === null) console.error(error instanceof Error ? error.message : error);
    await stop(2);
  }
}

try {
  const options = readOptions();
  if (typeof options === 'string') console.log(options);
  else await main(options);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 2;
}
