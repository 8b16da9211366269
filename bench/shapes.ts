/** Measures the shapes on Kvorum and etcd in turn, while both clusters are alive. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from './cluster.ts';
import { highest, type Figures, type Round } from './result.ts';
import type { Shape, ShapePlan } from './shape-table.ts';

export interface ShapesOptions {
  readonly plan: ShapePlan;
  readonly rounds: number;
  /** True if each shape begins with a pair that does not count. */
  readonly hasWarmUp: boolean;
  readonly say: (text: string) => void;
}

/** Time after a run whose CPU still counts, since servers write and collect after their answers. */
const SETTLE_MS = 300;

export async function* measureShapes(
  kvorum: Cluster,
  etcd: Cluster | null,
  { plan, rounds, hasWarmUp, say }: ShapesOptions,
): AsyncGenerator<Round> {
  for (const cluster of etcd === null ? [kvorum] : [kvorum, etcd]) {
    const { failed, firstError } = await cluster.runShape(plan.fill);
    if (failed > 0) throw new Error(`${cluster.kind} did not store ${failed} keys: ${firstError}`);
    await sleep(SETTLE_MS);
  }
  for (const shape of plan.shapes) {
    for (let round = hasWarmUp ? 0 : 1; round <= rounds; round++) {
      const ours = await measureRun(kvorum, shape, say);
      const theirs = etcd === null ? null : await measureRun(etcd, shape, say);
      const title = round === 0 ? 'warm-up' : `round ${round} of ${rounds}`;
      say(`${shape.name}, ${title}: ${textOf(ours)}${theirs === null ? '' : `; etcd ${textOf(theirs)}`}`);
      if (round > 0) yield { shape: shape.name, kvorum: ours, other: theirs };
    }
  }
}

async function measureRun(cluster: Cluster, shape: Shape, say: (text: string) => void): Promise<Figures> {
  const before = cluster.cpuSeconds();
  const { p50Ms, p99Ms, failed, firstError } = await cluster.runShape(shape);
  await sleep(SETTLE_MS);
  const after = cluster.cpuSeconds();
  if (failed > 0) say(`${shape.name}: ${failed} calls failed on ${cluster.kind}, first with: ${firstError}`);
  const cpuSeconds = before === null || after === null ? null : after - before;
  return { cpuSeconds, p50Ms, p99Ms, failed, peakRssMiB: highest(cluster.residentMiB('VmHWM')) };
}

function textOf({ cpuSeconds, p50Ms, p99Ms }: Figures): string {
  return `CPU ${cpuSeconds?.toFixed(2) ?? '-'} s, p50 ${p50Ms?.toFixed(1)} ms, p99 ${p99Ms?.toFixed(1)} ms`;
}
