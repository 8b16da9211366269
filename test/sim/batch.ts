/** Runs many seeds one after the other, for the workers of the command and for the tests. */
import { CellsFailure, CellsSimulation } from './cells/cells-simulation.ts';
import { ClusterSimulation, SimulationFailure, type SimulationReport } from './cluster-simulation.ts';
import { GeneratorFailure, isGenerator, playGenerator, type GeneratorName } from './generators.ts';
import { drawDamagePlan, drawPlan, drawShardPlan, type Plan } from './plan.ts';
import { ReactionsFailure, simulateReactions } from './reactions/reactions-simulation.ts';
import { Simulation, SimulationFailure as CoreFailure, type SimulationReport as CoreReport } from './simulation.ts';

/**
 * - `cluster`: whole nodes on virtual time.
 * - `shards`: small clusters whose only clients are instances of a service that share shards.
 * - `damage`: short runs with few calls, in each of which stored states are damaged.
 * - `cells`: services of the kit on two cells.
 * - `reactions`: a fleet of clients in trouble, with and without Kvorum's reactions to it.
 * - `core`: Raft cores alone, on a network that also duplicates and reorders, with learners and
 *   joint configurations.
 * - The others are in generators.ts.
 */
export type Layer = 'cluster' | 'shards' | 'damage' | 'cells' | 'reactions' | 'core' | GeneratorName;
/** Layers whose seeds have a plan, which can be shrunk. */
export type PlannedLayer = 'cluster' | 'shards' | 'damage';

export interface Totals {
  seeds: number;
  virtualMs: number;
  wallMs: number;
  ok: number;
  failed: number;
  unknown: number;
  elections: number;
  snapshots: number;
  faults: Record<string, number>;
  /** Hits of each coverage mark. */
  marks: Record<string, number>;
  /** Virtual milliseconds that the slowest seed needed in its quiet phase. */
  quietMs: number;
}

export function noTotals(): Totals {
  return {
    seeds: 0,
    virtualMs: 0,
    wallMs: 0,
    ok: 0,
    failed: 0,
    unknown: 0,
    elections: 0,
    snapshots: 0,
    faults: {},
    marks: {},
    quietMs: 0,
  };
}

export function addTotals(sum: Totals, more: Totals): void {
  sum.seeds += more.seeds;
  sum.virtualMs += more.virtualMs;
  sum.wallMs += more.wallMs;
  sum.ok += more.ok;
  sum.failed += more.failed;
  sum.unknown += more.unknown;
  sum.elections += more.elections;
  sum.snapshots += more.snapshots;
  for (const [kind, count] of Object.entries(more.faults)) sum.faults[kind] = (sum.faults[kind] ?? 0) + count;
  for (const [what, count] of Object.entries(more.marks)) sum.marks[what] = (sum.marks[what] ?? 0) + count;
  sum.quietMs = Math.max(sum.quietMs, more.quietMs);
}

export interface Failure {
  readonly layer: Layer;
  readonly seed: number;
  readonly message: string;
}

/** Runs one seed of one layer. */
export async function runSeed(layer: Layer, seed: number): Promise<Totals | Failure> {
  const began = performance.now();
  try {
    const totals = await totalsOf(layer, seed);
    totals.wallMs = performance.now() - began;
    return totals;
  } catch (error) {
    if (!isFinding(error)) throw error;
    return { layer, seed, message: error.message };
  }
}

/** True for a fault of the simulated system. Any other error is one of the simulator. */
export function isFinding(error: unknown): error is Error {
  return [SimulationFailure, CoreFailure, CellsFailure, ReactionsFailure, GeneratorFailure].some(
    (kind) => error instanceof kind,
  );
}

export function isPlanned(layer: Layer): layer is PlannedLayer {
  return layer === 'cluster' || layer === 'shards' || layer === 'damage';
}

async function totalsOf(layer: Layer, seed: number): Promise<Totals> {
  if (isGenerator(layer)) return await playGenerator(layer, seed).then(() => ({ ...noTotals(), seeds: 1 }));
  if (layer === 'reactions') return { ...noTotals(), seeds: 1, ...(await simulateReactions(seed)) };
  if (layer === 'cells') return { ...noTotals(), seeds: 1, ...(await new CellsSimulation(seed).run()) };
  return layer === 'core' ? ofCore(new Simulation(seed).run()) : ofCluster(await runCluster(seed, layer));
}

export function planOf(layer: PlannedLayer, seed: number): Plan {
  return { cluster: drawPlan, shards: drawShardPlan, damage: drawDamagePlan }[layer](seed);
}

export function runCluster(seed: number, layer: PlannedLayer = 'cluster'): Promise<SimulationReport> {
  return new ClusterSimulation(planOf(layer, seed)).run();
}

function ofCluster(report: SimulationReport): Totals {
  const { virtualMs, operations, elections, snapshots, faults, marks, quietMs } = report;
  return {
    ...noTotals(),
    seeds: 1,
    virtualMs,
    ...operations,
    elections,
    snapshots,
    faults: Object.fromEntries(faults),
    marks: Object.fromEntries(marks),
    quietMs,
  };
}

function ofCore(report: CoreReport): Totals {
  const { virtualMs, acknowledged, elections, snapshots, faults, marks } = report;
  const counts = { faults: { ...faults }, marks: { ...marks } };
  return { ...noTotals(), seeds: 1, virtualMs, ok: acknowledged, elections, snapshots, ...counts };
}
