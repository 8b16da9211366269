/**
 * TopicCleaner deletes events that all subscribers have processed and released. It works on the
 * owner of shard 0 of the publishing service.
 */
import { MAX_TXN_OPERATIONS } from '../../../api/client-limits.ts';
import { pause } from '../../../base/environment.ts';
import { del, json, put, text, type Operation, type Shard } from '../../../client/index.ts';
import { hasShard } from '../../cells/cell-place.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { TopicKeys } from '../../keys.ts';
import type { KitContext, ShardWork, StoredEvent } from '../../types.ts';
import { commonPositions, readSubscribers } from '../subscriber-positions.ts';
import { readTopic, registrationOf, type LastEvent } from '../topic-list.ts';
import { deletions, MAX_ENTRIES, rangesOf, USUAL_ENTRIES } from './event-deletion.ts';
import type { EventRange, ProcessedEvents } from './event-deletion.ts';
import { deletionLimits } from './kept-events.ts';
import { readOwnTopics } from './own-topics.ts';
import { SubscriberMemory } from './subscriber-memory.ts';

const INTERVAL_MS = 5000;
/** Rounds until the cleaner looks for new topics again. */
const SEARCH_ROUNDS = 12;
/** Time over which the deletions of all topics are spread. New events do not wait for them then. */
const SPREAD_MS = 4000;
/** Longest time for each deleted entry. Few entries need not take all of `SPREAD_MS`. */
const MAX_ENTRY_MS = 0.5;
/** Delay of the deletions from which their transactions are large, so that they keep up. */
const LATE_MS = 100;

interface ProcessedTopic {
  /** Position that all subscribers have reached, for each shard. */
  readonly positions: readonly number[];
  /** Position up to which no subscriber needs the events again, for each shard. */
  readonly released: readonly number[];
  /** The newest event of each key is kept. */
  readonly keepsLatest: boolean;
}

interface ShardState {
  /** Events up to this position are deleted, or kept as the newest of their key. */
  cleaned: number;
  /** Entry with the newest event of each key, for `retention: 'latest'`. */
  readonly newest: Map<string, KeptEntry>;
}

interface KeptEntry {
  readonly key: string;
  /** Events that are the newest of their key. */
  newest: number;
}

export class TopicCleaner implements ShardWork {
  readonly #context: KitContext;
  readonly #shard: Shard;
  /** Null without a database: then the waiting events are lost with the cluster. */
  readonly #memory: SubscriberMemory | null;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;
  /** Topics that the service has published, also if they belong to another service now. */
  #topics: readonly string[] = [];
  /** By topic and shard. */
  readonly #states = new Map<string, readonly ShardState[]>();

  constructor(context: KitContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
    const { database } = context;
    this.#memory = database === null ? null : new SubscriberMemory(context, database, shard);
    this.#running = this.#run();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { signal } = this.#end;
    let round = 0;
    for (;;) {
      await pause(this.#context.environment, INTERVAL_MS, signal);
      if (signal.aborted || this.#shard.signal.aborted) return;
      if (round++ % SEARCH_ROUNDS === 0) await this.#attempt(() => this.#search());
      for (const name of this.#topics) {
        await this.#attempt(async () => {
          try {
            await this.#clean(name);
          } catch (error) {
            this.#states.delete(name);
            throw error;
          }
        });
      }
    }
  }

