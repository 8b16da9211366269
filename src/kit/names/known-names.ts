/**
 * Tells which services and topics the cluster knows, so that a mistyped name fails. A service stays
 * known while it is stopped: its keys, its shard space or a topic name it.
 */
import { readCellRecord } from '../../client/cells/cell-tools.ts';
import type { Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { checkPart, endOf, ServiceKeys, SHARDS, STANDBY_SPACE, TopicKeys } from '../keys.ts';
import { readDeclaration } from '../setting/declarations.ts';
import { readTopic, registrationOf } from '../topic/topic-list.ts';

/** Part of a `Client` that `foldersOf` needs. The simulator has its own. */
interface KeyReader {
  keys(span: { start: string; end: string; limit: number }): Promise<{ entries: readonly { key: string }[] }>;
}

/** Limit on the names in a message. `details.known` has the same names. */
const MAX_LISTED = 20;

/** Rejects with ERR_NOT_FOUND, which names the known services, unless the service is known. */
export async function checkService(client: Client, service: string): Promise<void> {
  // A caller that may not read all evidence gets no verdict.
  if ((await unlessForbidden(isService(client, service))) !== false) return;
  throw unknownName('service', service, await unlessForbidden(listServiceNames(client)));
}

/** Rejects with ERR_NOT_FOUND, which names the known topics, unless the topic is known. */
export async function checkTopic(client: Client, topic: string): Promise<void> {
  if ((await unlessForbidden(isTopic(client, topic))) !== false) return;
  throw unknownName('topic', topic, await unlessForbidden(listTopicNames(client)));
}

/**
 * Rejects with ERR_NOT_FOUND if the last start of the service has not declared the flow. Call it
 * only if no run was found: runs outlast their flow.
 */
export async function checkFlow(client: Client, service: string, flow: string): Promise<void> {
  const flows = (await readDeclaration(client, service))?.flows;
  if (flows !== undefined && !flows.includes(flow)) throw unknownName('flow', flow, flows.toSorted());
}

export async function isService(client: Client, service: string): Promise<boolean> {
  if (await hasKeys(client, new ServiceKeys(checkPart('service', service)).prefix)) return true;
  if ((await instancesOf(client, service)) !== null) return true;
  return ((await unlessForbidden(servicesOfTopics(client))) ?? []).includes(service);
}

export async function isTopic(client: Client, topic: string): Promise<boolean> {
  return await hasKeys(client, new TopicKeys(checkPart('topic', topic)).prefix);
}

/** Returns the sorted names of all services, running or stopped. */
export async function listServiceNames(client: Client): Promise<string[]> {
  const [stored, spaces, ofTopics] = await Promise.all([
    foldersOf(client, 'kit/s/'),
    client.shardSpaces().catch(orIfAbsent([])),
    unlessForbidden(servicesOfTopics(client)),
  ]);
  const ofCell = spaces.some(({ shards }) => shards < SHARDS) ? await shardsOfCell(client) : SHARDS;
  const joined = spaces
    .filter(({ space, shards }) => shards === SHARDS || (shards === ofCell && !space.endsWith(STANDBY_SPACE)))
    .map(({ space }) => space);
  return [...new Set([...stored, ...joined, ...(ofTopics ?? [])])].toSorted();
}

export async function listTopicNames(client: Client): Promise<string[]> {
  return await foldersOf(client, 'kit/t/');
}

/** Returns the publisher of a topic, null if it has none, and its subscribers. */
export async function servicesOfTopic(
  client: Client,
  topic: string,
): Promise<{ readonly publisher: string | null; readonly subscribers: readonly string[] }> {
  const [entries, subscribers] = await Promise.all([
    readTopic(client, topic),
    foldersOf(client, new TopicKeys(topic).allPositions),
  ]);
  return { publisher: registrationOf(entries)?.service || null, subscribers };
}

/** Returns the running instances of a service. Null if the service has no shard space. */
export async function instancesOf(
  client: Client,
  service: string,
): Promise<readonly { readonly name: string; readonly lease: string }[] | null> {
  const read = async (): Promise<Awaited<ReturnType<typeof instancesOf>>> => {
    const { shards, instances } = await client.shards(service).get();
    return shards === SHARDS || shards === (await shardsOfCell(client)) ? instances : null;
  };
  return await read().catch(orIfAbsent(null));
}

/** Returns the number of shards in the space of a service. Null if there is no such space. */
export async function shardCountOf(client: Client, service: string): Promise<number | null> {
  const read = async (): Promise<number> => (await client.shards(service).get()).shards;
  return await read().catch(orIfAbsent(null));
}

/** Returns the number of shards that a service on all cells has in this cluster. */
async function shardsOfCell(client: Client): Promise<number> {
  return SHARDS / ((await readCellRecord(client))?.count ?? 1);
}

/** Returns the error for a name. `known` is null if the caller may not list the names. */
export function unknownName(kind: string, name: string, known: readonly string[] | null): KvorumError {
  const listed = known?.slice(0, MAX_LISTED) ?? [];
  const rest = (known?.length ?? 0) - listed.length;
  const names = listed.map((each) => JSON.stringify(each)).join(', ') + (rest > 0 ? ` and ${rest} more` : '');
  const hint = known === null ? '' : known.length === 0 ? '; none is known' : `; known: ${names}`;
  return new KvorumError('ERR_NOT_FOUND', `there is no ${kind} ${JSON.stringify(name)}${hint}`, {
    details: known === null ? {} : { known: listed },
  });
}

/** Resolves with null if the access policy refuses a call. */
export async function unlessForbidden<T>(call: Promise<T>): Promise<T | null> {
  try {
    return await call;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_FORBIDDEN')) return null;
    throw error;
  }
}

/** Returns the decoded names that stand between a prefix and the next slash, with a read each. */
export async function foldersOf(client: KeyReader, prefix: string): Promise<string[]> {
  const names: string[] = [];
  const end = endOf(prefix);
  for (let start = prefix; ;) {
    const [first] = (await client.keys({ start, end, limit: 1 })).entries;
    if (first === undefined) return names;
    const [part = '', ...rest] = first.key.slice(prefix.length).split('/');
    start = rest.length === 0 ? `${first.key}\0` : `${prefix}${part}0`;
    const name = rest.length === 0 ? null : nameOfPart(part);
    if (name !== null) names.push(name);
  }
}

/** Decodes a part of a key. Returns null for a part that the kit has not written. */
export function nameOfPart(part: string): string | null {
  try {
    const name = decodeURIComponent(part);
    return name !== '' && encodeURIComponent(name) === part ? name : null;
  } catch {
    return null;
  }
}

async function servicesOfTopics(client: Client): Promise<string[]> {
  const services: string[] = [];
  for (const topic of await listTopicNames(client)) {
    const { publisher, subscribers } = await servicesOfTopic(client, topic);
    services.push(...subscribers, ...(publisher === null ? [] : [publisher]));
  }
  return services;
}

async function hasKeys(client: Client, prefix: string): Promise<boolean> {
  return (await client.keys({ prefix, limit: 1 })).entries.length > 0;
}

/** A space is also absent if its name is too long for one, or if the cluster has no spaces yet. */
function orIfAbsent<T>(fallback: T): (error: unknown) => T {
  return (error) => {
    const codes = ['ERR_NOT_FOUND', 'ERR_INVALID_ARGUMENT', 'ERR_FEATURE_LEVEL'];
    if (KvorumError.is(error) && codes.includes(error.code)) return fallback;
    throw error;
  };
}
