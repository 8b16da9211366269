/** Steps of a run on one time axis. */
import { sleepName } from '../../src/kit/browser-tools.ts';
import type { RunDescription, StepDescription } from '../../src/kit/browser-tools.ts';

export interface Bar {
  readonly kind: 'step' | 'failed' | 'wait' | 'undo';
  /** Begin and length, as parts of the axis from 0 to 1. */
  readonly start: number;
  readonly length: number;
}

export interface Row {
  /** Name of the step in the journal. Null for the step that the run works on. */
  readonly name: string | null;
  readonly text: string;
  readonly bars: readonly Bar[];
  /** Time of the step or wait, without that of its undo. Null if it is not known. */
  readonly tookMs: number | null;
  readonly isOpen: boolean;
  readonly step: StepDescription | null;
}

export interface Timeline {
  /** Ends of the axis, ms since the epoch. Null if no entry has a time. */
  readonly axis: { readonly from: number; readonly to: number } | null;
  readonly rows: readonly Row[];
}

export type TimedRun = Pick<RunDescription, 'steps' | 'state' | 'startedAt' | 'endedAt'>;

interface Span {
  readonly kind: Bar['kind'];
  readonly from: number;
  readonly to: number;
}

/**
 * `most`: number of rows; the last ones are kept. `now`: end of what is open, ms since the epoch.
 */
export function timelineOf(run: TimedRun, most: number, now: number): Timeline {
  const { steps, state, startedAt, endedAt } = run;
  const shown = steps.slice(-most);
  const spans = shown.map((step) => spansOf(step, endedAt ?? now));
  const isWhole = shown.length === steps.length;
  const lastEnd = Math.max(
    ...steps.map((step) => step.endedAt ?? -Infinity),
    isWhole ? (startedAt ?? -Infinity) : -Infinity,
  );
  // The journal may get a step only when it ends.
  const isWorking = state === 'running' && steps.every((step) => step.state !== 'open');
  const current: Span[] =
    isWorking && Number.isFinite(lastEnd) ? [{ kind: 'step', from: lastEnd, to: Math.max(now, lastEnd) }] : [];
  const all = [...spans.flat(), ...current];
  const from = Math.min(...all.map((span) => span.from), isWhole ? (startedAt ?? Infinity) : Infinity);
  const to = Math.max(...all.map((span) => span.to), from + 1);
  const barsOf = (some: readonly Span[]): Bar[] =>
    some.map((span) => ({
      kind: span.kind,
      start: (span.from - from) / (to - from),
      length: (span.to - span.from) / (to - from),
    }));
  const rows = shown.map((step, at): Row => {
    const [first] = spans[at]!;
    const isOpen = step.state === 'open';
    const tookMs = first === undefined || first.kind === 'undo' ? null : first.to - first.from;
    return { name: step.name, text: textOf(step), bars: barsOf(spans[at]!), tookMs, isOpen, step };
  });
  const [span] = current;
  if (span !== undefined) {
    const tookMs = span.to - span.from;
    rows.push({ name: null, text: 'Next step', bars: barsOf(current), tookMs, isOpen: true, step: null });
  }
  return { axis: all.length === 0 ? null : { from, to }, rows };
}

function spansOf({ type, state, error, startedAt, endedAt, undo }: StepDescription, now: number): Span[] {
  const isWait = type === 'message' || type === 'sleep' || (type === 'child' && error === null);
  const kind = isWait ? 'wait' : error === null ? 'step' : 'failed';
  const spanOf = (each: Bar['kind'], from: number | null, end: number | null, isOpen: boolean): Span[] => {
    const to = end ?? (isOpen ? now : null);
    return from === null || to === null ? [] : [{ kind: each, from, to: Math.max(from, to) }];
  };
  return [
    ...spanOf(kind, startedAt, endedAt, state === 'open' || state === 'abandoned'),
    ...(undo === null ? [] : spanOf('undo', undo.startedAt, undo.endedAt, undo.state === 'open')),
  ];
}

/** `Waiting for "packed"` while the run waits, and `Message "packed"` afterwards. */
function textOf({ type, name, state }: StepDescription): string {
  const isOpen = state === 'open';
  if (type === 'sleep') {
    const text = isOpen ? 'Waiting for a time' : 'Pause';
    return sleepName(name) === null ? text : `${text}: ${sleepName(name)}`;
  }
  if (type !== 'message') return name;
  // The name of a wait is `wait/MESSAGE/NUMBER`.
  const message = `"${name.split('/').slice(1, -1).join('/')}"`;
  if (state === 'abandoned') return `Waited for ${message}`;
  return isOpen ? `Waiting for ${message}` : `Message ${message}`;
}
