/** Prepares what all test files of a run share. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Returns the function that cleans up after the last test. */
export function setup(): () => void {
  // Two test files that build the console at the same time would delete each other's files.
  execFileSync(process.execPath, [join(import.meta.dirname, '../scripts/build-console.ts')]);
  if (process.env['NODE_COMPILE_CACHE'] !== undefined) return () => undefined;
  // Workers and their child processes inherit the cache, which halves the time of their start.
  const cache = mkdtempSync(join(tmpdir(), 'kvorum-compile-cache-'));
  process.env['NODE_COMPILE_CACHE'] = cache;
  return () => rmSync(cache, { recursive: true, force: true, maxRetries: 3 });
}
