/**
 * ShardSubscriber processes the events of one shard of a topic, one after the other. An event that
 * fails is parked: later events of its key queue behind it, and all others continue.
 */
import { Backoff } from '../../../base/backoff.ts';
import { pause } from '../../../base/environment.ts';
import { KvorumError } from '../../../errors.ts';
import { ofShard } from '../../shard-report.ts';
import type { Transaction } from '../../tx/types.ts';
import type { ShardWork } from '../../types.ts';
import type { ShardRows } from './database-check.ts';
import { ParkedQueues } from './parked-queues.ts';
import { SharedTransaction } from './shared-transaction.ts';
import { isSkipped, type SubscriberOptions } from './subscriber-options.ts';
import { ParkedRetrier, type ParkedAction, type ParkedRequest } from './parked-retrier.ts';
import type { ParkedEvent, PlacedEvent, Step } from './progress.ts';
import { retryAfterMs } from '../../http/http-exchange.ts';
import { refuserOf } from '../../calls/refusals.ts';
import {
  afterAskedWait,
  firstRetry,
  isFinal,
  isInterruption,
  isNotTried,
  lastChance,
  storedMessage,
  postpone,
} from './attempts.ts';

/** Starts after which an event is parked. That of the first owner does not count. */
const MAX_STARTS = 3;
/**
 * Parked events of a shard after which the subscriber takes no further ones. They stay in memory,
 * and the limit of the topic does not count them.
 */
const MAX_PARKED = 1000;
/** Interval at which a subscriber with too many parked events looks for room. */
const FULL_MS = 1000;
/** Time after which a transaction of several events takes no further one. */
const BATCH_MS = 50;

export class ShardSubscriber implements ShardWork {
  readonly #options: SubscriberOptions;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;
  /** Null before the progress was loaded. */
  #retrier: ParkedRetrier | null = null;
  readonly #requests: ParkedRequest[] = [];
  #parked = new ParkedQueues();
  #isFull = false;
  /** All events up to this position are processed, parked or skipped. */
  #position = 0;
  /** Earlier owners that have begun the next event. */
  #earlierStarts = 0;
  /** Position after which this owner has counted its start. */
  #counted = -1;
  /** Number of next events that an earlier owner may have begun when it ended. */
  #suspects = 0;
  /** Number of next events of a transaction that has failed because of one of them. */
  #separate = 0;
  /** The database differs from the progress in memory, which must be loaded again. */
  #isStale = false;
  /** Parked events in memory and in the database, if the numbers differed at the last check. */
  #difference: string | null = null;

  constructor(options: SubscriberOptions) {
    this.#options = options;
    this.#running = this.#run();
  }

  get topic(): string {
    return this.#options.topic;
  }

  /** Time at which the next event was published. Null if none waits. */
  get oldestAt(): number | null {
    return this.#options.queue.ready(1)[0]?.event.at ?? null;
  }

  get parkedCount(): number {
    return this.#parked.size;
  }

