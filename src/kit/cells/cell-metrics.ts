/** The parts of each cell register the same metrics. The service shows them with a label `cell`. */
import { Gauge, Registry, type Counter } from 'prom-client';

import type { KitMetrics } from '../health/metrics.ts';

/** Returns the shared counters of a service, with a registry for the metrics of one cell. */
export function metricsOfCell(shared: KitMetrics): KitMetrics {
  return Object.assign({}, shared, { registry: new Registry() });
}

/** Adds the metrics of `cells` to `registry`. All cells have the same counters and gauges. */
export function mergeCellMetrics(registry: Registry, cells: readonly Registry[]): void {
  for (const { name, help } of cells[0]!.getMetricsAsArray()) {
    const merged = new Gauge({ name, help, registers: [registry] });
    // The registry shows what `get` returns, so a counter keeps its type.
    merged.get = async () => {
      const states = await Promise.all(cells.map((cell) => (cell.getSingleMetric(name) as Counter | Gauge).get()));
      const values = states.flatMap((state, cell) =>
        state.values.map(({ labels, value }) => ({ labels: { ...labels, cell }, value })),
      );
      return { ...states[0]!, values };
    };
  }
}
