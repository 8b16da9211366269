/**
 * The version history decides which events a service wants. The absence of an instance, however
 * long, gives up no event. Only a deploy or an operator does.
 *
 * A version is wanted until another version replaces it:
 *
 * - A new version replaces all versions whose instances have started before.
 * - An earlier version that has another label never replaces a later version.
 * - Under one label, a deploy may lead back to an earlier set of handlers. That version replaces a
 *   closed version if it was closed first itself, and has returned. A restart is no deploy.
 * - Separate programs do not replace each other. They run side by side without a common event, or
 *   for long while each has an event that the other program lacks.
 */
import { createHash } from 'node:crypto';

/** Versions that the history keeps. It forgets only replaced versions. */
const MAX_VERSIONS = 32;

/** Sorted names of the handled events, for each topic. */
export type HandledTopics = readonly (readonly [topic: string, events: readonly string[]])[];

/** Program with one set of handlers. Its numbers are values of `VersionHistory.starts`. */
export interface Version {
  readonly id: string;
  /** The option `version` of `start`. Null if it is absent or unknown. */
  readonly label: string | null;
  readonly topics: HandledTopics;
  /** Start of the first instance. 0 if it is unknown: the version is then no new version. */
  readonly joined: number;
  /** Last start of an instance while the version had no live instance. */
  readonly resumed: number;
  /** Start of the first instance, or of the last instance that has found the version closed. */
  readonly deployed: number;
  /** Ids of the earlier versions that were not closed when this version last called `close()`. */
  readonly survivors: readonly string[];
  /** Last start of an instance. */
  readonly started: number;
  /** Instances that have not called `close()`. Empty: the version was closed. */
  readonly instances: readonly string[];
  /** The service has another program beside this version. */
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
  return createHash('sha256')
    .update(JSON.stringify([label ?? null, sortedTopics(topics)]))
    .digest('base64url')
    .slice(0, 16);
}

export function sortedTopics(topics: HandledTopics): HandledTopics {
  return topics.toSorted(([one], [other]) => (one < other ? -1 : 1));
}

export function handles(topics: HandledTopics, topic: string, event: string): boolean {
  return topics.some(([name, events]) => name === topic && events.includes(event));
}

/** Returns the versions that no other version has replaced. */
export function wantedVersions({ versions }: VersionHistory): Version[] {
  return versions.filter((version) => !versions.some((other) => replaces(other, version)));
}

function replaces(next: Version, version: Version): boolean {
  if (version.instances.length === 0) return succeeds(next, version);
  return mayReplace(next, version) && next.joined > version.started;
}

/** Whether another version was deployed after this version, and replaces it when it is closed. */
export function hasSuccessor({ versions }: VersionHistory, version: Version): boolean {
  return versions.some((next) => succeeds(next, version));
}

function succeeds(next: Version, version: Version): boolean {
  if (!mayReplace(next, version) || next.deployed <= version.resumed) return false;
  return next.joined > version.joined || (next.label === version.label && !version.survivors.includes(next.id));
}

function mayReplace(next: Version, version: Version): boolean {
  return next !== version && !(version.isSeparate && diverge(next.topics, version.topics));
}

function overlap(topics: HandledTopics, others: HandledTopics): boolean {
  return topics.some(([topic, events]) => events.some((event) => handles(others, topic, event)));
}

/** Whether each of two versions has an event that the other version lacks. */
function diverge(topics: HandledTopics, others: HandledTopics): boolean {
  return !includes(topics, others) && !includes(others, topics);
}

function includes(topics: HandledTopics, others: HandledTopics): boolean {
  return others.every(([topic, events]) => events.every((event) => handles(topics, topic, event)));
}

/** Adds the start of an instance. `live`: the instances with a lease. */
export function withStart(
  before: VersionHistory,
  own: VersionInstance,
  live: readonly VersionInstance[],
  label: string | null = null,
): VersionHistory {
  const history = withLive(before, live);
  const starts = history.starts + 1;
  const earlier = history.versions.find(({ id }) => id === own.version);
  const others = live.filter(({ version }) => version === own.version).map(({ name }) => name);
  const version: Version = {
    id: own.version,
    label,
    topics: own.topics,
    joined: earlier?.joined ?? starts,
    started: starts,
    resumed: earlier !== undefined && others.length > 0 ? earlier.resumed : starts,
    deployed: earlier !== undefined && earlier.instances.length > 0 ? earlier.deployed : starts,
    survivors: [],
    instances: [...new Set([...others, own.name])],
    isSeparate:
      earlier?.isSeparate === true ||
      wantedVersions(history).some((other) => other.isSeparate && diverge(other.topics, own.topics)),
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
      id,
      label: null,
      topics,
      joined: 0,
      resumed: history.starts,
      deployed: 0,
      started: history.starts,
      instances: [name],
      survivors: [],
      isSeparate: false,
    };
    const isSeparate = version.isSeparate || live.some((other) => !overlap(other.topics, topics));
    versions.set(id, { ...version, isSeparate });
  }
  return { ...history, versions: [...versions.values()] };
}

/** Marks separate programs. `lasting`: instances that have run for longer than a deploy takes. */
export function withLasting(history: VersionHistory, lasting: readonly VersionInstance[]): VersionHistory {
  const isSeparate = ({ id, topics }: Version): boolean =>
    lasting.some(({ version }) => version === id) && lasting.some((other) => diverge(other.topics, topics));
  const versions = history.versions.map((version) =>
    isSeparate(version) ? { ...version, isSeparate: true } : version,
  );
  return { ...history, versions };
}

/** Adds an instance that has got its name, or that was removed while it had no lease. */
export function withRunning(history: VersionHistory, { name, version: id, topics }: VersionInstance): VersionHistory {
  const withName = (names: readonly string[]): readonly string[] =>
    names.includes(name) ? names : [...names.filter((other) => other !== ''), name];
  const versions = history.versions.map((version) =>
    version.id === id ? { ...version, topics, instances: withName(version.instances) } : version,
  );
  return { ...history, versions };
}

/** Removes an instance that closes, and the crashed instances of its version. */
export function withClose(
  history: VersionHistory,
  own: VersionInstance,
  live: readonly VersionInstance[],
): VersionHistory {
  const remains = (name: string): boolean => name !== own.name && live.some((other) => other.name === name);
  const survivorsOf = ({ id, resumed }: Version): string[] =>
    history.versions
      .filter((other) => other.id !== id && other.instances.length > 0 && other.deployed <= resumed)
      .map((other) => other.id);
  const versions = history.versions.map((version) =>
    version.id === own.version
      ? { ...version, survivors: survivorsOf(version), instances: version.instances.filter(remains) }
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
