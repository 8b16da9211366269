/**
 * Compares manifests with the API of Kubernetes, by the types of the package `kubernetes-models`.
 * The compiler also finds fields that do not exist, which a server ignores.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseAllDocuments } from 'yaml';

import { ROOT } from '../support/pages.ts';
import type { Probed } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

export interface Resource {
  readonly apiVersion: string;
  readonly kind: string;
}

const MODULES = path.join(ROOT, 'node_modules/.cache/kubernetes/node_modules');
const hasModels = existsSync(path.join(MODULES, 'kubernetes-models'));
export const MODELS: Probed = {
  name: 'models',
  obstacle: hasModels ? null : '.ci/setup has not installed kubernetes-models',
};

/** Kubernetes reads YAML 1.1, in which 0440 is octal. */
export function resourcesOf(text: string): Resource[] {
  return parseAllDocuments(text, { version: '1.1' }).flatMap((document) => (document.toJS() as Resource | null) ?? []);
}

/** Returns what the compiler says about the resources, which is nothing if they are correct. */
export function check(given: readonly object[]): string {
  const directory = testDirectory();
  symlinkSync(MODULES, path.join(directory, 'node_modules'));
  const lines = (given as readonly Resource[]).map((resource, index) => {
    const { apiVersion, kind } = resource;
    // Null removes a field.
    const type = `import('kubernetes-models/${apiVersion}/${kind}').I${kind}`;
    return `export const resource${index}: ${type} = ${JSON.stringify(resource, (_, value: unknown) => value ?? undefined)};\n`;
  });
  const file = path.join(directory, 'manifests.ts');
  writeFileSync(file, lines.join(''));
  const options = ['--ignoreConfig', '--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', '--types', ''];
  return spawnSync(path.join(ROOT, 'node_modules/.bin/tsc'), [...options, file], { encoding: 'utf8' }).stdout;
}
