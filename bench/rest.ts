/** Measures CPU and memory of members that no client uses. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from './cluster.ts';
import { cpuPercent } from './machine.ts';
import { highest, type Figures } from './result.ts';

export interface RestOptions {
  /** Time between the start of the cluster and the measurement. */
  readonly warmupSeconds: number;
  readonly seconds: number;
}

/** Returns the mean CPU of the members, that of each role, and the highest resident memory. */
export async function measureRest(cluster: Cluster, { warmupSeconds, seconds }: RestOptions): Promise<Figures> {
  await sleep(warmupSeconds * 1000);
  const percents = await Promise.all(cluster.pids().map(async (pid) => await cpuPercent([pid], seconds)));
  const resident = cluster.residentMiB('VmRSS');
  const unshared = cluster.residentMiB('RssAnon');
  // Asked last, since the request is a use of the cluster.
  const leader = await cluster.leader();
  if (leader === null) throw new Error('the cluster has no leader');
  return {
    cpuPercent: mean(percents),
    leaderCpuPercent: percents[leader] ?? null,
    followerCpuPercent: mean(percents.filter((_, node) => node !== leader)),
    rssMiB: highest(resident),
    privateMiB: highest(unshared),
  };
}

function mean(values: readonly (number | null)[]): number | null {
  return values.every((value) => value !== null) ? values.reduce((sum, value) => sum + value, 0) / values.length : null;
}
