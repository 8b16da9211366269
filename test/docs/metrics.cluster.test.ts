/** Compares docs/metrics.md with the metrics of a running node, and with those of a service. */
import { Registry } from 'prom-client';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type KvorumNode } from '../../src/index.ts';
import { KitMetrics } from '../../src/kit/health/metrics.ts';
import { Readiness } from '../../src/kit/health/readiness.ts';
import { FailingSteps } from '../../src/kit/flow/run/failing-steps.ts';
import { registerRunGauges } from '../../src/kit/flow/run/run-gauges.ts';
import { ServiceClock } from '../../src/kit/service-clock.ts';
import { registerTopicGauges } from '../../src/kit/topic/publisher/topic-observer.ts';
import { registerGauges } from '../../src/kit/topic/subscriber/subscriber-gauges.ts';
import { OutboxGauge } from '../../src/kit/tx/outbox-gauge.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { codeIn, readPage, tableRows } from './pages.ts';

let node: KvorumNode;
const directory = suiteDirectory();
beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
});
afterAll(() => node.close());

/**
 * All metrics of the node, and those of a service. The latter read their sources only when they are
 * scraped, which never happens here.
 */
function registered(): Registry {
  const metrics = new KitMetrics();
  registerGauges({ metrics } as never, []);
  registerTopicGauges({ metrics }, []);
  registerRunGauges({ metrics } as never, new Map(), () => [], undefined);
  void new FailingSteps({ metrics } as never, new Map());
  void new Readiness({ metrics } as never);
  void new OutboxGauge({ metrics } as never, {} as never);
  new ServiceClock({} as never).registerGauge(metrics);
  return Registry.merge([node.registry as Registry, metrics.registry]);
}

interface Metric {
  readonly name: string;
  readonly type: string;
  /** Absent on the histogram of HTTP, which counts by itself. */
  readonly labelNames?: readonly string[];
}

test('docs/metrics.md lists every metric with its type and labels', () => {
  const metrics = registered().getMetricsAsArray() as unknown as Metric[];
  const rows = tableRows(readPage('docs/metrics.md'), 4);
  const listed = rows.map(([name = '', type = '', labels = '']) =>
    [codeIn(name)[0], type, ...codeIn(labels)].join(' '),
  );
  const declared = metrics.map((metric) => {
    const labels = metric.labelNames ?? ['method', 'route', 'status'];
    return [metric.name, typeOf(metric), ...labels].join(' ');
  });
  expect(listed.toSorted()).toEqual(declared.toSorted());
});

test('docs/metrics.md advises alerts only on metrics that exist', () => {
  const names = new Set((registered().getMetricsAsArray() as unknown as Metric[]).map(({ name }) => name));
  for (const [name] of readPage('docs/metrics.md').matchAll(/\bkvorum_[a-z_]+/gu)) expect([...names]).toContain(name);
});

test.each([
  'kvorum_peer_refused_total{code="ERR_WRONG_SECRET"}',
  'kvorum_http_requests_total{method="PUT",route="/v1/kv/{key}",status="401"}',
  'kvorum_http_requests_total{method="GET",route="/metrics",status="403"}',
  'kvorum_http_shed_total{reason="requests"}',
  'kvorum_audit_lost_total',
])('a counter of an alert is 0 before its first event: %s', async (series) => {
  const text = await (await fetch(`${node.url}/metrics`)).text();
  expect(text.split('\n')).toContain(`${series} 0`);
});

test('a running node serves every metric of docs/metrics.md, with its type and labels', async () => {
  const text = await (await fetch(`${node.url}/metrics`)).text();
  const served = Array.from(text.matchAll(/^# TYPE (kvorum_\w+) (\w+)$/gmu), ([, name, type]) => `${name} ${type}`);
  const rows = tableRows(readPage('docs/metrics.md'), 4).filter(([name = '']) => !name.includes('kvorum_kit_'));
  expect(served.toSorted()).toEqual(rows.map(([name = '', type]) => `${codeIn(name)[0]} ${type}`).toSorted());

  const labelsOf = new Map(rows.map(([name = '', , labels = '']) => [codeIn(name)[0], codeIn(labels)]));
  const samples = [...text.matchAll(/^(kvorum_\w+?)(?:_bucket|_sum|_count)?(?:\{(.*)\})? \S+$/gmu)];
  expect(samples.length).toBeGreaterThan(served.length);
  for (const [sample, name = '', labels = ''] of samples) {
    const names = Array.from(labels.matchAll(/(\w+)="/gu), ([, label]) => label).filter((label) => label !== 'le');
    expect(new Set(names), sample).toEqual(new Set(labelsOf.get(name)));
  }
});

function typeOf(metric: Metric): string {
  return metric.type ?? metric.constructor.name.toLowerCase();
}
