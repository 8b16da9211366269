/** Deletes all that the kit has stored for a service or a topic in the cluster, for development. */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { del, delPrefix, json, modRevision, put, type Client, type Guard, type Operation } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { joined, ServiceKeys, TopicKeys } from '../keys.ts';
import { withoutEvents, type HandlerHistory } from '../topic/versions/handler-history.ts';
import {
  foldersOf,
  instancesOf,
  isService,
  isTopic,
  listServiceNames,
  listTopicNames,
  servicesOfTopic,
  unknownName,
} from './known-names.ts';

export interface ServiceReset {
  /** Topics in which the positions of the service are deleted. */
  readonly subscribes: readonly string[];
  /** Topics of the service that stay, since other services may need their events. */
  readonly publishes: readonly string[];
}

export interface TopicReset {
  readonly publisher: string | null;
  readonly subscribers: readonly string[];
}

export interface ResetPlan {
  readonly name: string;
  /** Null if no service is deleted. */
  readonly service: ServiceReset | null;
  /** Null if no topic is deleted. */
  readonly topic: TopicReset | null;
  /** Conditions that no instance has started since the plan was made. */
  readonly guards: readonly Guard<unknown>[];
}

/**
 * Finds what a reset of a name deletes: its service, its topic, or both. Rejects with ERR_NOT_FOUND
 * for an unknown name, and with ERR_SHARDS_IN_USE while instances run.
 */
export async function planReset(client: Client, name: string, only?: 'service' | 'topic'): Promise<ResetPlan> {
  const hasService = only !== 'topic' && (await isService(client, name));
  const hasTopic = only !== 'service' && (await isTopic(client, name));
  if (!hasService && !hasTopic) {
    const services = only === 'topic' ? [] : await listServiceNames(client);
    const topics = only === 'service' ? [] : await listTopicNames(client);
    throw unknownName(only ?? 'service or topic', name, [...new Set([...services, ...topics])].toSorted());
  }
  const topic = hasTopic ? await servicesOfTopic(client, name) : null;
  const service = hasService ? await topicsOfService(client, name, hasTopic) : null;
  const users = usersOf({ name, service, topic });
  // An instance that the following check misses changes a declaration before its start ends.
  const guards = await Promise.all(users.map((user) => unchanged(client, new ServiceKeys(user).declaration)));
  await checkStopped(client, name, users);
  return { name, service, topic, guards };
}

/**
 * Performs a plan, and resolves with the number of deleted keys. Rejects with ERR_SHARDS_IN_USE if
 * an instance has started since the plan was made. An interrupted reset can be repeated.
 */
export async function performReset(client: Client, plan: ResetPlan): Promise<number> {
  const { name, service, topic } = plan;
  const operations = [
    ...(topic === null ? [] : await tracesOfTopic(client, plan, topic)),
    ...(service?.subscribes ?? []).map((each) => delPrefix(new TopicKeys(each).positions(name))),
    // Last, so that the name stays known until everything else is deleted.
    ...(topic === null ? [] : [delPrefix(new TopicKeys(name).prefix)]),
    ...(service === null ? [] : [delPrefix(new ServiceKeys(name).prefix)]),
  ];
  // A person may have taken long to confirm the plan.
  const present = await planReset(client, name, service === null ? 'topic' : topic === null ? 'service' : undefined);
  if (JSON.stringify(present) !== JSON.stringify(plan)) throw startedMeanwhile(name, 0);
  const isClosed = service !== null && (await client.get(new ServiceKeys(name).moved)) !== null;
  let deleted = 0;
  // The last transaction is full, so both deletions above are in it.
  for (let end = operations.length % MAX_TXN_OPERATIONS || MAX_TXN_OPERATIONS; end <= operations.length;) {
    const then = operations.slice(Math.max(0, end - MAX_TXN_OPERATIONS), end);
    const { succeeded, responses } = await client.with(json()).txn({ if: plan.guards, then });
    if (!succeeded) throw startedMeanwhile(name, deleted);
    for (const response of responses) deleted += 'deleted' in response ? response.deleted : 0;
    end += MAX_TXN_OPERATIONS;
  }
  // The space of a service that has moved has another size.
  if (isClosed) await client.shards(name).delete();
  else if (service !== null) await deleteSpace(client, name);
  return deleted;
}

