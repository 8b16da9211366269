/** Renders the Helm chart without a cluster, for the namespace `shop`. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import path from 'node:path';
import { expect } from 'vitest';

import { ROOT } from '../support/pages.ts';
import { findProgram } from '../support/installed.ts';
import type { Probed } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { TOOLS } from './compose-services.ts';
import { resourcesOf, type Resource } from './kubernetes-types.ts';

export const CHART = path.join(ROOT, 'ops/helm/kvorum');
export const HELM_PROGRAM = findProgram('helm', TOOLS);
export const HELM: Probed = { name: 'program', obstacle: HELM_PROGRAM === null ? 'helm is not installed' : null };

/** `values`: an object, or the text of a file. An empty home folder has no kubeconfig. */
export function helm(args: readonly string[], values: object | string, chart = CHART): SpawnSyncReturns<string> {
  const input = typeof values === 'string' ? values : JSON.stringify(values);
  const options = { input, encoding: 'utf8', env: { HOME: testDirectory() } } as const;
  return spawnSync(HELM_PROGRAM!, [...args, chart, '--namespace=shop', '--values=-'], options);
}

export function render(values: object | string, release = 'kvorum', chart = CHART): Resource[] {
  const { stdout, stderr } = helm(['template', release], values, chart);
  expect(stderr).toBe('');
  return resourcesOf(stdout);
}

export interface Container {
  readonly env: readonly { readonly name: string; readonly value?: string }[];
}

export function templateOf(resources: readonly Resource[]): { spec: { containers: Container[] } } {
  const set = resources.find(({ kind }) => kind === 'StatefulSet');
  return (set as Resource & { spec: { template: ReturnType<typeof templateOf> } }).spec.template;
}

export function variablesOf(resources: readonly Resource[]): Record<string, string | undefined> {
  return Object.fromEntries(templateOf(resources).spec.containers[0]!.env.map(({ name, value }) => [name, value]));
}
