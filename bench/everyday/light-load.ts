/**
 * The case `light` measures members that get few puts, before and after a load has warmed them.
 * Each round has new clusters, because members get cheaper while V8 compiles their code.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from '../cluster.ts';
import { EtcdCluster } from '../etcd-cluster.ts';
import { provideLoadPrograms } from '../etcd-tools.ts';
import { countFailed, percentile, type Call } from '../hosts/calls.ts';
import { CHECKOUT, KvorumCluster } from '../kvorum-cluster.ts';
import { cpuPercent } from '../machine.ts';
import { highest, type Figures } from '../result.ts';
import type { EverydayCase, EverydayRun } from './everyday-case.ts';
import type { Sample } from './everyday-report.ts';

const VALUE_BYTES = 256;
/** Puts a second. */
const LOW_RATE = 10;
const HIGH_RATE = 200;
/** The high rate runs for this share of the time: it has enough calls by then. */
const HIGH_RATE_SHARE = 1 / 3;
/** The load that warms a cluster has as many puts as half an hour at the low rate. */
const WARMING_RATE = 1000;
const WARMING_SECONDS = 18;
/** Time after the start of the members, in which they end their first work. */
const START_MS = 2000;

export const LIGHT: EverydayCase = {
  description: "Measure members under a light load of puts from etcd's Go client.",
  help: `
Shapes:
  rate-10   10 puts a second, at random times. All clusters get them at once, and so share the
            noise of the machine. The warm-up has this rate too
  rate-200  200 puts a second, for a third of the time. The clusters take turns
  warm-10, warm-200
            the same again, after each cluster has served 18,000 further puts

The load program needs Go and etcd's Go client: see npm run bench -- --help.`,
  otherSystems: ['etcd'],
  own: ['kvorum'],
  seconds: 30,
  warmupSeconds: 30,
  figures: [
    { key: 'cpuPercent', title: 'CPU % of a core, 3 members', digits: 1, better: 'less' },
    { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
    { key: 'p99Ms', title: 'p99 ms', digits: 1, better: 'less' },
    { key: 'rssMiB', title: 'RSS MiB', digits: 0, better: 'less' },
    { key: 'privateMiB', title: 'without mapped files', digits: 0, better: 'less' },
    { key: 'failed', title: 'failed', digits: 0, better: 'less' },
  ],
  measure,
};

async function* measure(run: EverydayRun): AsyncGenerator<Sample> {
  const { sandbox, seconds, warmupSeconds } = run;
  const programs = provideLoadPrograms(['steady'], run.loadProgram, run.say);
  const put = async (cluster: Cluster, rate: number, forSeconds: number): Promise<Figures> => {
    const args = ['put', `${rate}`, `${VALUE_BYTES}`, cluster.clientAddresses().join(',')];
    const load = sandbox.converse(join(programs, 'steady'), args);
    await load.ready();
    const percent = await cpuPercent(cluster.pids(), forSeconds);
    const calls = JSON.parse(await load.output()) as Call[];
    return {
      cpuPercent: percent,
      p50Ms: percentile(calls, 0.5),
      p99Ms: percentile(calls, 0.99),
      rssMiB: highest(cluster.residentMiB('VmRSS')),
      privateMiB: highest(cluster.residentMiB('RssAnon')),
      failed: countFailed(calls),
    };
  };
  for (let round = 1; round <= run.rounds; round++) {
    const clusters = [...(await startClusters(run, programs))];
    await sleep(START_MS);
    const putToAll = (phase: string, forSeconds: number): Promise<Sample[]> =>
      Promise.all(
        clusters.map(async ([system, cluster]) => {
          return { shape: `${phase}-${LOW_RATE}`, round, system, figures: await put(cluster, LOW_RATE, forSeconds) };
        }),
      );
    for (const phase of ['rate', 'warm']) {
      if (phase === 'warm') for (const [, cluster] of clusters) await put(cluster, WARMING_RATE, WARMING_SECONDS);
      if (warmupSeconds > 0) await putToAll(phase, warmupSeconds);
      yield* await putToAll(phase, seconds);
      for (const [system, cluster] of clusters) {
        const figures = await put(cluster, HIGH_RATE, seconds * HIGH_RATE_SHARE);
        yield { shape: `${phase}-${HIGH_RATE}`, round, system, figures };
      }
    }
    for (const [, cluster] of clusters) await cluster.remove();
  }
}

/** Returns the clusters by the name of their system. */
async function startClusters(
  { sandbox, etcd, checkouts }: EverydayRun,
  programs: string,
): Promise<Map<string, Cluster>> {
  const clusters = new Map<string, Cluster>();
  for (const [at, checkout] of [CHECKOUT, ...checkouts].entries()) {
    clusters.set(at === 0 ? 'kvorum' : checkout, await KvorumCluster.createOf(checkout, sandbox, `kvorum-${at}`));
  }
  if (etcd !== null) clusters.set('etcd', await EtcdCluster.create(sandbox, 'etcd', { server: etcd, programs }));
  await Promise.all([...clusters.values()].map((cluster) => cluster.start()));
  return clusters;
}
