/** `flows --cells N` and `events --cells N`: the same service on N cells, and on one cluster. */
import { KvorumCluster } from './kvorum-cluster.ts';
import { mainThreadSeconds } from './machine.ts';
import type { ProcessSandbox } from './process-sandbox.ts';
import type { Via } from './cluster.ts';
import type { Figures, LoadResult } from './result.ts';

export interface ServiceLoad {
  /** Cell 0, or the only cluster. */
  readonly cluster: KvorumCluster;
  /** Endpoints of each cell. Null for one cluster. */
  readonly cells: readonly (readonly string[])[] | null;
  /** Called after the warm-up. */
  readonly measuring: () => void;
}

export type RunService = (load: ServiceLoad) => Promise<LoadResult & { readonly serviceCpuUs: number }>;

/** Figures that follow those of the case. */
export const CELL_FIGURES = [
  { key: 'totalCpuUs', title: 'both', digits: 1, better: 'less' },
  { key: 'leaderUs', title: 'main thread of the busiest leader', digits: 1, better: 'less' },
  { key: 'syncs', title: 'fsyncs/op', digits: 3, better: 'less' },
] as const;

/** Measures a service on new clusters. `count`: number of cells, or null for one cluster. */
export async function measureCells(
  sandbox: ProcessSandbox,
  { name, via, count }: { readonly name: string; readonly via: Via; readonly count: number | null },
  runService: RunService,
): Promise<Figures> {
  const home = await KvorumCluster.create(sandbox, `${name}-0`, via);
  await home.start();
  const clusters = [home];
  while (clusters.length < (count ?? 1)) {
    const cell = await home.createSibling(`${name}-${clusters.length}`);
    await cell.start();
    clusters.push(cell);
  }
  if (count !== null) await home.command('cells', 'init', ...clusters.map((cell) => cell.urls().join(',')));
  const leaders = await leaderPids(clusters);
  const read = (): (number | null)[] => [
    ...clusters.map((cell) => cell.cpuSeconds()),
    ...leaders.map((pid) => mainThreadSeconds(pid)),
  ];
  let before = read();
  let syncsBefore = Promise.resolve(0);
  const { ops, perSecond, p50Ms, p99Ms, serviceCpuUs } = await runService({
    cluster: home,
    cells: count === null ? null : clusters.map((cell) => cell.endpoints()),
    measuring: () => {
      before = read();
      syncsBefore = countSyncs(clusters);
    },
  });
  const used = read().map((after, at) => (((after ?? Number.NaN) - (before[at] ?? Number.NaN)) / ops) * 1e6);
  const syncs = ((await countSyncs(clusters)) - (await syncsBefore)) / ops;
  const hasSameLeaders = String(await leaderPids(clusters)) === String(leaders);
  for (const cell of clusters) await cell.remove();
  const figures = { perSecond, p50Ms, p99Ms, serviceCpuUs, syncs };
  // Only Linux reports the CPU time of other processes.
  if (used.some(Number.isNaN)) return figures;
  const serversUs = used.slice(0, clusters.length).reduce((sum, each) => sum + each);
  return {
    ...figures,
    cpuMicrosecondsPerOp: serversUs,
    totalCpuUs: serviceCpuUs + serversUs,
    leaderUs: hasSameLeaders ? Math.max(...used.slice(clusters.length)) : null,
  };
}

async function countSyncs(clusters: readonly KvorumCluster[]): Promise<number> {
  const counts = await Promise.all(clusters.map((cell) => cell.messages()));
  return counts.reduce((sum, count) => sum + (count?.syncs ?? 0), 0);
}

async function leaderPids(clusters: readonly KvorumCluster[]): Promise<number[]> {
  return await Promise.all(
    clusters.map(async (cell, index) => {
      const leader = await cell.leader();
      if (leader === null) throw new Error(`cell ${index} has no leader`);
      return cell.pids()[leader]!;
    }),
  );
}
