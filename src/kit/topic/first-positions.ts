/**
 * First positions of a subscriber. With a database, they are stored there before they are written
 * to the cluster. So a subscriber continues where it was if the cluster is new.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { json, missing, put } from '../../client/index.ts';
import { shardsOf } from '../cells/cell-place.ts';
import type { Database } from '../database/types.ts';
import { TopicKeys } from '../keys.ts';
import type { KitContext } from '../types.ts';
import type { StoredPosition } from './subscriber/stored-progress.ts';
import type { LastEvent } from './topic-list.ts';
import type { TopicDefinition } from './topic.ts';

/** Positions by shard. */
type Positions = ReadonlyMap<number, number>;

/**
 * Writes the first position in each shard, unless the service has subscribed before. A new
 * subscriber begins with the next event, or with the kept ones of `retention: 'latest'`.
 */
export async function writeFirstPositions(context: KitContext, topic: TopicDefinition): Promise<void> {
  const { cell, client, database, service } = context;
  const shards = shardsOf(cell);
  const isComplete = (positions: Positions): boolean => shards.every((shard) => positions.has(shard));
  const keys = new TopicKeys(topic.name);
  for (;;) {
    const known = await positionsInCluster(context, keys);
    const stored = database === null ? known : await positionsInDatabase(database, service, topic.name);
    if (isComplete(known) && isComplete(stored)) return;
    const first = await firstPosition(context, topic);
    if (database !== null && !isComplete(stored)) {
      const positions = new Map(shards.map((shard) => [shard, stored.get(shard) ?? known.get(shard) ?? first]));
      await store(database, service, topic.name, positions);
      // Another instance may have stored its positions first: the next turn reads them.
      continue;
    }
    // Another instance may do the same: then the next turn finds its positions.
    const chosen = shards.filter((shard) => !known.has(shard)).slice(0, MAX_TXN_OPERATIONS);
    await client.with(json()).txn({
      if: chosen.map((shard) => missing(keys.position(service, shard))),
      then: chosen.map((shard) => {
        const position: StoredPosition = { position: stored.get(shard) ?? first, starts: 0 };
        return put<unknown>(keys.position(service, shard), position);
      }),
    });
  }
}

async function firstPosition({ client }: KitContext, { name, retention }: TopicDefinition): Promise<number> {
  if (retention === 'latest') return 0;
  const last = await client.with(json<LastEvent>()).get(new TopicKeys(name).last);
  return last?.value.position ?? 0;
}

async function positionsInCluster({ client, service }: KitContext, keys: TopicKeys): Promise<Positions> {
  const prefix = keys.positions(service);
  const positions = new Map<number, number>();
  for await (const { key, value } of client.with(json<StoredPosition>()).entries({ prefix })) {
    positions.set(Number(key.slice(prefix.length)), value.position);
  }
  return positions;
}

async function positionsInDatabase(database: Database, service: string, topic: string): Promise<Positions> {
  const { rows } = await database.query<{ readonly shard: number; readonly position: unknown }>(
    'select shard, position from kit_position where service = $1 and topic = $2',
    [service, topic],
  );
  return new Map(rows.map(({ shard, position }) => [shard, Number(position)]));
}

/** Stores the position of each shard that has none. */
async function store(database: Database, service: string, topic: string, positions: Positions): Promise<void> {
  const rows = Array.from(positions.keys(), (shard, i) => `($1, $2, ${shard}, $${i + 3})`);
  await database.query(
    `insert into kit_position (service, topic, shard, position) values ${rows.join(', ')} on conflict do nothing`,
    [service, topic, ...positions.values()],
  );
}
