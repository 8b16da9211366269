/**
 * The handler history lists the events that a service has ever had a handler for. Such an event is
 * wanted until an operator drops it: a deploy that removes a handler looks the same as a rollback,
 * or as a second program under the same name.
 *
 * Each event has one entry. A drop empties the entry and keeps it, so a dropped event differs from
 * an event that a restored cluster has forgotten.
 */

/** Sorted names of the handled events, for each topic. */
export type HandledTopics = readonly (readonly [topic: string, events: readonly string[]])[];

export type EventName = readonly [topic: string, event: string];

interface HistoryEntry {
  readonly id: string;
  readonly topics: HandledTopics;
}

export interface HandlerHistory {
  /** Only instances of 0.10.0 count their starts. */
  readonly starts: number;
  /** Entries of events, and those that releases up to 0.10.0 have written for their builds. */
  readonly versions: readonly HistoryEntry[];
}

export const EMPTY_HISTORY: HandlerHistory = { starts: 0, versions: [] };

/**
 * An instance of 0.10.0 reads each entry as a build. With these fields, no deploy replaces that
 * build, so the instance parks its event too, in a rolling deploy and after a rollback.
 */
const NEVER_REPLACED = {
  label: null,
  joined: 0,
  deployed: 0,
  resumed: Number.MAX_SAFE_INTEGER,
  started: Number.MAX_SAFE_INTEGER,
  survivors: [],
  instances: [],
  isSeparate: false,
} as const;

export function idOf(name: EventName): string {
  return JSON.stringify(name);
}

export function handles(topics: HandledTopics, topic: string, event: string): boolean {
  return topics.some(([name, events]) => name === topic && events.includes(event));
}

export function eventsOf(topics: HandledTopics): EventName[] {
  return topics.flatMap(([topic, events]) => events.map((event) => [topic, event] as const));
}

export function wantedEvents({ versions }: HandlerHistory): EventName[] {
  return versions.flatMap(({ topics }) => eventsOf(topics));
}

/** Whether the history has the entry of an event, wanted or dropped. */
export function hasEntry({ versions }: HandlerHistory, name: EventName): boolean {
  const id = idOf(name);
  return versions.some((entry) => entry.id === id);
}

/** Adds events, and gives an entry to each event that only the entry of a build has. */
export function withEvents(history: HandlerHistory, added: readonly EventName[]): HandlerHistory {
  const entries = new Map(history.versions.map((entry) => [entry.id, entry]));
  for (const [topic, event] of [...wantedEvents(history), ...added]) {
    const id = idOf([topic, event]);
    entries.set(id, { id, topics: [[topic, [event]]], ...NEVER_REPLACED });
  }
  return { ...history, versions: [...entries.values()] };
}

/**
 * Gives up an event, or all events of a topic. They are wanted again as soon as an instance with
 * their handler runs.
 */
export function withoutEvents(history: HandlerHistory, topic: string, event: string | null): HandlerHistory {
  const versions = withEvents(history, []).versions.map((entry) => ({
    ...entry,
    topics: entry.topics.map(
      ([name, events]) =>
        [name, name === topic ? events.filter((other) => event !== null && other !== event) : events] as const,
    ),
  }));
  return { ...history, versions };
}