  /** Names of the events that block their keys, and have no handler in this instance. */
  get unhandledNames(): string[] {
    const names = this.#parked.heads().map(({ event }) => event.event);
    return names.filter((name) => !this.#options.handlers.has(name));
  }

  /** The versions of the service have changed. */
  wake(): void {
    if (this.#parked.size > 0) this.#retrier?.wake();
  }

  /** Called before the rows of all shards are read. The returned function compares them. */
  beginCheck(): (rowsOf: (topic: string, shard: number) => ShardRows) => void {
    const { store, shard, queue } = this.#options;
    const retrier = this.#retrier;
    const hasPosition = store.beginCheck?.();
    return (rowsOf) => {
      if (retrier === null || retrier !== this.#retrier) return;
      const { position, parked } = rowsOf(this.topic, shard.number);
      // A transaction that is in progress explains the difference of one check.
      const difference = parked === this.#parked.size ? null : `${this.#parked.size}/${parked}`;
      const isLasting = difference !== null && difference === this.#difference;
      this.#difference = difference;
      if (hasPosition?.(position) !== false && !isLasting) return;
      this.#isStale = true;
      queue.suspend();
    };
  }

  /** Writes the progress to the cluster. */
  async report(): Promise<void> {
    if (this.#retrier === null || this.#isOver) return;
    await this.#options.store.report(this.#position, this.#parked, false);
  }

  /**
   * Tries a parked event again, or drops it. Resolves with false if this owner has ended before.
   */
  request(position: number, action: ParkedAction): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    if (this.#isOver) return Promise.resolve(false);
    this.#requests.push({ position, action, resolve });
    this.#retrier?.wake();
    return promise;
  }

  async stop(): Promise<void> {
    this.#end.abort();
    this.#options.queue.close();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { context, shard, topic } = this.#options;
    const backoff = new Backoff(context.environment);
    let isReported = false;
    while (!this.#isOver) {
      try {
        await this.#load();
        for (;;) {
          await this.#next();
          if (this.#isOver || this.#isStale) break;
          backoff.reset();
          isReported = false;
        }
      } catch (error) {
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
          // If the database has lost the claim, the shard must be acquired again.
          if (!this.#end.signal.aborted) shard.release();
          break;
        }
        // One report for each outage: the work continues by itself.
        const isExpected = KvorumError.is(error, 'ERR_CAS_FAILED') || this.#isOver;
        if (!isExpected && !isReported) ofShard(context).report(error, { part: `topic ${topic}` });
        isReported ||= !isExpected;
        await pause(context.environment, backoff.next(), this.#end.signal);
      }
    }
    await this.#retrier?.stop();
    for (const request of this.#requests) request.resolve(false);
    if (this.#retrier === null || shard.signal.aborted) return;
    // If it fails, the next owner repeats some events.
    await this.#options.store.report(this.#position, this.#parked, true).catch(() => undefined);
  }

  get #isOver(): boolean {
    return this.#end.signal.aborted || this.#options.shard.signal.aborted;
  }

  async #load(): Promise<void> {
    await this.#retrier?.stop();
    const { store, queue } = this.#options;
    const { position, starts, parked } = await store.load();
    if (this.#retrier === null) {
      this.#earlierStarts = starts;
      // After one start, the last owner may have ended at any of the first events. A higher count
      // is that of exactly the next event.
      // Without a database, the stored position is also behind that of the last owner.
      this.#suspects = starts === 1 || (starts === 0 && store.batch === 1) ? store.window : 0;
    } else if (position > this.#position) {
      // The last step was stored, but its outcome was unknown.
      this.#pass(position);
    }
    this.#position = position;
    this.#parked = new ParkedQueues(parked);
    this.#retrier = new ParkedRetrier(this.#options, this.#parked, this.#requests);
    this.#isStale = false;
    this.#difference = null;
    queue.restart(position);
  }

  async #next(): Promise<void> {
    const { store, queue, isolation, context } = this.#options;
    if (this.#checkFull()) {
      await pause(context.environment, FULL_MS, this.#end.signal);
      return;
    }
    const [first] = await queue.peek(1);
    if (first === undefined) return;
    if (isSkipped(this.#options, first.event.event)) this.#skip(first);
    else if (this.#counted >= this.#position && (this.#suspects === 0 || store.batch === 1)) await this.#process(first);
    else if (this.#earlierStarts === 0) await this.#begin(first);
    else await isolation.run(() => this.#begin(first));
    queue.drop(this.#position);
  }

  /** Returns whether too many events are parked. Reports when that begins. */
  #checkFull(): boolean {
    const { context, shard, topic } = this.#options;
    const isFull = this.#parked.size >= MAX_PARKED;
    if (isFull && !this.#isFull) {
      const message =
        `shard ${shard.number} of ${topic} has ${this.#parked.size} parked events, and takes no further ones: ` +
        'correct the handler, then use `kvorum kit replay` or `kvorum kit drop` for dead events';
      context.report(new KvorumError('ERR_OVERLOADED', message), { part: `topic ${topic}` });
    }
    this.#isFull = isFull;
    return isFull;
  }

  /** Passes a skipped event. Its position is stored with the next step or report. */
  #skip({ position }: PlacedEvent): void {
    this.#options.context.metrics.events.inc({ topic: this.topic, result: 'ignored' });
    if (this.#counted >= this.#position) this.#counted = position;
    this.#position = position;
  }

  /**
   * Counts the start of the first event of this owner, and processes it. Parks it instead if it has
   * probably ended the processes of earlier owners.
   */
  async #begin(event: PlacedEvent): Promise<void> {
    if (this.#isOver) return;
    const { store, context, handlers } = this.#options;
    const starts = this.#earlierStarts + 1;
    if (starts >= MAX_STARTS) {
      await this.#park(lastChance(event, context.environment, handlers.policyOf(event.event.event)));
      return;
    }
    await store.begin(this.#position, starts);
    this.#counted = this.#position;
    await this.#process(event);
  }

  /** Processes the next event, and those after it that can share its transaction. */
  async #process(first: PlacedEvent): Promise<void> {
    if (this.#isOver) return;
    const { context, shard, store, handlers, queue } = this.#options;
    let skipped = 0;
    let failure: { readonly error: unknown } | null = null;
    let handled = 0;
    /** Events in the transaction. */
    let taken = 0;
    const work = async (tx: Transaction): Promise<Step> => {
      // A repetition gets new objects, since the handlers may have changed those of the last one.
      const head = taken === 0 ? first : queue.at(0);
      failure = null;
      handled = 0;
      taken = 0;
      skipped = 0;
      // More events may have come while the transaction waited for its connection.
      const limit = this.#isSingle ? 1 : Math.min(store.batch, queue.size);
      const shared = new SharedTransaction(tx, context.database);
      const park: ParkedEvent[] = [];
      const knownParked = this.#parked.size;
      const until = context.environment.now() + BATCH_MS;
      let { position } = head;
      do {
        const event = taken === 0 ? head : queue.at(taken);
        const isSharing = handlers.sharesTransaction(event.event.event);
        if (!shared.admits(isSharing)) break;
        taken++;
        ({ position } = event);
        const { key, event: name } = event.event;
        if (isSkipped(this.#options, name)) {
          skipped++;
          continue;
        }
        // The retrier may just have removed all earlier events of the key, but not those of `park`.
        const mustWait = this.#parked.has(key) || park.some((earlier) => earlier.event.key === key);
        if (mustWait || !handlers.has(name)) {
          const error = handlers.has(name) ? null : 'no handler in this version of the service';
          const due = Math.round(context.environment.wallNow());
          park.push({ ...event, attempts: 0, due, error });
        } else {
          try {
            await shared.lend(isSharing, (own) => handlers.run(context.service, event, shard, own));
            handled++;
          } catch (error) {
            failure = { error };
            throw error;
          }
        }
      } while (taken < limit && context.environment.now() < until);
      // Without a database, the start of the next event is stored with this step.
      const starts = store.batch === 1 && this.#suspects > 1 && queue.size > 1 ? 1 : 0;
      return { position, starts, park, knownParked };
    };
    try {
      this.#apply(await store.advance(work));
      shard.countWork(handled);
      if (skipped > 0) context.metrics.events.inc({ topic: this.topic, result: 'ignored' }, skipped);
      context.metrics.events.inc({ topic: this.topic, result: 'handled' }, handled);
    } catch (error) {
      const failed = failure as { readonly error: unknown } | null;
      if (isInterruption(error, failed?.error === error, this.#options)) throw error;
      // The other events of the transaction are processed without the one that failed.
      if (taken > 1) this.#separate = taken;
      // The handler may have changed the event, which the queue can parse again.
      else await this.#fail(queue.at(0), error);
    }
  }

  async #fail(event: PlacedEvent, error: unknown): Promise<void> {
    const { context, topic, handlers } = this.#options;
    const { environment } = context;
    const parked = isNotTried(error)
      ? postpone(event, environment, storedMessage(error))
      : firstRetry(event, environment, storedMessage(error), handlers.policyOf(event.event.event));
    const askedMs = retryAfterMs(error, environment.wallNow());
    // If the database refuses this too, the event did not cause the error.
    await this.#park({
      ...afterAskedWait(parked, environment, askedMs),
      refusedBy: refuserOf(error),
      ...(isFinal(error) && { due: null }),
    });
    if (!isNotTried(error)) context.metrics.events.inc({ topic, result: 'failed' });
    context.report(error, { part: `on ${topic}.${event.event.event}`, key: event.event.key });
  }

  async #park(event: ParkedEvent): Promise<void> {
    const { position } = event;
    this.#apply(await this.#options.store.advance(() => Promise.resolve({ position, starts: 0, park: [event] })));
  }

  /** Events are processed one by one. */
  get #isSingle(): boolean {
    return this.#suspects > 0 || this.#separate > 0;
  }

  /** Continues after a step. */
  #pass(position: number): void {
    this.#position = position;
    this.#counted = position;
    if (this.#suspects > 0) this.#suspects--;
    if (this.#separate > 0) this.#separate--;
    this.#earlierStarts = this.#suspects > 0 && this.#options.store.batch > 1 ? 1 : 0;
  }

  #apply({ position, park }: Step): void {
    this.#pass(position);
    for (const event of park) this.#parked.add(event);
    if (park.length === 0) return;
    this.#options.context.metrics.events.inc({ topic: this.topic, result: 'parked' }, park.length);
    this.#retrier?.wake();
    // Operators see the parked events at once.
    void this.report().catch(() => undefined);
  }
}
