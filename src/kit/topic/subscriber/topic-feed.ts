/**
 * TopicFeed watches the new events of a topic, with one stream for the shards of this process. It
 * hands them to the queues of the shards.
 */
import { bytes, type Entry } from '../../../client/index.ts';
import { followPrefix, type PrefixWatch } from '../../follow-prefix.ts';
import { JointReader } from '../../joint-reader.ts';
import { endOf, TopicKeys } from '../../keys.ts';
import { localRead, type LocalRead } from '../../read-floor.ts';
import { eventsOf, parseEntryKey, type RawEvent } from '../event-entry.ts';
import type { KitContext } from '../../types.ts';
import { ShardQueue, type EventPage } from './shard-queue.ts';

/** Events that a queue lists at a time. */
const PAGE = 100;

export class TopicFeed {
  readonly #context: KitContext;
  readonly #keys: TopicKeys;
  readonly #reader: JointReader;
  readonly #queues = new Map<number, ShardQueue>();
  readonly #end = new AbortController();
  readonly #watch: PrefixWatch;

  constructor(context: KitContext, topic: string) {
    this.#context = context;
    this.#keys = new TopicKeys(topic);
    this.#reader = new JointReader(context, this.#keys.allEvents, () => this.#readOptions);
    this.#watch = followPrefix(context, {
      prefix: this.#keys.allEvents,
      part: `topic ${this.#keys.prefix}`,
      shards: this.#queues,
      onPut: (entry) => this.#deliver(entry),
      onGap: () => this.#interrupt(),
    });
    void this.#watch.ready();
  }

  /** Returns a queue with the events of a shard. */
  open(shard: number): ShardQueue {
    const queue = new ShardQueue((after) => this.#list(shard, after));
    this.#queues.set(shard, queue);
    this.#watch.addShard(shard);
    return queue;
  }

  close(shard: number, queue: ShardQueue): void {
    queue.close();
    // The next owner in this process may have opened its own queue.
    if (this.#queues.get(shard) === queue) this.#queues.delete(shard);
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.#watch.stop();
  }

  /** A subscriber writes no event, so its floor (read-floor.ts) is the revision of its watch. */
  get #readOptions(): LocalRead {
    return localRead(this.#context.client, this.#watch.revision);
  }

  async #list(shard: number, after: number): Promise<EventPage> {
    // Events that are put after the list are delivered by the watch, or are followed by a gap.
    await this.#watch.ready();
    const { allEvents } = this.#keys;
    const eventsIn = ({ key, value }: Entry<Uint8Array>): RawEvent[] =>
      eventsOf(parseEntryKey(key.slice(allEvents.length)), value);
    const all = await this.#reader.read(shard);
    if (all !== null) return { events: all.entries.flatMap(eventsIn), hasMore: false };
    const { signal } = this.#end;
    const range = { start: this.#keys.event(shard, after + 1), end: endOf(this.#keys.events(shard)) };
    const { entries, nextCursor } = await this.#reader.alone(() =>
      this.#context.client.with(bytes).list({ ...range, ...this.#readOptions, limit: PAGE, signal }),
    );
    return { events: entries.flatMap(eventsIn), hasMore: nextCursor !== null };
  }

  #deliver({ key, value }: Entry<Uint8Array>): void {
    const entryKey = parseEntryKey(key.slice(this.#keys.allEvents.length));
    const queue = this.#queues.get(entryKey.shard);
    if (queue !== undefined) for (const raw of eventsOf(entryKey, value)) queue.offer(raw);
  }

  #interrupt(): void {
    for (const queue of this.#queues.values()) queue.interrupt();
  }
}
