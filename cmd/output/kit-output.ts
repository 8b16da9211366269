/** Topics, subscribers, parked events and runs as text. */
import type { ParkedInfo, RunInfo, SubscriberInfo, VersionCount } from '../../src/kit/tools.ts';
import { printable, table } from './output.ts';

export interface TopicRow {
  readonly topic: string;
  /** Null if nobody has published yet. */
  readonly service: string | null;
  readonly retention: string;
  readonly events: number;
}

/** Joins the rows of several cells: one for each topic. */
export function sumTopics(rows: readonly TopicRow[]): TopicRow[] {
  const sums = new Map<string, TopicRow>();
  for (const row of rows) {
    const before = sums.get(row.topic);
    // A topic without declaration has no publisher in a cell until its first event there.
    const registered = before === undefined || before.service === null ? row : before;
    sums.set(row.topic, { ...registered, events: row.events + (before?.events ?? 0) });
  }
  return [...sums.values()];
}

export function showTopics(topics: readonly TopicRow[]): string {
  return table(
    ['TOPIC', 'PUBLISHED BY', 'RETENTION', 'EVENTS'],
    topics.map(({ topic, service, retention, events }) => [
      printable(topic),
      printable(service ?? '-'),
      retention,
      String(events),
    ]),
  );
}

export function showSubscribers(subscribers: readonly SubscriberInfo[]): string {
  return table(
    ['TOPIC', 'SERVICE', 'WAITING'],
    subscribers.map(({ topic, service, waiting }) => [printable(topic), printable(service), String(waiting)]),
  );
}

export function showParked(parked: readonly ParkedInfo[]): string {
  return table(
    ['TOPIC', 'KEY', 'EVENT', 'ATTEMPTS', 'NEXT ATTEMPT', 'WAITING', 'ERROR'],
    parked.map(({ topic, key, event, attempts, due, waiting, error }) => [
      printable(topic),
      printable(key),
      printable(event),
      String(attempts),
      due === null ? 'dead' : new Date(due).toISOString(),
      String(waiting),
      printable(error ?? '-'),
    ]),
  );
}

/** `now`: milliseconds since 1970. */
export function showRuns(runs: readonly RunInfo[], now: number): string {
  return table(
    ['FLOW', 'ID', 'STATE', 'AT', 'FOR', 'AGE', 'DUE', 'REASON'],
    runs.map((run) => [
      printable(run.flow),
      printable(run.id),
      run.state,
      printable(placeOf(run)),
      ...[run.placeSince, run.startedAt].map((time) => (time === null ? '-' : ageOf(now - time))),
      run.due === null ? '-' : new Date(run.due).toISOString(),
      printable(run.reason ?? '-'),
    ]),
  );
}

export function showEndedRuns(runs: readonly RunInfo[]): string {
  return table(
    ['FLOW', 'ID', 'STATE', 'ENDED', 'TOOK', 'LAST STEP', 'ERROR'],
    runs.map(({ flow, id, state, startedAt, endedAt, lastStep, reason }) => [
      printable(flow),
      printable(id),
      state,
      endedAt === null ? '-' : new Date(endedAt).toISOString(),
      endedAt === null || startedAt === null ? '-' : durationOf(endedAt - startedAt),
      printable(lastStep ?? '-'),
      printable(reason ?? '-'),
    ]),
  );
}

export function showVersions(counts: readonly VersionCount[]): string {
  return table(
    ['FLOW', 'VERSION', 'RUNS'],
    counts.map(({ flow, version, runs }) => [printable(flow), String(version), String(runs)]),
  );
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
