/** The parts of each cell register the same metrics. The service shows them with a label `cell`. */
import { Counter, Gauge, Registry } from 'prom-client';

import type { KitMetrics } from '../health/metrics.ts';

/** Returns the shared counters of a service, with a registry for the metrics of one cell. */
export function metricsOfCell(shared: KitMetrics): KitMetrics {
  return Object.assign({}, shared, { registry: new Registry() });
}

/** Adds the metrics of `cells` to `registry`. All cells have the same counters and gauges. */
export function mergeCellMetrics(registry: Registry, cells: readonly Registry[]): void {
  for (const { name, help } of cells[0]!.getMetricsAsArray()) {
    const metrics = cells.map((cell) => cell.getSingleMetric(name) as Counter | Gauge);
    const { labelNames } = metrics[0] as unknown as { readonly labelNames: readonly string[] };
    const collect = async (): Promise<void> => {
      const states = await Promise.all(metrics.map((metric) => metric.get()));
      merged.reset();
      for (const [cell, { values }] of states.entries()) {
        for (const { labels, value } of values) merged.inc({ ...labels, cell }, value);
      }
    };
    const options = { name, help, labelNames: [...labelNames, 'cell'], registers: [registry], collect };
    const merged: Counter | Gauge = metrics[0] instanceof Counter ? new Counter(options) : new Gauge(options);
  }
}
