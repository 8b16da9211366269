/** Renders the Helm chart without a cluster. test/suites/pods installs it on a real one. */
import { cpSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { parse } from 'yaml';

import { readPage } from '../support/pages.ts';
import { eachTestNeeds, needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { valuesOf } from './chart-manual.ts';
import { CHART, HELM, helm, render, templateOf, variablesOf, type Container } from './chart-rendering.ts';
import { check, MODELS, resourcesOf, type Resource } from './kubernetes-types.ts';

beforeEach(eachTestNeeds(HELM));

/** The least that Helm renders without a cluster. */
const PLAIN = { existingSecret: 'own', tls: { enabled: false } };

/** The values of the manual, with all that is optional. */
const FULL = {
  ...valuesOf('Installing'),
  ...valuesOf('Your own certificate'),
  ...valuesOf('A private CA for S3'),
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
  service: { ipFamilies: ['IPv6', 'IPv4'], ipFamilyPolicy: 'PreferDualStack' },
  podSecurityContext: { runAsUser: 1_000_680_000 },
  containerSecurityContext: { readOnlyRootFilesystem: false },
  affinity: { podAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: 'site' }] } },
  topologySpreadConstraints: [
    { topologyKey: 'rack', maxSkew: 1, whenUnsatisfiable: 'DoNotSchedule', labelSelector: {} },
  ],
  priorityClassName: 'critical',
  podLabels: { 'sidecar.istio.io/inject': 'false' },
};

test.for([PLAIN, FULL])('helm lint accepts the chart (%#)', (values) => {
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
    tls: { enabled: false },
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
  expect(variablesOf(render('{ existingSecret: own, tls: { enabled: false }, backup: { to: off } }'))).toHaveProperty(
    'KVORUM_BACKUP_TO',
    'off',
  );
});

test('scaling restarts no pod, and a changed policy restarts all', () => {
  expect(templateOf(render({ ...FULL, replicas: 3 }))).toEqual(templateOf(render(FULL)));
  expect(templateOf(render({ ...FULL, initialPolicy: { enforce: false } }))).not.toEqual(templateOf(render(FULL)));
});

test('the values for pods are added to the settings of the chart', () => {
  expect(templateOf(render(FULL))).toMatchObject({
    metadata: { labels: { app: 'kvorum', ...FULL.podLabels } },
    spec: {
      priorityClassName: 'critical',
      securityContext: { runAsUser: 1_000_680_000, fsGroup: 1000, runAsNonRoot: true },
      affinity: { ...FULL.affinity, podAntiAffinity: expect.any(Object) as unknown },
      topologySpreadConstraints: FULL.topologySpreadConstraints,
      volumes: expect.arrayContaining([{ name: 's3-ca', configMap: { name: 's3-ca' } }]) as unknown,
      containers: [
        {
          securityContext: { readOnlyRootFilesystem: false, allowPrivilegeEscalation: false },
          volumeMounts: expect.arrayContaining([{ name: 's3-ca', mountPath: '/s3-ca', readOnly: true }]) as unknown,
        },
      ],
    },
  });
});

test('with the values for OpenShift, a pod names no user and no group', () => {
  expect(templateOf(render({ ...PLAIN, ...valuesOf('OpenShift') }))).toHaveProperty('spec.securityContext', {
    runAsNonRoot: true,
    fsGroupChangePolicy: 'OnRootMismatch',
    seccompProfile: { type: 'RuntimeDefault' },
  });
});

