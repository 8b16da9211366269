/**
 * Draws latency and throughput over the time of a run as SVG, with the faults as labelled bands.
 * Outcomes differ by shape and dashes, not by colour alone.
 */
import type { FaultRecord } from '../faults/fault-log.ts';
import type { Call } from '../run/timeline.ts';

export interface Plotted {
  readonly calls: readonly Call[];
  readonly faults: readonly FaultRecord[];
  readonly loadMs: number;
  /** Whether the call went to a faulty process that the system could do without. */
  readonly isAimed: (call: Call) => boolean;
}

/** Series in the order of drawing, each with its meaning and the path of its marker. */
const SERIES = {
  ok: ['succeeded', 'h0'],
  aimed: ['failed at a faulty process', 'h0'],
  unknown: ['unknown outcome', 'm-2 0h4m-2-2v4'],
  fail: ['refused', 'm-1.5-1.5l3 3m0-3l-3 3'],
} as const;
type Series = keyof typeof SERIES;
const NAMES = Object.keys(SERIES) as Series[];
type BySeries = Record<Series, Call[]>;
type Scale = (value: number) => number;

/** The width of a README on GitHub, so that the text keeps its size there. */
const WIDTH = 880;
const LEFT = 52;
const RIGHT = WIDTH - 4;
const LABEL_ROW = 19;
/** If a label fits into none of these rows, only the tooltip of its band names the fault. */
const MAX_LABEL_ROWS = 8;
const CHARACTER = 6.5;
const TITLE = 24;
const LATENCY = 210;
const THROUGHPUT = 110;

export const CHART_STYLE = `
.chart .band { fill: #e0a82e; fill-opacity: 0.15; } .chart .span { fill: #b98514; } .chart path { fill: none; stroke-linecap: round; stroke-linejoin: round; }
.chart .title { font-size: 13px; font-weight: 600; paint-order: stroke; stroke: #fff; stroke-width: 4; }
.chart .is-ok { stroke: #17804a; stroke-width: 1.5; } .chart .dots.is-ok { stroke-opacity: 0.6; stroke-width: 2; } .chart .is-aimed { stroke: #9aa3ad; stroke-width: 1.5; } .chart .dots.is-aimed { stroke-width: 2.5; }
.chart .is-unknown { stroke: #6a35c2; } .chart .is-fail { stroke: #cf2222; } .chart .rate.is-unknown { stroke-dasharray: 1 2; } .chart .rate.is-fail { stroke-dasharray: 4 2; }
.chart .key { stroke-width: 1.2; } .chart .key.is-ok, .chart .key.is-aimed { stroke-width: 4; }`;

export function drawChart({ calls, faults, loadMs, isAimed }: Plotted): string {
  const x: Scale = (ms) => LEFT + Math.min(1, ms / Math.max(1, loadMs)) * (RIGHT - LEFT);
  const bySeries: BySeries = { ok: [], aimed: [], unknown: [], fail: [] };
  for (const call of calls) bySeries[call.ending !== 'ok' && isAimed(call) ? 'aimed' : call.ending].push(call);
  const labels = drawLabels(faults, x);
  const latencyTop = labels.height + TITLE;
  const throughputTop = latencyTop + LATENCY + TITLE + 6;
  const bottom = throughputTop + THROUGHPUT;
  return [
    `<svg class="chart" viewBox="0 0 ${WIDTH} ${bottom + 48}" role="img" aria-label="Latency and throughput over time, with the faults">`,
    ...faults.map(({ nemesis, what, startMs, healedMs }) =>
      rect(x(startMs), x(healedMs), labels.height, bottom - labels.height, 'band', `${nemesis}: ${what}`),
    ),
    ...labels.parts,
    ...drawLatency(bySeries, x, latencyTop, loadMs),
    ...drawThroughput(bySeries, x, throughputTop, loadMs),
    text(LEFT, latencyTop - 7, 'Latency of each operation', 'title'),
    text(LEFT, throughputTop - 7, 'Operations per second', 'title'),
    ...ticksOf(0, Math.max(1, loadMs)).map((ms) =>
      text(Math.min(x(ms), RIGHT - 14), bottom + 16, `${ms / 1000} s`, '', 'middle'),
    ),
    ...drawLegend(bySeries, bottom + 40),
    '</svg>',
  ].join('\n');
}

/** Draws each fault as a bar under its name. Repetitions in quick succession share one name. */
function drawLabels(faults: readonly FaultRecord[], x: Scale): { parts: string[]; height: number } {
  const rows: { name: string; right: number }[] = [];
  const parts = faults
    .toSorted((a, b) => a.startMs - b.startMs)
    .flatMap(({ nemesis: name, what, startMs, healedMs }) => {
      const [from, to, width] = [x(startMs), x(healedMs), name.length * CHARACTER];
      const left = Math.min(from, WIDTH - width);
      const shared = rows.findIndex((row) => row.name === name && row.right > left);
      const free = rows.findIndex((row) => row.right <= left);
      const row = [shared, free, rows.length].find((index) => index >= 0)!;
      if (row >= MAX_LABEL_ROWS) return [];
      rows[row] = { name, right: Math.max(to + 8, shared >= 0 ? rows[row]!.right : left + width + 8) };
      const bar = rect(from, to, row * LABEL_ROW + 14, 3, 'span', what);
      return shared >= 0 ? [bar] : [bar, text(left, row * LABEL_ROW + 11, name)];
    });
  return { parts, height: rows.length * LABEL_ROW };
}

