/** The command line as the package has it, for tests of the program that ships. */
import { execFile } from 'node:child_process';
import { copyFile, symlink } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { vi } from 'vitest';
import { testDirectory } from '../temporary-directory.ts';

const ROOT = path.join(import.meta.dirname, '../../..');

/**
 * Builds `dist/cmd` as `npm run build` does, and returns the path of its `kvorum.js`. The folder
 * belongs to the running test: the checkout's `dist/` may be missing or old, and a build there
 * would delete files that other tests use. `sources` may be the root of a released version.
 */
export async function builtCommand(sources = ROOT): Promise<string> {
  const shared = process.env['BUNDLED_KVORUM'];
  if (sources === ROOT && shared !== undefined) return shared;
  const folder = testDirectory();
  await copyFile(path.join(sources, 'package.json'), path.join(folder, 'package.json'));
  await symlink(path.join(ROOT, 'node_modules'), path.join(folder, 'node_modules'), 'junction');
  const commands = path.join(folder, 'dist', 'cmd');
  await promisify(execFile)(process.execPath, [path.join(sources, 'scripts', 'bundle-command.ts'), commands]);
  // The first nodes write a code cache and restarted nodes run from it, as after an installation.
  vi.stubEnv('NODE_COMPILE_CACHE', path.join(folder, 'cache'));
  return path.join(commands, 'kvorum.js');
}
