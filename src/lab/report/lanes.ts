/**
 * Draws faults, lock holders and operations on one time axis, with a lane for each process. If
 * some operations are wrong, the picture shows the seconds around them; otherwise the whole run.
 */
import type { Operation } from '../../checker/index.ts';
import { actionText } from '../../checker/words.ts';
import type { FaultRecord } from '../faults/fault-log.ts';
import type { Mark } from '../types.ts';
import { escape, rect, text as textAt, ticksOf } from './chart.ts';
import { spanOf } from './explanation.ts';

/** Time in which an instance held a lock, a leadership or shards, by `performance.now()`. */
export interface Holding {
  readonly instance: string;
  /** Such as `lock "orders/42"`. */
  readonly what: string;
  readonly from: number;
  /** Infinity while it lasts. */
  to: number;
  /** It has expired, and was not released. */
  hasExpired: boolean;
}

export interface Lanes {
  /** `performance.now()` at time 0. */
  readonly startedAt: number;
  readonly loadMs: number;
  /** Processes, from top to bottom. */
  readonly names: readonly string[];
  readonly faults: readonly FaultRecord[];
  readonly marks: readonly Mark[];
  readonly holdings: readonly Holding[];
  /** An operation with an `instance` is drawn in the lane of that instance. */
  readonly operations: readonly (Operation & { readonly instance?: string | null })[];
  readonly culprits: readonly Operation[];
  /** Time to show if there are no culprits, such as that of the fault that broke an invariant. */
  readonly focus?: readonly [fromMs: number, toMs: number] | undefined;
}

/** Kinds of bars, in the order of their rows, each with the name of its row and its meaning. */
const KINDS = {
  hit: ['fault', 'fault'],
  mark: ['', ''],
  held: ['holds', 'holds a lock, a leadership or shards'],
  wrong: ['operations', 'operations that contradict'],
  done: ['operations', 'operation, from call to answer'],
  open: ['no answer', 'operation with an error or no answer'],
} as const;
type Kind = keyof typeof KINDS;

interface Bar {
  readonly lane: string;
  readonly kind: Kind;
  readonly fromMs: number;
  readonly toMs: number;
  /** Long and short forms of its text. */
  readonly texts: readonly string[];
}

/** A bar in pixels. It occupies `left` to `right`, together with its text. */
interface Placed {
  readonly left: number;
  readonly right: number;
  draw(y: number): string;
}

const WIDTH = 1100;
const LEFT = 170;
const RIGHT = WIDTH - 8;
const ROW = 22;
const LANE_GAP = 12;
const CHARACTER = 6.6;
/** Further rows of one kind are left out. */
const MAX_ROWS = 6;
const MIN_MARGIN_MS = 120;

export const LANE_STYLE = `
.lanes text { font-size: 12px; } .lanes .name { font-size: 13px; font-weight: 600; } .lanes .row { fill: #555; font-size: 11px; }
.lanes .hit { fill: #f5c667; stroke: #9a7420; } .lanes .held { fill: #a9c9f2; stroke: #1c4f9c; stroke-width: 0.5; } .lanes .wrong { fill: #c21f1f; }
.lanes .done { fill: #d5ddd7; stroke: #5c6b61; stroke-width: 0.5; } .lanes .open { fill: #fff; stroke: #555; stroke-dasharray: 3 2; }
.lanes .shade { fill: #f5c667; fill-opacity: 0.14; } .lanes text.alarm { fill: #b01515; font-weight: 700; } .lanes text.on-red { fill: #fff; font-weight: 700; }`;

/** Whether the picture shows the seconds around a violation, and not the whole run. */
export function hasFocus({ culprits, focus }: Lanes): boolean {
  return culprits.length > 0 || focus !== undefined;
}