function drawLatency(bySeries: BySeries, x: Scale, top: number, loadMs: number): string[] {
  const longestMs = Object.values(bySeries)
    .flat()
    .reduce((most, { latencyMs }) => Math.max(most, latencyMs ?? 0), 100);
  // Powers of ten, from 0.1 ms.
  const [low, high] = [-1, Math.log10(longestMs) + 0.1];
  const y: Scale = (ms) => top + (LATENCY * (high - Math.max(low, Math.log10(ms)))) / (high - low);
  const ticks = Array.from({ length: Math.floor(high) - low + 1 }, (_, index) => 10 ** (low + index));
  return [
    ...ticks.map((ms) => gridLine(y(ms), ms < 1000 ? `${Number(ms.toPrecision(1))} ms` : `${ms / 1000} s`)),
    ...NAMES.map((name) => {
      // One marker for each pixel bounds the size of the page, however long the run is.
      const markers = new Set<string>();
      for (const { startMs, latencyMs } of bySeries[name]) {
        if (latencyMs === null || startMs > loadMs) continue;
        markers.add(`M${Math.round(x(startMs))} ${Math.round(y(latencyMs))}${SERIES[name][1]}`);
      }
      return `<path class="dots is-${name}" d="${[...markers].join('')}"/>`;
    }),
    rect(LEFT, RIGHT, top, LATENCY, 'frame'),
  ];
}

function drawThroughput(bySeries: BySeries, x: Scale, top: number, loadMs: number): string[] {
  // An incomplete last second would look like a drop.
  const length = Math.max(1, Math.floor(loadMs / 1000));
  const lines = NAMES.filter((name) => name === 'ok' || bySeries[name].length > 0).map((name) => {
    const counts = Array.from({ length }, () => 0);
    for (const { endMs } of bySeries[name]) if (endMs < length * 1000) counts[Math.floor(endMs / 1000)]!++;
    return { name, counts };
  });
  const highest = 1.05 * lines.flatMap(({ counts }) => counts).reduce((most, count) => Math.max(most, count), 1);
  const y: Scale = (count) => top + THROUGHPUT * (1 - count / highest);
  return [
    ...ticksOf(0, highest, 5).map((count) => gridLine(y(count), String(count))),
    rect(LEFT, RIGHT, top, THROUGHPUT, 'frame'),
    ...lines.toReversed().map(({ name, counts }) => {
      const points = counts.map((count, second) => `${x(second * 1000 + 500).toFixed(1)} ${y(count).toFixed(1)}`);
      return `<path class="rate is-${name}" d="M${points.join(' ')}h0"/>`;
    }),
  ];
}

function drawLegend(bySeries: BySeries, y: number): string[] {
  let left = LEFT;
  return NAMES.map((name) => {
    const [meaning, marker] = SERIES[name];
    const words = `${meaning} (${bySeries[name].length})`;
    const at = left;
    left += 34 + words.length * CHARACTER;
    return `<path class="key is-${name}" transform="translate(${at + 4} ${y - 4}) scale(2)" d="M0 0${marker}"/>${text(at + 14, y, words)}`;
  });
}

function gridLine(y: number, label: string): string {
  return `<path d="M${LEFT} ${y.toFixed(1)}H${RIGHT}" class="grid"/>${text(LEFT - 6, y + 4, label, '', 'end')}`;
}

/** Round values between the limits, with at most `steps` steps. */
export function ticksOf(from: number, to: number, steps = 10): number[] {
  const unit = 10 ** Math.max(0, Math.floor(Math.log10((to - from) / steps)));
  const step = unit * ([1, 2, 5].find((factor) => (to - from) / (factor * unit) <= steps) ?? 10);
  const first = Math.ceil(from / step);
  return Array.from({ length: Math.floor(to / step) - first + 1 }, (_, index) => (first + index) * step);
}

export function rect(from: number, to: number, y: number, height: number, style: string, title = ''): string {
  const tip = title === '' ? '' : `<title>${escape(title)}</title>`;
  return `<rect x="${from.toFixed(1)}" y="${y}" width="${Math.max(1, to - from).toFixed(1)}" height="${height}" class="${style}">${tip}</rect>`;
}

/** `y`: the baseline. */
export function text(x: number, y: number, words: string, style = '', anchor = 'start'): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" class="${style}" text-anchor="${anchor}">${escape(words)}</text>`;
}

export function escape(words: string): string {
  return words.replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`);
}
