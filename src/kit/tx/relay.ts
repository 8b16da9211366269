/**
 * The relay publishes the rows of the transactional outbox in the cluster: events, starts of runs,
 * messages and invalidations of caches. The owner of shard 0 runs it, and is the only writer of the
 * service's topics. So no event lands behind the position of a reader.
 *
 * No transaction spans the database and the cluster, and the relay may die between the two. So it
 * works in two steps, of which the second can be repeated:
 *
 * 1. In the database, it gives each new row a position, which is larger than all before.
 * 2. In the cluster, one transaction puts the rows at their positions, and sets the service's key
 *    `o` to the last position. It succeeds only if `o` still has the value that the relay has read.
 *
 * Suppose that the rows up to 120 have positions, and `o` is 100. The relay need not know whether
 * its predecessor has crashed, a response was lost, or the cluster was restored from a snapshot: it
 * puts the rows after 100 again, at the same positions.
 *
 * A database that has lost its last commits lacks the row at `o`: see published-rows.ts.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { Backoff } from '../../base/backoff.ts';
import { pause } from '../../base/environment.ts';
import type { Codec, Guard, Operation, Shard } from '../../client/index.ts';
import { get, missing, modRevision, put, value } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { invalidations } from '../cache/caches.ts';
import { ownedShard } from '../cells/cell-shard.ts';
import { TopicKeys } from '../keys.ts';
import { entryOf, groupsOf, retentionOf } from '../topic/event-entry.ts';
import { floorOf } from '../read-floor.ts';
import type { KitContext, ShardWork } from '../types.ts';
import { BATCH_ROWS, heldPosition, LostPositionsError, Outbox, timeOf, type Move, type OutboxRow } from './outbox.ts';
import type { LastEvent } from '../topic/topic-list.ts';
import type { HeldStarts } from './held-starts.ts';
import { isRefusal, performItems, withoutTaken, writesOf } from './placed-items.ts';
import { PublishedRows } from './published-rows.ts';
import { LOOK_MS, TopicCapacity } from './topic-capacity.ts';
import type { FlowItem, FlowItems, FlowItemWrite, InvalidationItem } from './types.ts';

/** Operations that put events and remove their rows. The others are for positions and caches. */
const MAX_PUTS = 110;
/** After a batch with this many rows, the relay pauses, so that the next batch is large too. */
const MANY_ROWS = 50;
/** Events that wait for the commit before them, and then share one. Each has up to 64 KiB. */
const MAX_QUEUED = 16;
/**
 * Interval at which an idle relay reads `o`. A cluster that was restored from a snapshot while this
 * instance kept its shards then gets its missing events without a new one.
 */
const CONFIRM_MS = 5000;

/** Text that is JSON already. */
const WRITTEN_JSON: Codec<string> = {
  contentType: 'application/json',
  encode: (text) => text,
  decode: (bytes) => new TextDecoder().decode(bytes),
};

/**
 * A topic was transferred to another service after the relay has read its registration. The relay
 * reads the registration and its rows again.
 */
class RegistrationChangedError extends Error {}

/** Outbox that the relay empties: the table of a database, or keys in the cluster. */
export interface RelaySource extends Pick<
  Outbox,
  'newRows' | 'heldRows' | 'rowsAfter' | 'heldTopics' | 'lastPosition' | 'move'
> {
  /** Interval at which the relay looks for rows of other instances. */
  readonly lookMs: number;
  /** Shortest interval between two batches with many rows. */
  readonly gatherMs: number;
  /** Absent: `newRows` and `move` are as fast. */
  placeNewRows?: Outbox['placeNewRows'];
  /** Absent: no row is deleted before its event was processed. */
  deletedPosition?: Outbox['deletedPosition'];
  /** Operations that remove published rows, in the transaction that publishes them. */
  removals?(rows: readonly OutboxRow[]): Operation[];
}

