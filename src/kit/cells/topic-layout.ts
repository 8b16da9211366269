/**
 * The publisher and the subscribers of a topic must all run on cells, or all on one cluster.
 * Otherwise a subscriber looks for some events in a cell that does not have them. The keys of the
 * topic show how each service runs, so a service needs no further permission to find out.
 */
import { text, type Client } from '../../client/index.ts';
import { readCellRecord } from '../../client/cells/cell-tools.ts';
import { KvorumError } from '../../errors.ts';
import { inParallel } from '../in-parallel.ts';
import { TopicKeys } from '../keys.ts';
import { servicesOfTopic } from '../names/known-names.ts';
import type { KitContext } from '../types.ts';
import { spaceOf } from './service-space.ts';

export interface ServiceTopics {
  /** The option `publishes`. The service may publish further topics. */
  readonly published: readonly string[];
  readonly subscribed: readonly string[];
}

/** Services of a topic, as one cluster knows them. */
export interface TopicLayout {
  readonly publisher: string | null;
  /** The publisher runs on cells. */
  readonly isOnCells: boolean;
  /** Subscribers that use this cluster alone. */
  readonly onCluster: readonly string[];
  /** Subscribers that use it as one of their cells. */
  readonly onCells: readonly string[];
}

export async function readTopicLayout(client: Client, topic: string): Promise<TopicLayout> {
  const keys = new TopicKeys(topic);
  const { publisher, subscribers } = await servicesOfTopic(client, topic);
  // No cell has both of these shards, and one commit writes their first positions.
  const hasBoth = await inParallel(subscribers, async (name) => {
    const entries = await Promise.all([0, 1].map((shard) => client.with(text).get(keys.position(name, shard))));
    return !entries.includes(null);
  });
  return {
    publisher,
    isOnCells: (await client.get(keys.onCells)) !== null,
    onCluster: subscribers.filter((_, i) => hasBoth[i]),
    onCells: subscribers.filter((_, i) => !hasBoth[i]),
  };
}

/** Returns a service of the topic that runs on cells; null if there is none. */
export async function serviceOnCells(client: Client, topic: string): Promise<string | null> {
  const { publisher, isOnCells, onCells } = await readTopicLayout(client, topic);
  return isOnCells ? (publisher ?? 'its publisher') : (onCells[0] ?? null);
}

/** Notes in a cell that the publisher of a topic runs on cells. */
export async function markOnCells(client: Client, topic: string): Promise<void> {
  const { onCells } = new TopicKeys(topic);
  if ((await client.get(onCells)) === null) await client.put(onCells, '');
}

/** Checks a service on one cluster at its start, and each topic before the relay publishes it. */
export class TopicCheck {
  /** The service runs on one cluster, and that cluster is a cell of other services. */
  #isBesideCells = false;

  /** For a service on one cluster. Rejects with ERR_CONFIG if it or a topic is on cells. */
  async start(context: KitContext, { published, subscribed }: ServiceTopics): Promise<void> {
    const { client, service } = context;
    const record = await readCellRecord(client);
    this.#isBesideCells = record !== null && record.count > 1;
    if (record === null || !this.#isBesideCells) return;
    if ((await spaceOf(client, service))?.isOnCells === true) {
      const message =
        `${service} runs on ${record.count} cells, but this instance has only the endpoints of cell ${record.index}: ` +
        'pass all cells in the option `cluster`';
      throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
    }
    for (const topic of new Set([...published, ...subscribed])) {
      const error = await this.check(context, topic);
      if (error !== null) throw error;
    }
  }

  /** Implements `KitContext.checkTopic`. */
  async check({ cell, client, service }: KitContext, topic: string): Promise<KvorumError | null> {
    if (cell === undefined) {
      const other = this.#isBesideCells ? await serviceOnCells(client, topic) : null;
      return other === null ? null : mixedTopic(topic, other, service);
    }
    if ((await client.get(new TopicKeys(topic).onCells)) !== null) return null;
    const { publisher, onCluster } = await readTopicLayout(client, topic);
    const other = publisher !== null && publisher !== service ? publisher : onCluster[0];
    if (other !== undefined) return mixedTopic(topic, service, other);
    await markOnCells(client, topic);
    return null;
  }
}

function mixedTopic(topic: string, onCells: string, onCluster: string): KvorumError {
  const message =
    `the topic ${topic} cannot connect ${onCells}, which runs on cells, with ${onCluster}, which uses one cell as its ` +
    `cluster: events would be missed. Pass all cells in the option \`cluster\` of ${onCluster}`;
  return new KvorumError('ERR_CONFIG', message, { details: { topic, service: onCluster } });
}
