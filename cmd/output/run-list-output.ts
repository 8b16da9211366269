/** Lists of runs as text. */
import { progressText, tagsText, type RunInfo } from '../../src/kit/tools.ts';
import { printable, table } from './output.ts';

/** `now`: milliseconds since 1970. */
export function showRuns(runs: readonly RunInfo[], now: number): string {
  return runTable(runs, ['AT', 'FOR', 'AGE', 'DUE', 'REASON'], (run) => [
    printable(placeOf(run)),
    ...[run.placeSince, run.startedAt].map((time) => (time === null ? '-' : ageOf(now - time))),
    timeOf(run.due),
    printable(run.reason ?? '-'),
  ]);
}

export function showEndedRuns(runs: readonly RunInfo[]): string {
  return runTable(runs, ['ENDED', 'TOOK', 'LAST STEP', 'ERROR'], ({ startedAt, endedAt, lastStep, reason }) => [
    timeOf(endedAt),
    endedAt === null || startedAt === null ? '-' : durationOf(endedAt - startedAt),
    printable(lastStep ?? '-'),
    printable(reason ?? '-'),
  ]);
}

export function showPage(runs: readonly RunInfo[]): string {
  return runTable(runs, ['STARTED', 'ENDED', 'REASON'], (run) => [
    timeOf(run.startedAt),
    timeOf(run.endedAt),
    printable(run.reason ?? '-'),
  ]);
}

/** If a run has tags or progress, their columns come before the last one, which may be long. */
function runTable(
  runs: readonly RunInfo[],
  titles: readonly string[],
  cellsOf: (run: RunInfo) => readonly string[],
): string {
  const columns = Object.entries({ TAGS: tagsText, PROGRESS: progressText }).filter(([, textOf]) =>
    runs.some((run) => textOf(run) !== null),
  );
  const rows = runs.map((run) => {
    const labels = columns.map(([, textOf]) => printable(textOf(run) ?? '-'));
    return [printable(run.flow), printable(run.id), run.state, ...cellsOf(run).toSpliced(-1, 0, ...labels)];
  });
  return table(['FLOW', 'ID', 'STATE', ...titles.toSpliced(-1, 0, ...columns.map(([title]) => title))], rows);
}

function timeOf(time: number | null): string {
  return time === null ? '-' : new Date(time).toISOString();
}

function placeOf({ state, messages, lastStep, due }: RunInfo): string {
  if (state !== 'waiting') return lastStep === null ? 'start' : `after ${lastStep}`;
  if (messages.length > 0) return `wait for ${messages.join(', ')}`;
  return due === null ? 'wait for children' : 'sleep';
}

/** Age in its largest unit, for example `3h`. */
function ageOf(milliseconds: number): string {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  for (const [unit, factor] of [
    ['d', 86_400],
    ['h', 3600],
    ['m', 60],
  ] as const) {
    if (seconds >= factor) return `${Math.floor(seconds / factor)}${unit}`;
  }
  return `${seconds}s`;
}

/** Duration in its largest unit, for example `1.5s`. */
export function durationOf(ms: number): string {
  const units = [
    ['d', 86_400_000],
    ['h', 3_600_000],
    ['m', 60_000],
    ['s', 1000],
  ] as const;
  const [unit, factor] = units.find(([, each]) => ms >= each) ?? ['ms', 1];
  return `${Number((Math.max(0, ms) / factor).toFixed(1))}${unit}`;
}
