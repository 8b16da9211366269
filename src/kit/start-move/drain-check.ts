/**
 * Finds the work that is left in a cluster which a service has used alone. The check covers all
 * services that topics connect with it: once one of them runs on cells, the others cannot start on
 * that cluster any more to finish their work.
 */
import type { Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { ServiceKeys } from '../keys.ts';
import { listTopicNames, servicesOfTopic } from '../names/known-names.ts';
import { listSubscribers } from '../topic/inspection.ts';
import { isOnCluster, spaceOf } from '../cells/service-space.ts';
import { readTopicLayout, type ServiceTopics } from '../cells/topic-layout.ts';

/** Returns a line for each kind of work that is left, with the command that shows it. */
export async function workLeft(client: Client, service: string, topics: readonly string[]): Promise<string[]> {
  const found: string[] = [];
  const services = new Set<string>();
  // The loop also visits the topics that are added meanwhile.
  const queue = new Set(topics);
  const visit = async (name: string): Promise<void> => {
    if (services.has(name)) return;
    services.add(name);
    if (!(await isOnCluster(client, name))) return;
    found.push(...(await workOfService(client, name)));
    const { published, subscribed } = await topicsOfService(client, name);
    for (const topic of [...published, ...subscribed]) queue.add(topic);
  };
  await visit(service);
  for (const topic of queue) {
    const { publisher, isOnCells, onCluster } = await readTopicLayout(client, topic);
    for (const name of isOnCells || publisher === null ? onCluster : [publisher, ...onCluster]) await visit(name);
    // Events of a publisher on cells wait for the move of their subscribers.
    if (isOnCells || onCluster.length === 0) continue;
    for (const { service: name, waiting } of await listSubscribers(client, topic)) {
      if (waiting === 0 || !onCluster.includes(name)) continue;
      found.push(`${name} has not processed ${counted(waiting, 'event')}: \`kvorum kit subscribers ${topic}\``);
    }
  }
  return found;
}

/** Returns the topics that the cluster knows for a service. */
export async function topicsOfService(client: Client, service: string): Promise<ServiceTopics> {
  const published: string[] = [];
  const subscribed: string[] = [];
  for (const topic of await listTopicNames(client)) {
    const { publisher, subscribers } = await servicesOfTopic(client, topic);
    if (publisher === service) published.push(topic);
    if (subscribers.includes(service)) subscribed.push(topic);
  }
  return { published, subscribed };
}

/** Like `workLeft`, for the keys and instances of one service. */
export async function workOfService(client: Client, service: string): Promise<string[]> {
  const keys = new ServiceKeys(service);
  const has = async (prefix: string): Promise<boolean> => (await client.keys({ prefix, limit: 1 })).entries.length > 0;
  const found: string[] = [];
  const instances = (await spaceOf(client, service))?.instances ?? 0;
  if (instances > 0) found.push(`${service} has ${counted(instances, 'running instance')}`);
  if ((await has(keys.allRuns)) || (await has(keys.allTimers))) {
    found.push(`${service} has unfinished runs, or timers and messages of runs: \`kvorum kit runs ${service}\``);
  }
  if (await has(keys.allParked)) found.push(`${service} has parked events: \`kvorum kit parked ${service}\``);
  if (await has(keys.outbox)) found.push(`${service} has accepted events that are not published`);
  return found;
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** `cluster`: for example `cell 0`. `work`: the result of `workLeft`. */
export function notDrained(service: string, cluster: string, work: readonly string[]): KvorumError {
  const message =
    `${service} cannot start on cells, because ${cluster} is in use as a single cluster:\n` +
    `${work.map((line) => `- ${line}\n`).join('')}Drain it first:\n` +
    '1. Run these services on that cluster, and send them no new requests.\n' +
    '2. Wait until the commands show nothing. Cancel runs, drop events and unsubscribe services that are not needed.\n' +
    '3. Stop all their instances, and start them on the cells.';
  return new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster', work } });
}
