/** Gauges of the unfinished runs of an instance. A request for the metrics computes them. */
import { Gauge } from 'prom-client';

import { LiveMetrics } from '../../../base/live-metrics.ts';
import type { KitContext } from '../../types.ts';

/** Run that does more than wait, or that should. */
export interface ActiveRun {
  readonly flow: string;
  /** Time of its last progress, in milliseconds since 1970. */
  readonly progressAt: number;
  readonly isStuck: boolean;
  /** The run is due, and waits for a slot. */
  readonly isQueued?: boolean;
}

/** `shards`: the owned ones. */
export function registerRunGauges(
  { metrics, environment }: KitContext,
  flows: ReadonlyMap<string, unknown>,
  shards: () => Iterable<{ activeRuns(): Iterable<ActiveRun> }>,
  copies: { readonly uncopied: number } | undefined,
): void {
  new LiveMetrics(metrics.registry).gauge(
    'kvorum_kit_uncopied_runs',
    'Runs that have gone on although the database lacks their last commits or their ends; at least 1 while ' +
      'they are copied again',
    () => copies?.uncopied ?? 0,
  );
  const register = (name: string, help: string, collect: (gauge: Gauge<'flow'>) => void): void => {
    const gauge = new Gauge({
      name: `kvorum_kit_${name}`,
      help,
      labelNames: ['flow'] as const,
      registers: [],
      collect() {
        this.reset();
        for (const flow of flows.keys()) this.set({ flow }, 0);
        collect(this);
      },
    });
    metrics.registry.registerMetric(gauge);
  };
  register('stuck_runs', 'Runs of this instance that cannot continue without help', (gauge) => {
    for (const shard of shards()) for (const { flow, isStuck } of shard.activeRuns()) if (isStuck) gauge.inc({ flow });
  });
  register('queued_runs', 'Due runs that wait because their flow is at its concurrency', (gauge) => {
    const counts = new Map<string, number>();
    for (const shard of shards()) {
      for (const { flow, isQueued } of shard.activeRuns())
        if (isQueued === true) counts.set(flow, (counts.get(flow) ?? 0) + 1);
    }
    for (const [flow, count] of counts) gauge.set({ flow }, count);
  });
  register(
    'run_lag_seconds',
    'Longest time without progress of a run that waits for no message or time, even of a flow that this ' +
      'instance does not know',
    (gauge) => {
      const now = environment.wallNow();
      const oldest = new Map<string, number>();
      for (const shard of shards()) {
        for (const { flow, progressAt } of shard.activeRuns()) {
          oldest.set(flow, Math.min(oldest.get(flow) ?? now, progressAt));
        }
      }
      for (const [flow, progressAt] of oldest) gauge.set({ flow }, (now - progressAt) / 1000);
    },
  );
}
