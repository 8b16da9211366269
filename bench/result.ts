/** Figures by name, null if the system does not report them. */
export type Figures = Readonly<Record<string, number | null>>;

export interface Round {
  /** `shapes`: name of the measured shape. */
  readonly shape?: string;
  readonly kvorum: Figures;
  /** etcd, or another system that the case is compared with. */
  readonly other: Figures | null;
}

/** Title and format of a figure, and whether more is better. */
export interface FigureName {
  readonly key: string;
  readonly title: string;
  readonly digits: number;
  readonly better: 'more' | 'less';
}

/** Result of a load, in the same form for Kvorum and etcd. */
export interface LoadResult {
  /** Operations acknowledged within the measured time. */
  readonly ops: number;
  readonly seconds: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  /** Number of failed requests, by reason. */
  readonly errors: Readonly<Record<string, number>>;
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle];
  if (upper === undefined) return Number.NaN;
  return sorted.length % 2 === 1 ? upper : (upper + (sorted[middle - 1] ?? upper)) / 2;
}

export interface Spread {
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

export function spreadOf(values: readonly number[]): Spread {
  return { median: median(values), min: Math.min(...values), max: Math.max(...values) };
}

/** Returns null if a value is unknown. */
export function highest(values: readonly (number | null)[]): number | null {
  return values.reduce<number | null>(
    (most, value) => (most === null || value === null ? null : Math.max(most, value)),
    0,
  );
}
