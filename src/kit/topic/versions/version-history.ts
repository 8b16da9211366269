/**
 * The version history decides which events a service wants. It has no clock: the absence of an
 * instance, however long, gives up no event. Only a deploy or an operator does.
 *
 * A version is wanted until another version replaces it:
 *
 * - A new version replaces all versions whose instances have started before.
 * - An earlier version replaces only a version that was closed (a rollback). It must have started
 *   since, or have returned after it was closed itself: a restart after a crash is no deploy.
 * - Versions without a common event that have run side by side are separate programs. Such a
 *   version is replaced only by a version that has one of its events.
 */
import { createHash } from 'node:crypto';

/** Versions that the history keeps. It forgets only replaced ones. */
const MAX_VERSIONS = 32;

/** Sorted names of the handled events, for each topic. */
export type HandledTopics = readonly (readonly [topic: string, events: readonly string[]])[];

/** Program with one set of handlers. Its numbers are values of `VersionHistory.starts`. */
export interface Version {
  readonly id: string;
  readonly topics: HandledTopics;
  /** Start of the first instance. 0 if it is unknown: the version then replaces no other. */
  readonly joined: number;
  /** Last start of an instance while the version had no other. */
  readonly resumed: number;
  /** Start of the first instance, or of the last one that has found the version closed. */
  readonly deployed: number;
  /** Last start of any version when an instance of this version called `close()`. */
  readonly closed: number;
  /** Last start of an instance. */
  readonly started: number;
  /** Instances that have not called `close()`. Empty: the version was closed. */
  readonly instances: readonly string[];
  readonly isSeparate: boolean;
}

export interface VersionHistory {
  /** Number of starts of instances. */
  readonly starts: number;
  readonly versions: readonly Version[];
}

/** Instance with the id and the events of its version. */
export interface VersionInstance {
  readonly name: string;
  readonly version: string;
  readonly topics: HandledTopics;
}

export const EMPTY_HISTORY: VersionHistory = { starts: 0, versions: [] };

/** `label`: the option `version` of `start`. */
export function versionId(label: string | undefined, topics: HandledTopics): string {
  const sorted = topics.toSorted(([one], [other]) => (one < other ? -1 : 1));
  return createHash('sha256')
    .update(JSON.stringify([label ?? null, sorted]))
    .digest('base64url')
    .slice(0, 16);
}

export function handles(topics: HandledTopics, topic: string, event: string): boolean {
  return topics.some(([name, events]) => name === topic && events.includes(event));
}

/** Returns the versions that no other version has replaced. */
export function wantedVersions({ versions }: VersionHistory): Version[] {
  return versions.filter((version) => !versions.some((other) => replaces(other, version)));
}

function replaces(next: Version, version: Version): boolean {
  if (!mayReplace(next, version)) return false;
  if (version.instances.length > 0) return next.joined > version.started;
  return next.deployed > version.resumed || next.started > version.closed;
}

/** Whether another version was deployed after this one, and replaces it when it is closed. */
export function hasSuccessor({ versions }: VersionHistory, version: Version): boolean {
  return versions.some((next) => mayReplace(next, version) && next.deployed > version.resumed);
}

function mayReplace(next: Version, version: Version): boolean {
  return next !== version && (!version.isSeparate || overlap(next.topics, version.topics));
}

function overlap(topics: HandledTopics, others: HandledTopics): boolean {
  return topics.some(([topic, events]) => events.some((event) => handles(others, topic, event)));
}

/** Adds the start of an instance. `live`: the instances with a lease. */
export function withStart(
  before: VersionHistory,
  own: VersionInstance,
  live: readonly VersionInstance[],
): VersionHistory {
  const history = withLive(before, live);
  const starts = history.starts + 1;
  const earlier = history.versions.find(({ id }) => id === own.version);
  const others = live.filter(({ version }) => version === own.version).map(({ name }) => name);
  const version: Version = {
    ...{ id: own.version, topics: own.topics, joined: earlier?.joined ?? starts, started: starts },
    resumed: earlier !== undefined && others.length > 0 ? earlier.resumed : starts,
    deployed: earlier !== undefined && earlier.instances.length > 0 ? earlier.deployed : starts,
    closed: earlier?.closed ?? 0,
    instances: [...new Set([...others, own.name])],
    isSeparate:
      earlier?.isSeparate === true ||
      wantedVersions(history).some((other) => other.isSeparate && !overlap(other.topics, own.topics)),
  };
  const versions = [...history.versions.filter((other) => other !== earlier), version];
  return bounded(withLive({ starts, versions }, [...live, own]), live);
}

/**
 * Adds what the live instances show: instances of an earlier release write no history, and a
 * restored cluster may lack a part of it.
 */
export function withLive(history: VersionHistory, live: readonly VersionInstance[]): VersionHistory {
  const versions = new Map(history.versions.map((version) => [version.id, version]));
  for (const { name, version: id, topics } of live) {
    const version = versions.get(id) ?? {
      ...{ id, topics, joined: 0, resumed: history.starts, deployed: 0, closed: 0, started: history.starts },
      ...{ instances: [name], isSeparate: false },
    };
    const isSeparate = version.isSeparate || live.some((other) => !overlap(other.topics, topics));
    versions.set(id, { ...version, isSeparate });
  }
  return { ...history, versions: [...versions.values()] };
}

/** Adds an instance that has got its name, or that another instance has taken for ended. */
export function withRunning(history: VersionHistory, { name, version: id, topics }: VersionInstance): VersionHistory {
  const withName = (names: readonly string[]): readonly string[] =>
    names.includes(name) ? names : [...names.filter((other) => other !== ''), name];
  const versions = history.versions.map((version) =>
    version.id === id ? { ...version, topics, instances: withName(version.instances) } : version,
  );
  return { ...history, versions };
}

/** Removes an instance that closes, and those of its version that have crashed before. */
export function withClose(
  history: VersionHistory,
  own: VersionInstance,
  live: readonly VersionInstance[],
): VersionHistory {
  const remains = (name: string): boolean => name !== own.name && live.some((other) => other.name === name);
  const versions = history.versions.map((version) =>
    version.id === own.version
      ? { ...version, closed: history.starts, instances: version.instances.filter(remains) }
      : version,
  );
  return { ...history, versions };
}

/**
 * Gives up an event, or all events of a topic. A version wants them again as soon as one of its
 * instances runs.
 */
export function withoutEvents(history: VersionHistory, topic: string, event: string | null): VersionHistory {
  const versions = history.versions.map((version) => ({
    ...version,
    topics: version.topics.map(([name, events]) =>
      name === topic
        ? ([name, events.filter((other) => event !== null && other !== event)] as const)
        : ([name, events] as const),
    ),
  }));
  return { ...history, versions };
}

function bounded(history: VersionHistory, live: readonly VersionInstance[]): VersionHistory {
  const wanted = wantedVersions(history);
  const isEmpty = ({ topics }: Version): boolean => topics.every(([, events]) => events.length === 0);
  const forgotten = history.versions
    .filter((version) => !wanted.includes(version) || isEmpty(version))
    .filter(({ id }) => !live.some(({ version }) => version === id))
    .slice(0, Math.max(0, history.versions.length - MAX_VERSIONS));
  return { ...history, versions: history.versions.filter((version) => !forgotten.includes(version)) };
}
