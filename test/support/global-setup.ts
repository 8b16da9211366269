/** Prepares what all test files of a run share. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import type { TestProject } from 'vitest/node';

import { bundleCommand } from './bundled-command.ts';
import { NO_AWS } from './s3/aws-variables.ts';

const ROOT = join(import.meta.dirname, '../..');

/** Returns the teardown, if one is needed. */
export function setup({ config }: TestProject): (() => void) | undefined {
  // Workers and their child processes inherit the cache, which halves the time of their start.
  process.env['NODE_COMPILE_CACHE'] ??= join(ROOT, 'node_modules/.cache/tests');
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name];
  Object.assign(process.env, NO_AWS);
  // Two test files that build the console at the same time would delete each other's files.
  execFileSync(process.execPath, [join(ROOT, 'scripts/build-console.ts')]);
  const isLong = config.mode === 'rest' || config.mode === 'nightly';
  // This runs once for each project.
  if (!isLong || process.env['BUNDLED_KVORUM'] !== undefined) return undefined;
  // The long tests start hundreds of nodes, and a node starts three times as fast from a bundle.
  const { entry, remove } = bundleCommand();
  process.env['BUNDLED_KVORUM'] = entry;
  return remove;
}
