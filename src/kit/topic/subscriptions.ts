/** Subscriptions of a service: its handlers, and their work on the shards of this instance. */
import { pause } from '../../base/environment.ts';
import type { Shard } from '../../client/index.ts';
import { invalid } from '../../errors.ts';
import type { Database } from '../database/types.ts';
import type { RunTransaction } from '../tx/types.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { ClusterProgress, type ClusterAccess, type SubscribedTopic } from './subscriber/cluster-progress.ts';
import { readShardRows } from './subscriber/database-check.ts';
import { DatabaseProgress } from './subscriber/database-progress.ts';
import { writeFirstPositions } from './first-positions.ts';
import { TopicHandlers, type EventHandler } from './handler.ts';
import { retryPolicy, type HandlerOptions } from './handler-options.ts';
import { Isolation } from './subscriber/isolation.ts';
import { OwnedWriter } from './subscriber/owned-writer.ts';
import { attemptParked, type AttemptOutcome } from './subscriber/parked-attempt.ts';
import { ParkedRequests } from './subscriber/parked-requests.ts';
import type { ParkedEvent } from './subscriber/progress.ts';
import type { ProgressStore } from './subscriber/progress-store.ts';
import { ShardSubscriber } from './subscriber/shard-subscriber.ts';
import { registerGauges } from './subscriber/subscriber-gauges.ts';
import { StoredProgress } from './subscriber/stored-progress.ts';
import { TopicFeed } from './subscriber/topic-feed.ts';
import { EventType, type TopicDefinition } from './topic.ts';
import { TopicBacklog } from './topic-backlog.ts';
import { Delegation } from './versions/delegation.ts';
import { HandledEvents } from './versions/handled-events.ts';
import { UnhandledEvents } from './versions/unhandled-events.ts';

/** Interval at which the progress is written to the cluster, and compared with the database. */
const REPORT_MS = 5000;
/** Changed positions that share a commit. An event waits for the commit before it. */
const REPORT_PART = 32;
/** Commits of a report. With several topics, each commit has more positions. */
const MAX_REPORT_PARTS = 8;
/** Pause after each part of a report. */
const REPORT_PAUSE_MS = 20;

interface Subscription {
  readonly topic: TopicDefinition;
  readonly handlers: TopicHandlers;
  /** Null before the start. */
  feed: TopicFeed | null;
}

/** Parts that work with the other versions of the service. */
interface Versions {
  readonly handled: HandledEvents;
  readonly delegation: Delegation;
  readonly unhandled: UnhandledEvents;
}

export class Subscriptions implements ServicePart {
  readonly #context: KitContext;
  readonly #run: RunTransaction;
  readonly #access: ClusterAccess;
  readonly #requests: ParkedRequests;
  readonly #isolation: Isolation;
  readonly #subscriptions = new Map<string, Subscription>();
  readonly #subscribers = new Set<ShardSubscriber>();
  readonly #end = new AbortController();
  readonly #backlog: TopicBacklog;
  readonly #handledInCells: Set<HandledEvents>;
  /** Null before the start, and without subscriptions. */
  #versions: Versions | null = null;
  #isStarted = false;
  #isChecking = false;
  #reporting: Promise<void> = Promise.resolve();

