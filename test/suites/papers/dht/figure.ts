/**
 * Figures with their confidence intervals beside published ones, as a table for the terminal and
 * for the page.
 */
import { bootstrap, mean } from '../statistics.ts';

export interface Figure {
  readonly value: number;
  /** 95 % confidence interval. */
  readonly low: number;
  readonly high: number;
}

export interface Row {
  readonly what: string;
  readonly figures: Readonly<Record<string, Figure>>;
  /** Published values, or those of the baseline, by the same names. */
  readonly published?: Readonly<Record<string, number>>;
}

export interface Gate {
  readonly what: string;
  readonly holds: boolean;
}

export interface Report {
  readonly title: string;
  readonly rows: readonly Row[];
  readonly gates: readonly Gate[];
  /** Pictures by file name without extension. */
  readonly pictures: Readonly<Record<string, string>>;
}

export function figureOf(values: readonly number[], seed: number): Figure {
  const { low, high } = bootstrap(values, mean, { seed, resamples: 400 });
  return { value: mean(values), low, high };
}

/** Share of n cases with Wilson's interval, which is also meaningful if no case failed. */
export function shareOf(flags: readonly boolean[]): Figure {
  const n = flags.length;
  const p = flags.filter(Boolean).length / n;
  const z = 1.96;
  const middle = (p + (z * z) / (2 * n)) / (1 + (z * z) / n);
  const width = (z / (1 + (z * z) / n)) * Math.sqrt((p * (1 - p)) / n + (z * z) / (4 * n * n));
  return { value: p, low: Math.max(0, middle - width), high: Math.min(1, middle + width) };
}

export function single(value: number): Figure {
  return { value, low: value, high: value };
}

/** Markdown table: our value with its interval, and the published one in brackets. */
export function tableOf(rows: readonly Row[]): string {
  const names = [...new Set(rows.flatMap(({ figures }) => Object.keys(figures)))];
  const cell = ({ figures, published }: Row, name: string): string => {
    const figure = figures[name];
    if (figure === undefined) return '';
    const theirs = published?.[name];
    const text = isExact(figure) ? numeral(figure.value) : `${numeral(figure.value)} ±${numeral(spread(figure))}`;
    return theirs === undefined ? text : `${text} (${numeral(theirs)})`;
  };
  const lines = [
    ['', ...names],
    ['---', ...names.map(() => '---')],
    ...rows.map((row) => [row.what, ...names.map((name) => cell(row, name))]),
  ];
  return lines.map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

function isExact({ value, low, high }: Figure): boolean {
  return low === value && high === value;
}

/** Longer side of the interval. */
function spread({ value, low, high }: Figure): number {
  return Math.max(value - low, high - value);
}

function numeral(value: number): string {
  if (Number.isInteger(value)) return `${value}`;
  return Math.abs(value) >= 100 ? value.toFixed(0) : value.toFixed(Math.abs(value) < 1 ? 4 : 2);
}
