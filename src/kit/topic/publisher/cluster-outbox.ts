/**
 * Outbox of a service without a database: keys in the cluster. The relay moves an event from there
 * to its topic in one transaction, so no event is lost or doubled.
 */
import { textOf } from '../../../base/utf8.ts';
import { bytes, del, json, put, type Operation, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { currentContext } from '../../calls/call-context.ts';
import { txnWithRoom } from '../../calls/room-wait.ts';
import { getMarks, notMoved, throwIfMoved } from '../../cells/moved-mark.ts';
import { followPrefix, type PrefixWatch } from '../../follow-prefix.ts';
import { shardOf, sortable } from '../../keys.ts';
import { floorOf, type ReadFloor } from '../../read-floor.ts';
import { parseRecord } from '../../text-client.ts';
import type { Move, OutboxRow } from '../../tx/outbox.ts';
import type { RelaySource } from '../../tx/relay.ts';
import type { EventItem } from '../../tx/types.ts';
import type { KitContext, StoredEvent } from '../../types.ts';

/** Rows of a batch. Each takes two operations of a transaction, which has at most 128. */
const BATCH_ROWS = 55;
/** Keys that are listed at a time. */
const PAGE = 1000;

/** Value of a key in the outbox. */
interface WaitingEvent {
  readonly topic: string;
  readonly event: StoredEvent;
}

/** Puts events into the outbox. */
export class ClusterPublisher {
  readonly #context: KitContext;
  #last = 0;

  constructor(context: KitContext) {
    this.#context = context;
  }

  /** Resolves when the event is stored, and will certainly be published. */
  async publish({ topic, event, key, data, latest }: EventItem): Promise<void> {
    const { environment, keys } = this.#context;
    const now = environment.wallNow();
    // The events of this process keep their order.
    this.#last = Math.max(this.#last + 1, Math.floor(now * 1000));
    const id = `${sortable(this.#last)}-${Math.floor(environment.random() * 2 ** 40).toString(36)}`;
    const { trace, traceState } = currentContext();
    const waiting: WaitingEvent = {
      topic,
      event: { event, key, data, at: Math.floor(now), trace, traceState, latest },
    };
    const { succeeded, responses } = await txnWithRoom(this.#context)({
      if: notMoved(keys),
      then: [put(`${keys.outbox}${id}`, JSON.stringify(waiting), { contentType: json().contentType })],
      else: getMarks(keys),
    });
    if (!succeeded) throwIfMoved(responses);
  }
}

export class ClusterOutbox implements RelaySource {
  /** A watch wakes the relay. */
  readonly lookMs = 5000;
  /** Batches are small. */
  readonly gatherMs = 0;
  /** Called when there are new rows. */
  onRows: () => void = () => undefined;
  readonly #context: KitContext;
  readonly #watch: PrefixWatch;
  /** An old read would show rows that are published already, or lack the row of an event. */
  readonly #floor: ReadFloor;
  /** Keys of all rows that were read and are not published. */
  readonly #keys = new Map<number, string>();
  readonly #held = new Map<string, OutboxRow[]>();
  /** Keys of rows that were not read, in the order of their commits. */
  #waiting: string[] = [];
  #nextId = 1;
  /** There may be keys that were not listed. */
  #hasMore = true;