/** Services whose instances must not run. */
function usersOf({ name, service, topic }: Omit<ResetPlan, 'guards'>): string[] {
  const users = [service === null ? null : name, topic?.publisher ?? null, ...(topic?.subscribers ?? [])];
  return [...new Set(users.filter((user) => user !== null))];
}

async function unchanged(client: Client, key: string): Promise<Guard<unknown>> {
  return modRevision(key).is((await client.get(key))?.modRevision ?? 0);
}

async function checkStopped(client: Client, name: string, services: readonly string[]): Promise<void> {
  const counts = await Promise.all(services.map(async (each) => (await instancesOf(client, each))?.length ?? 0));
  const running = services.flatMap((each, i) => (counts[i] === 0 ? [] : `${each} (${counts[i]})`));
  if (running.length === 0) return;
  throw new KvorumError(
    'ERR_SHARDS_IN_USE',
    `cannot reset ${name}: stop the instances of ${running.join(', ')} first. A killed instance counts for 5 s`,
  );
}

async function topicsOfService(client: Client, service: string, hasTopic: boolean): Promise<ServiceReset> {
  const subscribes: string[] = [];
  const publishes: string[] = [];
  for (const topic of await listTopicNames(client)) {
    if (hasTopic && topic === service) continue;
    const { publisher, subscribers } = await servicesOfTopic(client, topic);
    if (subscribers.includes(service)) subscribes.push(topic);
    if (publisher === service) publishes.push(topic);
  }
  return { subscribes, publishes };
}

/** Returns the writes that remove a topic from the keys of its publisher and its subscribers. */
async function tracesOfTopic(client: Client, plan: ResetPlan, topic: TopicReset): Promise<Operation<unknown>[]> {
  const { name } = plan;
  const stays = (service: string): boolean => plan.service === null || service !== name;
  const operations: Operation<unknown>[] = [];
  const { publisher, subscribers } = topic;
  if (publisher !== null && stays(publisher)) operations.push(del(new ServiceKeys(publisher).topic(name)));
  for (const keys of subscribers.filter(stays).map((subscriber) => new ServiceKeys(subscriber))) {
    for (const prefix of [keys.allParked, keys.requests]) {
      const shards = await foldersOf(client, prefix);
      operations.push(...shards.map((shard) => delPrefix(`${prefix}${shard}/${joined(name)}/`)));
    }
    const history = await client.with(json<HandlerHistory>()).get(keys.handlerHistory);
    if (history !== null) operations.push(put<unknown>(history.key, withoutEvents(history.value, name, null)));
  }
  return operations;
}

/** Leaves a space with another number of shards alone: it is not that of the kit. */
async function deleteSpace(client: Client, service: string): Promise<void> {
  if ((await instancesOf(client, service)) === null) return;
  try {
    await client.shards(service).delete();
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_SHARDS_IN_USE')) throw error;
    const message =
      `the keys of ${service} are deleted, but an instance was starting at the same moment, and may have lost ` +
      'its subscriptions. Stop it, and repeat the command';
    throw new KvorumError(error.code, message, { cause: error });
  }
}

function startedMeanwhile(name: string, deleted: number): KvorumError {
  const effect = deleted === 0 ? 'Nothing was deleted' : `Only ${deleted} keys were deleted`;
  return new KvorumError(
    'ERR_SHARDS_IN_USE',
    `cannot reset ${name}: an instance has started meanwhile. ${effect}. Stop it, and repeat the command`,
  );
}
