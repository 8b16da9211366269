/**
 * TopicObserver measures how far the subscribers of a service's topics are behind, and how full the
 * topics are. A subscriber that is down cannot report that, and a full topic stops all others. It
 * works on the owner of shard 0 of the publishing service.
 */
import { pause } from '../../../base/environment.ts';
import { LiveMetrics } from '../../../base/live-metrics.ts';
import type { Shard } from '../../../client/index.ts';
import type { KitContext, ShardWork } from '../../types.ts';
import { readSubscriberPositions } from '../subscriber-positions.ts';
import { readTopic, registrationOf } from '../topic-list.ts';
import { readOwnTopics } from './own-topics.ts';
import { countWaiting, MAX_TOPIC_ENTRIES, oldestWaiting } from './waiting-entries.ts';

const INTERVAL_MS = 30_000;

export interface ObservedTopic {
  /** Share of the limit that waiting entries take: 1 for a full topic. */
  readonly fill: number;
  /** Age of the oldest event that waits for each subscriber, in seconds. */
  readonly lags: ReadonlyMap<string, number>;
}

export class TopicObserver implements ShardWork {
  readonly #context: KitContext;
  readonly #shard: Shard;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;
  #topics: ReadonlyMap<string, ObservedTopic> = new Map();

  constructor(context: KitContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
    this.#running = this.#run();
  }

  /** State of each topic that the service publishes, up to half a minute old. */
  get topics(): ReadonlyMap<string, ObservedTopic> {
    return this.#topics;
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { signal } = this.#end;
    for (;;) {
      await pause(this.#context.environment, INTERVAL_MS, signal);
      if (signal.aborted || this.#shard.signal.aborted) return;
      try {
        this.#topics = await this.#observe();
      } catch (error) {
        // The last state stays until the next attempt.
        if (!signal.aborted) this.#context.report(error, { part: 'metrics of topics' });
      }
    }
  }

  async #observe(): Promise<Map<string, ObservedTopic>> {
    const { client, environment, service } = this.#context;
    const topics = new Map<string, ObservedTopic>();
    for (const topic of await readOwnTopics(this.#context, this.#end.signal)) {
      const registration = registrationOf(await readTopic(client, topic));
      // The topic may belong to another service now.
      if (registration?.service !== service) continue;
      const entries = await countWaiting(client, topic, registration.retention, 0);
      const positions = await readSubscriberPositions(client, topic);
      const oldest = await oldestWaiting(client, topic, positions, environment.wallNow());
      const now = environment.wallNow();
      const lags = Array.from(oldest, ([name, at]) => [name, Math.max(0, now - (at ?? now)) / 1000] as const);
      topics.set(topic, { fill: entries / MAX_TOPIC_ENTRIES, lags: new Map(lags) });
    }
    return topics;
  }
}

/** `observers`: those of this instance. Only the instance with shard 0 has one. */
export function registerTopicGauges(
  { metrics }: Pick<KitContext, 'metrics'>,
  observers: Iterable<Pick<TopicObserver, 'topics'>>,
): void {
  const live = new LiveMetrics(metrics.registry);
  const observed = (): [string, ObservedTopic][] => [...observers].flatMap(({ topics }) => [...topics]);
  live.gauges(
    'kvorum_kit_subscriber_lag_seconds',
    'Age of the oldest event that waits for a subscriber. The publisher measures it every 30 s, even if the ' +
      'subscriber is down',
    ['topic', 'subscriber'],
    (report) => {
      for (const [topic, { lags }] of observed())
        for (const [subscriber, lag] of lags) report({ topic, subscriber }, lag);
    },
  );
  live.gauges(
    'kvorum_kit_topic_fill_ratio',
    'Share of the limit of waiting events that a topic uses, as its publisher sees it: 1 if it is full',
    ['topic'],
    (report) => {
      for (const [topic, { fill }] of observed()) report({ topic }, fill);
    },
  );
}
