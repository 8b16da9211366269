/** Tables of `npm run bench -- hosts`, with the median and the range of the rounds in each cell. */
import { align } from '../report.ts';
import { spreadOf, type Figures, type Spread } from '../result.ts';
import { HOST_CASE_NAMES, HOST_CASES, SYSTEMS, type HostCase, type HostCaseName, type System } from './host-cases.ts';

/** One round of one system. A figure of null is the time of something that never happened. */
export interface Measurement {
  readonly case: HostCaseName;
  readonly system: System;
  readonly scale: number;
  readonly figures: Figures;
}

export interface Summary extends Omit<Measurement, 'figures'> {
  readonly rounds: number;
  /** "Never" is Infinity, which JSON writes as null. */
  readonly figures: Readonly<Record<string, Spread>>;
}

interface Table {
  readonly caption: string;
  readonly kind: HostCase['kind'];
  readonly systems: readonly System[];
  /** Title of each figure. */
  readonly columns: Readonly<Record<string, string>>;
}

const TABLES: readonly Table[] = [
  {
    caption: 'Distance, p50 of a call',
    kind: 'distance',
    systems: ['kvorum', 'etcd'],
    columns: {
      leaderPutP50Ms: 'put at the leader',
      followerPutP50Ms: 'at a follower',
      leaderReadP50Ms: 'read at the leader',
      followerReadP50Ms: 'at a follower',
      largePutP50Ms: 'puts of 8 MiB/s',
      failed: 'failed',
      elections: 'elections',
    },
  },
  {
    caption: 'One caller at a follower, p50 of a call',
    kind: 'lone',
    systems: ['kvorum', 'etcd'],
    columns: { putMs: 'put', handoffMs: 'handoff of a lock', orderMs: 'order', transactMs: 'order by transact' },
  },
  {
    caption: "A sick host, puts of etcd's client",
    kind: 'fault',
    systems: ['kvorum', 'etcd'],
    columns: {
      healthyP50Ms: 'healthy p50',
      healthyP99Ms: 'p99',
      firstP50Ms: 'first 10 s p50',
      firstP99Ms: 'p99',
      laterP50Ms: 'later p50',
      laterP99Ms: 'p99',
      failed: 'failed',
      gapMs: 'longest gap',
      newLeaderMs: 'new leader after',
      elections: 'elections',
    },
  },
  {
    caption: "A sick host, services with Kvorum's client",
    kind: 'fault',
    systems: ['http', 'stream'],
    columns: {
      healthyP50Ms: 'healthy p50',
      laterP50Ms: 'later p50',
      longestMs: 'longest call',
      failed: 'failed',
      movedShards: 'shards moved',
      lostLocks: 'locks lost',
      newLeaderMs: 'new leader after',
      elections: 'elections',
    },
  },
  {
    caption: 'A member returns',
    kind: 'return',
    systems: ['kvorum', 'etcd'],
    columns: { readsAgainMs: 'reads again after', p50Ms: 'puts meanwhile p50', p99Ms: 'p99', failed: 'failed' },
  },
];

/** Returns a summary for each case, scale and system, in this order. */
export function summarize(measurements: readonly Measurement[]): Summary[] {
  const scales = [...new Set(measurements.map(({ scale }) => scale))].toSorted((a, b) => a - b);
  const rows = HOST_CASE_NAMES.flatMap((name) =>
    scales.flatMap((scale) => SYSTEMS.map((system) => ({ case: name, scale, system }))),
  );
  return rows.flatMap((row) => {
    const rounds = measurements.filter(
      (round) => round.case === row.case && round.scale === row.scale && round.system === row.system,
    );
    const figures = Object.keys(rounds[0]?.figures ?? {}).map((key) => {
      const values = rounds.map((round) => round.figures[key] ?? Number.POSITIVE_INFINITY);
      return [key, spreadOf(values)] as const;
    });
    return rounds.length === 0 ? [] : [{ ...row, rounds: rounds.length, figures: Object.fromEntries(figures) }];
  });
}

export function hostTables(summaries: readonly Summary[], format: 'text' | 'markdown'): string {
  return TABLES.flatMap(({ caption, kind, systems, columns }) => {
    const own = summaries.filter((row) => HOST_CASES[row.case].kind === kind && systems.includes(row.system));
    if (own.length === 0) return [];
    const head = ['case', 'system', 'rounds', ...Object.values(columns)];
    const rows = own.map((row, i) => {
      const isRepeated = own[i - 1]?.case === row.case && own[i - 1]?.scale === row.scale;
      const cells = Object.keys(columns).map((key) => cellOf(row.figures[key], key.endsWith('Ms') ? ' ms' : ''));
      return [labelOf(row, isRepeated, format), row.system, String(row.rounds), ...cells];
    });
    if (format === 'text') return [`${caption}\n${align([head, ...rows])}`];
    const line = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`.replace('|  |', '| |');
    return [[`**${caption}**`, '', line(head), `|${'---|'.repeat(head.length)}`, ...rows.map(line)].join('\n')];
  }).join('\n\n');
}

function labelOf({ case: name, scale }: Summary, isRepeated: boolean, format: 'text' | 'markdown'): string {
  if (isRepeated) return '';
  if (format === 'text') return `${name}${scale === 1 ? '' : ` × ${scale}`}`;
  return `\`${name}\`: ${HOST_CASES[name].title(scale)}`;
}

function cellOf(spread: Spread | undefined, unit: string): string {
  if (spread === undefined) return '-';
  const show = (value: number): string =>
    Number.isFinite(value) ? value.toLocaleString('en-US', { maximumFractionDigits: value < 10 ? 1 : 0 }) : 'never';
  const [middle, min, max] = [show(spread.median), show(spread.min), show(spread.max)];
  return `${middle}${Number.isFinite(spread.median) ? unit : ''}${min === max ? '' : ` (${min} to ${max})`}`;
}
