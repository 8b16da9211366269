/** The services as the cluster knows them: shards of each instance, and events that wait. */
import type { Client } from '../../src/client/index.ts';
import { listParked, listSubscribers, sumSubscribers, type SubscriberInfo } from '../../src/kit/topic/inspection.ts';
import { SERVICES } from './shop.ts';

/** Each service of the shop has a topic with its name. */
const TOPICS = ['orders', 'inventory'] as const;

export interface ParkedEvent {
  readonly service: string;
  readonly topic: string;
  readonly key: string;
  readonly error: string | null;
}

export interface ClusterState {
  /** Address of an instance → number of its shards. */
  readonly shards: Readonly<Record<string, number>>;
  /** Shards that wait for an owner. */
  readonly ownerless: number;
  /** Events that each service has not processed yet. */
  readonly waiting: readonly SubscriberInfo[];
  /** Events that could not be processed. */
  readonly parked: readonly ParkedEvent[];
}

export async function readCluster(client: Client): Promise<ClusterState> {
  const [spaces, waiting, parked] = await Promise.all([
    Promise.all(SERVICES.map((service) => client.shards(service).get())),
    Promise.all(TOPICS.map((topic) => listSubscribers(client, topic))),
    Promise.all(
      SERVICES.map(async (service) =>
        (await listParked(client, service)).map(({ topic, key, error }) => ({ service, topic, key, error })),
      ),
    ),
  ]);
  const shards: Record<string, number> = {};
  let ownerless = 0;
  for (const { instances, owners } of spaces) {
    const addresses = new Map(instances.map(({ lease, address }) => [lease, address]));
    for (const { lease } of owners) {
      const address = lease === null ? undefined : addresses.get(lease);
      if (address === undefined || address === null) ownerless++;
      else shards[address] = (shards[address] ?? 0) + 1;
    }
  }
  return { shards, ownerless, waiting: waiting.flat(), parked: parked.flat() };
}

export function sumOfCells(cells: readonly ClusterState[]): ClusterState {
  const shards: Record<string, number> = {};
  for (const [address, count] of cells.flatMap((cell) => Object.entries(cell.shards))) {
    shards[address] = (shards[address] ?? 0) + count;
  }
  return {
    shards,
    ownerless: cells.reduce((sum, { ownerless }) => sum + ownerless, 0),
    waiting: sumSubscribers(cells.flatMap(({ waiting }) => waiting)),
    parked: cells.flatMap(({ parked }) => parked),
  };
}
