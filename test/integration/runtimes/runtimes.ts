/** Finds Bun and Deno, and describes how they run a program without traffic of their own. */
import { existsSync, globSync } from 'node:fs';
import { delimiter, join } from 'node:path';

export interface Runtime {
  readonly name: string;
  /** Path of the program; null if it is not installed. */
  readonly command: string | null;
  /** Arguments before the file of a program. */
  readonly flags: readonly string[];
  /** Returns variables that switch off update checks and reports, and keep caches in `folder`. */
  environment(folder: string): Readonly<Record<string, string>>;
}

/** `.ci/setup` installs the packages here without their scripts, so `.bin` has no working link. */
const MODULES = join(import.meta.dirname, '../../../node_modules/.cache/runtimes/node_modules');

export const NODE: Runtime = { name: 'Node.js', command: process.execPath, flags: [], environment: () => ({}) };

export const BUN: Runtime = {
  name: 'Bun',
  command: find('bun', '@oven/*/bin'),
  flags: ['--no-install'],
  environment: (folder) => ({
    DO_NOT_TRACK: '1',
    BUN_ENABLE_CRASH_REPORTING: '0',
    BUN_RUNTIME_TRANSPILER_CACHE_PATH: join(folder, 'bun'),
  }),
};

export const DENO: Runtime = {
  name: 'Deno',
  command: find('deno', '@deno/*'),
  flags: [
    'run',
    '--no-lock',
    '--no-remote',
    '--no-prompt',
    '--node-modules-dir=manual',
    // The permissions of docs/reference/limits.md.
    '--allow-net=127.0.0.1',
    '--allow-env',
    '--allow-read',
    '--allow-write',
    '--allow-sys',
    '--allow-ffi',
  ],
  environment: (folder) => ({ DENO_NO_UPDATE_CHECK: '1', OTEL_DENO: 'false', DENO_DIR: join(folder, 'deno') }),
};

/** Prefers the pinned version in `packageFolders` to a version in the PATH. */
function find(name: string, packageFolders: string): string | null {
  const pinned = globSync(`${packageFolders}/${name}`, { cwd: MODULES }).map((file) => join(MODULES, file));
  const inPath = (process.env['PATH'] ?? '').split(delimiter).map((folder) => join(folder, name));
  return [...pinned, ...inPath].find((file) => existsSync(file)) ?? null;
}
