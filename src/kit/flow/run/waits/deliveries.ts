/**
 * Deliveries tells the runs of an instance when the messages that were committed so far have
 * reached the cluster. A timeout waits for that: after an outage or a restore, the message of a
 * paid order may still be in the outbox, or behind an event that the service has not handled.
 *
 * All runs of the instance share one look at the outbox. A run waits only for the messages of its
 * shard unless it has children, and not for messages that are committed while it waits.
 */
import { Backoff } from '../../../../base/backoff.ts';
import { pause, within } from '../../../../base/environment.ts';
import { isTransient } from '../../../../base/retry.ts';
import { text } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { nameInCell } from '../../../cells/cell-place.ts';
import { formerOutboxes } from '../../../cells/late-rows.ts';
import { unpublishedMessages, type MessageIds } from '../../../tx/outbox.ts';
import type { KitContext } from '../../../types.ts';

/** Subscriptions of the service, whose handlers may send messages. */
export interface EventBacklog {
  /** Resolves when the service has handled the events of its last outage. */
  caughtUp(): Promise<void>;
  /** Counts the time until now as an outage. */
  interrupted(): void;
}

interface Waiter {
  /** Null for all shards. */
  readonly shard: number | null;
  readonly stop: AbortSignal;
  readonly onDelivered: () => void;
  /** Highest id of a row that the waiter waits for. Null before its first look. */
  lastId: number | null;
}

const BACKOFF = { baseMs: 20, maxMs: 1000 };
/** Time after which a look is repeated. The connection to the database may be dead. */
const LOOK_TIMEOUT_MS = 30_000;

export class Deliveries {
  readonly #context: KitContext;
  readonly #backlog: EventBacklog | null;
  readonly #waiters = new Set<Waiter>();
  readonly #end = new AbortController();
  #isLooking = false;

  constructor(context: KitContext, backlog: EventBacklog | null) {
    this.#context = context;
    this.#backlog = backlog;
  }

  /** Calls `onDelivered` when the shard has the messages that were committed until now. */
  wait(shard: number | null, stop: AbortSignal, onDelivered: () => void): void {
    this.#waiters.add({ shard, stop, onDelivered, lastId: null });
    if (!this.#isLooking) void this.#lookUntilDone();
  }

  stop(): void {
    this.#end.abort();
  }

  async #lookUntilDone(): Promise<void> {
    const { environment } = this.#context;
    const { signal } = this.#end;
    const backoff = new Backoff(environment, BACKOFF);
    let isReported = false;
    this.#isLooking = true;
    while (this.#waiters.size > 0 && !signal.aborted) {
      const waiters = [...this.#waiters];
      try {
        // First, since the handlers add messages to the outbox.
        await this.#backlog?.caughtUp();
        const unpublished = await this.#look();
        const all = [...unpublished.values()].reduce<MessageIds | undefined>(joinedIds, undefined);
        for (const waiter of waiters) this.#judge(waiter, waiter.shard === null ? all : unpublished.get(waiter.shard));
      } catch (error) {
        this.#backlog?.interrupted();
        for (const waiter of waiters) waiter.lastId = null;
        const isExpected = signal.aborted || (KvorumError.is(error) && isTransient(error));
        if (!isExpected && !isReported) this.#context.report(error, { part: 'timeouts, which wait for the outbox' });
        isReported ||= !isExpected;
      }
      for (const waiter of waiters) if (waiter.stop.aborted) this.#waiters.delete(waiter);
      if (waiters.some((waiter) => this.#waiters.has(waiter))) await pause(environment, backoff.next(), signal);
      else backoff.reset();
    }
    this.#isLooking = false;
  }

  #judge(waiter: Waiter, ids: MessageIds | undefined): void {
    waiter.lastId ??= ids?.last ?? 0;
    if (waiter.stop.aborted || (ids !== undefined && ids.first <= waiter.lastId)) return;
    this.#waiters.delete(waiter);
    waiter.onDelivered();
  }

  async #look(): Promise<ReadonlyMap<number, MessageIds>> {
    const { cell, client, database, environment, keys, service } = this.#context;
    if (database === null) return new Map();
    // Before the table: the relay may publish further rows meanwhile, but takes none back.
    const published = Number((await client.with(text).get(keys.published, { signal: this.#end.signal }))?.value ?? 0);
    let hasAnswered = false;
    const answer = formerOutboxes(database, service, cell).then(({ names }) =>
      unpublishedMessages(database, nameInCell(service, cell), published, names),
    );
    const mark = (): boolean => (hasAnswered = true);
    await within(environment, LOOK_TIMEOUT_MS, answer.then(mark, mark));
    if (hasAnswered) return await answer;
    throw new Error(`the database has not answered within ${LOOK_TIMEOUT_MS / 1000} s`);
  }
}

function joinedIds(a: MessageIds | undefined, b: MessageIds): MessageIds {
  return a === undefined ? b : { first: Math.min(a.first, b.first), last: Math.max(a.last, b.last) };
}
