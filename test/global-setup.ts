/** Prepares what all test files of a run share. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '..');

export function setup(): void {
  // Workers and their child processes inherit the cache, which halves the time of their start.
  process.env['NODE_COMPILE_CACHE'] ??= join(ROOT, 'node_modules/.cache/tests');
  // Two test files that build the console at the same time would delete each other's files.
  execFileSync(process.execPath, [join(ROOT, 'scripts/build-console.ts')]);
}
