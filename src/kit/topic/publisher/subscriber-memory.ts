/**
 * SubscriberMemory keeps the subscribers of a topic in the database of its publisher. In a cluster
 * that is new or was restored from a snapshot, the positions of a subscriber may be missing until
 * it starts. They are written again, so that its events stay.
 *
 * A key in the cluster lists the stored subscribers. If a listed subscriber has no positions, an
 * operator has removed it. If it is not listed either, the cluster has lost it.
 */
import { json, missing, modRevision, put, type Shard } from '../../../client/index.ts';
import { nameInCell, shardsOf } from '../../cells/cell-place.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import type { Database } from '../../database/types.ts';
import { TopicKeys } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import type { SubscriberPositions } from '../subscriber-positions.ts';
import type { StoredPosition } from '../subscriber/stored-progress.ts';

/** Positions that are written in a transaction, which has at most 128 conditions. */
const BATCH = 64;

/** Differs from each list of names. */
const FORGOTTEN = '';

interface SubscriberRow {
  readonly subscriber: string;
  readonly position: unknown;
}

export class SubscriberMemory {
  readonly #context: KitContext;
  /** See `nameInCell`. */
  readonly #service: string;
  readonly #database: Database;
  readonly #shard: Shard;
  /** Subscribers by topic that are stored and listed: their names, sorted, as JSON. */
  readonly #remembered = new Map<string, string>();

  constructor(context: KitContext, database: Database, shard: Shard) {
    this.#context = context;
    this.#service = nameInCell(context.service, context.cell);
    this.#database = database;
    this.#shard = shard;
  }

  /**
   * Compares the subscribers in the cluster, with their positions by shard, with the stored ones.
   * Returns false if there was a difference: then the positions must be read again.
   */
  async isCurrent(topic: string, subscribers: SubscriberPositions): Promise<boolean> {
    const names = [...subscribers.keys()].toSorted();
    if (this.#remembered.get(topic) === JSON.stringify(names)) return true;
    const client = this.#context.client.with(json<readonly string[]>());
    const key = new TopicKeys(topic).subscribers;
    const entry = await client.get(key);
    const listed = new Set(entry?.value);
    const stored = await this.#stored(topic);
    const absent = [...stored.keys()].filter((name) => !subscribers.has(name));
    const lost = absent.filter((name) => !listed.has(name));
    const shards = shardsOf(this.#context.cell);
    const lowest = (name: string): number => Math.min(...shards.map((shard) => subscribers.get(name)![shard]!));
    await this.#store(
      topic,
      names.filter((name) => !stored.has(name)).map((name) => [name, lowest(name)]),
      absent.filter((name) => listed.has(name)),
    );
    for (const name of lost) await this.#restore(topic, name, stored.get(name)!);
    const all = [...names, ...lost].toSorted();
    const { succeeded } = await client.txn({
      if: [ownedShard(this.#shard), entry === null ? missing(key) : modRevision(key).is(entry.modRevision)],
      then: [put<readonly string[]>(key, all)],
    });
    if (succeeded) this.#remembered.set(topic, JSON.stringify(all));
    return false;
  }

  /**
   * Deletes the stored subscribers of a topic that belongs to another service. They must not return
   * if the topic does.
   */
  async forget(topic: string): Promise<void> {
    if (this.#remembered.get(topic) === FORGOTTEN) return;
    await this.#store(topic, [], [...(await this.#stored(topic)).keys()]);
    this.#remembered.set(topic, FORGOTTEN);
  }

  /** Returns the position at which each subscriber was stored. */
  async #stored(topic: string): Promise<Map<string, number>> {
    const { rows } = await this.#database.query<SubscriberRow>(
      'select subscriber, position from kit_subscriber where service = $1 and topic = $2',
      [this.#service, topic],
    );
    return new Map(rows.map(({ subscriber, position }) => [subscriber, Number(position)]));
  }

  async #store(
    topic: string,
    added: readonly (readonly [name: string, position: number])[],
    removed: readonly string[],
  ): Promise<void> {
    if (added.length + removed.length === 0) return;
    const service = this.#service;
    await this.#database.transaction(
      async (sql) => {
        for (const [name, position] of added) {
          await sql.query('insert into kit_subscriber (service, topic, subscriber, position) values ($1, $2, $3, $4)', [
            service,
            topic,
            name,
            position,
          ]);
        }
        for (const name of removed) {
          await sql.query('delete from kit_subscriber where service = $1 and topic = $2 and subscriber = $3', [
            service,
            topic,
            name,
          ]);
        }
      },
      { shard: this.#shard },
    );
  }

  /** Writes the positions of a subscriber, unless it has just started and does so itself. */
  async #restore(topic: string, name: string, position: number): Promise<void> {
    const keys = new TopicKeys(topic);
    const value: StoredPosition = { position, starts: 0 };
    const shards = shardsOf(this.#context.cell);
    for (let first = 0; first < shards.length; first += BATCH) {
      const chosen = shards.slice(first, first + BATCH).map((shard) => keys.position(name, shard));
      await this.#context.client.with(json()).txn({
        if: [ownedShard(this.#shard), ...chosen.map((key) => missing(key))],
        then: chosen.map((key) => put<unknown>(key, value)),
      });
    }
  }
}
