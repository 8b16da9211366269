/** Returns ops/compose/compose.yaml as Docker Compose reads it. */
import { execFileSync } from 'node:child_process';
import path from 'node:path';

import { readPage, ROOT } from '../support/pages.ts';
import { findProgram } from '../support/installed.ts';

/** `.ci/setup` installs helm and docker-compose here. */
export const TOOLS = path.join(ROOT, 'node_modules/.cache/containers/bin');
export const COMPOSE = findProgram('docker-compose', TOOLS);

export interface ComposeService {
  readonly build: { readonly context: string; readonly dockerfile: string };
  readonly environment: Readonly<Record<string, string>>;
  readonly working_dir: string;
  readonly healthcheck: { readonly test: readonly string[] };
  readonly tmpfs: readonly string[];
  readonly ports: readonly { readonly host_ip: string; readonly published: string }[];
  readonly volumes: readonly { readonly source: string; readonly target: string }[];
}

/** Writes `.env` into `directory`, with the command that the head of the file shows. */
export function composeServices(directory: string): Readonly<Record<string, ComposeService>> {
  const [command] = /\(umask .*?> \.env\)/su.exec(readPage('ops/compose/compose.yaml').replaceAll(/^#/gmu, ''))!;
  execFileSync('sh', ['-ec', command], { cwd: directory });
  return composeConfig(path.join(directory, '.env'));
}

export function composeConfig(envFile: string): Readonly<Record<string, ComposeService>> {
  if (COMPOSE === null) throw new Error('docker-compose is not installed');
  const args = ['--file', path.join(ROOT, 'ops/compose/compose.yaml'), '--env-file', envFile];
  const options = { encoding: 'utf8', env: { HOME: path.dirname(envFile) }, stdio: 'pipe' } as const;
  const printed = execFileSync(COMPOSE, [...args, 'config', '--format=json'], options);
  return (JSON.parse(printed) as { services: Record<string, ComposeService> }).services;
}
