/** Gauges of the subscriptions of an instance. A request for the metrics computes them. */
import { LiveMetrics } from '../../../base/live-metrics.ts';
import type { KitContext } from '../../types.ts';

interface ObservedSubscriber {
  readonly topic: string;
  /** Time at which the next event was published. Null if none waits. */
  readonly oldestAt: number | null;
  /** Number of parked events. */
  readonly parkedCount: number;
}

/** `subscribers`: one for each owned shard of each topic. */
export function registerGauges({ metrics, environment }: KitContext, subscribers: Iterable<ObservedSubscriber>): void {
  const live = new LiveMetrics(metrics.registry);
  live.gauges(
    'kvorum_kit_lag_seconds',
    'Age of the oldest event that waits for its first attempt',
    ['topic'],
    (report) => {
      const now = environment.wallNow();
      const lags = new Map<string, number>();
      for (const { topic, oldestAt } of subscribers) {
        lags.set(topic, Math.max(lags.get(topic) ?? 0, (now - (oldestAt ?? now)) / 1000));
      }
      for (const [topic, lag] of lags) report({ topic }, lag);
    },
  );
  live.gauges('kvorum_kit_parked_events', 'Parked events, with those that wait behind them', ['topic'], (report) => {
    const counts = new Map<string, number>();
    for (const { topic, parkedCount } of subscribers) counts.set(topic, (counts.get(topic) ?? 0) + parkedCount);
    for (const [topic, count] of counts) report({ topic }, count);
  });
}
