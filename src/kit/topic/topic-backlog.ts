/**
 * TopicBacklog tells when a service has handled the events from before the end of its last outage.
 * Their handlers may send the messages that overdue runs wait for. An instance cannot know whether
 * the other instances have worked before it got its shards, so its own start counts as an outage.
 * So does each further shard, whose owner may have died, and a database that does not answer.
 */
import { pause } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { bytes, json, type Shard } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { shardsOf } from '../cells/cell-place.ts';
import { inParallel } from '../in-parallel.ts';
import { endOf, TopicKeys } from '../keys.ts';
import type { KitContext, StoredEvent } from '../types.ts';
import { eventsOf, parseEntryKey } from './event-entry.ts';
import type { StoredPosition } from './subscriber/stored-progress.ts';

interface Outage {
  /** Time of the monotonic clock until which the publishers may not have begun. */
  readonly notBeforeMs: number;
  /** Null until a timeout asks. */
  caughtUp: Promise<void> | null;
}

/** Time that the publishers get to begin with their outboxes. No subscriber can see into those. */
const PUBLISHERS_MS = 10_000;
const LOOK_MS = 1000;
/** Time without progress after which timeouts end all the same. A shard may be blocked for days. */
const BLOCKED_MS = 300_000;
const PAGE = 1000;

const decoder = new TextDecoder();

export class TopicBacklog {
  readonly #context: KitContext;
  readonly #topics: ReadonlyMap<string, unknown>;
  readonly #end: AbortSignal;
  /** Shards of the instance, and perhaps some that it has lost. */
  readonly #shards = new Set<Shard>();
  #outage: Outage | null = null;

  /** `topics`: the subscriptions, by name. */
  constructor(context: KitContext, topics: ReadonlyMap<string, unknown>, end: AbortSignal) {
    this.#context = context;
    this.#topics = topics;
    this.#end = end;
  }

  /** If the instance has no other shard, the cluster may have been down for the publishers too. */
  acquired(shard: Shard): void {
    if ([...this.#shards].some(({ signal }) => !signal.aborted)) this.interrupted();
    else this.#outage = { notBeforeMs: this.#context.environment.now() + PUBLISHERS_MS, caughtUp: null };
    this.#shards.add(shard);
  }

  /** Handlers of the service may have stood still until now. */
  interrupted(): void {
    this.#outage = { notBeforeMs: this.#outage?.notBeforeMs ?? 0, caughtUp: null };
  }

  released(shard: Shard): void {
    this.#shards.delete(shard);
  }

  /** Never rejects. */
  async caughtUp(): Promise<void> {
    if (this.#topics.size === 0) return;
    let outage: Outage | null = null;
    while (outage !== this.#outage) {
      outage = this.#outage!;
      await (outage.caughtUp ??= this.#catchUp(outage));
    }
  }

  async #catchUp(outage: Outage): Promise<void> {
    const { environment, service } = this.#context;
    const askedAt = environment.wallNow();
    const leftMs = outage.notBeforeMs - environment.now();
    if (leftMs > 0) await pause(environment, leftMs, this.#end);
    let before = '';
    let movedAt = environment.now();
    while (!this.#end.aborted && outage === this.#outage) {
      try {
        const waiting = await Promise.all([...this.#topics.keys()].map((topic) => this.#waiting(topic, askedAt)));
        const now = waiting.flat().join();
        if (now === '') return;
        if (now !== before) [before, movedAt] = [now, environment.now()];
      } catch (error) {
        if (KvorumError.is(error) && isTransient(error)) movedAt = environment.now();
        else if (!this.#end.aborted) this.#context.report(error, { part: 'timeouts, which wait for the topics' });
      }
      if (environment.now() - movedAt >= BLOCKED_MS) {
        const message =
          `${service} has not handled its older events for ${BLOCKED_MS / 60_000} minutes, so the timeouts of its runs ` +
          'no longer wait for them. `kvorum kit subscribers` shows the topics';
        return this.#context.report(new KvorumError('ERR_TIMEOUT', message), {
          part: 'timeouts, which wait for the topics',
        });
      }
      await pause(environment, LOOK_MS, this.#end);
    }
  }

  /** Returns the positions of the shards whose next event was committed before a time. */
  async #waiting(topic: string, before: number): Promise<readonly number[]> {
    const { cell, client, service } = this.#context;
    const signal = this.#end;
    const keys = new TopicKeys(topic);
    const prefix = keys.positions(service);
    const positions = new Map<number, number>();
    for await (const { key, value } of client.with(json<StoredPosition>()).entries({ prefix, signal })) {
      positions.set(Number(key.slice(prefix.length)), value.position);
    }
    const entryKeyOf = (key: string): ReturnType<typeof parseEntryKey> =>
      parseEntryKey(key.slice(keys.allEvents.length));
    // A small topic needs no request for each shard.
    const { entries, nextCursor } = await client.keys({ prefix: keys.allEvents, limit: PAGE, signal });
    const unread = entries
      .map(({ key }) => entryKeyOf(key))
      .filter(({ shard, position }) => position > (positions.get(shard) ?? 0));
    const shards = nextCursor === null ? [...new Set(unread.map(({ shard }) => shard))] : shardsOf(cell);
    const waiting = await inParallel(shards, async (shard) => {
      const position = positions.get(shard) ?? 0;
      const range = { start: keys.event(shard, position + 1), end: endOf(keys.events(shard)) };
      const [entry] = (await client.with(bytes).list({ ...range, limit: 1, signal })).entries;
      const next = entry && eventsOf(entryKeyOf(entry.key), entry.value).find((event) => event.position > position);
      return next !== undefined && (JSON.parse(decoder.decode(next.body)) as StoredEvent).at < before ? [position] : [];
    });
    return waiting.flat();
  }
}
