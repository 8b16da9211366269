/** Report of the case `shapes`: a row for each shape, and a summary of all shapes. */
import { align, medians, ratios } from './report.ts';
import { highest, type FigureName, type Figures, type Round } from './result.ts';

export const SHAPE_FIGURES: readonly FigureName[] = [
  { key: 'cpuSeconds', title: 'CPU s', digits: 2, better: 'less' },
  { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
  { key: 'p99Ms', title: 'p99 ms', digits: 1, better: 'less' },
];

type Side = 'kvorum' | 'other';

export interface ShapeRow {
  readonly shape: string;
  /** Medians of the rounds, and `failed`, which is their sum. */
  readonly kvorum: Figures | null;
  readonly other: Figures | null;
  /** Medians of Kvorum ÷ etcd in each pair. */
  readonly ratios: Figures;
}

export interface ShapeSummary {
  readonly shapes: readonly ShapeRow[];
  /** Ratios of the CPU time. Null unless every shape has a ratio. */
  readonly cpu: { readonly geometricMean: number; readonly worst: number; readonly worstShape: string } | null;
  /** Peak memory of the largest member. */
  readonly peakRssMiB: Readonly<Record<Side, number | null>>;
}

export function summarizeShapes(rounds: readonly Round[]): ShapeSummary {
  const names = new Set(rounds.map(({ shape }) => shape ?? ''));
  const shapes = [...names].map((name) =>
    rowOf(
      name,
      rounds.filter(({ shape }) => shape === name),
    ),
  );
  const peak = (side: Side): number | null => highest(rounds.map((round) => round[side]?.['peakRssMiB'] ?? null));
  return { shapes, cpu: cpuOf(shapes), peakRssMiB: { kvorum: peak('kvorum'), other: peak('other') } };
}

function rowOf(shape: string, rounds: readonly Round[]): ShapeRow {
  const figuresOf = (side: Side): Figures | null => {
    const figures = medians(rounds, SHAPE_FIGURES, side);
    const failed = rounds.reduce((sum, round) => sum + (round[side]?.['failed'] ?? 0), 0);
    return figures === null ? null : { ...figures, failed };
  };
  const compared = ratios(rounds, SHAPE_FIGURES).map(({ figure, median }) => [figure, median] as const);
  return { shape, kvorum: figuresOf('kvorum'), other: figuresOf('other'), ratios: Object.fromEntries(compared) };
}

function cpuOf(rows: readonly ShapeRow[]): ShapeSummary['cpu'] {
  const all = rows.map((row) => row.ratios['cpuSeconds'] ?? Number.NaN);
  const worst = Math.max(...all);
  const worstRow = rows[all.indexOf(worst)];
  if (worstRow === undefined) return null;
  const geometricMean = Math.exp(all.reduce((sum, ratio) => sum + Math.log(ratio), 0) / all.length);
  return { geometricMean, worst, worstShape: worstRow.shape };
}

export function shapeTable({ shapes, cpu, peakRssMiB }: ShapeSummary): string {
  const hasEtcd = shapes.some(({ other }) => other !== null);
  const withEtcd = (...cells: string[]): string[] => (hasEtcd ? cells : []);
  const show = (figure: number | null | undefined, digits: number): string => figure?.toFixed(digits) ?? '-';
  const titles = SHAPE_FIGURES.flatMap(({ title }) => [title, ...withEtcd('etcd', 'ratio')]);
  const rows = shapes.map(({ shape, kvorum, other, ratios: ratio }) => [
    shape,
    ...SHAPE_FIGURES.flatMap(({ key, digits }) => [
      show(kvorum?.[key], digits),
      ...withEtcd(show(other?.[key], digits), show(ratio[key], 2)),
    ]),
    show(kvorum?.['failed'], 0),
    ...withEtcd(show(other?.['failed'], 0)),
  ]);
  const lines = [align([['shape', ...titles, 'failed', ...withEtcd('etcd')], ...rows], 1), ''];
  if (cpu !== null) {
    lines.push(
      `CPU ÷ etcd: geometric mean ${show(cpu.geometricMean, 2)}, worst ${show(cpu.worst, 2)} (${cpu.worstShape})`,
    );
  }
  const peaks = [`${show(peakRssMiB.kvorum, 0)} MiB`, ...withEtcd(`etcd ${show(peakRssMiB.other, 0)} MiB`)];
  return [...lines, `peak memory of a member: ${peaks.join(', ')}`].join('\n');
}
