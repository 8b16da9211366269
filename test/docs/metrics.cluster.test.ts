/** Compares the pages with the metrics of a running node, and with those of a service. */
import { Gauge, type Registry } from 'prom-client';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { metricsPage } from '../../scripts/api-reference/metrics-page.ts';
import { METHODS } from '../../src/etcd/methods.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { messagesIn } from './advice.ts';
import { codeIn, readPage } from '../support/pages.ts';

const PAGE = 'docs/api/metrics.md';

/** Type and labels of each metric of the page. */
const LISTED = new Map(
  Array.from(
    readPage(PAGE).matchAll(/^\| `(kvorum_\w+)` \| (\w+) \| ((?:`\w+`(?:, )?)*)/gmu),
    ([, name = '', type, labels = '']) => [name, { type, labels: codeIn(labels) }],
  ),
);

let node: EmbeddedNode;
const directory = suiteDirectory();
beforeAll(async () => {
  node = await startNode({ dataDir: `${directory}/n1`, http: { port: 0 }, backup: { to: `${directory}/backups` } });
});
afterAll(() => node.close());

test('the page of the metrics is the one that their help texts give', async () => {
  expect(readPage(PAGE), 'run `npm run docs:api`').toBe(await metricsPage(node));
});

test('the page has each metric of a service, even one that is registered after its start', () => {
  const names = messagesIn(['src/kit/**/*.ts']).flatMap(({ text }) => text.match(/(?<=')kvorum_kit_\w+(?=')/gu) ?? []);
  expect(names.length).toBeGreaterThan(10);
  expect(names.filter((name) => !LISTED.has(name))).toEqual([]);
});

test('the pages on monitoring and alerts name only metrics that exist', () => {
  const pages = readPage('docs/operate/monitoring.md') + readPage('docs/reference/alerts.md');
  const names = pages.match(/\bkvorum_[a-z_]+/gu)!;
  expect(names.filter((name) => !LISTED.has(name))).toEqual([]);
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

test('a running node serves every metric of the page, with its type and labels', async () => {
  const text = await (await fetch(`${node.url}/metrics`)).text();
  const served = Array.from(text.matchAll(/^# TYPE (kvorum_\w+) (\w+)$/gmu), ([, name, type]) => `${name} ${type}`);
  const ofNodes = [...LISTED].filter(([name]) => !name.startsWith('kvorum_kit_'));
  expect(served.toSorted()).toEqual(ofNodes.map(([name, { type }]) => `${name} ${type}`).toSorted());

  const samples = [...text.matchAll(/^(kvorum_\w+?)(?:_bucket|_sum|_count)?(?:\{(.*)\})? \S+$/gmu)];
  expect(samples.length).toBeGreaterThan(served.length);
  for (const [sample, name = '', labels = ''] of samples) {
    const names = Array.from(labels.matchAll(/(\w+)="/gu), ([, label]) => label).filter((label) => label !== 'le');
    expect(new Set(names), sample).toEqual(new Set(LISTED.get(name)?.labels));
  }
});

test('/metrics has the figures of the process once, even if the program has registered one of them', async () => {
  const samples = async (): Promise<string[]> =>
    (await (await fetch(`${node.url}/metrics`)).text()).match(/^process_.*/gmu) ?? [];
  const documented = readPage(PAGE).match(/process_\w+/gu)!;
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