  /** Reports an error. Processed events do no harm until the next attempt. */
  async #attempt(work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      if (!this.#end.signal.aborted) this.#context.report(error, { part: 'deletion of processed events' });
    }
  }

  /** Finds the topics of the service. */
  async #search(): Promise<void> {
    this.#topics = await readOwnTopics(this.#context, this.#end.signal);
  }

  /**
   * Returns the position that all subscribers have reached, for each shard. Returns null if the
   * topic belongs to another service, or if the cluster had lost a subscriber: the next round knows
   * its positions.
   */
  async #processed(topic: string): Promise<ProcessedTopic | null> {
    const { client, service } = this.#context;
    // The positions are read after the newest event, so a new subscriber begins behind it.
    const newest = await client.with(json<LastEvent>()).get(new TopicKeys(topic).last);
    // Read after the newest event too: a change of the retention comes before the events to keep.
    const registration = registrationOf(await readTopic(client, topic));
    if (registration?.service !== service) {
      this.#states.delete(topic);
      if (registration !== null) await this.#memory?.forget(topic);
      return null;
    }
    const { subscribers, released } = await readSubscribers(client, topic);
    if (this.#memory !== null && !(await this.#memory.isCurrent(topic, subscribers))) return null;
    const positions = commonPositions(subscribers, newest?.value.position ?? 0);
    return {
      positions,
      keepsLatest: registration.retention === 'latest',
      released: positions.map((position, shard) => Math.min(position, released[shard]!)),
    };
  }

  async #clean(topic: string): Promise<void> {
    const keys = new TopicKeys(topic);
    const found = await this.#processed(topic);
    if (found === null) return;
    const { positions, released, keepsLatest } = found;
    const states = this.#states.getOrInsertComputed(topic, () =>
      positions.map(() => ({ cleaned: 0, newest: new Map() })),
    );
    const deleted = states.map(({ cleaned }) => cleaned);
    const limits = await deletionLimits(this.#context.client, keys, { processed: positions, released, deleted });
    const early = limits.filter((limit, shard) => limit > released[shard]!);
    if (early.length > 0 && !(await this.#noteEarly(keys, Math.max(...early)))) return;
    const processed: ProcessedEvents[] = [];
    const superseded: Operation[] = [];
    for (const [shard, position] of limits.entries()) {
      const state = states[shard]!;
      if (position <= state.cleaned || !hasShard(this.#context.cell, shard)) continue;
      if (keepsLatest) superseded.push(...(await this.#superseded(keys, shard, state, position)));
      else processed.push({ shard, last: position });
      state.cleaned = position;
    }
    for (let i = 0; i < superseded.length; i += MAX_TXN_OPERATIONS) {
      if (!(await this.#delete(superseded.slice(i, i + MAX_TXN_OPERATIONS)))) return;
    }
    await this.#deleteRanges(await rangesOf(this.#context.client, keys, processed));
  }

  /** Stores `TopicKeys.deletedEarly` before the deletion. Returns false as `#delete` does. */
  async #noteEarly({ deletedEarly }: TopicKeys, position: number): Promise<boolean> {
    const before = Number((await this.#context.client.with(text).get(deletedEarly))?.value ?? 0);
    return position <= before || (await this.#delete([put(deletedEarly, String(position))]));
  }

  async #deleteRanges(ranges: readonly EventRange[]): Promise<void> {
    const { client, environment } = this.#context;
    const events = ranges.reduce((sum, { count }) => sum + count, 0);
    const entryMs = Math.min(MAX_ENTRY_MS, SPREAD_MS / events / this.#topics.length);
    let due = environment.now();
    const limit = (): number => (environment.now() - due > LATE_MS ? MAX_ENTRIES : USUAL_ENTRIES);
    for await (const { operations, entries } of deletions(client, ranges, limit)) {
      const pauseMs = due - environment.now();
      if (pauseMs > 0) await pause(environment, pauseMs, this.#end.signal);
      if (!(await this.#delete(operations))) return;
      due += entries * entryMs;
    }
  }

  /** Returns false if the next owner of the shard deletes the events. */
  async #delete(operations: readonly Operation[]): Promise<boolean> {
    if (this.#end.signal.aborted) return false;
    const client = this.#context.client.with(text);
    const { succeeded } = await client.txn({ if: [ownedShard(this.#shard)], then: operations });
    return succeeded;
  }

  /** Returns the deletions of entries without an event that is the newest of its key. */
  async #superseded(keys: TopicKeys, shard: number, state: ShardState, position: number): Promise<Operation[]> {
    const deletions: Operation[] = [];
    // Events share an entry only if they were published before the topic kept the newest ones.
    const client = this.#context.client.with(json<StoredEvent | readonly StoredEvent[]>());
    const range = { start: keys.event(shard, state.cleaned + 1), end: keys.event(shard, position + 1) };
    for await (const { key, value } of client.entries(range)) {
      const events = [value].flat();
      const entry: KeptEntry = { key, newest: events.length };
      for (const event of events) {
        const before = state.newest.get(event.key);
        if (before !== undefined && --before.newest === 0) deletions.push(del(before.key));
        state.newest.set(event.key, entry);
      }
    }
    return deletions;
  }
}