export class Relay implements ShardWork {
  readonly #context: KitContext;
  readonly #outbox: RelaySource;
  readonly #shard: Shard;
  readonly #items: FlowItems;
  readonly #capacity: TopicCapacity;
  readonly #starts: HeldStarts | null;
  /** Null without a database. */
  readonly #publishedRows: PublishedRows | null;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;
  #wake: (() => void) | null = null;
  /** There may be rows that the last look has not seen. */
  #isWoken = false;
  /** Value of `o`; null if it must be read, since the last batch may have failed. */
  #published: number | null = null;
  /** The database may still be committing a transaction whose connection was lost. */
  #mayHaveOpenCommit = false;
  /** Time at which `o` was read or written. */
  #confirmedAt = 0;
  /** Value of `o` for which deleted rows were reported. */
  #reportedGap: number | null = null;
  /** Rows after `o` may have positions already. */
  #mayHaveRepetitions = true;
  /** Number of rows that got a position in this round. */
  #placedRows = 0;
  /** Highest position that was given. */
  #last = 0;
  /**
   * Publishes the last batch while the next one gets its positions. Never rejects: its error is in
   * `#failure`.
   */
  #publishing: Promise<void> = Promise.resolve();
  #isPublishing = false;
  /** Events with positions that `#publishing` publishes next. Empty unless `#isPublishing`. */
  #queued: OutboxRow[] = [];
  #hasPublished = false;
  #failure: { readonly error: unknown } | null = null;

  /** `starts`: null if the outbox contains only events. */
  constructor(
    context: KitContext,
    outbox: RelaySource,
    shard: Shard,
    items: FlowItems,
    starts: HeldStarts | null = null,
  ) {
    this.#context = context;
    this.#outbox = outbox;
    this.#shard = shard;
    this.#items = items;
    this.#starts = starts;
    this.#capacity = new TopicCapacity(context);
    this.#publishedRows = outbox instanceof Outbox ? new PublishedRows(context, context.database!, outbox) : null;
    this.#running = this.#run();
  }