export function drawLanes(lanes: Lanes): string {
  const [fromMs, toMs] = windowOf(lanes);
  const x = (ms: number): number => LEFT + Math.min(1, Math.max(0, (ms - fromMs) / (toMs - fromMs))) * (RIGHT - LEFT);
  const isZoomed = hasFocus(lanes);
  // Over a whole run, the chart shows the operations of all clients better than a common lane.
  const operations = lanes.operations.filter(({ instance }) => isZoomed || typeof instance === 'string');
  const bars = barsOf({ ...lanes, operations }).filter((bar) => bar.toMs >= fromMs && bar.fromMs <= toMs);
  if (bars.length === 0) return '';
  const parts: string[] = [];
  let y = LANE_GAP / 2;
  for (const lane of new Set([...lanes.names, ...bars.map((bar) => bar.lane)])) {
    const own = bars.filter((bar) => bar.lane === lane);
    if (own.length === 0) continue;
    parts.push(text(0, y, shortened(lane, 14), 'name'));
    let lastLabel = '';
    for (const [kind, [label]] of Object.entries(KINDS)) {
      const placed = own.filter((bar) => bar.kind === kind).map((bar) => place(bar, x, isZoomed));
      for (const row of rowsOf(placed)) {
        if (label !== lastLabel) parts.push(text(LEFT - 8, y, label, 'row', 'end'));
        lastLabel = label;
        parts.push(row.map((each) => each.draw(y)).join(''));
        y += ROW;
      }
    }
    y += LANE_GAP;
    parts.push(`<line x1="0" x2="${RIGHT}" y1="${y - LANE_GAP / 2}" y2="${y - LANE_GAP / 2}" class="grid"/>`);
  }
  const bottom = y - LANE_GAP / 2;
  const shades = lanes.faults
    .filter(({ startMs, healedMs }) => healedMs >= fromMs && startMs <= toMs)
    .map(({ startMs, healedMs }) => rect(x(startMs), x(healedMs), 0, bottom, 'shade'));
  const ticks = ticksOf(fromMs, toMs).map((ms) => {
    const at = x(ms).toFixed(1);
    return `<line x1="${at}" x2="${at}" y1="0" y2="${bottom + 4}" class="grid"/>${text(Math.min(x(ms), RIGHT - 14), y, `${ms / 1000} s`, '', 'middle')}`;
  });
  return [
    `<svg class="lanes" viewBox="0 0 ${WIDTH} ${y + 2 * ROW + 8}" role="img" aria-label="Faults, holders and operations over time">`,
    ...shades,
    ...ticks,
    ...parts,
    legend(new Set(bars.map(({ kind }) => kind)), y + ROW + 6),
    '</svg>',
  ].join('\n');
}

function windowOf({ culprits, focus, loadMs }: Lanes): [fromMs: number, toMs: number] {
  if (culprits.length === 0 && focus === undefined) return [0, Math.max(1, loadMs)];
  const [fromMs, toMs] = focus ?? spanOf(culprits);
  const marginMs = Math.max(MIN_MARGIN_MS, (toMs - fromMs) / 8);
  return [Math.max(0, fromMs - marginMs), toMs + marginMs];
}

function barsOf({ startedAt, faults, marks, holdings, operations, culprits }: Lanes): Bar[] {
  const moment = (lane: string, at: number, words: string): Bar => {
    return { lane, kind: 'mark', fromMs: at - startedAt, toMs: at - startedAt, texts: [words] };
  };
  const wrong = new Set(culprits);
  return [
    ...faults.flatMap(({ nemesis, what, targets, startMs, healedMs }) =>
      (targets.length > 0 ? targets : ['cluster']).map((lane): Bar => {
        return { lane, kind: 'hit', fromMs: startMs, toMs: healedMs, texts: [what, what.split(', ')[0]!, nemesis] };
      }),
    ),
    ...marks.map(({ target, at, text: words }) => moment(target, at, words)),
    ...holdings.flatMap(({ instance, what, from, to, hasExpired }): Bar[] => [
      { lane: instance, kind: 'held', fromMs: from - startedAt, toMs: to - startedAt, texts: [what] },
      ...(hasExpired ? [moment(instance, to, `${what} has expired`)] : []),
    ]),
    ...operations.map((operation): Bar => {
      const { instance, call, return: returned, output } = operation;
      const kind = wrong.has(operation) ? 'wrong' : returned === null ? 'open' : 'done';
      const texts = [actionText(operation), ...(typeof output === 'number' ? [String(output)] : [])];
      return { lane: instance ?? 'clients', kind, fromMs: call / 1000, toMs: (returned ?? call) / 1000, texts };
    }),
  ];
}

