/** StoredProgress reads the progress of a service from the cluster, for many shards at once. */
import { bytes, type Entry } from '../../../client/index.ts';
import { firstShardOf } from '../../cells/cell-place.ts';
import { JointReader, type ShardEntries } from '../../joint-reader.ts';
import { joined, TopicKeys } from '../../keys.ts';
import type { KitContext } from '../../types.ts';

/** Value of the key of a position. */
export interface StoredPosition {
  readonly position: number;
  /** See `Progress.starts`. */
  readonly starts: number;
  /**
   * The owner has no database, so this is its only position. Absent: the position is a copy of that
   * in the database, or the first one of a subscriber.
   */
  readonly original?: true;
  /** Position in the database. It is behind `position` if events were skipped since. */
  readonly committed?: number | undefined;
  /**
   * The topic may delete the events up to this position. It keeps the later ones, since the
   * database may still lose their commits. Absent: `position`.
   */
  readonly released?: number | undefined;
  /**
   * Sorted names of the events that the service handles, for the publisher of the topic. Only in
   * the first shard, since a subscriber may write no other keys of a topic than its positions.
   */
  readonly events?: readonly string[] | undefined;
}

/** Returns the part of a position that names the handled events. */
export function reportedEvents(
  { cell }: KitContext,
  shard: number,
  events: readonly string[],
): Pick<StoredPosition, 'events'> {
  return shard === firstShardOf(cell) ? { events } : {};
}

const decoder = new TextDecoder();

export class StoredProgress {
  readonly #context: KitContext;
  /** By topic. */
  readonly #positions = new Map<string, JointReader>();
  readonly #parked: JointReader;

  constructor(context: KitContext) {
    this.#context = context;
    this.#parked = new JointReader(context, context.keys.allParked);
  }

  /** Returns the stored position of the service in a shard; null if it has not subscribed. */
  async position(topic: string, shard: number): Promise<StoredPosition | null> {
    const reader = this.#positions.getOrInsertComputed(
      topic,
      () => new JointReader(this.#context, new TopicKeys(topic).positions(this.#context.service)),
    );
    // There is one entry for each shard, so they always fit a page.
    const [entry] = (await reader.read(shard))?.entries ?? [];
    return entry === undefined ? null : (JSON.parse(decoder.decode(entry.value)) as StoredPosition);
  }

  /** Returns the parked events of a shard, or their copies: JSON by key. */
  async parked(topic: string, shard: number): Promise<Map<string, string>> {
    const prefix = `${this.#context.keys.parked(shard)}${joined(topic)}/`;
    const entries = (await this.#parked.read(shard))?.entries ?? (await this.#parked.alone(() => this.#list(prefix)));
    return new Map(
      entries.filter(({ key }) => key.startsWith(prefix)).map(({ key, value }) => [key, decoder.decode(value)]),
    );
  }

  async #list(prefix: string): Promise<ShardEntries> {
    const entries: Entry<Uint8Array>[] = [];
    for await (const entry of this.#context.client.with(bytes).entries({ prefix })) entries.push(entry);
    return entries;
  }
}
