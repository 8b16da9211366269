/**
 * `node test/etcd/go.ts` runs `concurrency.Mutex` and `Election` of etcd's Go client on three
 * nodes, and kills the leader five times. Exit code 1: two holders, a lost session, or no progress.
 */
import { Cluster } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';
import { canRun } from '../support/needs.ts';
import { ClientProcess } from './clients/client-process.ts';
import { buildGoProgram, goClient } from './clients/go-program.ts';

const KILLS = 5;
/** Locks and terms between two kills. Together the rounds last longer than a session's TTL. */
const ENTRIES = 150;
const TIME_LIMIT_MS = 600_000;

function countsOf({ stdout }: ClientProcess): { readonly locks: number; readonly terms: number } {
  const [locks = 0, terms = 0] = (stdout.split('\n').at(-2) ?? '').split(' ').map(Number);
  return { locks, terms };
}

async function awaitProgress(recipes: ClientProcess): Promise<void> {
  const before = countsOf(recipes);
  const hasProgressed = (): boolean => {
    const { locks, terms } = countsOf(recipes);
    return !recipes.isRunning || (locks >= before.locks + ENTRIES && terms >= before.terms + ENTRIES);
  };
  await until(hasProgressed, { what: `${ENTRIES} more locks and terms`, pollMs: 200, explain: () => recipes.stderr });
}

async function run(cluster: Cluster): Promise<void> {
  const program = buildGoProgram('recipes', cluster.directory);
  await cluster.startAll();
  const recipes = new ClientProcess([program, ...cluster.nodes.map(({ url }) => url)], TIME_LIMIT_MS);
  await awaitProgress(recipes);
  for (let kill = 1; kill <= KILLS && recipes.isRunning; kill++) {
    const leader = await cluster.leader();
    const { locks, terms } = countsOf(recipes);
    console.log(`${locks} locks, ${terms} terms: kill -9 ${leader.name}, the leader`);
    await leader.kill('SIGKILL');
    await awaitProgress(recipes);
    await leader.restart();
  }
  await recipes.output();
  const { locks, terms } = countsOf(recipes);
  console.log(`PASSED: ${locks} locks and ${terms} terms, each with one holder; no session has expired.`);
}

if (canRun(goClient())) {
  const cluster = await Cluster.create();
  try {
    await run(cluster);
  } catch (error) {
    console.log(`${cluster.logTails()}\nFAILED: ${(error as Error).message}`);
    process.exitCode = 1;
  }
  await cluster.destroy();
  process.exit();
}
