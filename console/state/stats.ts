/**
 * Measurements of the members over time. Members send whole series once, and then the values of
 * each second. The clocks of members differ, so the series are aligned at their ends.
 */
import type { ClusterStats, MemberStats as ReportedStats, StatsColumn, StatsValues } from '../../src/api/inspect.ts';

/** The compiler compares this list with the columns that members send. */
const METRICS = Object.keys({
  writes: true,
  writeP50Ms: true,
  writeP99Ms: true,
  reads: true,
  readP50Ms: true,
  readP99Ms: true,
  syncMs: true,
  loopDelayMs: true,
  bytes: true,
  keys: true,
  locks: true,
  leases: true,
} satisfies Record<StatsColumn, true>) as readonly StatsColumn[];

export type Metric = StatsColumn;
/** Values of one step; null: no such call. */
export type Step = StatsValues;
export type Columns = Readonly<Partial<Record<Metric, readonly (number | null)[]>>>;

export interface MemberStats extends Pick<ReportedStats, 'name' | 'roundTripMs' | 'now' | 'status'> {
  readonly appliedIndex?: number | null;
  readonly startedMs?: number | null;
  readonly seconds?: Columns;
  readonly minutes?: Columns;
}

export interface StatsFrame extends Pick<ClusterStats, 'timeMs'> {
  readonly members: readonly MemberStats[];
}

export interface MemberSeries {
  readonly latest: MemberStats;
  readonly seconds: readonly Step[];
  readonly minutes: readonly Step[];
  /** Seconds since the last complete minute. */
  readonly part: number;
}

export type AllSeries = ReadonlyMap<string, MemberSeries>;

/**
 * Log position of the member that sent the frame, or of the most advanced member if an agent sent
 * it. It grows with each change, also with the renewal of a lease. Null if no member has reported.
 */
export function logPositionOf({ members }: StatsFrame, sender: string | null): number | null {
  const own = members.find(({ name }) => name === sender)?.appliedIndex ?? null;
  const most = Math.max(...members.map(({ appliedIndex }) => appliedIndex ?? -1));
  return own ?? (most < 0 ? null : most);
}

export const SECONDS = 300;
export const MINUTES = 360;

export function mergeStats(before: AllSeries, frame: StatsFrame): AllSeries {
  return new Map(frame.members.map((member) => [member.name, mergeMember(before.get(member.name), member)]));
}

function mergeMember(before: MemberSeries | undefined, member: MemberStats): MemberSeries {
  if (member.seconds !== undefined || before === undefined) {
    const seconds = member.seconds === undefined ? [member.now ?? NOTHING] : stepsOf(member.seconds);
    return { latest: member, seconds, minutes: stepsOf(member.minutes ?? {}), part: 0 };
  }
  const seconds = [...before.seconds.slice(1 - SECONDS), member.now ?? NOTHING];
  const part = before.part + 1;
  if (part < 60) return { latest: member, seconds, minutes: before.minutes, part };
  const minutes = [...before.minutes.slice(1 - MINUTES), meanOf(seconds.slice(-60))];
  return { latest: member, seconds, minutes, part: 0 };
}

function stepsOf(columns: Columns): Step[] {
  const length = Math.max(0, ...METRICS.map((metric) => columns[metric]?.length ?? 0));
  return Array.from({ length }, (_, at) => stepOf((metric) => columns[metric]?.[at] ?? null));
}

function meanOf(steps: readonly Step[]): Step {
  return stepOf((metric) => mean(steps.map((step) => step[metric])));
}

function stepOf(value: (metric: Metric) => number | null): Step {
  return Object.fromEntries(METRICS.map((metric) => [metric, value(metric)])) as unknown as Step;
}

const NOTHING = stepOf(() => null);

export function mean(values: readonly (number | null)[]): number | null {
  const known = values.filter((value) => value !== null);
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0) / known.length;
}

/** Values of the whole cluster, oldest first. */
export interface ClusterSeries {
  readonly writes: readonly number[];
  readonly reads: readonly number[];
  readonly writeP50Ms: readonly (number | null)[];
  readonly writeP99Ms: readonly (number | null)[];
}

/**
 * Sums the rates of all members. The p50 is the mean of the members, weighted by their writes; the
 * p99 is that of the slowest member.
 */
export function clusterSeries(all: AllSeries, range: 'seconds' | 'minutes'): ClusterSeries {
  const members = [...all.values()].map((series) => series[range]);
  const length = Math.max(0, ...members.map((steps) => steps.length));
  const at = (index: number): Step[] =>
    members.map((steps) => steps[steps.length - length + index]).filter((step) => step !== undefined);
  const columns = Array.from({ length }, (_, index) => at(index));
  return {
    writes: columns.map((steps) => sumOf(steps, 'writes')),
    reads: columns.map((steps) => sumOf(steps, 'reads')),
    writeP50Ms: columns.map(weightedP50),
    writeP99Ms: columns.map((steps) => {
      const known = steps.map((step) => step.writeP99Ms).filter((value) => value !== null);
      return known.length === 0 ? null : Math.max(...known);
    }),
  };
}

function sumOf(steps: readonly Step[], metric: Metric): number {
  return steps.reduce((sum, step) => sum + (step[metric] ?? 0), 0);
}

function weightedP50(steps: readonly Step[]): number | null {
  const known = steps.filter((step) => step.writeP50Ms !== null && (step.writes ?? 0) > 0);
  const writes = sumOf(known, 'writes');
  return writes === 0 ? null : known.reduce((sum, step) => sum + step.writeP50Ms! * step.writes!, 0) / writes;
}

/** Largest value of a chart: 1, 2 or 5 times a power of ten, so that the scale rarely changes. */
export function scaleOf(values: readonly (number | null)[], least: number): number {
  const largest = Math.max(least, ...values.map((value) => value ?? 0)) * 1.08;
  const power = 10 ** Math.floor(Math.log10(largest));
  return power * ([1, 1.5, 2, 3, 5, 7.5, 10].find((step) => step * power >= largest) ?? 10);
}