/** Puts the text into the bar if it fits. If it does not, an important text stands beside it. */
function place({ kind, fromMs, toMs, texts }: Bar, x: (ms: number) => number, isZoomed: boolean): Placed {
  const [whole = ''] = texts;
  const from = x(fromMs);
  const to = Math.max(x(toMs), from + (kind === 'open' || kind === 'wrong' ? 5 : 1));
  const widthOf = (words: string): number => words.length * CHARACTER + 6;
  const shape = (y: number): string =>
    kind === 'mark'
      ? `<path d="M${(from - 4).toFixed(1)} ${y + 5}l8 8m0 -8l-8 8" stroke="#b01515" stroke-width="2"><title>${escape(whole)}</title></path>`
      : rect(from, to, y, ROW - 4, kind, isZoomed || kind === 'hit' ? whole : '');
  const inside = (kind === 'wrong' ? [whole] : texts).find((words) => widthOf(words) <= to - from);
  if (inside !== undefined) {
    // The answer of an operation arrives at the right end of its bar.
    const isAnswer = kind === 'wrong' || kind === 'done';
    const label = (y: number): string =>
      isAnswer ? text(to - 3, y, inside, kind === 'wrong' ? 'on-red' : '', 'end') : text(from + 4, y, inside, '');
    return { left: from, right: to, draw: (y) => shape(y) + label(y) };
  }
  const beside = kind === 'hit' ? texts.at(-1)! : isZoomed && (kind === 'wrong' || kind === 'mark') ? whole : null;
  if (beside === null) return { left: from, right: to, draw: shape };
  const words = shortened(beside, 64);
  const style = kind === 'hit' ? '' : 'alarm';
  const width = widthOf(words) * 1.1 + 6;
  return to + width <= RIGHT
    ? { left: from - 5, right: to + width, draw: (y) => shape(y) + text(to + 7, y, words, style) }
    : { left: from - width, right: to + 5, draw: (y) => shape(y) + text(from - 7, y, words, style, 'end') };
}

/** Packs bars into rows without overlap. Bars of a pixel or two that overlap are drawn as one. */
function rowsOf(bars: readonly Placed[]): Placed[][] {
  const rows: Placed[][] = [];
  for (const bar of bars.toSorted((a, b) => a.left - b.left)) {
    const row = rows.find((each) => each.at(-1)!.right <= bar.left);
    if (row !== undefined) row.push(bar);
    else if (rows.length === 0 || (rows.length < MAX_ROWS && bar.right - bar.left > 2)) rows.push([bar]);
  }
  return rows;
}

function legend(kinds: ReadonlySet<string>, y: number): string {
  let at = 0;
  return Object.entries(KINDS)
    .filter(([kind, [, meaning]]) => kinds.has(kind) && meaning !== '')
    .map(([kind, [, meaning]]) => {
      const left = at;
      at += 44 + meaning.length * 6;
      return rect(left, left + 20, y + 3, 12, kind) + text(left + 26, y, meaning, 'row');
    })
    .join('');
}

/** `y`: the top of the row. */
function text(x: number, y: number, words: string, style: string, anchor = 'start'): string {
  return textAt(x, y + 13, words, style, anchor);
}

function shortened(words: string, length: number): string {
  return words.length <= length ? words : `${words.slice(0, length - 4)}…${words.slice(-3)}`;
}
