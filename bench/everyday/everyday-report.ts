/** Report of several systems that are measured in the same rounds: medians with their range. */
import { align } from '../report.ts';
import { spreadOf, type FigureName, type Figures, type Spread } from '../result.ts';

export interface Sample {
  readonly shape: string;
  readonly round: number;
  readonly system: string;
  readonly figures: Figures;
}

export interface SummaryRow {
  readonly shape: string;
  readonly system: string;
  /** If not null, the figures are ratios: `system` divided by this system in the same round. */
  readonly over: string | null;
  /** A figure is absent if no round has it. */
  readonly figures: Readonly<Record<string, Spread>>;
}

/** Returns a row for each shape and system, and divides each of `own` by the systems after it. */
export function summarizeSamples(samples: readonly Sample[], own: readonly string[]): SummaryRow[] {
  return groupBy(samples, 'shape').flatMap(([shape, ofShape]) => {
    const systems = groupBy(ofShape, 'system');
    const plain = systems.map(([system, rounds]) => ({
      system,
      over: null,
      all: rounds.map(({ figures }) => figures),
    }));
    const ratios = systems.flatMap(([system, ours], at) =>
      own.includes(system)
        ? systems
            .slice(at + 1)
            .map(([over, theirs]) => ({ system, over, all: ours.map((each) => divide(each, theirs)) }))
        : [],
    );
    return [...plain, ...ratios].map(({ system, over, all }) => ({ shape, system, over, figures: spreadsOf(all) }));
  });
}

/** Returns each value of a field with its rows, in the order of their first appearance. */
function groupBy<T extends Sample | SummaryRow>(rows: readonly T[], field: 'shape' | 'system'): [string, T[]][] {
  const values = new Set(rows.map((row) => row[field]));
  return [...values].map((value) => [value, rows.filter((row) => row[field] === value)]);
}

function divide({ round, figures }: Sample, others: readonly Sample[]): Figures {
  const theirs = others.find((other) => other.round === round)?.figures;
  return Object.fromEntries(
    Object.entries(figures).map(([key, value]) => {
      const divisor = theirs?.[key] ?? 0;
      return [key, value === null || divisor === 0 ? null : value / divisor];
    }),
  );
}

function spreadsOf(rounds: readonly Figures[]): SummaryRow['figures'] {
  return Object.fromEntries(
    Object.keys(rounds[0] ?? {}).flatMap((key) => {
      const values = rounds.map((figures) => figures[key] ?? null).filter((value) => value !== null);
      return values.length === 0 ? [] : [[key, spreadOf(values)]];
    }),
  );
}

/** Returns a table for each shape. */
export function summaryTables(rows: readonly SummaryRow[], names: readonly FigureName[]): string {
  const lineOf = ({ system, over, figures }: SummaryRow): string[] => [
    over === null ? system : `${system} ÷ ${over}`,
    ...names.map(({ key, digits }) => cellOf(figures[key], over === null ? digits : 2)),
  ];
  return groupBy(rows, 'shape')
    .map(([shape, own]) => align([[shape, ...names.map(({ title }) => title)], ...own.map(lineOf)], 1))
    .join('\n\n');
}

function cellOf(spread: Spread | undefined, digits: number): string {
  if (spread === undefined) return '-';
  const [median, min, max] = [spread.median, spread.min, spread.max].map((value) => value.toFixed(digits));
  return min === max ? `${median}` : `${median} (${min} to ${max})`;
}
