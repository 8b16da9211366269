/**
 * `.ci/release otel`: installs the SDK of OpenTelemetry into this folder, checks types and lint
 * rules, and runs one-trace.ts. It needs no host but the npm registry.
 */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

function run(program: string, args: readonly string[], cwd = import.meta.dirname): void {
  const { status, error } = spawnSync(program, args, { cwd, stdio: 'inherit' });
  if (error !== undefined) throw error;
  if (status !== 0) process.exit(status ?? 1);
}

run('npm', ['install', '--ignore-scripts', '--no-package-lock', '--no-audit', '--no-fund', '--prefer-offline']);
run('tsc', ['--project', '.']);
run(
  'oxlint',
  ['--deny-warnings', '--ignore-path', '.gitignore', 'test/suites/otel'],
  join(import.meta.dirname, '../../..'),
);
run(process.execPath, ['one-trace.ts']);
