/** Gauges of the subscriptions of an instance. A request for the metrics computes them. */
import { Gauge } from 'prom-client';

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
  const register = (name: string, help: string, collect: (gauge: Gauge<'topic'>) => void): void => {
    const gauge = new Gauge({
      name: `kvorum_kit_${name}`,
      help,
      labelNames: ['topic'] as const,
      registers: [],
      collect() {
        this.reset();
        collect(this);
      },
    });
    metrics.registry.registerMetric(gauge);
  };
  register('lag_seconds', 'Age of the oldest event that waits for its first attempt', (gauge) => {
    const now = environment.wallNow();
    const lags = new Map<string, number>();
    for (const { topic, oldestAt } of subscribers) {
      lags.set(topic, Math.max(lags.get(topic) ?? 0, (now - (oldestAt ?? now)) / 1000));
    }
    for (const [topic, lag] of lags) gauge.set({ topic }, lag);
  });
  register('parked_events', 'Parked events, with those that wait behind them', (gauge) => {
    for (const { topic, parkedCount } of subscribers) gauge.inc({ topic }, parkedCount);
  });
}