  /** Makes the relay look at once. */
  wake(): void {
    this.#isWoken = true;
    this.#wake?.();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    this.#wake?.();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    let isReported = false;
    while (!this.#end.signal.aborted && !this.#shard.signal.aborted) {
      try {
        const isWoken = this.#isWoken;
        this.#isWoken = false;
        const begin = environment.now();
        this.#placedRows = 0;
        const isIdle = !(await this.#work(isWoken));
        backoff.reset();
        isReported = false;
        const isOld = environment.now() - this.#confirmedAt > CONFIRM_MS;
        if (isIdle && isOld && !this.#isPublishing) this.#published = null;
        if (isIdle && !this.#isWoken) await this.#wait(this.#outbox.lookMs);
        const restMs = begin + this.#outbox.gatherMs - environment.now();
        const isBusy = this.#placedRows >= MANY_ROWS && this.#placedRows < BATCH_ROWS;
        if (isBusy && restMs > 0) await pause(environment, restMs, this.#end.signal);
      } catch (error) {
        await this.#publishing;
        this.#failure = null;
        this.#published = null;
        this.#mayHaveOpenCommit = true;
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
          // If the database has lost the claim, the shard must be acquired again.
          this.#shard.release();
          return;
        }
        // One report for each outage: the relay continues by itself.
        if (!isReported) this.#report(error);
        isReported = true;
        // `wake()` does not end this pause: new transactions must not add to the load of an outage.
        await pause(environment, backoff.next(), this.#end.signal);
      }
    }
    await this.#publishing;
    if (this.#failure !== null) this.#report(this.#failure.error);
  }

  #report(error: unknown): void {
    const isExpected = error instanceof RegistrationChangedError || error instanceof LostPositionsError;
    if (this.#shard.signal.aborted || isExpected) return;
    this.#context.report(error, { part: 'relay' });
  }

  async #wait(ms: number): Promise<void> {
    if (this.#end.signal.aborted) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#wake = resolve;
    const cancel = this.#context.environment.after(ms, resolve);
    await promise;
    cancel();
    this.#wake = null;
  }

  /** Waits for the batch that is being published, and throws its error. */
  async #settle(): Promise<void> {
    await this.#publishing;
    if (this.#failure !== null) throw this.#failure.error;
  }

  /**
   * Publishes up to one batch of each kind, and may return before the last one is published.
   * Returns false if there are probably no further rows. `isWoken`: there are probably new rows.
   */
  async #work(isWoken: boolean): Promise<boolean> {
    const published = this.#published ?? (await this.#synchronize());
    if (this.#mayHaveRepetitions) {
      const rows = await this.#outbox.rowsAfter(published);
      if (rows.length > 0) {
        await this.#checkGap(published);
        if (await this.#isOverfull(rows)) await pause(this.#context.environment, LOOK_MS, this.#end.signal);
        else if (!(await this.#holdForeign(rows))) await this.#publish(rows);
        return true;
      }
      this.#mayHaveRepetitions = false;
    }
    let hasWorked = false;
    for (const topic of await this.#capacity.heldWithRoom()) {
      const rows = await this.#outbox.heldRows(topic);
      if (rows.length === 0) this.#capacity.release(topic);
      else hasWorked = true;
      await this.#publishNew(rows);
    }
    if (await this.#starts?.release()) hasWorked = true;
    const placed = isWoken ? await this.#placeNewRows() : null;
    if (placed !== null && placed.length > 0) {
      await this.#beginPublishing(placed);
      // A further look would delay the commit. Each transaction of this process wakes the relay.
      return hasWorked || placed.length >= MANY_ROWS;
    }
    const rows = placed ?? (await this.#outbox.newRows());
    if (rows.length === 0) {
      if (this.#failure !== null) throw this.#failure.error;
      return hasWorked;
    }
    await this.#publishNew(await this.#withoutFull(rows));
    return true;
  }

  /**
   * Reports that rows after `o` were deleted: the cluster is new, or was restored from a snapshot
   * that is older than the outbox. The newest published row is never deleted, so there is always a
   * row to publish again in this case.
   */
  async #checkGap(published: number): Promise<void> {
    const deleted = (await this.#outbox.deletedPosition?.()) ?? 0;
    if (deleted <= published || this.#reportedGap === published) return;
    this.#reportedGap = published;
    const since = published === 0 ? 'the cluster is new' : `the cluster was restored to ${timeOf(published)}`;
    const message =
      `${since}, but the outbox of ${this.#context.service} begins after ${timeOf(deleted)}: events, starts and ` +
      'messages in between are missing. `outboxRetention` must exceed the age of a snapshot';
    this.#context.report(new KvorumError('ERR_CONFIG', message), { part: 'relay' });
  }

  async #isOverfull(rows: readonly OutboxRow[]): Promise<boolean> {
    const retentions = new Map(rows.map((row) => [row.topic, retentionOf(row)]));
    for (const [topic, retention] of retentions) {
      if (topic !== null && (await this.#capacity.isOverfull(topic, retention))) return true;
    }
    return false;
  }

  /**
   * Puts the rows aside whose topics belong to another service now: subscribers have passed their
   * positions. Returns false if there are none.
   */
  async #holdForeign(rows: readonly OutboxRow[]): Promise<boolean> {
    const foreign = rows.filter(({ topic }) => topic !== null && this.#capacity.revisionOf(topic) === null);
    for (const { topic } of foreign) this.#capacity.hold(topic!);
    await this.#hold(foreign);
    return foreign.length > 0;
  }

  /** Reads where the last relay has stopped. */
  async #synchronize(): Promise<number> {
    if (this.#mayHaveOpenCommit) await this.#waitForCommit();
    const { client, keys } = this.#context;
    const entry = await client.with(WRITTEN_JSON).get(keys.published, { signal: this.#shard.signal });
    const published = entry === null ? 0 : Number(entry.value);
    await this.#publishedRows?.repair(published, this.#shard);
    this.#last = Math.max(this.#last, published, await this.#outbox.lastPosition());
    this.#capacity.restart(await this.#outbox.heldTopics());
    this.#starts?.restart();
    this.#mayHaveRepetitions = true;
    this.#published = published;
    this.#confirmedAt = this.#context.environment.now();
    return published;
  }

  /**
   * Waits until the last transaction of this relay has ended in the database. Otherwise its rows
   * could get their positions after `rowsAfter` has looked for them, and would never be published.
   */
  async #waitForCommit(): Promise<void> {
    const { database } = this.#context;
    if (database !== null) {
      // A restored database may lack the claim. The shard must then be acquired again, not claimed.
      await database.transaction(() => Promise.resolve(), { shard: this.#shard });
      // The claim waits for each transaction that has checked the fence.
      await database.claim(this.#shard);
    }
    this.#mayHaveOpenCommit = false;
  }

  /** Puts rows aside that have to wait, such as those of full topics, and returns the others. */
  async #withoutFull(rows: readonly OutboxRow[]): Promise<OutboxRow[]> {
    const free: OutboxRow[] = [];
    const held: OutboxRow[] = [];
    for (const row of rows) {
      const isHeld = row.topic !== null && (await this.#capacity.isHeld(row.topic, retentionOf(row)));
      (isHeld ? held : free).push(row);
    }
    await this.#hold(held);
    return this.#starts === null ? free : await this.#starts.withoutHeld(free);
  }

  /** Lets rows wait until their topics take them. */
  async #hold(rows: readonly OutboxRow[]): Promise<void> {
    if (rows.length === 0) return;
    await this.#outbox.move(
      rows.map((row) => [row, heldPosition(row.topic!)]),
      this.#shard,
    );
  }

  /**
   * Reads new rows and gives them positions, with one transaction. Returns null if one transaction
   * is not enough, because a topic may be full.
   */
  async #placeNewRows(): Promise<readonly OutboxRow[] | null> {
    if (this.#outbox.placeNewRows === undefined) return null;
    let placed: readonly OutboxRow[] | null = null;
    const place = (rows: readonly OutboxRow[]): readonly Move[] | null => {
      const isFree =
        rows.every(({ topic }) => topic === null || this.#capacity.isKnownFree(topic)) &&
        this.#starts?.areKnownFree(rows) !== false;
      placed = isFree ? this.#place(rows) : null;
      return placed?.map((row) => [row, row.position]) ?? null;
    };
    // If the commit fails, its outcome is unknown. The next attempt then begins with `rowsAfter`.
    await this.#outbox.placeNewRows(place, this.#shard);
    return placed;
  }

  /**
   * Returns the rows with the next positions, ordered by shard and topic: events can share an entry
   * if their positions follow each other. Only the events of a shard keep their order.
   */
  #place(rows: readonly OutboxRow[]): OutboxRow[] {
    // Positions are times in microseconds, so they also grow if the cluster or the database is new.
    const now = Math.floor(this.#context.environment.wallNow() * 1000);
    const first = Math.max(this.#last + 1, this.#capacity.last + 1, now);
    const sorted = rows.toSorted((one, other) => one.shard - other.shard || compareTopics(one.topic, other.topic));
    return sorted.map((row, i) => ({ ...row, position: first + i }));
  }

  /** Gives positions to rows, and begins to publish them after all rows before. */
  async #publishNew(rows: readonly OutboxRow[]): Promise<void> {
    if (rows.length === 0) return;
    const placed = this.#place(rows);
    // If the commit fails, its outcome is unknown. The next attempt then begins with `rowsAfter`.
    await this.#outbox.move(
      placed.map((row) => [row, row.position]),
      this.#shard,
    );
    await this.#beginPublishing(placed);
  }

  /** Publishes rows that have positions, after all rows before. Does not wait for the end. */
  async #beginPublishing(placed: readonly OutboxRow[]): Promise<void> {
    this.#last = placed.at(-1)!.position;
    this.#publishedRows?.expect(this.#last);
    this.#placedRows += placed.length;
    this.#starts?.placed(placed);
    const fitsQueue = this.#queued.length + placed.length <= MAX_QUEUED && placed.every(({ topic }) => topic !== null);
    if (this.#isPublishing && fitsQueue) {
      this.#queued.push(...placed);
      return;
    }
    await this.#settle();
    // A relay that stops may have left earlier rows unpublished. Publishing these rows would move
    // `o` past them, and the next owner would never find them.
    if (this.#end.signal.aborted) return;
    this.#publishing = this.#publishWithQueued(placed);
    // The rows are gone from this outbox only when they are published.
    if (this.#outbox.removals !== undefined) await this.#settle();
  }

  /** Never rejects. After a failure, `rowsAfter` finds the queued events again. */
  async #publishWithQueued(rows: readonly OutboxRow[]): Promise<void> {
    this.#isPublishing = true;
    try {
      await this.#publish(rows);
      while (this.#queued.length > 0 && !this.#end.signal.aborted) await this.#publish(this.#queued.splice(0));
    } catch (error) {
      this.#failure = { error };
      this.wake();
    }
    this.#queued = [];
    this.#isPublishing = false;
  }

  async #publish(rows: readonly OutboxRow[]): Promise<void> {
    await this.#capacity.keepLatest(rows);
    const parts = this.#partsOf(rows);
    if (rows.every(({ topic }) => topic !== null)) {
      await this.#publishEvents(parts);
      return;
    }
    for (const [i, part] of parts.entries()) {
      // The next owner continues after `o`.
      if (i > 0 && this.#end.signal.aborted) return;
      await this.#publishTogether(part);
    }
  }

  /** Returns the rows of each entry. */
  #groupsOf(rows: readonly OutboxRow[]): readonly (readonly OutboxRow[])[] {
    return groupsOf(rows, (topic) => this.#capacity.isShared(topic));
  }

  /** Splits rows into those of each transaction. */
  #partsOf(rows: readonly OutboxRow[]): readonly (readonly OutboxRow[])[] {
    const parts: OutboxRow[][] = [];
    let operations = Infinity;
    for (const group of this.#groupsOf(rows)) {
      // A start or a message puts two keys, on two conditions.
      const puts = group[0]!.topic === null ? 2 : 1;
      const needed = puts + (this.#outbox.removals === undefined ? 0 : group.length);
      operations += needed;
      if (operations > MAX_PUTS) {
        parts.push([]);
        operations = needed;
      }
      parts.at(-1)!.push(...group);
    }
    return parts;
  }

  /**
   * Publishes events with several transactions that the cluster can commit together. Each one
   * expects the `o` of the transaction before, so none takes effect without all before it.
   */
  async #publishEvents(parts: readonly (readonly OutboxRow[])[]): Promise<void> {
    let published = this.#published!;
    const commits = parts.map((rows) => {
      const before = published;
      published = rows.at(-1)!.position;
      return { rows, before, last: published };
    });
    const results = await Promise.allSettled(
      commits.map(({ rows, before, last }) => this.#putEvents(rows, [], before, last)),
    );
    for (const [i, result] of results.entries()) {
      if (result.status === 'fulfilled') continue;
      if (i === 0 || !KvorumError.is(result.reason, 'ERR_CAS_FAILED')) throw result.reason;
      // Each transaction may use its own connection, so this one may have overtaken the one before.
      const { rows, before, last } = commits[i]!;
      await this.#putEvents(rows, [], before, last);
    }
    this.#confirm(published);
  }

  /**
   * Publishes rows with one commit, which also starts the runs and delivers the messages among
   * them. If a run is not in the state that the commit needs, its items come first, each with a
   * commit of its own.
   */
  async #publishTogether(rows: readonly OutboxRow[]): Promise<void> {
    const all = rows
      .filter(({ topic }) => topic === null)
      .map(({ body, position }) => ({
        position,
        item: JSON.parse(body) as FlowItem | InvalidationItem,
        firstSentAt: this.#mayHaveRepetitions ? Math.floor(position / 1000) : undefined,
      }));
    const { items, wakeUps = [] } = this.#mayHaveRepetitions ? await withoutTaken(this.#context, all) : { items: all };
    const last = rows.at(-1)!.position;
    const invalidated = items.flatMap(({ item }) => (item.type === 'invalidation' ? item : []));
    const others = [...invalidations(this.#context.keys, invalidated), ...wakeUps];
    const writes = writesOf(items, this.#items);
    if (writes === null || !(await this.#putTogether(rows, others, writes, last))) {
      await performItems(items, { context: this.#context, shard: this.#shard, perform: this.#items.perform });
      await this.#putEvents(rows, others, this.#published!, last);
    }
    this.#confirm(last);
  }

  /** Resolves with false if nothing was written, because a run is in another state. */
  async #putTogether(
    rows: readonly OutboxRow[],
    others: readonly Operation[],
    writes: readonly FlowItemWrite[],
    last: number,
  ): Promise<boolean> {
    const guards = writes.flatMap((write) => write.if);
    const operations = [...others, ...writes.flatMap(({ then }) => then)];
    try {
      return await this.#putEvents(rows, operations, this.#published!, last, guards);
    } catch (error) {
      if (isRefusal(error)) return false;
      throw error;
    }
  }

  /** All rows up to a position are published. */
  #confirm(last: number): void {
    this.#published = last;
    this.#publishedRows?.expect(last);
    this.#confirmedAt = this.#context.environment.now();
    this.#last = Math.max(this.#last, last);
  }

  /**
   * One commit: the events among the rows, further operations and the new `o`, if this is still the
   * relay, `o` is still `before`, and the topics still belong to the service. Resolves with false
   * if nothing was written because of `guards`.
   */
  async #putEvents(
    rows: readonly OutboxRow[],
    others: readonly Operation[],
    before: number,
    last: number,
    guards: readonly Guard[] = [],
  ): Promise<boolean> {
    const { client, keys } = this.#context;
    const events = rows.filter(({ topic }) => topic !== null);
    // At most `MAX_PUTS` topics, so the limit of conditions is not reached.
    const registrations = Array.from(new Set(events.map(({ topic }) => topic!)), (topic) => {
      const revision = this.#capacity.revisionOf(topic);
      if (revision === null) throw new RegistrationChangedError(topic);
      return { topic, key: new TopicKeys(topic).publisher, revision };
    });
    const groups = this.#groupsOf(events);
    const puts: Operation[] = groups.map((group) => put(...entryOf(new TopicKeys(group[0]!.topic!), group)));
    puts.push(...others, ...(this.#outbox.removals?.(events) ?? []), put(keys.published, String(last)));
    if (this.#publishedRows !== null) puts.push(...this.#publishedRows.operations(rows, before));
    else if (!this.#hasPublished) puts.push(put(keys.publishedWithoutDatabase, String(last)));
    // A topic whose newest position is missing here is only looked after later.
    puts.push(...this.#newestPositions(events).slice(0, MAX_TXN_OPERATIONS - puts.length));
    const commit = client.with(WRITTEN_JSON).txn(
      {
        if: [
          ownedShard(this.#shard),
          before === 0 ? missing(keys.published) : value(keys.published).is(String(before)),
          ...registrations.map(({ key, revision }) => modRevision(key).is(revision)),
          ...guards,
        ],
        then: puts,
        else: [get(keys.published), ...registrations.map(({ key }) => get(key))],
      },
      { signal: this.#shard.signal },
    );
    const { succeeded, responses } = await floorOf(this.#shard).track(commit);
    if (succeeded) {
      this.#hasPublished = true;
      for (const group of groups) {
        const topic = group[0]!.topic!;
        this.#capacity.count(topic, 1);
        this.#context.metrics.events.inc({ topic, result: 'published' }, group.length);
      }
      return true;
    }
    const [{ entry }, ...publishers] = responses;
    const stored = Number(entry?.value ?? 0);
    if (stored === before) {
      const changed = registrations.find(({ revision }, i) => (publishers[i]?.entry?.modRevision ?? 0) !== revision);
      if (changed !== undefined) throw new RegistrationChangedError(changed.topic);
      if (guards.length > 0) return false;
      throw new KvorumError('ERR_SHARD_LOST', 'another instance is the relay');
    }
    throw new KvorumError('ERR_CAS_FAILED', `the outbox is published up to ${stored}, not ${before}: reading it again`);
  }

  /** Newest position of each topic, for new subscribers and for the deletion of events. */
  #newestPositions(rows: readonly OutboxRow[]): Operation[] {
    const { service } = this.#context;
    const newest = new Map(rows.map(({ topic, position }) => [topic!, position]));
    return Array.from(newest, ([topic, position]) =>
      put(new TopicKeys(topic).last, JSON.stringify({ service, position } satisfies LastEvent)),
    );
  }
}

/** Starts and messages have no topic. */
function compareTopics(one: string | null, other: string | null): number {
  if (one === other) return 0;
  return (one ?? '') < (other ?? '') ? -1 : 1;
}
