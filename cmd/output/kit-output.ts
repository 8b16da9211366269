/** Topics, subscribers, parked events and versions of flows as text. */
import type { ParkedInfo, SubscriberInfo, VersionCount } from '../../src/kit/tools.ts';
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

export function showVersions(counts: readonly VersionCount[]): string {
  return table(
    ['FLOW', 'VERSION', 'RUNS'],
    counts.map(({ flow, version, runs }) => [printable(flow), String(version), String(runs)]),
  );
}