test('with --reuse-values, which keeps the values.yaml of 0.8.0, the chart renders the same objects', () => {
  const released = `image replicas updateStrategy storage resources existingSecret tls initialPolicy backup env
    maintenance serviceMonitor prometheusRule networkPolicy serviceAccountName podAnnotations nodeSelector tolerations`;
  const defaults = parse(readPage('ops/helm/kvorum/values.yaml')) as Record<string, unknown>;
  const reused = Object.fromEntries(released.split(/\s+/u).map((name) => [name, defaults[name]]));
  const chart = testDirectory();
  cpSync(CHART, chart, { recursive: true });
  writeFileSync(path.join(chart, 'values.yaml'), JSON.stringify(reused));
  for (const values of [PLAIN, { ...PLAIN, ...valuesOf('OpenShift') }]) {
    expect(render(values, 'kvorum', chart)).toEqual(render(values));
  }
});

test('both Services declare their address families, and the TLS port as HTTPS', () => {
  const resources = render(FULL);
  const https = { name: 'http', port: 7143, appProtocol: 'https' };
  expect(resources.filter(({ kind }) => kind === 'Service')).toMatchObject([
    { spec: { ...FULL.service, ports: [https, { name: 'peers', appProtocol: 'tcp' }] } },
    { spec: { ...FULL.service, ports: [https] } },
  ]);
  expect(variablesOf(resources)).toMatchObject({ KVORUM_LISTEN: '[::]:7201', KVORUM_HTTPS: '[::]:7143' });
});

test('no port of a Service or container names its protocol, so kustomize applies patches that name none', () => {
  const resources = render(FULL).filter(({ kind }) => kind === 'Service' || kind === 'StatefulSet');
  expect(resources).toHaveLength(3);
  expect(JSON.stringify(resources)).not.toContain('"protocol"');
});

test('fields that Argo CD compares as a whole have the defaults of the API server', () => {
  const resources = render(FULL);
  const claim = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', spec: { volumeMode: 'Filesystem' } };
  expect(resources.filter(({ kind }) => kind === 'NetworkPolicy' || kind === 'StatefulSet')).toMatchObject([
    { spec: { ingress: [{ ports: [{ protocol: 'TCP' }, { protocol: 'TCP' }] }] } },
    { spec: { volumeClaimTemplates: [{ ...claim, status: { phase: 'Pending' } }] } },
  ]);
  expect(JSON.stringify(resources)).not.toMatch(/"fieldRef":\{(?!"apiVersion":"v1")/u);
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
  [{ tls: {} }, /cannot generate a certificate without access to Kubernetes.*tls.enabled=false/u],
  [{ tls: { enabled: 'false' } }, /tls.enabled/u],
  [{ tls: { enabled: false, existingSecret: 'certificate' } }, /remove one of the two/u],
  [{ image: { repository: 'kvorum:0.8.0' } }, /image.repository/u],
  [{ storage: { size: 10 } }, /storage.size/u],
  [{ backup: { to: '/backups' } }, /backup.to/u],
  [{ backup: { to: 's3://backups', keep: 0 } }, /backup.keep/u],
  [{ backup: { existingSecret: 'keys' } }, /backup.to is empty, so there would be no backups/u],
  [{ env: { KVORUM_DATA_DIR: '/tmp' } }, /cannot set env.KVORUM_DATA_DIR/u],
  [{ env: { KVORUM_TLS_CLIENT_CA: '/tls/ca.crt' } }, /probes of Kubernetes have no client certificate/u],
  [{ networkPolicy: { clients: [{}] } }, /networkPolicy.clients/u],
  [{ podLabels: { app: 'other' } }, /cannot set podLabels.app/u],
  [{ podSecurityContext: { enabled: false } }, /podSecurityContext.enabled/u],
  [{ service: { ipFamilies: ['ipv6'] } }, /service.ipFamilies/u],
] as const)('the values %j are refused', ([values, message]) => {
  expect(helm(['template', 'kvorum'], { ...PLAIN, ...values })).toMatchObject({
    status: 1,
    stdout: '',
    stderr: expect.stringMatching(message) as string,
  });
});

test.for(['1st', 'shop.eu', 'a'.repeat(46)])('the release name %s is refused', (release) => {
  expect(helm(['template', release], FULL).stderr).toContain('cannot name the StatefulSet');
});
