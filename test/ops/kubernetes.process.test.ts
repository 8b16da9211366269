/**
 * The manifests for Kubernetes, compared with its API by the types of the package
 * `kubernetes-models`. The compiler also finds fields that do not exist, which a server ignores.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test, type TestContext } from 'vitest';
import { parseAllDocuments } from 'yaml';

interface Resource {
  readonly apiVersion: string;
  readonly kind: string;
}

const ROOT = path.join(import.meta.dirname, '../..');
const FOLDER = path.join(ROOT, 'ops/kubernetes');
const MODULES = path.join(ROOT, 'node_modules/.cache/kubernetes/node_modules');

const resources = readdirSync(FOLDER).flatMap((file) =>
  parseAllDocuments(readFileSync(path.join(FOLDER, file), 'utf8')).map((document) => document.toJS() as Resource),
);

/** Returns what the compiler says about the resources, which is nothing if they are correct. */
function check(given: readonly object[], context: TestContext): string {
  if (!existsSync(path.join(MODULES, 'kubernetes-models'))) {
    process.stdout.write('skipped: .ci/run has not installed kubernetes-models\n');
    context.skip();
  }
  const directory = mkdtempSync(path.join(tmpdir(), 'kvorum-manifests-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  symlinkSync(MODULES, path.join(directory, 'node_modules'));
  const lines = (given as readonly Resource[]).map((resource, index) => {
    const { apiVersion, kind } = resource;
    const type = `import('kubernetes-models/${apiVersion}/${kind}').I${kind}`;
    return `export const resource${index}: ${type} = ${JSON.stringify(resource)};\n`;
  });
  const file = path.join(directory, 'manifests.ts');
  writeFileSync(file, lines.join(''));
  const options = ['--ignoreConfig', '--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', '--types', ''];
  return spawnSync(path.join(ROOT, 'node_modules/.bin/tsc'), [...options, file], { encoding: 'utf8' }).stdout;
}

test('Kubernetes knows all fields of the manifests', (context) => {
  expect(resources.map(({ kind }) => kind)).toContain('StatefulSet');
  expect(check(resources, context)).toBe('');
});

test('a field that does not exist is found', (context) => {
  const service = resources.find(({ kind }) => kind === 'Service') as Resource & { readonly spec: object };
  const wrong = { ...service, spec: { ...service.spec, publishNotReady: true } };
  expect(check([wrong], context)).toContain(`'"publishNotReady"' does not exist in type`);
});
