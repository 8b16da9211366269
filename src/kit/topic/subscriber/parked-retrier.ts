/**
 * ParkedRetrier tries the parked events of a shard again, while the subscriber processes the events
 * of other keys.
 */
import { Backoff } from '../../../base/backoff.ts';
import { KvorumError } from '../../../errors.ts';
import type { RemoteHandler } from '../versions/unhandled-events.ts';
import { afterAskedWait, beginAttempt, dueOf, nextAttempt, postpone } from './attempts.ts';
import { attemptParked } from './parked-attempt.ts';
import type { ParkedQueues } from './parked-queues.ts';
import type { ParkedEvent } from './progress.ts';
import type { SubscriberOptions } from './subscriber-options.ts';

/** Delay after an error of the cluster or the database. */
const OUTAGE_DELAY_MS = 1000;
/** Bounds of the pause after a refusal by a breaker or limit. */
const REFUSAL_PAUSE = { baseMs: 2000, maxMs: 60_000 };

/** `drop-name` also drops the next events of the key, up to the first one with another name. */
export type ParkedAction = 'replay' | 'drop' | 'drop-name';

export interface ParkedRequest {
  readonly position: number;
  readonly action: ParkedAction;
  /** Called with true when the request was performed, or when there is no such event. */
  resolve(isDone: boolean): void;
}

/** Pause of all events that a breaker or limit has refused. */
interface Pause {
  readonly backoff: Backoff;
  until: number;
}

export class ParkedRetrier {
  readonly #options: SubscriberOptions;
  readonly #parked: ParkedQueues;
  readonly #requests: ParkedRequest[];
  /**
   * By `ParkedEvent.refusedBy`. During an outage, only one event is tried after each pause, since
   * each try costs three transactions. The pauses are not stored.
   */
  readonly #pauses = new Map<string, Pause>();
  readonly #running: Promise<void>;
  #isStopped = false;
  #isWoken = false;
  #wake: (() => void) | null = null;

  /** `requests` outlives the retrier. */
  constructor(options: SubscriberOptions, parked: ParkedQueues, requests: ParkedRequest[]) {
    this.#options = options;
    this.#requests = requests;
    this.#parked = parked;
    this.#running = this.#run();
  }

  /** There are new events, or other versions of the service. */
  wake(): void {
    this.#isWoken = true;
    this.#wake?.();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.wake();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { context, shard, topic } = this.#options;
    while (!this.#isOver) {
      this.#isWoken = false;
      try {
        const isHealthy = await this.#work();
        await this.#wait(isHealthy ? this.#untilDue() : OUTAGE_DELAY_MS);
      } catch (error) {
        if (this.#isOver) break;
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
          // If the database has lost the claim, the shard must be acquired again.
          shard.release();
          break;
        }
        context.report(error, { part: `parked events of ${topic}` });
        await this.#wait(OUTAGE_DELAY_MS);
      }
    }
  }

