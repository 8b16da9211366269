/** Prepares what all test files of a run share. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestProject } from 'vitest/node';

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
  return isLong && process.env['BUNDLED_KVORUM'] === undefined ? bundleCommand() : undefined;
}

/**
 * The long tests start hundreds of nodes. A node starts three times as fast from the bundle of the
 * package as from the sources. It is not in dist/, which a build empties.
 */
function bundleCommand(): () => void {
  const folder = mkdtempSync(join(tmpdir(), 'kvorum-command-'));
  for (const name of ['node_modules', 'dist', 'docs', 'ops', 'package.json'])
    symlinkSync(join(ROOT, name), join(folder, name));
  execFileSync(process.execPath, [join(ROOT, 'scripts/bundle-command.ts'), join(folder, 'cmd')]);
  process.env['BUNDLED_KVORUM'] = join(folder, 'cmd/kvorum.js');
  return () => rmSync(folder, { recursive: true, force: true });
}
