/** The plain manifests for Kubernetes. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { readPage } from '../support/pages.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { check, MODELS, resourcesOf, type Resource } from './kubernetes-types.ts';

const ROOT = path.join(import.meta.dirname, '../..');
const FOLDER = path.join(ROOT, 'ops/kubernetes');

const resources = readdirSync(FOLDER)
  .filter((file) => file.endsWith('.yaml'))
  .flatMap((file) => resourcesOf(readFileSync(path.join(FOLDER, file), 'utf8')));

function printCells(...args: readonly string[]): SpawnSyncReturns<string> {
  return spawnSync('sh', [path.join(FOLDER, 'cells.sh'), ...args], { encoding: 'utf8' });
}

test('Kubernetes knows all fields of the manifests', needs(MODELS), () => {
  expect(resources.map(({ kind }) => kind)).toContain('StatefulSet');
  const example = resourcesOf(readFileSync(path.join(ROOT, 'examples/peers/kubernetes.yaml'), 'utf8'));
  expect(check([...resources, ...example, ...resourcesOf(printCells('2').stdout)])).toBe('');
});

test('a field that does not exist is found', needs(MODELS), () => {
  const service = resources.find(({ kind }) => kind === 'Service') as Resource & { readonly spec: object };
  const wrong = { ...service, spec: { ...service.spec, publishNotReady: true } };
  expect(check([wrong])).toContain(`'"publishNotReady"' does not exist in type`);
});

test('the manifest applies to the StatefulSet of an earlier release, and restarts no pod', () => {
  expect(resources.find(({ kind }) => kind === 'StatefulSet')).toMatchObject({
    spec: {
      // Kubernetes refuses a change of these.
      serviceName: 'kvorum',
      podManagementPolicy: 'Parallel',
      selector: { matchLabels: { app: 'kvorum' } },
      volumeClaimTemplates: [{ metadata: { name: 'data' }, spec: { resources: { requests: { storage: '10Gi' } } } }],
      // Without this field, `kubectl apply` would scale to 1.
      replicas: 3,
      updateStrategy: { type: 'OnDelete', rollingUpdate: null },
    },
  });
});

test('each cell has names of its own, and shares only the image, the secret and the ConfigMap', () => {
  const printed = resourcesOf(printCells('2').stdout);
  expect(printed.map(({ kind }) => kind).join(' ')).toBe(
    `${'Service Service PodDisruptionBudget StatefulSet '.repeat(2)}ConfigMap`,
  );
  for (const cell of [0, 1]) {
    const text = JSON.stringify(printed.slice(4 * cell, 4 * cell + 4));
    const name = `kvorum-cell${cell}`;
    expect(text).toContain(`"${name}-0=${name}-0.${name}:7201,${name}-1=`);
    expect(text.replaceAll(name, '').match(/"\w*":"[^"]*kvorum[^"]*"|part-of":"[^"]*"/gu)).toEqual([
      'part-of":"kvorum-cells"',
      '"name":"kvorum"',
      '"image":"kvorum"',
      '"name":"kvorum-cells"',
      '"secretName":"kvorum"',
    ]);
  }
  const pods = (name: string): string => [0, 1, 2].map((pod) => `http://${name}-${pod}.${name}:7101`).join(',');
  expect(printed.at(-1)).toMatchObject({ data: { KVORUM_CELLS: `${pods('kvorum-cell0')};${pods('kvorum-cell1')}` } });
});

test.each([[[]], [['1']], [['3']], [['two']]])('cells.sh %j prints no manifest', (args) => {
  expect(printCells(...args)).toMatchObject({
    status: 2,
    stdout: '',
    stderr: expect.stringContaining('is 2, 4') as string,
  });
});

/** Volumes are files in `pvc/`. The file `pod` has the volume of the maintenance pod. */
const FAKE_KUBECTL = `#!/bin/bash
case "$*" in
  'apply --filename -')
    test ! -e pod || exit 1 # the volume of a pod cannot be changed
    sed -n 's/.*claimName: \\([a-z0-9-]*\\).*/\\1/p' > pod ;;
  'delete pod kvorum-maintenance'*) rm -f pod ;;
  'wait --for=condition=Ready'*) test -e "pvc/$(cat pod)" ;;
  'exec kvorum-maintenance -- kvorum recover --inspect') cat pod >> inspected ;;
  'get pvc '*) test -f "pvc/$3" ;;
  'delete pvc --selector app=kvorum --field-selector metadata.name!='*)
    find pvc -type f ! -name "\${6#*!=}" -delete ;;
  'scale '* | 'apply --filename kvorum.yaml' | 'wait --for=delete '* | 'exec --stdin --tty '*) ;;
  *) echo "unexpected: kubectl $*" >&2; exit 1 ;;
esac
`;

test('a recovery on Kubernetes inspects each volume, and keeps that of the recovered member', () => {
  const [, section = ''] = readPage('docs/reference/plain-manifests.md').split('## Restore and recovery\n');
  const [prepare = '', inspect = '', choose = '', , end = ''] = section.match(/(?<=```bash\n).*?(?=```)/gsu) ?? [];
  const directory = testDirectory();
  const fill = (): void => {
    for (const name of ['kvorum-0', 'kvorum-1', 'kvorum-2'])
      writeFileSync(path.join(directory, `pvc/data-${name}`), '');
  };
  const volumes = (): readonly string[] => readdirSync(path.join(directory, 'pvc')).toSorted();
  mkdirSync(path.join(directory, 'pvc'));
  writeFileSync(path.join(directory, 'kubectl'), FAKE_KUBECTL, { mode: 0o700 });
  copyFileSync('ops/kubernetes/maintenance.yaml', path.join(directory, 'maintenance.yaml'));
  const run = (...scripts: readonly string[]): void => {
    const script = ['PATH="$PWD:$PATH"', ...scripts].join('\n');
    expect(spawnSync('bash', ['-c', script], { cwd: directory, encoding: 'utf8' })).toMatchObject({
      status: 0,
      stderr: '',
    });
  };

  fill();
  run(prepare, inspect, choose, end);
  expect(readFileSync(path.join(directory, 'inspected'), 'utf8')).toBe('data-kvorum-0\ndata-kvorum-1\ndata-kvorum-2\n');
  expect(volumes()).toEqual(['data-kvorum-2']);
  // A new shell has forgotten the member.
  fill();
  run(end);
  expect(volumes()).toHaveLength(3);
});
