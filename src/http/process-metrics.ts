/**
 * Memory and CPU time of the process, under the names that all clients of Prometheus use.
 *
 * They are read at a scrape, and are not in the registry of the node: a program that adds the
 * default metrics of prom-client to that registry would fail on their names.
 */
import { performance } from 'node:perf_hooks';

import type { Registry } from 'prom-client';

/** Returns the text of those metrics that `registry` does not have. */
export function processMetrics(registry: Registry): string {
  const { user, system } = process.cpuUsage();
  const metrics = [
    ['process_cpu_seconds_total', 'counter', 'CPU time of the process.', (user + system) / 1e6],
    ['process_resident_memory_bytes', 'gauge', 'Resident memory of the process.', process.memoryUsage.rss()],
    [
      'process_start_time_seconds',
      'gauge',
      'Start of the process, in seconds since 1970.',
      performance.timeOrigin / 1000,
    ],
  ] as const;
  const isOpenMetrics = registry.contentType.includes('openmetrics');
  const missing = metrics.filter(([name]) => registry.getSingleMetric(name) === undefined);
  const texts = missing.map(([name, type, help, value]) => {
    const family = isOpenMetrics ? name.replace(/_total$/u, '') : name;
    return `# HELP ${family} ${help}\n# TYPE ${family} ${type}\n${name} ${value}\n`;
  });
  return texts.join('');
}