  /**
   * The cells of a service share `isolation` and `handledInCells`, since they share the process.
   */
  constructor(
    context: KitContext,
    run: RunTransaction,
    isolation = new Isolation(),
    handledInCells = new Set<HandledEvents>(),
  ) {
    this.#backlog = new TopicBacklog(context, this.#subscriptions, this.#end.signal);
    this.#handledInCells = handledInCells;
    this.#isolation = isolation;
    this.#context = context;
    this.#run = (work, options) =>
      run(work, options).catch((error: unknown) => {
        if (context.database?.isUnavailable(error) === true) this.interrupted();
        throw error;
      });
    this.#access = { reader: new StoredProgress(context), writer: new OwnedWriter(context) };
    this.#requests = new ParkedRequests(context, this.#access.writer);
    registerGauges(context, this.#subscribers);
  }

  /** Implements `Service.on`. */
  on<Output>(type: EventType<never, Output>, handler: EventHandler<Output>, options: HandlerOptions = {}): void {
    if (!(type instanceof EventType)) throw invalid('on() needs an event of a topic, such as orderEvents.paid');
    if (typeof handler !== 'function') throw invalid(`the handler of ${type.fullName} must be a function`);
    if (this.#isStarted) throw invalid(`subscribe to ${type.fullName} before start()`);
    const policy = retryPolicy(options);
    const { sharesTransaction = false } = options;
    if (typeof sharesTransaction !== 'boolean') {
      throw invalid(`sharesTransaction must be true or false, not ${JSON.stringify(sharesTransaction)}`);
    }
    const { topic } = type;
    const subscription = this.#subscriptions.getOrInsertComputed(topic.name, () => ({
      topic,
      handlers: new TopicHandlers(),
      feed: null,
    }));
    if (!subscription.handlers.add({ type, handler: handler as EventHandler<unknown>, policy, sharesTransaction })) {
      throw invalid(`${type.fullName} has a handler already: call both functions in one handler`);
    }
  }

  async start(): Promise<void> {
    this.#isStarted = true;
    if (this.#subscriptions.size === 0) return;
    this.#versions ??= this.#createVersions();
    for (const { topic } of this.#subscriptions.values()) await writeFirstPositions(this.#context, topic);
    await this.#versions.delegation.start();
    await this.#versions.handled.start();
    for (const subscription of this.#subscriptions.values()) {
      subscription.feed = new TopicFeed(this.#context, subscription.topic.name);
    }
    this.#requests.start();
    this.#reporting = this.#report();
  }

  async joined(): Promise<void> {
    await this.#versions?.handled.joined();
  }

  /** Resolves when the service has handled the events from before the end of its last outage. */
  caughtUp(): Promise<void> {
    return this.#backlog.caughtUp();
  }

  /** The database has not answered, so the handlers of any instance may be behind. */
  interrupted(): void {
    this.#backlog.interrupted();
  }

  acquire(shard: Shard): Promise<ShardWork> {
    this.#backlog.acquired(shard);
    const works = [...this.#subscriptions.values()].map((subscription) => this.#open(subscription, shard));
    return Promise.resolve({
      stop: async () => {
        this.#backlog.released(shard);
        await Promise.all(works.map((work) => work.stop()));
      },
    });
  }

  async leave(): Promise<void> {
    await this.#versions?.delegation.drain();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await Promise.all([
      this.#reporting,
      this.#requests.stop(),
      this.#versions?.handled.stop(),
      this.#versions?.delegation.stop(),
      ...Array.from(this.#subscriptions.values(), ({ feed }) => feed?.stop()),
    ]);
  }

  #createVersions(): Versions {
    const context = this.#context;
    const subscriptions = [...this.#subscriptions];
    const handlers = subscriptions.flatMap(([topic, { handlers: all }]) =>
      all.names.map((event) => [topic, event, all.policyOf(event)] as const),
    );
    const handled = new HandledEvents(context, {
      topics: subscriptions.map(([topic, { handlers: all }]) => [topic, all.names]),
      offer: { hasDatabase: context.database !== null, handlers },
      onChange: () => {
        delegation.check();
        for (const subscriber of this.#subscribers) subscriber.wake();
      },
    });
    const delegation: Delegation = new Delegation(context, {
      attempt: (shard, topic, event) => this.#attemptFor(shard, topic, event),
      hasLease: (lease) => handled.hasLease(lease),
    });
    this.#handledInCells.add(handled);
    return { handled, delegation, unhandled: new UnhandledEvents(context, handled, this.#handledInCells, delegation) };
  }

  /** Makes an attempt for the instance that owns the shard. */
  #attemptFor(shard: Shard, topic: string, event: ParkedEvent): Promise<AttemptOutcome> {
    const { handlers } = this.#subscriptions.get(topic)!;
    const store = this.#store(shard, { name: topic, events: handlers.names });
    return attemptParked({ context: this.#context, shard, topic, handlers, store }, event);
  }

  #open({ topic: { name }, handlers, feed }: Subscription, shard: Shard): ShardWork {
    const context = this.#context;
    const queue = feed!.open(shard.number);
    const subscriber = new ShardSubscriber({
      context,
      shard,
      topic: name,
      handlers,
      queue,
      isolation: this.#isolation,
      store: this.#store(shard, { name, events: handlers.names }),
      unhandled: this.#versions!.unhandled,
    });
    this.#subscribers.add(subscriber);
    const close = this.#requests.open(shard, name, subscriber);
    return {
      stop: async () => {
        close();
        await subscriber.stop();
        feed!.close(shard.number, queue);
        this.#subscribers.delete(subscriber);
      },
    };
  }

  #store(shard: Shard, topic: SubscribedTopic): ProgressStore {
    const { database } = this.#context;
    if (database === null) return new ClusterProgress(this.#context, this.#access, shard, topic);
    return new DatabaseProgress(this.#context, { ...this.#access, database, run: this.#run }, shard, topic);
  }

  async #report(): Promise<void> {
    const { database } = this.#context;
    const { signal } = this.#end;
    for (;;) {
      await pause(this.#context.environment, REPORT_MS, signal);
      await this.#reportPositions();
      if (signal.aborted) return;
      const parked = [...this.#subscribers].flatMap(({ topic, unhandledNames }) =>
        unhandledNames.map((event) => [topic, event] as const),
      );
      this.#versions!.unhandled.check(parked);
      // Not awaited: a database that does not answer must not delay the reports, or the end.
      if (database !== null && !this.#isChecking) void this.#check(database);
    }
  }

  /** Begins the writes of the changed positions, in parts. Does not wait for their commits. */
  async #reportPositions(): Promise<void> {
    const { writer } = this.#access;
    const { signal } = this.#end;
    const part = Math.max(REPORT_PART, this.#subscribers.size / MAX_REPORT_PARTS);
    let partEnd = writer.calls + part;
    for (const subscriber of Array.from(this.#subscribers)) {
      if (writer.calls >= partEnd) {
        await pause(this.#context.environment, REPORT_PAUSE_MS, signal);
        partEnd = writer.calls + part;
      }
      if (signal.aborted) return;
      // A shard that was lost reports nothing.
      void subscriber.report().catch(() => undefined);
    }
  }

  /** Compares the progress of all shards with the database. Never rejects. */
  async #check(database: Database): Promise<void> {
    this.#isChecking = true;
    try {
      const checks = Array.from(this.#subscribers, (subscriber) => subscriber.beginCheck());
      const rowsOf = await readShardRows(database, this.#context.service);
      for (const check of checks) check(rowsOf);
    } catch (error) {
      // The work on events reports an outage.
      const isExpected = this.#end.signal.aborted || database.isUnavailable(error);
      if (!isExpected) this.#context.report(error, { part: 'check of the database' });
    } finally {
      this.#isChecking = false;
    }
  }
}
