/** Handlers of events, and the event that they get. */
import type { Shard } from '../../client/index.ts';
import { runInContext } from '../calls/call-context.ts';
import { OpenTransaction } from '../database/open-transaction.ts';
import { joined } from '../keys.ts';
import type { Transaction } from '../tx/types.ts';
import { DEFAULT_POLICY, type RetryPolicy } from './handler-options.ts';
import type { PlacedEvent } from './subscriber/progress.ts';
import type { EventType } from './topic.ts';

/** Event that a handler gets. */
export interface TopicEvent<Data = unknown> {
  /** Name of the topic. */
  readonly topic: string;
  /** Name of the event in the topic. */
  readonly name: string;
  readonly key: string;
  /** Output of the schema. */
  readonly data: Data;
  /** The same in every attempt, and different for each event of the topic. */
  readonly id: string;
  /** Time at which the event was published. */
  readonly publishedAt: Date;
  /**
   * Aborts when another instance may continue the work. Calls of `httpClient` stop automatically.
   */
  readonly signal: AbortSignal;
}

/**
 * Processes an event. The transaction is that of the service's database; a service without one
 * cannot use it.
 */
export type EventHandler<Data, Db = unknown> = (event: TopicEvent<Data>, tx: Transaction<Db>) => unknown;

interface DeclaredHandler {
  readonly type: EventType<never, unknown>;
  readonly handler: EventHandler<unknown>;
  readonly policy: RetryPolicy;
  readonly sharesTransaction: boolean;
}

/** Handlers of a service for one topic, by the name of the event. */
export class TopicHandlers {
  readonly #handlers = new Map<string, DeclaredHandler>();

  /** Returns false if the event has a handler. */
  add(declared: DeclaredHandler): boolean {
    const { name } = declared.type;
    if (this.#handlers.has(name)) return false;
    this.#handlers.set(name, declared);
    return true;
  }

  /** Names of the events, sorted. */
  get names(): string[] {
    return [...this.#handlers.keys()].toSorted();
  }

  has(event: string): boolean {
    return this.#handlers.has(event);
  }

  /** Returns how often an event is tried. Without a handler, no attempt follows. */
  policyOf(event: string): RetryPolicy {
    return this.#handlers.get(event)?.policy ?? DEFAULT_POLICY;
  }

  /** See `HandlerOptions.sharesTransaction`. */
  sharesTransaction(event: string): boolean {
    return this.#handlers.get(event)?.sharesTransaction ?? false;
  }

  async run(service: string, { position, event }: PlacedEvent, shard: Shard, tx: Transaction): Promise<void> {
    const { type, handler } = this.#handlers.get(event.event)!;
    const { key, data, at, trace, traceState } = event;
    const topic = type.topic.name;
    const id = String(position);
    const received: TopicEvent = {
      topic,
      name: type.name,
      key,
      data: type.schema.validate(type.fullName, data),
      id,
      publishedAt: new Date(at),
      signal: shard.signal,
    };
    const idempotencyKey = `${joined(service, 'on', topic)}/${id}`;
    await runInContext({ idempotencyKey, trace, traceState, signal: shard.signal }, () => handler(received, tx));
    // Other events may share the transaction.
    await OpenTransaction.settle();
  }
}