  get #isOver(): boolean {
    return this.#isStopped || this.#options.shard.signal.aborted;
  }

  /**
   * Events that are tried next. Events without a handler in any instance wait for another version
   * of the service, or for an operator to drop them.
   */
  get #heads(): ParkedEvent[] {
    return this.#parked.heads().filter((event) => this.#handlerOf(event) !== null);
  }

  /** Returns false if the cluster or the database has failed. */
  async #work(): Promise<boolean> {
    for (let request = this.#requests[0]; request !== undefined && !this.#isOver; request = this.#requests[0]) {
      if (!(await this.#perform(request))) continue;
      this.#requests.shift();
      request.resolve(true);
    }
    const { environment } = this.#options.context;
    const now = environment.wallNow();
    // An event that a breaker has refused is due later than the others that wait for the breaker.
    const heads = this.#heads.filter(({ due }) => due !== null).toSorted((one, other) => one.due! - other.due!);
    for (const event of heads) {
      if (this.#isOver || this.#requests.length > 0) break;
      if (this.#dueOf(event) <= now && !(await this.#attempt(event))) return false;
    }
    await this.#removeDropped();
    return true;
  }

  /** Returns the time of the next attempt; Infinity for a dead event, or without a handler. */
  #dueOf(event: ParkedEvent): number {
    const handler = this.#handlerOf(event);
    if (handler === null) return Infinity;
    const due = dueOf(event, this.#options.context.environment.wallNow(), handler.policy);
    return Math.max(due, this.#pauses.get(event.refusedBy ?? '')?.until ?? 0);
  }

  /** Pauses the events that wait for the same breaker or limit. */
  #pause(refuser: string): void {
    const { environment } = this.#options.context;
    const pause = this.#pauses.get(refuser) ?? { backoff: new Backoff(environment, REFUSAL_PAUSE), until: 0 };
    pause.until = environment.wallNow() + pause.backoff.next();
    this.#pauses.set(refuser, pause);
  }

  /** Returns false if there are more events to drop. */
  async #perform({ position, action }: ParkedRequest): Promise<boolean> {
    const { store, context } = this.#options;
    const event = this.#parked.find(position);
    if (event === undefined) return true;
    if (action === 'replay') {
      await this.#update({ ...event, attempts: 0, due: context.environment.wallNow() });
      this.#pauses.delete(event.refusedBy ?? '');
      return true;
    }
    // The requested event is dropped last, so that the next owner can continue.
    const last = action === 'drop' ? event : this.#parked.lastOfName(event);
    await this.#unlessRemoved(last, () => store.remove(last));
    this.#parked.remove(last);
    return last === event;
  }

  /** Returns null if neither this instance nor a delegate has the handler. */
  #handlerOf({ event }: ParkedEvent): RemoteHandler | null {
    const { handlers, unhandled, shard, topic } = this.#options;
    if (!handlers.has(event.event)) return unhandled.remoteHandler(shard, topic, event.event);
    return { policy: handlers.policyOf(event.event), attempt: (parked) => attemptParked(this.#options, parked) };
  }

  /** Returns false if the cluster or the database has failed. */
  async #attempt(event: ParkedEvent): Promise<boolean> {
    const { context, shard } = this.#options;
    const { environment } = context;
    const handler = this.#handlerOf(event);
    if (handler === null) return true;
    // Stored first, so that an attempt that ends the process counts too.
    if (!(await this.#update(beginAttempt(event, environment, handler.policy)))) return true;
    const outcome = await handler.attempt(event);
    if (outcome === null) return true;
    if (outcome.type === 'removed') {
      this.#parked.remove(event);
      this.#pauses.delete(event.refusedBy ?? '');
      return true;
    }
    if (outcome.type === 'interrupted') {
      // The attempt does not count, unless the database cannot store that.
      if (!shard.signal.aborted) await this.#update({ ...event, due: environment.wallNow() + OUTAGE_DELAY_MS });
      return false;
    }
    const { type, error, refusedBy, askedMs, isFinal = false } = outcome;
    if (refusedBy !== undefined) this.#pause(refusedBy);
    const next =
      type === 'postponed'
        ? postpone(event, environment, error)
        : afterAskedWait(nextAttempt(event, environment, error, handler.policy), environment, askedMs);
    await this.#update({ ...next, refusedBy, ...(isFinal && { due: null }) });
    return true;
  }

  /** Removes the events whose name an operator has dropped, when they are first in line. */
  async #removeDropped(): Promise<void> {
    const { store, handlers, unhandled, topic } = this.#options;
    const isDropped = (name: string): boolean => !handlers.has(name) && unhandled.isDropped(topic, name);
    for (const head of this.#parked.heads()) {
      let event: ParkedEvent | undefined = head;
      while (!this.#isOver && event !== undefined && isDropped(event.event.event)) {
        const dropped = event;
        await this.#unlessRemoved(dropped, () => store.remove(dropped));
        this.#parked.remove(dropped);
        event = this.#parked.head(dropped.event.key);
      }
    }
  }

  /** Stores the attempts of an event. Returns false if it is not parked any more. */
  async #update(event: ParkedEvent): Promise<boolean> {
    const isParked = await this.#unlessRemoved(event, () => this.#options.store.update(event));
    if (isParked) this.#parked.replace(event);
    return isParked;
  }

  /**
   * Runs `change`. Returns false if an earlier transaction, whose outcome was unknown, has removed
   * the event.
   */
  async #unlessRemoved(event: ParkedEvent, change: () => Promise<void>): Promise<boolean> {
    try {
      await change();
      return true;
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      this.#parked.remove(event);
      return false;
    }
  }

  /** Time until the next attempt in milliseconds. */
  #untilDue(): number {
    const now = this.#options.context.environment.wallNow();
    const due = this.#heads.map((event) => this.#dueOf(event));
    return Math.max(0, Math.min(...due) - now);
  }

  async #wait(ms: number): Promise<void> {
    if (this.#isWoken || this.#isOver) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#wake = resolve;
    this.#options.context.environment.expectWork?.(ms);
    const cancel = ms === Infinity ? () => undefined : this.#options.context.environment.after(ms, resolve);
    await promise;
    cancel();
    this.#wake = null;
  }
}
