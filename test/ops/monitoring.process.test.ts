/** Alerts, dashboard and scrape configurations, beside the metrics and addresses of nodes. */
import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';

import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const ROOT = join(import.meta.dirname, '../..');
const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8');

/** Another test compares this table with a running node. */
const documented = new Set(
  read('docs/api/metrics.md')
    .match(/^\| `kvorum_\w+/gm)
    ?.map((row) => row.slice(3)),
);

test.each(['ops/prometheus/alerts.yml', 'ops/grafana/dashboard.json'])('%s uses only metrics that exist', (file) => {
  const used = new Set(read(file).match(/\bkvorum_\w+/g));
  expect(used.size).toBeGreaterThan(5);
  const unknown = [...used].filter((name) => !documented.has(name.replace(/_(bucket|count|sum)$/, '')));
  expect(unknown).toEqual([]);
});

test('the alerts fire as their tests say', needs(program('promtool')), () => {
  const files = ['alerts.test.yml', 'quick-alerts.test.yml', 'cell-alerts.test.yml'].map((file) =>
    join(ROOT, 'ops/prometheus', file),
  );
  const output = execFileSync('promtool', ['test', 'rules', ...files], { encoding: 'utf8' });
  expect(output.match(/SUCCESS/gu)).toHaveLength(files.length);
});

test('each panel of the dashboard shows the chosen cell, or all cells side by side', () => {
  const { panels } = JSON.parse(read('ops/grafana/dashboard.json')) as { panels: { targets: { expr: string }[] }[] };
  const queries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
  expect(queries.length).toBeGreaterThan(10);
  expect(
    queries.filter((query) => /job="\$job"(?!, cell="\$cell")/u.test(query) && !query.includes('by (cell)')),
  ).toEqual([]);
});

interface Scraping {
  readonly scrape_configs: readonly {
    readonly job_name: string;
    readonly authorization: { readonly credentials_file: string };
    readonly dns_sd_configs?: readonly { readonly names: readonly string[] }[];
  }[];
}

test.for(['prometheus.yml', 'kubernetes.yml'])(
  'Prometheus accepts %s, which sends a token',
  needs(program('promtool')),
  (name) => {
    const text = read(`ops/prometheus/${name}`);
    const [job] = (parse(text) as Scraping).scrape_configs;
    expect(job).toMatchObject({
      job_name: 'kvorum',
      authorization: { credentials_file: expect.any(String) as string },
    });
    const directory = testDirectory();
    // promtool also looks for the files that the configuration names.
    const local = text.replaceAll(/\/etc\/(?:prometheus|kvorum)\//gu, `${directory}/`);
    writeFileSync(join(directory, name), local);
    copyFileSync(join(ROOT, 'ops/prometheus/alerts.yml'), join(directory, 'alerts.yml'));
    const check = () => spawnSync('promtool', ['check', 'config', join(directory, name)], { encoding: 'utf8' });
    expect(check().stderr).toMatch(/authorization credentials .* no such file/u);
    for (const file of ['token', 'kvorum.token', 'kvorum-ca.crt']) writeFileSync(join(directory, file), '');
    expect(check()).toMatchObject({ status: 0, stdout: expect.stringContaining('is valid') as string });
  },
);

test('Prometheus finds the HTTP port of the pods on Kubernetes', () => {
  const resources = parseAllDocuments(read('ops/kubernetes/kvorum.yaml')).map((document) => document.toJS() as Service);
  const { metadata, spec } = resources.find(({ kind }) => kind === 'Service')!;
  expect(spec.ports).toContainEqual({ name: 'http', port: 7101 });
  const { scrape_configs: jobs } = parse(read('ops/prometheus/kubernetes.yml')) as Scraping;
  expect(jobs[0]?.dns_sd_configs).toEqual([{ names: [`_http._tcp.${metadata.name}.default.svc.cluster.local`] }]);
});

interface Service {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: { readonly ports?: readonly object[] };
}
