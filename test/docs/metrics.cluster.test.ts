/** Compares docs/metrics.md with the metrics of a running node, and with those of a service. */
import { Gauge, Registry } from 'prom-client';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { METHODS } from '../../src/etcd/methods.ts';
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
  node = await startNode({ dataDir: `${directory}/n1`, http: { port: 0 }, backup: { to: `${directory}/backups` } });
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

test('/metrics has the figures of the process once, even if the program has registered one of them', async () => {
  const samples = async (): Promise<string[]> =>
    (await (await fetch(`${node.url}/metrics`)).text()).match(/^process_.*/gmu) ?? [];
  const documented = readPage('docs/metrics.md').match(/process_\w+/gu)!;
  expect(await samples()).toEqual(documented.map((name) => expect.stringMatching(`^${name} \\d`)));
  const registry = node.registry as Registry;
  const name = 'process_resident_memory_bytes';
  new Gauge({ name, help: 'Memory.', registers: [registry] }).set(7);
  onTestFinished(() => registry.removeSingleMetric(name));
  expect((await samples()).filter((sample) => sample.startsWith(name))).toEqual([`${name} 7`]);
});

test("the dashboard's p99 leaves out the routes that wait or download", async () => {
  const [, pattern] = /route!~\\"\(\?i\)(.*?)\\"/u.exec(readPage('ops/grafana/dashboard.json'))!;
  const routes = new Set((await (await fetch(`${node.url}/metrics`)).text()).match(/(?<=route=")[^"]+/gu));
  // The routes of etcd's API have no series before their first call.
  for (const [name, { service, path }] of Object.entries(METHODS)) routes.add(`/${service}/${name}`).add(`/v3/${path}`);
  const left = [...routes].filter((route) => new RegExp(`^(?:${pattern})$`, 'iu').test(route));
  expect(left.filter((route) => !/watch|observe|feed/iu.test(route)).toSorted()).toEqual([
    '/etcdserverpb.Maintenance/Snapshot',
    '/v1/barriers/{name}/enter',
    '/v1/disk-check',
    '/v1/elections/{name}/campaign',
    '/v1/locks/{name}/acquire',
    '/v1/snapshot',
    '/v3/election/campaign',
    '/v3/lock/lock',
    '/v3/maintenance/snapshot',
    '/v3electionpb.Election/Campaign',
    '/v3lockpb.Lock/Lock',
  ]);
});

function typeOf(metric: Metric): string {
  return metric.type ?? metric.constructor.name.toLowerCase();
}
