/** Renders the Helm chart without a cluster. test/suites/pods installs it on a real one. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import path from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { parse } from 'yaml';

import { readPage, ROOT } from '../docs/pages.ts';
import { findProgram } from '../support/installed.ts';
import { eachTestNeeds, needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { TOOLS } from './compose-services.ts';
import { check, MODELS, resourcesOf, type Resource } from './kubernetes-types.ts';

const CHART = path.join(ROOT, 'ops/helm/kvorum');
const HELM = findProgram('helm', TOOLS);
beforeEach(eachTestNeeds({ name: 'program', obstacle: HELM === null ? 'helm is not installed' : null }));

/** The values of the manual, with all that is optional. */
const FULL = {
  ...(parse(/```yaml\n(.*?)```/su.exec(readPage('docs/operate/kubernetes.md'))![1]!) as object),
  existingSecret: 'own',
  replicas: 5,
  storage: { size: '20Gi', className: 'fast' },
  env: { KVORUM_QUOTA: '4GiB', KVORUM_KEEP_REVISIONS: 1_000_000, KVORUM_METADATA: `note=a": {{ b }} #c` },
  serviceMonitor: { enabled: true, labels: { release: 'monitoring' } },
  prometheusRule: { enabled: true },
  networkPolicy: { enabled: true },
  serviceAccountName: 'backups',
  podAnnotations: { note: 'true' },
  nodeSelector: { disk: 'ssd' },
  tolerations: [{ key: 'storage', operator: 'Exists' }],
};

/** `values`: an object, or the text of a file. An empty home folder has no kubeconfig. */
function helm(args: readonly string[], values: object | string): SpawnSyncReturns<string> {
  const input = typeof values === 'string' ? values : JSON.stringify(values);
  const options = { input, encoding: 'utf8', env: { HOME: testDirectory() } } as const;
  return spawnSync(HELM!, [...args, CHART, '--namespace=shop', '--values=-'], options);
}

function render(values: object | string, release = 'kvorum'): Resource[] {
  const { stdout, stderr } = helm(['template', release], values);
  expect(stderr).toBe('');
  return resourcesOf(stdout);
}

interface Container {
  readonly env: readonly { readonly name: string; readonly value?: string }[];
}

function templateOf(resources: readonly Resource[]): { spec: { containers: Container[] } } {
  const set = resources.find(({ kind }) => kind === 'StatefulSet');
  return (set as Resource & { spec: { template: ReturnType<typeof templateOf> } }).spec.template;
}

function variablesOf(resources: readonly Resource[]): Record<string, string | undefined> {
  return Object.fromEntries(templateOf(resources).spec.containers[0]!.env.map(({ name, value }) => [name, value]));
}

test.for([{ existingSecret: 'own' }, FULL])('helm lint accepts the chart (%#)', (values) => {
  expect(helm(['lint', '--strict'], values)).toMatchObject({ status: 0, stderr: '' });
});

test('Kubernetes knows all fields that the chart renders', needs(MODELS), () => {
  const all = [FULL, { ...FULL, maintenance: true, updateStrategy: 'OnDelete' }].flatMap((values) => render(values));
  expect(new Set(all.map(({ kind }) => kind)).size).toBe(7);
  expect(check(all.filter(({ apiVersion }) => apiVersion !== 'monitoring.coreos.com/v1'))).toBe('');
});

test('the plain manifest is the chart without the option voters', () => {
  const values = {
    existingSecret: 'kvorum',
    updateStrategy: 'OnDelete',
    backup: { to: 'off', existingSecret: 'kvorum-options' },
  };
  const comparable = (resources: readonly Resource[]): unknown[] =>
    JSON.parse(JSON.stringify(resources), (key, value: unknown) => {
      if (/^(?:namespace|labels|optional|rollingUpdate)$/u.test(key)) return undefined;
      if (key === 'image') return (value as string).split(':')[0];
      if (key !== 'env') return value;
      const variables = (value as Container['env']).filter(({ name }) => !/^KVORUM_(?:VOTERS|BACKUP_TO)$/u.test(name));
      return variables.toSorted((a, b) => a.name.localeCompare(b.name));
    }) as unknown[];
  const byKind = (a: Resource, b: Resource): number => a.kind.localeCompare(b.kind);
  const plain = resourcesOf(readPage('ops/kubernetes/kvorum.yaml'));
  expect(comparable(render(values).toSorted(byKind))).toEqual(comparable(plain.toSorted(byKind)));
});