  constructor(context: KitContext, shard: Shard) {
    this.#context = context;
    this.#floor = floorOf(shard);
    this.#watch = followPrefix(context, {
      prefix: context.keys.outbox,
      part: 'outbox',
      onPut: ({ modRevision }) => {
        this.#floor.raise(modRevision);
        this.#wake();
      },
      onGap: () => {
        this.#floor.reset();
        this.#wake();
      },
    });
    void this.#watch.ready();
  }

  async stop(): Promise<void> {
    await this.#watch.stop();
  }

  async newRows(): Promise<OutboxRow[]> {
    for (;;) {
      if (this.#waiting.length === 0 && this.#hasMore) await this.#list();
      if (this.#waiting.length === 0) return [];
      const rows = await this.#read(this.#waiting.splice(0, BATCH_ROWS));
      if (rows.length > 0) return rows;
    }
  }

  heldRows(topic: string): Promise<OutboxRow[]> {
    return Promise.resolve(this.#held.get(topic)?.splice(0, BATCH_ROWS) ?? []);
  }

  /** The transaction that publishes a row deletes it here, so there is nothing to repeat. */
  rowsAfter(): Promise<OutboxRow[]> {
    return Promise.resolve([]);
  }

  heldTopics(): Promise<string[]> {
    return Promise.resolve([]);
  }

  /**
   * Called when the relay has read `o`, as it does at its start and after each error: all rows are
   * read again. That read must not be older than that of `o`, which a late commit may have moved.
   */
  lastPosition(): Promise<number> {
    this.#floor.reset();
    this.#keys.clear();
    this.#held.clear();
    this.#waiting = [];
    this.#hasMore = true;
    return Promise.resolve(0);
  }

  /** Positions are not stored. Rows of full topics wait in memory. */
  move(moves: readonly Move[]): Promise<void> {
    for (const [row, position] of moves) {
      if (position >= 0) continue;
      const held = this.#held.get(row.topic!);
      if (held === undefined) this.#held.set(row.topic!, [row]);
      else held.push(row);
    }
    return Promise.resolve();
  }

  removals(rows: readonly OutboxRow[]): Operation[] {
    return rows.map(({ id }) => {
      const key = this.#keys.get(id)!;
      this.#keys.delete(id);
      return del(key);
    });
  }

  /**
   * Lists the keys of all new rows. The clocks of two processes may differ, so the keys are not in
   * the order of their commits.
   */
  async #list(): Promise<void> {
    this.#hasMore = false;
    const { client, keys } = this.#context;
    const known = new Set(this.#keys.values());
    const range = { prefix: keys.outbox, limit: PAGE };
    let page = await this.#floor.read(client, (options) => client.keys({ ...range, ...options }));
    const all = [...page.entries];
    while (page.nextCursor !== null) {
      page = await client.keys({ ...range, cursor: page.nextCursor });
      all.push(...page.entries);
    }
    const found = all.filter(({ key }) => !known.has(key));
    this.#waiting = found.toSorted((a, b) => a.createRevision - b.createRevision).map(({ key }) => key);
  }

  async #read(keys: readonly string[]): Promise<OutboxRow[]> {
    // A producer may lack the codec of the service.
    const client = this.#context.client.with(bytes);
    // Usually the keys follow each other, so that one request is enough.
    const sorted = keys.toSorted();
    // The floor has the revision of their list, so a key that is absent now was deleted.
    const options = this.#floor.options(this.#context.client);
    const page = await client.list({ start: sorted[0]!, end: `${sorted.at(-1)}0`, limit: keys.length, ...options });
    const listed = new Map(page.entries.map((entry) => [entry.key, entry]));
    const events = await Promise.all(
      keys.map(async (key) => {
        const entry = listed.get(key) ?? (await client.get(key, options));
        return entry && (eventOf(textOf(entry.value) ?? '') ?? (await this.#readEncoded(key)));
      }),
    );
    // An operator may have deleted a key.
    return events.flatMap((waiting, index) => {
      if (waiting === null) return [];
      const { topic, event } = waiting;
      const id = this.#nextId++;
      this.#keys.set(id, keys[index]!);
      return [{ id, position: 0, topic, shard: shardOf(event.key), body: JSON.stringify(event) }];
    });
  }

  /** Reads an event that an instance has written through a codec of the user. */
  async #readEncoded(key: string): Promise<WaitingEvent | null> {
    const entry = await this.#context.client.get(key);
    if (entry === null) return null;
    const waiting = eventOf(entry.value);
    if (waiting !== null) return waiting;
    const message = `the value in the outbox is not the JSON of an event (key ${JSON.stringify(key)})`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message, { details: { key } });
  }

  #wake(): void {
    this.#hasMore = true;
    this.onRows();
  }
}

/** Returns null unless the value is an event in JSON. */
function eventOf(stored: string): WaitingEvent | null {
  try {
    const waiting = parseRecord(stored) as Partial<WaitingEvent>;
    return typeof waiting.topic === 'string' && typeof waiting.event === 'object' ? (waiting as WaitingEvent) : null;
  } catch {
    return null;
  }
}
