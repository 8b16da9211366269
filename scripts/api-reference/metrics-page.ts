/**
 * Makes the page of the metrics from their help texts. Metrics are registered by the parts that
 * they measure, so only a running node and a service on it know them all.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { Registry } from 'prom-client';

import { processMetrics } from '../../src/http/process-metrics.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { service, sqlite } from '../../src/kit/index.ts';
import { compactTable, generatedPage, helpProse, linkTo, prose } from './markdown.ts';

interface Metric {
  readonly name: string;
  readonly help: string;
  readonly type: string;
  readonly labelNames: readonly string[];
}

/** A metric stands in the first topic whose pattern matches its name after `kvorum_`. */
const TOPICS = [
  { title: 'Findings', pattern: /^finding/u },
  {
    title: 'Raft',
    pattern: /^(?:raft|replica|log|proposals|reads|snapshots)_/u,
    text: 'The label `group` is the number of the Raft group, which is always `1`.',
  },
  { title: 'Keys and storage', pattern: /^(?:kv|state|store|overlay|budget|backup|last_backup)_/u },
  { title: 'Coordination', pattern: /^(?:lease|lock|watch|once|shard|table)/u },
  {
    title: 'Peers and clients',
    pattern: /^(?:peer|client|caller|secret|link|agent|other_clusters)/u,
    text: 'The label `peer` is the id of the other node.',
  },
  { title: 'Gossip', pattern: /^gossip_/u },
  { title: 'DHT', pattern: /^dht_/u },
  {
    title: 'HTTP',
    pattern: /^(?:http|tls|credential|audit)_/u,
    text:
      "These metrics also count [etcd's API](../reference/etcd.md), whose routes are paths such as `/etcdserverpb.KV/Put` and " +
      '`/v3/kv/put`. Their `status` is the one that the HTTP API has for the same outcome.',
  },
  {
    title: 'Machine and process',
    pattern: /^(?:disk|clock|max_open|process)_/u,
    text:
      'The metrics of the process are not in `node.registry`, so your program may add the default metrics of ' +
      'prom-client there.',
  },
  {
    title: 'Workflows',
    pattern: /^kit_/u,
    text:
      'A service of `kvorum/kit` has these in its `registry`, and serves them at `GET /metrics` of its `healthPort`. ' +
      'On [cells](../operate/cells.md), `kvorum_kit_step_failures_total` and the gauges of runs, steps, events, topics and ' +
      'the outbox have the further label `cell`.',
  },
];

/** Starts a node in a temporary directory, and describes its metrics. */
export async function metricsPageOfNewNode(): Promise<string> {
  const directory = mkdtempSync(path.join(tmpdir(), 'kvorum-reference-'));
  try {
    const backup = { to: path.join(directory, 'backups') };
    const node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 }, backup });
    try {
      return await metricsPage(node);
    } finally {
      await node.close();
    }
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** `node` needs HTTP and scheduled backups, or their metrics are missing. */
export async function metricsPage(node: EmbeddedNode): Promise<string> {
  const database = new DatabaseSync(':memory:');
  const orders = service('orders', { cluster: node.client(), db: sqlite(database) });
  const registered = [node.registry, orders.registry].flatMap((registry) => (registry as Registry).getMetricsAsArray());
  await orders.close();
  database.close();
  const ofProcess = Array.from(
    processMetrics(new Registry()).matchAll(/^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$/gmu),
    ([, name = '', help = '', type = '']) => ({ name, help, type, labelNames: [] }),
  );
  const metrics = [...(registered as unknown as Metric[]), ...ofProcess].toSorted((a, b) => (a.name < b.name ? -1 : 1));
  return generatedPage('the help texts of the metrics', [
    '# Metrics',
    prose(
      'Every metric of a node and of a service. Counters begin at 0 with each start, unless their text says ' +
        'otherwise. Agents have only the metrics of gossip, the DHT and HTTP. ' +
        '[Monitoring and alerts](../operate/monitoring.md) shows how to scrape them, and which ones to watch.',
    ),
    prose(`Topics: ${TOPICS.map(({ title }) => linkTo(title)).join(', ')}.`),
    ...TOPICS.flatMap((topic) => [
      `## ${topic.title}`,
      prose(topic.text ?? ''),
      compactTable(
        ['metric', 'type', 'labels', 'meaning'],
        metrics.filter((metric) => topicOf(metric) === topic).map(rowOf),
      ),
    ]),
  ]);
}

function topicOf({ name }: Metric): (typeof TOPICS)[number] {
  const topic = TOPICS.find(({ pattern }) => pattern.test(name.replace(/^kvorum_/u, '')));
  if (topic === undefined) throw new Error(`${name} has no topic: add it to TOPICS in ${import.meta.filename}`);
  return topic;
}

function rowOf({ name, type, labelNames, help }: Metric): string[] {
  return [
    `\`${name}\``,
    type,
    labelNames.map((label) => `\`${label}\``).join(', '),
    helpProse(help.replace(/\.$/u, '')),
  ];
}