test('the chart has the version of the package, and the alerts of ops/prometheus', () => {
  const { version } = JSON.parse(readPage('package.json')) as { version: string };
  expect(parse(readPage('ops/helm/kvorum/Chart.yaml'))).toMatchObject({ version, appVersion: version });
  expect(
    render(FULL).find(({ kind }) => kind === 'PrometheusRule'),
    'copy ops/prometheus/alerts.yml into ops/helm/kvorum',
  ).toHaveProperty('spec', parse(readPage('ops/prometheus/alerts.yml')));
});

test('each variable is an option of a node, and has the text of its value', () => {
  const variables = variablesOf(render(FULL, 'orders'));
  const options = `${readPage('docs/api/configuration.md')}${readPage('docs/api/cli.md')}`;
  expect(
    Object.keys(variables).filter((name) => name.startsWith('KVORUM_') && !options.includes(`\`${name}\``)),
  ).toEqual([]);
  expect(variables).toMatchObject({
    KVORUM_HTTP: '127.0.0.1:7101',
    KVORUM_HTTP_ADVERTISE: 'https://$(KVORUM_NAME).orders-kvorum.$(NAMESPACE).svc:7143',
    KVORUM_KEEP_REVISIONS: '1000000',
    KVORUM_METADATA: FULL.env.KVORUM_METADATA,
  });
  expect(variablesOf(render('{ existingSecret: own, backup: { to: off } }'))).toHaveProperty('KVORUM_BACKUP_TO', 'off');
});

test('scaling restarts no pod, and a changed policy restarts all', () => {
  expect(templateOf(render({ ...FULL, replicas: 3 }))).toEqual(templateOf(render(FULL)));
  expect(templateOf(render({ ...FULL, initialPolicy: { enforce: false } }))).not.toEqual(templateOf(render(FULL)));
});

test('Prometheus scrapes all pods over TLS, as the job that the alerts need', () => {
  expect(render(FULL).find(({ kind }) => kind === 'ServiceMonitor')).toMatchObject({
    metadata: { labels: { release: 'monitoring' } },
    spec: {
      selector: { matchLabels: { app: 'kvorum', 'app.kubernetes.io/component': 'members' } },
      endpoints: [
        {
          scheme: 'https',
          authorization: { credentials: { name: 'own', key: 'http-token' } },
          tlsConfig: { serverName: 'kvorum.shop.svc' },
          relabelings: expect.arrayContaining([
            { action: 'replace', targetLabel: 'job', replacement: 'kvorum' },
          ]) as unknown,
        },
      ],
    },
  });
});

test.for([
  [{ existingSecret: '' }, /cannot generate the cluster secret without access to Kubernetes/u],
  [{ replicas: 1 }, /replicas.*3, 5/u],
  [{ replicas: 4 }, /replicas.*3, 5/u],
  [{ replicaCount: 5 }, /replicaCount.* not allowed/u],
  [{ tls: { enabled: true } }, /enabled.* not allowed/u],
  [{ image: { repository: 'kvorum:0.8.0' } }, /image.repository/u],
  [{ storage: { size: 10 } }, /storage.size/u],
  [{ backup: { to: '/backups' } }, /backup.to/u],
  [{ backup: { to: 's3://backups', keep: 0 } }, /backup.keep/u],
  [{ backup: { existingSecret: 'keys' } }, /backup.to is empty, so there would be no backups/u],
  [{ env: { KVORUM_DATA_DIR: '/tmp' } }, /cannot set env.KVORUM_DATA_DIR/u],
  [{ env: { KVORUM_TLS_CLIENT_CA: '/tls/ca.crt' } }, /probes of Kubernetes have no client certificate/u],
  [{ networkPolicy: { clients: [{}] } }, /networkPolicy.clients/u],
] as const)('the values %j are refused', ([values, message]) => {
  expect(helm(['template', 'kvorum'], { existingSecret: 'own', ...values })).toMatchObject({
    status: 1,
    stdout: '',
    stderr: expect.stringMatching(message) as string,
  });
});

test.for(['1st', 'shop.eu', 'a'.repeat(46)])('the release name %s is refused', (release) => {
  expect(helm(['template', release], FULL).stderr).toContain('cannot name the StatefulSet');
});
