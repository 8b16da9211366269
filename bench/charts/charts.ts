/**
 * `node bench/charts/charts.ts` draws the charts of docs/images from the outputs of the benchmarks
 * in results/, which measure.sh writes.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { SummaryRow } from '../everyday/everyday-report.ts';
import type { Summary } from '../hosts/host-report.ts';
import type { MachineInfo } from '../machine.ts';
import { median, type Round } from '../result.ts';
import { pairedBars, ratioDots, type Pair, type Ratios } from './drawings.ts';

type Values = Pick<Pair, 'kvorum' | 'etcd'>;

const IMAGES = join(import.meta.dirname, '..', '..', 'docs', 'images');

const duration = (ms: number): string =>
  ms >= 1000 ? `${Number((ms / 1000).toPrecision(2))} s` : `${Number(ms.toPrecision(2))} ms`;
const count = (value: number): string => Number(value.toPrecision(2)).toLocaleString('en-US');
const size = (mib: number): string => `${Math.round(mib)} MiB`;

/** Returns the text of each chart, by its path. */
export function charts(): Record<string, string> {
  const { commit, cores, cpu } = outputOf('put').machine;
  const caption = `Commit ${commit}. Servers and load share ${cores} cores: ${cpu.replaceAll('(R)', '')}`;
  return {
    [join(IMAGES, 'against-etcd.svg')]: pairedBars('Kvorum and etcd 3.5, three members each', caption, [
      { title: 'Write at a follower, 30 ms away', ...ofHosts('follower-far', 'putMs'), format: duration },
      { title: 'Write at a follower, 2 ms away', ...ofHosts('follower-near', 'putMs'), format: duration },
      { title: 'Writes per second (more is better)', ...ofCase('put', 'perSecond'), format: count },
      { title: 'p99 latency of those writes', ...ofCase('put', 'p99Ms'), format: duration },
      { title: 'Latency of a single caller', ...ofCase('lone-put', 'p50Ms'), format: duration },
      { title: 'Latency at 10 writes/s, warm members', ...ofLight('warm-10', 'p50Ms'), format: duration },
      { title: 'Latency at 10 writes/s, new members', ...ofLight('rate-10', 'p50Ms'), format: duration },
      { title: "Pause if the leader's process crashes", ...ofCase('failover', 'ms'), format: duration },
      { title: "Pause if the leader's machine vanishes", ...ofHosts('leader-vanishes', 'gapMs'), format: duration },
      { title: "Latency if the leader's disk is slow", ...ofHosts('leader-slow-disk', 'laterP50Ms'), format: duration },
      { title: 'Memory of a member at rest', ...ofCase('rest', 'rssMiB'), format: size },
    ]),
    [join(IMAGES, 'shapes.svg')]: ratioDots(
      'CPU time for the same work, Kvorum ÷ etcd. Left is better',
      caption,
      ofShapes(),
    ),
  };
}

/** Each output has one of the three lists. */
interface Output {
  readonly machine: MachineInfo;
  readonly rounds: readonly Round[];
  readonly summaries: readonly Summary[];
  readonly summary: readonly SummaryRow[];
}

export function outputOf(name: string): Output {
  return JSON.parse(readFileSync(join(import.meta.dirname, 'results', `${name}.json`), 'utf8')) as never;
}

function measured(value: number | null | undefined, what: string): number {
  if (typeof value !== 'number') throw new Error(`the results lack ${what}: run the benchmark with --vs etcd`);
  return value;
}

function valuesOf({ kvorum, other }: Round, figure: string): Values {
  return { kvorum: measured(kvorum[figure], figure), etcd: measured(other?.[figure], `etcd's ${figure}`) };
}

function ofCase(name: string, figure: string): Values {
  const rounds = outputOf(name).rounds.map((round) => valuesOf(round, figure));
  return { kvorum: median(rounds.map(({ kvorum }) => kvorum)), etcd: median(rounds.map(({ etcd }) => etcd)) };
}

function ofHosts(name: Summary['case'], figure: string): Values {
  const summaries = ['hosts', 'follower'].flatMap((output) => outputOf(output).summaries);
  const of = (system: keyof Values): number => {
    const summary = summaries.find((each) => each.case === name && each.system === system);
    return measured(summary?.figures[figure]?.median, `${name} of ${system}`);
  };
  return { kvorum: of('kvorum'), etcd: of('etcd') };
}

function ofLight(name: string, figure: string): Values {
  const rows = outputOf('light').summary.filter(({ shape, over }) => shape === name && over === null);
  const of = (system: keyof Values): number =>
    measured(rows.find((row) => row.system === system)?.figures[figure]?.median, `light of ${system}`);
  return { kvorum: of('kvorum'), etcd: of('etcd') };
}

function ofShapes(): Ratios[] {
  const { rounds } = outputOf('shapes');
  return [...new Set(rounds.map(({ shape }) => shape ?? ''))]
    .map((title) => {
      const pairs = rounds.filter(({ shape }) => shape === title).map((round) => valuesOf(round, 'cpuSeconds'));
      const ratios = pairs.map(({ kvorum, etcd }) => kvorum / etcd);
      return { title, median: median(ratios), min: Math.min(...ratios), max: Math.max(...ratios) };
    })
    .toSorted((a, b) => a.median - b.median);
}

if (import.meta.main) for (const [path, svg] of Object.entries(charts())) writeFileSync(path, svg);
