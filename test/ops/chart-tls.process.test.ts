/** Renders the chart against a mock of the API server, in which Helm looks objects up. */
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { promisify } from 'node:util';
import { beforeEach, expect, test } from 'vitest';

import { eachTestNeeds } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { CHART, HELM, HELM_PROGRAM, variablesOf } from './chart-rendering.ts';
import { resourcesOf, type Resource } from './kubernetes-types.ts';

beforeEach(eachTestNeeds(HELM));

const KINDS = {
  v1: ['Secret', 'PersistentVolumeClaim', 'Pod', 'Service'],
  'apps/v1': ['StatefulSet'],
  'policy/v1': ['PodDisruptionBudget'],
};
const CLAIM = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name: 'data-kvorum-0' } };

const rootOf = (version: string): string => (version === 'v1' ? '/api/v1' : `/apis/${version}`);
const pluralOf = (kind: string): string => `${kind.toLowerCase()}s`;

/** Returns the documents of an API server that stores these objects, by their paths. */
function documentsOf(stored: readonly Resource[]): Map<string, object> {
  const documents = new Map<string, object>([['/version', { major: '1', minor: '34', gitVersion: 'v1.34.0' }]]);
  for (const [groupVersion, kinds] of Object.entries(KINDS)) {
    const resources = kinds.map((kind) => ({ kind, name: pluralOf(kind), namespaced: true, verbs: ['get', 'list'] }));
    documents.set(rootOf(groupVersion), { kind: 'APIResourceList', groupVersion, resources });
  }
  documents.set('/api', { kind: 'APIVersions', versions: ['v1'] });
  const groups = ['apps', 'policy'].map((name) => ({
    name,
    versions: [{ groupVersion: `${name}/v1`, version: 'v1' }],
  }));
  documents.set('/apis', { kind: 'APIGroupList', groups });
  documents.set('/api/v1/namespaces/shop/secrets', { apiVersion: 'v1', kind: 'SecretList', items: [] });
  for (const object of stored) {
    const { name } = (object as Resource & { metadata: { name: string } }).metadata;
    documents.set(`${rootOf(object.apiVersion)}/namespaces/shop/${pluralOf(object.kind)}/${name}`, object);
  }
  return documents;
}

async function renderOver(stored: readonly Resource[], tls: object = {}): Promise<Resource[]> {
  const documents = documentsOf(stored);
  await using server = createServer(({ url = '' }, response) => {
    const document = documents.get(url.split('?')[0]!);
    response.writeHead(document === undefined ? 404 : 200, { 'content-type': 'application/json' });
    response.end(JSON.stringify(document ?? { apiVersion: 'v1', kind: 'Status', reason: 'NotFound', code: 404 }));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const home = testDirectory();
  const values = path.join(home, 'values.json');
  writeFileSync(values, JSON.stringify({ existingSecret: 'own', tls }));
  const api = `--kube-apiserver=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const args = [
    'template',
    'kvorum',
    CHART,
    '--namespace=shop',
    '--dry-run=server',
    '--disable-openapi-validation',
    '--take-ownership',
    api,
    `--values=${values}`,
  ];
  return resourcesOf((await promisify(execFile)(HELM_PROGRAM!, args, { env: { HOME: home } })).stdout);
}

const secretsOf = (resources: readonly Resource[]): Resource[] => resources.filter(({ kind }) => kind === 'Secret');

test('a new release serves only TLS beyond loopback, with a certificate for its Services and pods', async () => {
  const resources = await renderOver([]);
  expect(variablesOf(resources)).toMatchObject({ KVORUM_HTTP: '127.0.0.1:7101', KVORUM_HTTPS: '0.0.0.0:7143' });
  const [{ data }] = secretsOf(resources) as unknown as [{ data: Record<string, string> }];
  expect(Object.keys(data)).toEqual(['ca.crt', 'tls.crt', 'tls.key']);
  const [ca, certificate] = ['ca.crt', 'tls.crt'].map((key) => new X509Certificate(Buffer.from(data[key]!, 'base64')));
  expect(certificate!.verify(ca!.publicKey)).toBe(true);
  const hosts = ['kvorum-client.shop.svc', 'kvorum.shop.svc', 'kvorum-2.kvorum.shop.svc', 'kvorum-client.shop'];
  expect(hosts.filter((host) => certificate!.checkHost(host) === undefined)).toEqual([]);
});

test('an upgrade keeps the CA, and refuses to replace a CA that is missing', async () => {
  const installed = await renderOver([]);
  const upgraded = await renderOver([...installed, CLAIM]);
  expect(upgraded).toEqual(installed.filter(({ kind }) => kind !== 'Secret'));
  expect(await renderOver([...secretsOf(installed), CLAIM])).toEqual(upgraded);
  await expect(renderOver([...upgraded, CLAIM], { enabled: true })).rejects.toThrow('secret kvorum-tls is missing');
});

test('an upgrade of a plain release fails without a choice, and names both', async () => {
  const plain = await renderOver([], { enabled: false });
  expect(variablesOf(plain)).toMatchObject({ KVORUM_HTTP: '0.0.0.0:7101' });
  for (const stored of [[...plain, CLAIM], [CLAIM]]) {
    await expect(renderOver(stored)).rejects.toThrow(/tls\.enabled=true.*tls\.enabled=false/u);
    expect(await renderOver(stored, { enabled: false })).toEqual(plain);
    expect(secretsOf(await renderOver(stored, { enabled: true }))).toHaveLength(1);
  }
});

test('an upgrade that has lost the name of its own certificate does not replace the CA', async () => {
  const own = await renderOver([], { existingSecret: 'certificate' });
  expect(secretsOf(own)).toEqual([]);
  await expect(renderOver(own)).rejects.toThrow('the pods use the certificate in the secret certificate');
});
